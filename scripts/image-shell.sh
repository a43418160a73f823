#!/usr/bin/env bash
# image-shell.sh DIR ARCH: puts what the image for tests adds to the production image in DIR, for the Dockerfile and for image.sh: static
# builds of bash and BusyBox from this machine's package sources, and the scripts of deploy/test-image. It needs apt-get, but not root.
# The packages are kept in ~/.cache/chronik. The exit code is 3 if this machine's distribution cannot provide them.
set -euo pipefail
dir=$(realpath -m "$1") arch=$2
cd "$(dirname "$0")/.."
umask 022

# shellcheck source=/dev/null
distribution=$(. /etc/os-release && echo "$ID-${VERSION_ID:-}")
# Ubuntu's sources, for example, have only the machine's own architecture.
if ! command -v apt-get >/dev/null || [[ $distribution != debian-* && $arch != "$(dpkg --print-architecture)" ]]; then
  echo "This machine has no packages of bash and BusyBox for $arch. To build the image for tests, run" >&2
  echo "  docker build --platform linux/$arch --target test -t chronik-test:8.0.0 ." >&2
  exit 3
fi
packages=(bash-static busybox-static)
# The Dockerfile and CI use Debian 12. Only the series can be pinned, because its archive drops superseded builds.
[ "$distribution" != debian-12 ] || packages=('bash-static=5.2.*' 'busybox-static=1:1.35.*')

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cache=${XDG_CACHE_HOME:-${HOME:-$PWD/.cache}/.cache}/chronik/shell-$distribution-$arch
if [ ! -d "$cache" ]; then
  # With lists of its own, apt-get needs no root, and can serve a foreign architecture.
  mkdir -p "$work"/{lists/partial,cache,packages} "$(dirname "$cache")"
  apt=(apt-get -qq -o "APT::Architecture=$arch" -o "APT::Architectures=$arch" -o "APT::Sandbox::User=$(id -un)"
    -o "Dir::State::Lists=$work/lists" -o Dir::State::Status=/dev/null -o "Dir::Cache=$work/cache")
  "${apt[@]}" update || echo "Some package sources have failed; trying the others." >&2
  (cd "$work/packages" && "${apt[@]}" download "${packages[@]}")
  cp -r "$work/packages" "$cache.$$"
  mv -T "$cache.$$" "$cache" || rm -r "$cache.$$" # another build has been quicker
fi

root=$dir/shell
mkdir -p "$root/usr/share/doc/shell"
for package in "$cache"/*.deb; do
  dpkg-deb -x "$package" "$work/unpacked"
  dpkg-deb -f "$package" Package Source Version Built-Using && echo
done >"$root/usr/share/doc/shell/packages"
install -D -m 755 "$(find "$work/unpacked" -type f -path '*bin/bash-static')" "$root/bin/bash"
install -D -m 755 "$(find "$work/unpacked" -type f -path '*bin/busybox')" "$root/bin/busybox"
ln -s bash "$root/bin/sh" # as in Confluent's image, whose health checks use /dev/tcp
for applet in awk base64 basename cat chmod chown cp cut date df dirname du echo egrep env expr false find grep gzip head hostname id \
  kill ln ls mkdir mktemp mv netstat nslookup pidof printf ps pwd readlink rm sed seq sleep sort stat tail tar tee test touch tr \
  true uname uniq vi wc wget which whoami xargs; do
  ln -s busybox "$root/bin/$applet"
done

# The licences of both programs, and of the libraries that are linked into them.
for name in bash-static busybox-static; do
  install -D -m 644 "$work/unpacked/usr/share/doc/$name/copyright" "$root/usr/share/doc/$name/copyright"
done
for terms in /usr/share/doc/{libc6,libtinfo6}/copyright /usr/share/common-licenses/{GPL-2,GPL-3,LGPL-2.1}; do
  install -D -m 644 "$terms" "$root$terms"
done

install -D -m 755 deploy/test-image/nc.sh "$root/bin/nc"
install -D -m 755 deploy/test-image/timeout.sh "$root/bin/timeout"
install -D -m 755 deploy/test-image/rpk.sh "$root/usr/bin/rpk"
install -D -m 755 deploy/test-image/run.sh "$root/etc/kafka/docker/run"
ln -s /bin/busybox "$root/usr/bin/env"
mkdir "$root/usr/sbin" # Go's module puts its script here
install -d -m 777 "$root/opt/kafka" # Rust's module writes its script here, as whichever user the container has

# Modules rewrite these files, as whichever user the container has.
hooks=$root/etc/confluent/docker
install -d -m 777 "$hooks"
install -m 777 deploy/test-image/configure.sh "$hooks/configure"
install -m 644 deploy/test-image/bash-config.sh "$hooks/bash-config"
ln -s /etc/kafka/docker/run "$hooks/run"
ln -s /etc/kafka/docker/run "$hooks/launch"
