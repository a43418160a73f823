#!/usr/bin/env bash
# image-files.sh DIR [ARCH]: puts the files of the container image in DIR, for the Dockerfile and for image.sh. CERTIFICATES names the
# authorities of public certificates, which nodes need for buckets, schema registries and OAuth issuers.
set -euo pipefail
dir=$(realpath -m "$1")
cd "$(dirname "$0")/.."
umask 022
certificates=${CERTIFICATES:-/etc/ssl/certs/ca-certificates.crt}
[ -s "$certificates" ] || { echo "$certificates is missing: set CERTIFICATES to a PEM file with the authorities of public certificates" >&2; exit 1; }
install -D -m 644 "$certificates" "$dir/files/etc/ssl/certs/ca-certificates.crt"
terms=/usr/share/doc/ca-certificates/copyright
if [ -z "${CERTIFICATES:-}" ] && [ -e $terms ]; then install -D -m 644 $terms "$dir/files$terms"; fi
scripts/documents.sh "$dir/files/usr"
GOOS=linux GOARCH=${2:-} make --no-print-directory --silent build BINARY="$dir/files/chronik"

# A new volume gets the owner of its mount point. All but the first two are those of other brokers' images.
# Everyone may write, because Docker gives a tmpfs the mode of its mount point, but the owner root. OpenShift uses an arbitrary user.
volumes=("$dir"/volumes/{data,wal,var/lib/kafka/data,bitnami/kafka,tmp/kraft-combined-logs,tmp/kafka-logs,kafka,var/lib/redpanda/data})
mkdir -p "${volumes[@]}"
chmod 777 "${volumes[@]}"
chmod 1777 "$dir/volumes/tmp"
