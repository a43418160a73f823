#!/usr/bin/env bash
# Reads the output of `go test -v` and prints failures with their output, skipped tests, and totals. The exit code is 1 if a test failed, or if there was none.
set -u
awk '
  /^=== (RUN|PAUSE|CONT|NAME)/ { next }
  /^ *--- PASS/ { pass++; next }
  /^ *--- SKIP/ { skip++; skipped = skipped "\n  " $3; print; next }
  /^ *--- FAIL/ { fail++ }
  /^panic:|^FAIL/ { bad = 1 }
  { print }
  END {
    printf "%d passed, %d failed, %d skipped\n", pass, fail, skip
    if (skip) printf "SKIPPED:%s\n", skipped
    exit (fail || bad || !(pass + skip)) ? 1 : 0
  }
'
