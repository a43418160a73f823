#!/bin/bash
# Translates the listeners of `rpk redpanda start`, with which Quarkus and Python's Redpanda module start their broker.
if [ "${1:-} ${2:-}" != "redpanda start" ]; then
  echo "rpk: this is chronik, which understands only 'rpk redpanda start'; for a health check, use 'chronik health --ready'" >&2
  exit 2
fi
while [ $# -gt 0 ]; do
  case $1 in
    --kafka-addr) export KAFKA_LISTENERS=$2 ;;
    # Python's module advertises its inner listener on the loopback interface, where other containers would not find it.
    --advertise-kafka-addr) export KAFKA_ADVERTISED_LISTENERS=${2/127.0.0.1:29092/$HOSTNAME:29092} ;;
  esac
  shift
done
KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT exec /etc/kafka/docker/run
