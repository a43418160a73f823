#!/usr/bin/env bash
# suites.sh NAME...: runs suites of test/suites.mk, and prints the result, wall time and CPU time of
# each. A failure does not stop the others. The output of a suite goes to .run/suites/NAME.log while
# it runs, and is printed when it ends. The Makefile calls this script, and sets:
#
#   ALONE       suites that run first, one after another
#   JOBS        how many of the others run at a time
#   BACKGROUND  suites that run beside all of these, on the CPU time that is left
set -u
logs=.run/suites
results=$(mktemp -d) || exit
trap 'rm -rf "$results"' EXIT
trap true TERM # .ci/run ends the suites too; the summary then shows where they were
mkdir -p "$logs" || exit
for name; do : >"$logs/$name.log"; done
export logs results single=$(($# == 1))

# run_suite runs one suite, and writes "STATUS WALL USER SYSTEM" to its file in $results.
run_suite() {
  local name=$1 log=$logs/$1.log TIMEFORMAT='%0R %0U %0S' times
  # bin/chronik must not be replaced while other suites run it.
  local make=(make --no-print-directory --assume-old=build "$name")
  set -o pipefail
  echo "== $name: started"
  : >"$results/$name"
  if ((single)); then
    { times=$({ time "${make[@]}" 2>&1 3>&- | tee "$log" >&3; } 2>&1); } 3>&1
  else
    times=$({ time "${make[@]}" >"$log" 2>&1; } 2>&1)
  fi
  echo "$? $times" >"$results/$name"
  {
    flock 9
    ((single)) || cat "$log"
    echo "== $(result "$name")"
  } 9>"$results/.output"
}

# result prints the line of a suite, and fails unless the suite has passed.
result() {
  local status=unknown wall=0 user=0 system=0 verdict=FAIL
  [ ! -s "$results/$1" ] || read -r status wall user system <"$results/$1"
  [ "$status" != 0 ] || verdict=ok
  printf '%-4s  %-15s %6s wall %6s CPU\n' $verdict "$1" "$(minutes "$wall")" "$(minutes $((user + system)))"
  [ $verdict = ok ]
}

minutes() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }
export -f run_suite result minutes

# run_all NICENESS JOBS NAME... runs suites, starting them in the given order.
run_all() {
  [ $# -gt 2 ] || return 0
  printf '%s\n' "${@:3}" | nice -n "$1" xargs -n 1 -P "$2" bash -c 'run_suite "$0"'
}

alone=()
together=()
background=()
for name; do
  if [[ " $BACKGROUND " == *" $name "* ]]; then
    background+=("$name")
  elif [[ " $ALONE " == *" $name "* ]]; then
    alone+=("$name")
  else
    together+=("$name")
  fi
done

# The pipe runs both sides at once. After &, the left side would ignore Ctrl-C.
{
  run_all 19 1 "${background[@]}" >&3 3>&- | {
    run_all 0 1 "${alone[@]}"
    run_all 0 "$JOBS" "${together[@]}"
  } 3>&-
} 3>&1

echo
failed=()
for name; do
  result "$name" || failed+=("$name")
done
echo "$(($# - ${#failed[@]})) of $# suites passed in $(minutes $SECONDS)"
for name in "${failed[@]}"; do
  [ -e "$results/$name" ] || continue # it has not begun; CI shows only the end of the output
  echo "FAILED: $name. Its output is in $logs/$name.log; repeat it with: make $name${LONG:+ LONG=1}"
  ((single)) || tail -n 30 "$logs/$name.log" | sed 's/^/  | /'
done
[ $# -gt 0 ] && [ ${#failed[@]} = 0 ]
