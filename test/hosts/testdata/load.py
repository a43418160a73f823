"""load.py BOOTSTRAP TOPIC GROUP ACKS JOURNAL: the load of clients_test.go, with librdkafka."""
import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer

bootstrap, topic, group, acks, path = sys.argv[1:]
journal = os.open(path, os.O_WRONLY | os.O_APPEND)


def now() -> int:
    return time.time_ns() // 1_000_000


def note(kind: str, record: Message) -> None:
    line = f"{kind} {record.partition()} {record.offset() or 0} {record.key().decode()} {now()}\n"
    os.write(journal, line.encode())


def delivered(error: KafkaError | None, record: Message) -> None:
    if error:
        print(error, flush=True)
    note("failed" if error else "acked", record)


def consume() -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group})
    consumer.subscribe([topic])
    while True:
        record = consumer.poll()
        if record.error():
            print(record.error(), flush=True)
        else:
            note("read", record)


threading.Thread(target=consume, daemon=True).start()
producer = Producer({"bootstrap.servers": bootstrap, "acks": acks})
while True:
    sent = now()
    for partition in range(3):
        producer.produce(topic, os.urandom(2000), str(sent), partition, on_delivery=delivered)
    while (left := sent + 100 - now()) > 0:
        producer.poll(left / 1000)
