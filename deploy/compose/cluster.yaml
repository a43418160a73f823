# Three nodes without authentication: docker compose -f deploy/compose/cluster.yaml up --wait
# Clients on this host use localhost:9092 to 9094, and other containers kafka-1:19092 to kafka-3:19092.
# The console is at http://localhost:6092/console/, and at 6093 and 6094.
name: chronik-cluster

x-node: &node
  image: chronik
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 50s # a stop may wait 30 s for replicas, and then take 10 s

x-cluster: &cluster
  CHRONIK_CLUSTER_VOTERS: 1@kafka-1:9291,2@kafka-2:9291,3@kafka-3:9291
  CHRONIK_CLUSTER_LISTEN: 0.0.0.0:9291
  CHRONIK_HTTP_CHANGES: "on" # the console may change as much as Kafka clients

services:
  kafka-1:
    <<: *node
    environment:
      <<: *cluster
      CHRONIK_NODE_ID: 1
      CHRONIK_KAFKA: HOST=0.0.0.0:9092,CONTAINERS=0.0.0.0:19092
      CHRONIK_ADVERTISE: localhost:9092,kafka-1:19092
      CHRONIK_HTTP_PUBLIC_URL: http://localhost:6092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:6092:6092"]
    volumes: ["data-1:/data"]
  kafka-2:
    <<: *node
    environment:
      <<: *cluster
      CHRONIK_NODE_ID: 2
      CHRONIK_KAFKA: HOST=0.0.0.0:9093,CONTAINERS=0.0.0.0:19092
      CHRONIK_ADVERTISE: localhost:9093,kafka-2:19092
      CHRONIK_HTTP_PUBLIC_URL: http://localhost:6093
    ports: ["127.0.0.1:9093:9093", "127.0.0.1:6093:6092"]
    volumes: ["data-2:/data"]
  kafka-3:
    <<: *node
    environment:
      <<: *cluster
      CHRONIK_NODE_ID: 3
      CHRONIK_KAFKA: HOST=0.0.0.0:9094,CONTAINERS=0.0.0.0:19092
      CHRONIK_ADVERTISE: localhost:9094,kafka-3:19092
      CHRONIK_HTTP_PUBLIC_URL: http://localhost:6094
    ports: ["127.0.0.1:9094:9094", "127.0.0.1:6094:6092"]
    volumes: ["data-3:/data"]

volumes:
  data-1:
  data-2:
  data-3:
