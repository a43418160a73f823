#!/usr/bin/env bash
# image.sh FILE ARCH...: writes the container image as an OCI archive, reproducibly for each commit, without a container engine.
# If TEST_IMAGE names a file, it also writes the image for tests there, for the architectures for which image-shell.sh finds a shell.
set -euo pipefail
file=$(realpath -m "$1")
shift
tests=${TEST_IMAGE:+$(realpath -m "$TEST_IMAGE")}
cd "$(dirname "$0")/.."
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT

write() { # target, name, file, architectures
  mkdir -p "$(dirname "$3")"
  ${GO:-go} -C tools run ./image -dockerfile ../Dockerfile -stages "$stage" -target "$1" -name "$2" -o "$3" \
    -time "${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}" "${@:4}"
  echo "$3"
}

for arch in "$@"; do
  scripts/image-files.sh "$stage/$arch/image" "$arch"
done
write production chronik:latest "$file" "$@"

[ -n "$tests" ] || exit 0
rm -f "$tests" # of an earlier commit
with_shell=()
for arch in "$@"; do
  if scripts/image-shell.sh "$stage/$arch/image" "$arch"; then
    with_shell+=("$arch")
  elif [ $? != 3 ]; then
    echo "$file is complete, but the image for tests has failed. To leave it out, run: make image TEST_IMAGE=" >&2
    exit 1
  fi
done
# Testcontainers' modules read the tag as a version of Confluent's image; see docs/reference/test-image.md.
[ ${#with_shell[@]} = 0 ] || write test chronik-test:8.0.0 "$tests" "${with_shell[@]}"
