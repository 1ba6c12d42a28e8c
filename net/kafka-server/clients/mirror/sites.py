"""A real Kafka as the source of a mirror, and readers that compare it with Flumen."""

import json
import socket
import struct
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from lines import PATIENCE_SECONDS
from node import FLUMEN
from programs import becomes

ROOT = Path(__file__).resolve().parents[4]
sys.path.append(str(ROOT / "bench" / "peers"))
import brokers

KAFKA_SETTINGS = ["offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=2", "log.retention.hours=2400"]
KAFKA_SETTINGS += ["log.cleaner.backoff.ms=500", "log.cleaner.dedupe.buffer.size=4000000", "broker.session.timeout.ms=5000"]
# A killed Kafka forgets a DeleteRecords that it has not checkpointed. By default, its first checkpoint is 30 s after its start.
KAFKA_SETTINGS += ["log.flush.start.offset.checkpoint.interval.ms=500", "log.initial.task.delay.ms=500"]
KAFKA_SETTINGS += [f"share.coordinator.state.topic.{key}=1" for key in ("num.partitions", "replication.factor", "min.isr")]


@contextmanager
def kafka(version=brokers.KAFKA_VERSION, settings=(), count=1):
    broker = brokers.Kafka()
    broker.java_options = ("-XX:TieredStopAtLevel=1", "-Xms128m")
    with tempfile.TemporaryDirectory(prefix="flumen-kafka-") as directory:
        try:
            broker.start(brokers.kafka_jars(version), directory, count, [*KAFKA_SETTINGS, *settings])
            yield broker
        finally:
            for process in broker.processes:
                process.kill()
                process.wait()


@contextmanager
def stopping(site):
    try:
        yield site
    finally:
        site.stop()


def done(futures):
    return [future.result(PATIENCE_SECONDS) for future in futures.values()]


def mirror(site, *words, fails=False):
    """The JSON of a subcommand, or with `fails` its error."""
    result = subprocess.run([FLUMEN, "mirror", *words, "--json", "--server", site.native], capture_output=True, text=True, check=False)
    assert bool(result.returncode) == fails, result
    return result.stderr if fails else json.loads(result.stdout)


def wait_until_promotable(site, name):
    becomes([], lambda: mirror(site, "status", name)["blockers"])


class Clients:
    def __init__(self, address, settings=()):
        self.settings = {"bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 500, **dict(settings)}
        self.admin = AdminClient(self.settings)

    def create(self, topic, partitions=1, settings=()):
        done(self.admin.create_topics([NewTopic(topic, partitions, config=dict(settings))]))

    def producer(self, settings=()):
        return Producer({**self.settings, "enable.idempotence": True, **dict(settings)})

    def write(self, topic, values, **options):
        producer = self.producer()
        for value in values:
            producer.produce(topic, str(value), **options)
        assert producer.flush(PATIENCE_SECONDS) == 0

    @contextmanager
    def consumer(self, group):
        consumer = Consumer({**self.settings, "group.id": group, "enable.auto.commit": False, "enable.partition.eof": True})
        try:
            yield consumer
        finally:
            consumer.close()

    def read(self, topic):
        """The committed records, as partition, offset, timestamp, key and value."""
        with self.consumer("reader") as consumer:
            left, records = set(consumer.list_topics(timeout=PATIENCE_SECONDS).topics[topic].partitions), []
            consumer.assign([TopicPartition(topic, number, -2) for number in left])
            while left:
                one = consumer.poll(PATIENCE_SECONDS)
                if one.error():
                    assert one.error().code() == KafkaError._PARTITION_EOF, one.error()
                    left.discard(one.partition())
                else:
                    records.append((one.partition(), one.offset(), one.timestamp(), one.key(), one.value()))
            return sorted(records)

    def values(self, topic):
        return sorted(int(record[-1]) for record in self.read(topic))

    def batches(self, topic):
        """The bounds of partition 0, and its batches with records, without their leader epochs."""
        with self.consumer("reader") as consumer:
            bounds = offset, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), PATIENCE_SECONDS)
            metadata, found = consumer.list_topics(topic), []
        leader = metadata.brokers[metadata.topics[topic].partitions[0].leader]
        with socket.create_connection((leader.host, leader.port)) as connection, connection.makefile("rb") as responses:
            while offset < end:
                request = struct.pack(">hhihiiiibiiih", 1, 10, 0, 0, -1, 0, 0, 1, 0, 0, -1, 1, len(topic)) + topic.encode()
                request += struct.pack(">iiiqqii", 1, 0, -1, offset, -1, 1, 0)
                connection.sendall(struct.pack(">i", len(request)) + request)
                batch = responses.read(int.from_bytes(responses.read(4)))[62 + len(topic) :]
                base, length, attributes, delta, count = struct.unpack_from(">qi9xhi30xi", batch)
                found += [(base, batch[16 : 12 + length])] if count and not attributes & 0x20 else []
                offset = base + delta + 1
        return bounds, found
