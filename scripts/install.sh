#!/usr/bin/env bash
# install.sh: installs bin/chronik, its documents, completions and systemd unit below $PREFIX (/usr/local), and the configuration files
# that are missing. $DESTDIR is prepended to every path, for packages.
set -euo pipefail
umask 022
prefix=${PREFIX:-/usr/local} root=${DESTDIR:-}
# shellcheck disable=SC2088 # a tilde that make did not expand
case $prefix in
  "~/"*) prefix=$HOME/${prefix#"~/"} ;;
  /*) ;;
  *) prefix=$PWD/$prefix ;;
esac
case $prefix in
  /usr | /usr/local) etc=${SYSCONFDIR:-/etc} ;;
  *) etc=${SYSCONFDIR:-$prefix/etc} ;;
esac
cd "$(dirname "$0")/.."

put() { # mode, file, destination
  mkdir -p "$root$(dirname "$3")"
  install -m "$1" "$2" "$root$3"
}
made() { # destination; the content is standard input
  mkdir -p "$root$(dirname "$1")"
  cat >"$root$1"
  chmod 644 "$root$1"
}

put 755 bin/chronik "$prefix/bin/chronik"
env -i bin/chronik man "$root$prefix/share/man/man1" # variables change the defaults of flags
bin/chronik completion bash | made "$prefix/share/bash-completion/completions/chronik"
bin/chronik completion zsh | made "$prefix/share/zsh/site-functions/_chronik"
bin/chronik completion fish | made "$prefix/share/fish/vendor_completions.d/chronik.fish"
scripts/documents.sh "$root$prefix"
put 644 deploy/sysusers.conf "$prefix/lib/sysusers.d/chronik.conf"
sed -e "s|/usr/local/bin/|$prefix/bin/|" -e "s|/etc/chronik/|$etc/chronik/|" deploy/chronik.service | made "$prefix/lib/systemd/system/chronik.service"
[ -e "$root$etc/chronik/chronik.toml" ] || put 644 deploy/chronik.toml "$etc/chronik/chronik.toml"
[ -e "$root$etc/chronik/secrets.env" ] || put 600 deploy/secrets.env "$etc/chronik/secrets.env"
echo "installed $root$prefix/bin/chronik"
