#!/bin/bash
# Adds -z and -v, which health checks use, to the nc of Debian's BusyBox. As in other versions of nc, options may follow the address.
scan='' verbose='' seconds='' operands=() options=()
while [ $# -gt 0 ]; do
  if [[ $1 =~ ^-([zvn4]*)(w([0-9]*))?$ ]]; then
    [[ $1 != *z* ]] || scan=1
    [[ $1 != *v* ]] || verbose=1
    seconds=${BASH_REMATCH[3]:-$seconds}
    if [ "${BASH_REMATCH[2]}" = w ]; then seconds=${2:-} && shift; fi
  else
    operands+=("$1")
  fi
  shift
done
[ -z "$seconds" ] || options=(-w "$seconds")
[ -n "$scan" ] || exec busybox nc "${options[@]}" "${operands[@]}"

if [ ${#operands[@]} != 2 ]; then
  echo "usage: nc -z [-v] [-w SECONDS] HOST PORT" >&2
  exit 2
fi
# Unlike BusyBox, bash tries all addresses of a name.
timeout "${seconds:-30}" bash -c 'exec 3<>"/dev/tcp/$1/$2"' nc "${operands[@]}" || exit 1
[ -z "$verbose" ] || echo "Connection to ${operands[0]} ${operands[1]} port [tcp/*] succeeded!" >&2
