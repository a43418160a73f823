#!/bin/bash
# Runs a command with a time limit, for health checks. BusyBox's timeout does not suit them. It would run its own nc, which lacks -z,
# and it leaves a zombie each time, because its timer is an orphan that the node, as process 1, does not reap.
[[ $# -ge 2 && $1 == [0-9]* ]] || exec busybox timeout "$@"

"${@:2}" <&0 &
command=$!
sleep "$1" &
timer=$!
wait -n
kill "$command" 2>/dev/null
wait "$command" 2>/dev/null
status=$?
kill "$timer" 2>/dev/null
wait 2>/dev/null
exit "$status"
