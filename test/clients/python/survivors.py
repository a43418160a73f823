"""survivors.py BOOTSTRAP runs each kind of producer and consumer until it is killed; see failover_test.go."""
import itertools
import os
import sys
import threading
import time
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaException, Message, Producer, ShareConsumer, TopicPartition

COMMON = {"bootstrap.servers": sys.argv[1], "log_level": 2}
PAUSE = 0.1


def produce(kind: str) -> None:
    producer = Producer({**COMMON, "enable.idempotence": kind == "idempotent"})
    for n in itertools.count():
        producer.produce("out", str(n), f"librdkafka-{kind}", partition=0)
        producer.flush()
        time.sleep(PAUSE)


def transact(kind: str) -> None:
    name = f"librdkafka-{kind}"
    settings = {"connections.max.idle.ms": 10000} if kind.endswith("-idle") else {}
    producer = Producer({**COMMON, **settings, "transactional.id": name})
    producer.init_transactions()
    group = Consumer({"group.id": name, "log_level": 2}).consumer_group_metadata()
    for n in itertools.count():
        producer.begin_transaction()
        try:
            if "offsets" in kind:
                producer.send_offsets_to_transaction([TopicPartition("in", 0, 0)], group)
            for partition in 0, 1:
                producer.produce("out", str(n), name, partition=partition)
                if kind == "transactional":
                    time.sleep(PAUSE)
            producer.commit_transaction()
        except KafkaException:
            producer.abort_transaction()  # fails after a fatal error
        if "offsets" in kind:  # so that the failover usually finds it between transactions
            time.sleep(3 * PAUSE)


def report(kind: str, record: Message) -> None:
    os.write(1, f"librdkafka-{kind} got {record.error() or record.value().decode()}\n".encode())


def consume(kind: str) -> None:
    consumer = Consumer({**COMMON, "group.id": f"librdkafka-{kind}", "group.protocol": kind})
    consumer.subscribe(["in"])
    while True:
        if (record := consumer.poll(1)) is not None:
            report(kind, record)


def share(kind: str) -> None:
    consumer = ShareConsumer({**COMMON, "group.id": f"librdkafka-{kind}"})
    consumer.subscribe(["in"])
    while True:
        for record in consumer.poll(1):
            report(kind, record)


def start(client: Callable[[str], None], *kinds: str) -> None:
    for kind in kinds:
        threading.Thread(target=client, args=(kind,), name=kind).start()


start(produce, "plain", "idempotent")
start(transact, "transactional", "transactional-offsets", "transactional-offsets-idle")
start(consume, "classic", "consumer")
start(share, "share")
