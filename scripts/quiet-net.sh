#!/usr/bin/env bash
# Runs a command in a separate network namespace with TCP congestion control reno. With BBR, the default of some machines, loopback is half as
# fast and sendfile needs six times the CPU time. Without root it uses the normal loopback interface.
set -eu
if [ "$(id -u)" = 0 ] && unshare -n true 2>/dev/null; then
  exec unshare -n sh -c 'ip link set lo up && sysctl -qw net.ipv4.tcp_congestion_control=reno; exec "$@"' quiet-net "$@"
fi
echo "not root: using the normal loopback interface ($(sysctl -n net.ipv4.tcp_congestion_control 2>/dev/null)); ratios are valid, absolute figures are lower"
exec "$@"
