#!/usr/bin/env bash
# vulncheck.sh PROGRAM: fails if a Go program contains a function with a known vulnerability. tools/go.mod pins govulncheck. VULNDB is the
# URL of a copy of Go's database. A database that cannot be reached is reported; with CHRONIK_REQUIRE_VULNDB=1 it is an error.
set -euo pipefail
program=$(realpath "$1")
cd "$(dirname "$0")/.."
govulncheck() { ${GO:-go} tool -modfile=tools/go.mod govulncheck ${VULNDB:+-db "$VULNDB"} "$@"; }

# govulncheck has one exit code for all errors, so ask for the date of the database first. Without an answer it leaves out the date of
# the default database, and calls the format of any other one unrecognized.
if ! about=$(govulncheck -version 2>&1) && [[ $about != *"unrecognized vulndb format"* ]]; then
  echo "$about" >&2
  exit 1
fi
if [[ $about != *"DB updated:"* ]]; then
  echo "vulncheck: NOT CHECKED: cannot reach ${VULNDB:-the vulnerability database of Go}; VULNDB=URL names a copy" >&2
  [ "${CHRONIK_REQUIRE_VULNDB:-0}" != 1 ]
  exit
fi
govulncheck -show version -mode binary "$program"
