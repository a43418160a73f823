#!/usr/bin/env bash
# upgrade.sh DIR DEB, run by `unshare -m`: installs a .deb with its scripts, installs it again and removes it, on an overlay of
# this system that writes only below DIR. Exits with 77 if the overlay cannot be mounted.
set -euo pipefail
dir=$1 deb=$2
mount -t tmpfs none "$dir" && mkdir "$dir"/{upper,work,root} &&
  mount -t overlay overlay -o "lowerdir=/,upperdir=$dir/upper,workdir=$dir/work" "$dir/root" || exit 77
cp "$deb" "$dir/root/chronik.deb"
mount -t proc none "$dir/root/proc"
exec chroot "$dir/root" bash -euxc '
  dpkg --no-triggers -i /chronik.deb
  chronik version
  if command -v systemd-sysusers; then getent passwd chronik; fi
  if command -v systemd-analyze; then systemd-analyze verify /usr/lib/systemd/system/chronik.service; fi
  echo "rack = \"a\"" >>/etc/chronik/chronik.toml
  mkdir -p /var/lib/chronik && echo data >/var/lib/chronik/data
  dpkg --no-triggers -i /chronik.deb
  grep rack /etc/chronik/chronik.toml
  dpkg --no-triggers -r chronik
  [ ! -e /usr/bin/chronik ]
  grep rack /etc/chronik/chronik.toml
  grep data /var/lib/chronik/data'
