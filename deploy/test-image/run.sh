#!/bin/bash
# Starts the node of the image for tests. The start scripts of Testcontainers' modules call this file by the names that it has in
# Apache's and Confluent's images, and then wait for a phrase in the log.
export CHRONIK_SCHEMAS=${CHRONIK_SCHEMAS:-0.0.0.0:8081} CHRONIK_HTTP_CHANGES=${CHRONIK_HTTP_CHANGES:-on}

phrases='"Transitioning from RECOVERY to RUNNING", "[KafkaServer id=1] started", "Kafka Server started", "Started Kafka API server"'

# announce copies the node's output, whose first line appears when the node is ready. Reading it is quicker than polling.
announce() {
  local line
  IFS= read -r line || return
  printf '%s\n' "$line"
  [[ $line == "chronik "*" serves Kafka on "* ]] &&
    { [ -z "${CHRONIK_APPLY_FILE:-}" ] || /chronik health --applied --wait >/dev/null; } &&
    echo "chronik is ready. For Testcontainers, this line quotes the phrases that its modules wait for: $phrases"
  cat
}

exec /chronik start "$@" > >(announce)
