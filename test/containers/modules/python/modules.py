"""modules.py MODULE IMAGE starts a module, as docker_modules_test.go describes."""

import sys

from confluent_kafka import KafkaError, Producer
from testcontainers.community.kafka import KafkaContainer, RedpandaContainer
from testcontainers.core.network import Network


def main(module: str, image: str) -> None:
    kafka = RedpandaContainer(image) if module == "redpanda" else KafkaContainer(image)
    if module == "kraft":
        kafka.with_kraft()
    with Network() as network, kafka.with_network(network).with_network_aliases("kafka"):
        errors: list[KafkaError | None] = []
        producer = Producer({"bootstrap.servers": kafka.get_bootstrap_server()})
        producer.produce("orders", b"first", on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        assert errors == [None], errors
        print("written", flush=True)
        sys.stdin.read()


main(*sys.argv[1:])
