#!/usr/bin/env bash
# dockerd.sh DIR: runs Docker Engine until SIGTERM, with its state in DIR. It needs new mount and cgroup namespaces, and the empty /run
# and the private network of TestMain.
set -eu
dir=$1

# Mounted anew, a hierarchy begins at this process's cgroup, so that the containers stay below it and within its limits.
mapfile -t hierarchies < <(findmnt -rn -t cgroup,cgroup2 -o TARGET,FSTYPE,FS-OPTIONS)
for hierarchy in "${hierarchies[@]}"; do
  read -r target type options <<<"$hierarchy"
  umount "$target"
  mount -t "$type" -o "$options" cgroup "$target"
done
parent=chronik-docker-$RANDOM$RANDOM

# The engine and containerd would otherwise write to /etc/docker and /opt.
mount -t tmpfs tmpfs /opt
cat >"$dir/daemon.json" <<JSON
{
  "data-root": "$dir/data", "deprecated-key-path": "$dir/key.json", "cgroup-parent": "/$parent", "oom-score-adjust": 0,
  "dns": ["127.0.0.1"], "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 4096, "Hard": 4096}}
}
JSON
dockerd --config-file "$dir/daemon.json" --host "$DOCKER_HOST" --exec-opt native.cgroupdriver=cgroupfs &
trap 'kill $!' TERM
wait $! || wait $! || true # the signal interrupts the first
for hierarchy in "${hierarchies[@]}"; do
  [ ! -d "${hierarchy%% *}/$parent" ] || find "${hierarchy%% *}/$parent" -depth -type d -delete
done
