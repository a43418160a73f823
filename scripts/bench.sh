#!/usr/bin/env bash
# Runs `chronik bench suite` in the network of quiet-net.sh. Arguments are passed to the suite. BENCH_PEER=kafka also measures Apache Kafka
# (installed by scripts/clients.sh), with as many nodes.
set -eu
cd "$(dirname "$0")/.."
mkdir -p .run
kafkas=()
trap 'kill "${kafkas[@]}" 2>/dev/null || true' EXIT
# kafka NODES: starts Apache Kafka brokers at ports 19092, 19094 and 19096, and sets peer to the arguments for the suite.
kafka() {
  peer=()
  [ "${BENCH_PEER:-}" = kafka ] || return 0
  local voters=1@127.0.0.1:19093 addresses=127.0.0.1:19092 i
  local settings=(log.segment.delete.delay.ms=0) # not a minute later, while something else is measured
  rm -rf .run/kafka
  if [ "$1" = 3 ]; then
    voters+=,2@127.0.0.1:19095,3@127.0.0.1:19097 addresses+=,127.0.0.1:19094,127.0.0.1:19096
    settings+=(offsets.topic.replication.factor=3)
  fi
  for i in $(seq "$1"); do
    scripts/apache-kafka.sh "$PWD/.run/kafka/$i" $((19090 + 2 * i)) "node.id=$i" "controller.quorum.voters=$voters" "${settings[@]}" &
    kafkas+=($!)
  done
  SECONDS=0
  until bin/chronik topic create ready --if-missing --replicas "$1" -b 127.0.0.1:19092 >/dev/null 2>&1; do # all brokers can have replicas
    if [ "$SECONDS" -gt 120 ] || [ "$(jobs -pr | wc -l)" -lt "$1" ]; then
      echo "bench: Apache Kafka did not start; its logs are in .run/kafka" >&2
      exit 1
    fi
    sleep 0.5
  done
  peer=(--peer "$addresses" --peer-name "Apache Kafka" --plot "docs/reference/benchmarks-$1.svg")
}
inner() {
  # BENCH_NODES=1 or 3 selects one of the two suites.
  local nodes
  for nodes in ${BENCH_NODES:-1 3}; do
    kafka "$nodes"
    bin/chronik bench suite --nodes "$nodes" --dir .run "${peer[@]}" "$@"
    [ ${#kafkas[@]} = 0 ] || { kill "${kafkas[@]}"; wait "${kafkas[@]}" || true; kafkas=(); }
    echo
  done
}
if [ "${1:-}" = --inner ]; then shift; inner "$@"; exit; fi
[ "${BENCH_PEER:-}" != kafka ] || CHRONIK_REQUIRE_CLIENTS=1 scripts/clients.sh java
exec scripts/quiet-net.sh scripts/bench.sh --inner "$@"
