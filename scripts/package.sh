#!/usr/bin/env bash
# package.sh: creates dist/chronik-VERSION-linux-ARCH.tar.gz, .deb and .rpm from bin/chronik, reproducibly for each commit. Requires GNU
# tar. To install the archive: tar -xzf FILE -C /usr/local --strip-components=1
set -euo pipefail
cd "$(dirname "$0")/.."
VERSION=$(bin/chronik version --json | sed -n 's/.*"version": "\(.*\)".*/\1/p')
ARCH=$(${GO:-go} env GOARCH)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}
STAGE=$(mktemp -d)
trap 'rm -rf "$STAGE"' EXIT
chmod g-s "$STAGE" # directories would inherit the bit from TMPDIR
export VERSION ARCH SOURCE_DATE_EPOCH STAGE
umask 022
mkdir -p dist
file=chronik-$VERSION-linux-$ARCH

DESTDIR=$STAGE/tar PREFIX=/usr/local SYSCONFDIR=/usr/local/etc scripts/install.sh >/dev/null
rm "$STAGE/tar/usr/local/etc/chronik/secrets.env" # the next archive would replace the secrets
tar -C "$STAGE/tar/usr/local" --transform "s|^\.|$file|" --format=gnu --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner -cf - . |
  gzip -n >"dist/$file.tar.gz"
echo "dist/$file.tar.gz"

DESTDIR=$STAGE PREFIX=/usr scripts/install.sh >/dev/null
find "$STAGE" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
for format in deb rpm; do
  ${GO:-go} tool -modfile=tools/go.mod nfpm package --config deploy/package/nfpm.yaml --packager $format --target "dist/$file.$format" >/dev/null
  echo "dist/$file.$format"
done
