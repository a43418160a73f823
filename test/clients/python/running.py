"""running.py BOOTSTRAP NAME KIND: java/Running.java with librdkafka, or with kafka-python."""
import sys
import threading
import time

import confluent_kafka
import kafka

bootstrap, name, kind = sys.argv[1:]
lock = threading.Lock()


def say(*words: object) -> None:
    with lock:
        print(*words, flush=True)


def librdkafka(member: str) -> None:
    conf = {"bootstrap.servers": bootstrap, "group.id": name}
    conf |= {
        "eager": {},
        "cooperative": {"partition.assignment.strategy": "cooperative-sticky"},
        "static": {"group.instance.id": member},
        "consumer": {"group.protocol": "consumer"},
    }[kind]
    consumer = confluent_kafka.Consumer(conf)
    consumer.subscribe([name])
    while True:
        record = consumer.poll(1)
        if record is None:
            continue
        if record.error():
            raise confluent_kafka.KafkaException(record.error())
        say(record.value().decode(), record.partition(), record.offset())
        if record.value() == b"poison":
            time.sleep(0.2)  # meanwhile, the client may commit past the record
            consumer.seek(confluent_kafka.TopicPartition(name, record.partition(), record.offset()))


def kafka_python(_: str) -> None:
    consumer = kafka.KafkaConsumer(name, bootstrap_servers=bootstrap, group_id=name)
    while True:
        for partition, records in consumer.poll(1000).items():
            for record in records:
                say(record.value.decode(), record.partition, record.offset)
                if record.value == b"poison":
                    consumer.seek(partition, record.offset)
                    time.sleep(0.2)
                    break


threading.excepthook = lambda failure: say("error", repr(failure.exc_value))
for member in "ab":
    target = kafka_python if kind == "kafka-python" else librdkafka
    threading.Thread(target=target, args=[member], daemon=True).start()
sys.stdin.read()
