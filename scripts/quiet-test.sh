#!/usr/bin/env bash
# Reads the output of `go test -v` and prints it without passed tests, and then the totals. The exit
# code is 1 if a test failed, or if there was none.
#
# A failed test prints the logs of its nodes, in which the cause gets lost. The first lines of its
# last messages are therefore repeated at the end.
set -u
awk -v repeated=16 '
  function recall(test,   i) {
    causes = causes "\n  " test
    for (i = count[test] - repeated + 1; i <= count[test]; i++) if (i > 0) causes = causes "\n" message[test, i]
  }
  /^=== (RUN|PAUSE|CONT|NAME)/ { current = $3; next }
  /^    [^ ]+\.go:[0-9]+: / { message[current, ++count[current]] = substr($0, 1, 300) }
  /^ *--- PASS/ { pass++; next }
  /^ *--- SKIP/ { skip++; skipped = skipped "\n  " $3; print; next }
  /^ *--- FAIL/ { fail++; recall($3) }
  /^panic:|^FAIL/ { bad = 1 }
  { print }
  END {
    printf "%d passed, %d failed, %d skipped\n", pass, fail, skip
    if (skip) printf "SKIPPED:%s\n", skipped
    if (fail) printf "FAILED:%s\n", causes
    exit (fail || bad || !(pass + skip)) ? 1 : 0
  }
'
