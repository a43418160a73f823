#!/usr/bin/env bash
# apache-kafka.sh DIR PORT [key=value ...]: runs an Apache Kafka broker in the foreground, with the jars of scripts/clients.sh. It listens
# on 127.0.0.1:PORT (controller: PORT+1) and stores data and log in DIR. Stop it with SIGTERM.
set -eu
dir=$1 port=$2; shift 2
root=$(cd "$(dirname "$0")/.." && pwd)
jars=$root/.cache/clients/java
java=java
for j in /usr/lib/jvm/temurin-25*/bin/java; do [ -x "$j" ] && java=$j; done
mkdir -p "$dir/data"
cat >"$dir/server.properties" <<CONF
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:$((port + 1))
listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$((port + 1))
advertised.listeners=PLAINTEXT://127.0.0.1:$port
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs=$dir/data
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
CONF
for kv in "$@"; do echo "$kv" >>"$dir/server.properties"; done
run() { "$java" -Xms256m -Xmx1g -XX:+UseG1GC -cp "$jars/*" "$@"; }
[ -f "$dir/data/meta.properties" ] || run kafka.tools.StorageTool format -t AAAAAAAAQACAAAAAAAAAAA -c "$dir/server.properties" >"$dir/format.log" 2>&1 ||
  { cat "$dir/format.log" >&2; exit 1; }
# The options of kafka-server-start.sh. With a smaller initial heap, benchmarks would count more garbage collections.
options=(-Xms1g -Xmx1g -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent)
options+=(-XX:-UseDynamicNumberOfCompilerThreads) # benchmarks subtract the CPU time of these threads, so none may end
exec "$java" "${options[@]}" -cp "$jars/*" kafka.Kafka "$dir/server.properties" >"$dir/kafka.log" 2>&1
