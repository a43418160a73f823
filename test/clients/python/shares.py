"""shares.py BOOTSTRAP PREFIX does what a user of librdkafka's share consumer does."""
import sys
import time

from confluent_kafka import AcknowledgeType, Message, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from steps import PATIENCE, Steps, check_compacted, compacted

COMMON, PREFIX = {"bootstrap.servers": sys.argv[1]}, sys.argv[2]
admin = AdminClient(COMMON)
producer = Producer({**COMMON, "linger.ms": 60_000, "compression.type": "lz4"})
steps = Steps()


def create(name: str) -> str:
    """Returns the name of a new topic, and of a group that starts at its beginning."""
    queue = f"{PREFIX}-{name}"
    admin.create_topics([NewTopic(queue, 1, 1)])[queue].result()
    start_at_beginning(queue)
    return queue


def start_at_beginning(queue: str) -> None:
    earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    group = ConfigResource("group", queue, incremental_configs=[earliest])
    admin.incremental_alter_configs([group])[group].result()


def produce(queue: str, *values: str) -> None:
    """Appends one batch."""
    producer.list_topics(queue, PATIENCE)  # records that wait for metadata can be split
    for value in values:
        producer.produce(queue, value, partition=0)
    assert producer.flush(PATIENCE) == 0


def consumer(queue: str, mode: str) -> ShareConsumer:
    c = ShareConsumer({**COMMON, "group.id": queue, "share.acknowledgement.mode": mode})
    c.subscribe([queue])
    return c


def poll(c: ShareConsumer, *want: str) -> list[Message]:
    """Returns the next records, which must be the wanted ones: VALUE#DELIVERY."""
    records: list[Message] = []
    end = time.monotonic() + PATIENCE
    while not records and time.monotonic() < end:
        records = list(c.poll(0.2))
    got = tuple(r.error() or f"{r.value().decode()}#{r.delivery_count()}" for r in records)
    assert got == want, f"{got}, want {want}"
    return records


def commit(c: ShareConsumer) -> None:
    results = c.commit_sync(PATIENCE)
    assert list(results.values()) == [None], results


@steps.step("implicit")
def _() -> None:
    queue = create("implicit")
    produce(queue, "a", "b")
    with consumer(queue, "implicit") as c:
        poll(c, "a#1", "b#1")
        produce(queue, "c")
        poll(c, "c#1")
        commit(c)
    produce(queue, "d")
    with consumer(queue, "implicit") as c:
        poll(c, "d#1")


@steps.step("explicit")
def _() -> None:
    queue = create("explicit")
    produce(queue, "a", "b", "c")
    with consumer(queue, "explicit") as c:
        accepted, released, rejected = poll(c, "a#1", "b#1", "c#1")
        c.acknowledge(accepted, AcknowledgeType.ACCEPT)
        c.acknowledge(released, AcknowledgeType.RELEASE)
        c.acknowledge(rejected, AcknowledgeType.REJECT)
        commit(c)
        poll(c, "b#2")  # closing releases it
    with consumer(queue, "explicit") as c:
        poll(c, "b#3")


@steps.step("two members of one partition")
def _() -> None:
    queue = create("two")
    produce(queue, "a")
    with consumer(queue, "implicit") as first:
        poll(first, "a#1")
        produce(queue, "b")
        with consumer(queue, "implicit") as second:
            poll(second, "b#1")
            commit(second)
        commit(first)


@steps.step("compacted topic")
def _() -> None:
    queue = f"{PREFIX}-compacted"
    start_at_beginning(queue)
    records: list[Message] = []
    end = time.monotonic() + PATIENCE
    with consumer(queue, "implicit") as c:
        while len(records) < len(compacted()) and time.monotonic() < end:
            records += c.poll(0.2)
        check_compacted((r.key(), r.value()) for r in records)
        commit(c)


sys.exit(steps.done())
