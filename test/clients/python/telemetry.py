"""Produces and consumes with librdkafka until there is input. The argument is the broker."""

import select
import sys

from confluent_kafka import Consumer, Producer


def main(broker: str) -> None:
    producer = Producer({"bootstrap.servers": broker, "client.id": "writer"})
    consumer = Consumer({"bootstrap.servers": broker, "client.id": "reader", "group.id": "billing"})
    consumer.subscribe(["orders"])
    while not select.select([sys.stdin], [], [], 0.1)[0]:
        producer.produce("orders", b"v")
        producer.flush()
        consumer.poll(0)
    consumer.close()


if __name__ == "__main__":
    main(sys.argv[1])
