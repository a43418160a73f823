#!/usr/bin/env bash
# cover.sh PROFILE: prints the share of statements that the tests have run in each wing of internal/,
# without generated code and the tests' own helpers.
set -euo pipefail
if [ $# != 1 ] || ! grep -q '^mode: ' "$1"; then
  echo "usage: cover.sh PROFILE, where PROFILE is a file written by go test -coverprofile" >&2
  exit 2
fi
awk '
  NR == 1 || $1 ~ /\.pb\.go:|^chronik\/internal\/testing\// { next }
  { statements[$1] = $2; runs[$1] += $3 } # each test binary lists a block again
  function row(name, run, all) { return sprintf("%-10s %5.1f%% of %6d statements", name, 100 * run / all, all) }
  END {
    for (block in statements) {
      split(block, path, "/")
      n = statements[block]
      all[path[3]] += n; total += n
      if (runs[block]) { run[path[3]] += n; covered += n }
    }
    if (!total) { print "the profile has no statements"; exit 1 }
    for (wing in all) print row(wing, run[wing], all[wing]) | "sort"
    close("sort")
    print row("total", covered, total)
  }
' "$1"
