"""Moves from Kafka 4.4.0 and 3.9.1 to three nodes, under load and with kills on both sides. Real applications then continue."""

import itertools
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from applications import CLIENTS, JVM_OPTIONS, NODE_SETTINGS, Application, scratch_directory
from compaction import stored
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions, NewTopic
from lines import PATIENCE_SECONDS
from migration.secured import a_secured_kafka_is_copied_with_narrow_rights
from mirror.sites import Clients, done, kafka, mirror, stopping, wait_until_promotable
from node import Cluster
from programs import becomes
from spark.scenarios import spark

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
MONTH_MS = 30 * 86_400_000


@contextmanager
def sites(version, count=1):
    settings = *NODE_SETTINGS, "journal_bytes=128MiB", "limits.retention_grace_ms=1s"
    with kafka(version, count=count) as broker, stopping(Cluster(*settings)) as cluster:
        yield broker, Clients(broker.address), cluster


def start_mirror(broker, cluster):
    assert not mirror(cluster, "create", "old", "--from", broker.address, "--topics", ".*", "--groups", ".*")["problems"]


def transactional(clients, name):
    producer = clients.producer({"transactional.id": name, "transaction.timeout.ms": 300_000})
    producer.init_transactions(PATIENCE_SECONDS)
    return producer


def begin(producer, topic, values):
    producer.begin_transaction()
    for value in values:
        producer.produce(topic, str(value), str(value % 5))
    assert producer.flush(PATIENCE_SECONDS) == 0


def write_with_aborts(producer, topic, values):
    begin(producer, topic, [-1, -2])
    producer.abort_transaction()
    begin(producer, topic, values)
    producer.commit_transaction()


def write_history(source):
    for topic in "codecs", "aborts", "split", "trimmed", "empty", "month":
        source.create(topic)
    source.create("large", 1, {"max.message.bytes": "9000000", "message.timestamp.type": "LogAppendTime"})
    large = source.producer({"message.max.bytes": 9_000_000})
    large.produce("large", "x" * 5_000_000)
    large.flush(PATIENCE_SECONDS)
    source.write("month", range(10), timestamp=int(time.time() * 1000) - MONTH_MS)
    for topic, start in ("trimmed", 12_345), ("empty", 20_000):
        source.write(topic, range(20_000))
        done(source.admin.delete_records([TopicPartition(topic, 0, start)]))
    source.create("compacted", 1, COMPACTED)
    for number in range(4):
        write_with_aborts(transactional(source, f"table-{number}"), "compacted", range(number, 8))
        source.write("compacted", [number], key="plain")
    becomes(True, lambda: len(source.read("compacted")) < 15)


def load(source, is_over):
    producers, atomic = [source.producer({"compression.type": codec}) for codec in CODECS], transactional(source, "load")
    for number in itertools.takewhile(lambda _: not is_over.wait(0.02), itertools.count()):
        for producer in producers * 20:
            producer.produce("codecs", f"{number} " * 20, headers={"trace": "on"})
        write_with_aborts(atomic, "aborts", [number])
    assert not any(producer.flush(PATIENCE_SECONDS) for producer in producers)


def cut_between_a_batch_and_its_marker(broker, source, cluster):
    producers = [transactional(source, name) for name in "abc"]
    for number, producer in enumerate(producers):
        begin(producer, "split", [number])
    producers[0].commit_transaction()
    producers[1].abort_transaction()
    becomes([2], lambda: [one["records"] for one in mirror(cluster, "status", "old")["topics"] if one["name"] == "split"])
    broker.processes[0].send_signal(signal.SIGSTOP)
    time.sleep(10)
    broker.processes[0].send_signal(signal.SIGCONT)
    assert "split/0" in mirror(cluster, "promote", "old", "split", fails=True)
    producers[2].commit_transaction()


def copies_everything(version):
    with sites(version) as (broker, source, cluster), ThreadPoolExecutor(1) as thread:
        write_history(source)
        start_mirror(broker, cluster)
        cut_between_a_batch_and_its_marker(broker, source, cluster)
        loading = thread.submit(load, source, is_over := threading.Event())
        try:
            time.sleep(3)
            cluster.restart_leader("aborts")
            done(source.admin.create_partitions([NewPartitions("month", 3)]))
            broker.kill_for(1)
            source.write("month", [10], partition=2)
            source.write("late", [1])
            for node in cluster.nodes:
                node.restart(lambda: time.sleep(2))
            assert "nothing was promoted" in mirror(cluster, "promote", "old", fails=True)
        finally:
            is_over.set()
        loading.result()
        wait_until_promotable(cluster, "old")
        mirror(cluster, "promote", "old")
        target = Clients(cluster.kafka)
        for topic in "codecs", "aborts", "split", "trimmed", "empty", "month", "large", "late":
            expected = source.read(topic)
            ours, theirs = target.batches(topic), source.batches(topic)
            assert target.read(topic) == expected and ours == theirs, (topic, ours[0], theirs[0])
            if topic != "large":
                assert sorted((one.partition, one.offset) for one in stored(cluster, topic)) == [one[:2] for one in expected]
        assert {one[3]: one for one in target.read("compacted")} == {one[3]: one for one in source.read("compacted")}
        assert target.values("split") == [0, 2] and len(target.read("month")) == 11 and len(target.read("aborts")) > 10


def kafka_4_is_copied_batch_by_batch(*_):
    copies_everything("4.4.0")


def kafka_3_is_copied_batch_by_batch(*_):
    copies_everything("3.9.1")


def three_brokers_are_copied_beyond_the_loss_of_the_only_named_one(*_):
    with sites("4.4.0", 3) as (broker, source, cluster), ThreadPoolExecutor(1) as thread:
        done(source.admin.create_topics([NewTopic(topic, 3, 3) for topic in ("codecs", "aborts")]))
        with source.consumer("billing") as consumer:
            consumer.commit(offsets=[TopicPartition("codecs", 0, 0)], asynchronous=False)
        mirror(cluster, "create", "old", "--from", broker.address.split(",")[0], "--topics", ".*", "--groups", ".*")
        loading = thread.submit(load, source, is_over := threading.Event())
        try:
            time.sleep(3)
            broker.processes[0].kill()
            for node in cluster.nodes:
                node.restart()
            for _ in range(50):
                assert "--accept-loss" not in str(mirror(cluster, "status", "old")["blockers"])
                time.sleep(0.2)
        finally:
            is_over.set()
        loading.result()
        with source.consumer("billing") as consumer:
            consumer.commit(offsets=[TopicPartition("codecs", 0, 7)], asynchronous=False)
        wait_until_promotable(cluster, "old")
        target = Clients(cluster.kafka)
        assert mirror(cluster, "verify", "old")["records"] == len(source.read("codecs")) + len(source.read("aborts"))
        mirror(cluster, "promote", "old")
        assert all(target.read(topic) == source.read(topic) for topic in ("codecs", "aborts"))
        with target.consumer("billing") as consumer:
            assert consumer.committed([TopicPartition("codecs", 0)])[0].offset == 7


def java(*words):
    command = ["java", *JVM_OPTIONS, "-cp", f"{CLIENTS}/streams:{CLIENTS}/streams/*", *map(str, words)]
    return [*map(int, subprocess.check_output(command, timeout=PATIENCE_SECONDS).split())]


class Applications:
    """A Java group, a Spark query and an exactly-once Streams application, which all read the numbers in streams-in."""

    def __init__(self, directory):
        self.spark, self.directory, self.billed = spark(), directory, []

    def query(self, address, topic, **options):
        options |= {"kafka.bootstrap.servers": address, "kafka.isolation.level": "read_committed", "startingOffsets": "earliest"}
        rows = self.spark.readStream.format("kafka").options(subscribe=topic, **options).load().selectExpr("string(value)")
        sink = rows.writeStream.format("text").option("checkpointLocation", f"{self.directory}/{topic}-checkpoint")
        assert sink.trigger(availableNow=True).start(f"{self.directory}/{topic}").awaitTermination(PATIENCE_SECONDS)
        return sorted(int(row.value) for row in self.spark.read.text(f"{self.directory}/{topic}").collect())

    def process(self, address, count):
        """Runs each until it has processed `count` numbers in all, and checks that it has seen each of them once."""
        self.billed += java("Billing", address, count - len(self.billed))
        assert sorted(self.billed) == self.query(address, "streams-in") == list(range(count))
        sums = sorted(total for key in range(5) for total in itertools.accumulate(range(key, count, 5)))
        example = Path(__file__).parents[1] / "exactly_once/client.properties"
        with Application("streams", "Sums", example, {"bootstrap.servers": address}, self.directory) as streams:
            streams.wait_for(sums, lambda: Clients(address).values("streams-out"))


def applications_continue_where_they_stopped(_, node):
    with sites("4.4.0") as (broker, source, cluster), scratch_directory() as directory:
        applications = Applications(directory)
        for topic in "streams-in", "streams-out", "lossy", "recreated":
            source.create(topic, 2)
        # It raises the leader epochs.
        broker.kill_for(1)
        write_with_aborts(producer := transactional(source, "input"), "streams-in", range(100))
        source.write("lossy", [1], partition=0)
        assert java("ShareStart", broker.address, 17) == [17]
        start_mirror(broker, cluster)
        applications.process(broker.address, 100)
        write_with_aborts(producer, "streams-in", range(100, 200))
        wait_until_promotable(cluster, "old")
        done(source.admin.delete_topics(["recreated"]))
        source.write("recreated", [1])
        becomes(True, lambda: "was recreated" in str(mirror(cluster, "status", "old")["blockers"]))
        topics = [one["name"] for one in mirror(cluster, "status", "old")["topics"]]
        mirror(cluster, "promote", "old", *(topic for topic in topics if topic.startswith("s")))

        mirror(cluster, "pause", "old")
        time.sleep(1)
        source.write("lossy", [2], partition=0)
        assert applications.query(broker.address, "lossy") == [1, 2]
        broker.processes[0].kill()
        mirror(cluster, "promote", "old", "--accept-loss")
        target = Clients(cluster.kafka)
        write_with_aborts(transactional(target, "input"), "streams-in", range(200, 300))
        applications.process(cluster.kafka, 300)
        assert java("ShareStart", cluster.kafka) == [17]
        target.write("lossy", [3], partition=0)
        assert applications.query(cluster.kafka, "lossy", failOnDataLoss=False, maxOffsetsPerTrigger=5 * 10**11) == [1, 2, 3]


SCENARIOS = [
    kafka_4_is_copied_batch_by_batch,
    kafka_3_is_copied_batch_by_batch,
    three_brokers_are_copied_beyond_the_loss_of_the_only_named_one,
    a_secured_kafka_is_copied_with_narrow_rights,
    applications_continue_where_they_stopped,
]
