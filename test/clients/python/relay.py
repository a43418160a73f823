"""python relay.py LIBRARY BOOTSTRAP obeys the commands on standard input; see dedup_test.go."""

import sys
import time

library, bootstrap = sys.argv[1:3]
PADDING = b" " * 100


class Confluent:
    def open(self, mode, codec, name):
        from confluent_kafka import Producer

        config = {"bootstrap.servers": bootstrap, "compression.type": codec, "enable.idempotence": mode != "plain"}
        if mode == "transactional":
            config["transactional.id"] = name
        self.producer = Producer(config)
        if mode == "transactional":
            self.producer.init_transactions()

    def send(self, topic, *ids):
        results = []
        for i in ids:
            self.producer.produce(
                topic, i.encode() + PADDING, "key", headers={"id": i}, on_delivery=lambda e, m: results.append((e, m))
            )
        self.producer.flush()
        for error, _ in results:
            if error:
                raise RuntimeError(error)
        return [m.offset() if m.offset() is not None else -1 for _, m in results]

    def begin(self):
        self.producer.begin_transaction()

    def commit(self):
        self.producer.commit_transaction()

    def abort(self):
        self.producer.abort_transaction()

    def close(self):
        self.producer = None

    def consume(self, topic, group, count):
        from confluent_kafka import Consumer

        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"})
        consumer.subscribe([topic])
        values = []
        while len(values) < int(count):
            for m in consumer.consume(1, 1):
                if m.error():
                    raise RuntimeError(m.error())
                values.append(m.value().decode().strip())
        consumer.close()
        return values


class KafkaPython:
    def open(self, mode, codec, name):
        from kafka import KafkaProducer

        self.producer = KafkaProducer(
            bootstrap_servers=bootstrap,
            compression_type=None if codec == "none" else codec,
            enable_idempotence=mode != "plain",
            transactional_id=name if mode == "transactional" else None,
        )
        if mode == "transactional":
            self.producer.init_transactions()

    def send(self, topic, *ids):
        sent = [self.producer.send(topic, i.encode() + PADDING, b"key", [("id", i.encode())]) for i in ids]
        self.producer.flush()
        return [future.get().offset for future in sent]

    begin, commit, abort = Confluent.begin, Confluent.commit, Confluent.abort

    def close(self):
        self.producer.close()

    def consume(self, topic, group, count):
        from kafka import KafkaConsumer

        consumer = KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=group, auto_offset_reset="earliest")
        values, deadline = [], time.monotonic() + 60
        while len(values) < int(count) and time.monotonic() < deadline:
            values += [m.value.decode().strip() for part in consumer.poll(1000).values() for m in part]
        consumer.commit()
        consumer.close()
        return values


client = {"librdkafka": Confluent, "kafka-python": KafkaPython}[library]()
for line in sys.stdin:
    command, *arguments = line.split()
    try:
        print("ok", *(getattr(client, command)(*arguments) or []), flush=True)
    except Exception as e:
        print("error", repr(e), flush=True)
