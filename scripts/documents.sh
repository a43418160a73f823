#!/usr/bin/env bash
# documents.sh PREFIX: copies the licences, the manual and the files in deploy/ to PREFIX/share/doc/chronik. They keep their paths, which
# messages and links name.
set -euo pipefail
umask 022
mkdir -p "$1/share/doc/chronik"
dir=$(cd "$1/share/doc/chronik" && pwd)
cd "$(dirname "$0")/.."

documents=(LICENSE THIRD_PARTY_NOTICES ./*.md docs deploy test/README.md)
while IFS= read -r page; do
  documents+=("$page")
done < <(find internal -name 'format-*.md' -o -name 'decision-*.md' -o -name README.md)
list() {
  if git ls-files --error-unmatch LICENSE >/dev/null 2>&1; then
    git ls-files -z "${documents[@]}" # without the builder's own notes
  else
    find "${documents[@]}" ! -type d -print0
  fi
}
rm -rf "${dir:?}/docs" "${dir:?}/deploy" "${dir:?}/internal" "${dir:?}/test" # of an earlier release
list | while IFS= read -r -d '' file; do
  mkdir -p "$dir/$(dirname "$file")"
  install -m 644 "$file" "$dir/$file"
done
