"""transactions.py BOOTSTRAP TOPIC: commits and aborts in turn with librdkafka, and reads in each rack."""
import random
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

PARTITIONS, TRANSACTIONS, RECORDS = 6, 5, 384  # 6 MiB in a transaction
bootstrap, topic = sys.argv[1:]


def write() -> tuple[list, list]:
    """Returns the values of the committed records and of all, by partition."""
    committed, written = ([[] for _ in range(PARTITIONS)] for _ in range(2))
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic, "transaction.timeout.ms": 900000,
                         "linger.ms": 100})
    producer.init_transactions()
    for transaction in range(TRANSACTIONS):
        commits = transaction % 2 == 0
        producer.begin_transaction()
        for i in range(RECORDS):
            partition, value = i % PARTITIONS, random.randbytes(16384)
            producer.produce(topic, value, partition=partition)
            written[partition].append(value)
            if commits:
                committed[partition].append(value)
        producer.flush()  # an abort would drop the records that are not sent yet
        if commits:
            producer.commit_transaction()
        else:
            producer.abort_transaction()
    return committed, written


def read(rack: str, isolation: str, want: list) -> None:
    """Reads until it has as many records as it wants. The last transaction is a committed one."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "enable.auto.commit": False,
                         "client.rack": rack, "isolation.level": isolation, "fetch.wait.max.ms": 50})
    consumer.assign([TopicPartition(topic, p, OFFSET_BEGINNING) for p in range(PARTITIONS)])
    got = [[] for _ in range(PARTITIONS)]
    while any(len(g) < len(w) for g, w in zip(got, want)):
        for m in consumer.consume(500, 0.1):
            if m.error():
                raise KafkaException(m.error())
            got[m.partition()].append(m.value())
    consumer.close()
    if got != want:
        sys.exit(f"{rack}, {isolation}: the records differ from those that were written")
    print(f"{rack}, {isolation}: {sum(map(len, got))} records")


committed, written = write()
for zone in ("zone-1", "zone-2", "zone-3"):
    read(zone, "read_committed", committed)
read("zone-1", "read_uncommitted", written)
