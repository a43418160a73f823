# Health checks in the style of public compose files for Kafka's images.
x-node: &node
  image: chronik-test:8.0.0
x-often: &often
  interval: 1s
  retries: 300
services:
  nc:
    <<: *node
    healthcheck: {<<: *often, test: "nc -z localhost 9092 || exit 1"}
  nc-verbose:
    <<: *node
    healthcheck: {<<: *often, test: [CMD, nc, -vz, -w, "2", nc-verbose, "9092"]}
  tcp:
    <<: *node
    healthcheck: {<<: *often, test: "timeout 1 bash -c '</dev/tcp/localhost/9092' && echo >/dev/tcp/tcp/9092"}
  wget:
    <<: *node
    healthcheck: {<<: *often, test: "wget -qO- http://localhost:6092/readyz | grep -x ready"}
