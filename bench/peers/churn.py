"""The workloads of the memory benchmark. Each round uses new clients, and new ids, groups or topics."""

import contextlib
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import confluent_kafka as kafka  # type: ignore[import-not-found]

TIMEOUT_SECONDS, SINK_PARTITIONS = 60, 24
SHORT_LIVED = "--set retention.ms=60000 --set segment.ms=20000"
TOPICS = [
    f"events --partitions 4 {SHORT_LIVED}",
    f"sink --partitions {SINK_PARTITIONS} {SHORT_LIVED}",
    f"moving --replicas 1 {SHORT_LIVED}",
    "table --partitions 2 --set cleanup.policy=compact --set segment.ms=10000 --set delete.retention.ms=20000",
    "jobs --queue",
]
# Each size takes another path into the cache.
BATCH_BYTES = [20] * 40 + [4_200] * 40 + [17_000] * 10 + [70_000, 300_000]


@dataclass
class Churn:
    """The clients of one cluster. A round raises an exception unless its work is done."""

    command: list[str]
    settings: dict[str, Any]
    directory: Path

    def workloads(self) -> list[tuple[Callable[[int], None], float]]:
        """Each round, and the seconds between two."""
        frequent = [(self.produce, 1), (self.transact, 1), (self.compact, 3), (self.consume, 3), (self.queue, 3)]
        return [*frequent, (self.share, 5), (self.topic, 3), (self.user, 10), (self.reassign, 20), (self.backup, 60)]

    def flumen(self, line: str, *words: str, feed: str = "") -> str:
        command = [*self.command, *line.split(), *words]
        done = subprocess.run(command, input=feed, text=True, capture_output=True, timeout=2 * TIMEOUT_SECONDS, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"`flumen {line}` exited with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def create_topics(self) -> None:
        for topic in TOPICS:
            self.flumen(f"topic create {topic}")

    @contextlib.contextmanager
    def producer(self, settings: dict[str, Any]) -> Iterator[Any]:
        errors = []
        usual = {"enable.idempotence": True, "on_delivery": lambda error, _: errors.append(error)}
        producer = kafka.Producer(self.settings | usual | settings)
        yield producer
        if producer.flush(TIMEOUT_SECONDS) or any(errors):
            raise RuntimeError(f"failed to deliver records: {next(filter(None, errors), 'timeout')}")

    def produce(self, number: int) -> None:
        with self.producer({"linger.ms": 0}) as producer:
            for place, size in enumerate(BATCH_BYTES):
                producer.produce("events", os.urandom(size), partition=(number + place) % 4)
                producer.flush(TIMEOUT_SECONDS)

    def transact(self, number: int) -> None:
        """One id for each transaction, as in Flink. Some transactions abort, and some are left to time out."""
        with (
            self.producer({"transactional.id": f"job-0-{number}", "transaction.timeout.ms": 20_000}) as producer,
            contextlib.closing(kafka.Consumer(self.settings | {"group.id": f"job-{number}"})) as consumer,
        ):
            producer.init_transactions(TIMEOUT_SECONDS)
            producer.begin_transaction()
            for topic, partition in [("table", 0), ("jobs", 0), *(("sink", one) for one in range(SINK_PARTITIONS))]:
                producer.produce(topic, b"value", b"key", partition=partition)
            offsets = [kafka.TopicPartition("sink", one, 0) for one in range(SINK_PARTITIONS)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TIMEOUT_SECONDS)
            producer.flush(TIMEOUT_SECONDS)
            if number % 50 != 49:
                (producer.abort_transaction if number % 5 == 4 else producer.commit_transaction)(TIMEOUT_SECONDS)

    def compact(self, number: int) -> None:
        with self.producer({"compression.type": ["lz4", "zstd", "gzip", "snappy"][number % 4]}) as producer:
            for key in range(200):
                producer.produce("table", os.urandom(100).hex(), f"{number}-{key}")
                producer.produce("table", None, f"{number - 5}-{key}")

    def consume(self, number: int) -> None:
        """A group of either protocol reads old records, commits, and is left to expire."""
        group = {"group.id": f"readers-{number}", "group.protocol": ["classic", "consumer"][number % 2]}
        reading = {"auto.offset.reset": "earliest", "queued.max.messages.kbytes": 2048}
        with contextlib.closing(kafka.Consumer(self.settings | group | reading)) as consumer:
            consumer.subscribe(["events", "sink", "table"])
            if all(record.error() for record in consumer.consume(100, TIMEOUT_SECONDS)):
                raise RuntimeError("the consumer received no record")

    def queue(self, number: int) -> None:
        """A native worker rejects one job, and another accepts the rest."""
        self.flumen("produce jobs", feed=f"{number}\n" * 50)
        self.flumen("queue consume jobs --count 1 --exec", "exit 100")
        self.flumen("queue consume jobs --idle 1")

    def share(self, number: int) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        with contextlib.closing(kafka.ShareConsumer(self.settings | {"group.id": f"sharers-{number % 10}"})) as consumer:
            consumer.subscribe(["sink"])
            while all(record.error() for record in consumer.poll(1)):
                if time.monotonic() > deadline:
                    raise RuntimeError("the share consumer received no record")
            consumer.commit_sync()

    def topic(self, number: int) -> None:
        name, kind = f"brief-{number}", ["", "--set durability=replicated-memory"][number % 2]
        self.flumen(f"topic create {name} --partitions 8 {kind}")
        self.flumen(f"produce {name}", feed="record\n" * 100)
        self.flumen(f"consume {name} --group {name} --from start --to-end")
        self.flumen(f"topic delete {name} --yes")

    def user(self, number: int) -> None:
        self.flumen(f"user add app-{number} --produce events")
        self.flumen(f"quota set --user app-{number} --produce 1MB")
        self.flumen(f"user delete app-{number}")

    def reassign(self, number: int) -> None:
        self.flumen("produce moving", feed="record\n" * 1000)
        self.flumen(f"cluster reassign moving/0 --to {number % 3 + 1}")

    def backup(self, number: int) -> None:
        """A new backup, and then its continuation."""
        if number % 2 == 0:
            shutil.rmtree(self.directory / "backup", ignore_errors=True)
        self.flumen("backup", str(self.directory / "backup"))
