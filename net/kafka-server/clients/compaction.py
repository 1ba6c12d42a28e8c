"""Helpers for scenarios with compacted topics: running the cleaner, and reading what it left."""

import json
import os
import subprocess
import time
from collections.abc import Iterable
from typing import Any, NamedTuple

from faces import Confluent
from lines import PATIENCE_SECONDS
from node import FLUMEN, Cluster, Node

COMPACT = {"cleanup.policy": "compact"}


class Record(NamedTuple):
    partition: int
    offset: int
    key: str | None
    value: str | None


def command_output(node: Node | Cluster, *arguments: str) -> str:
    """Runs a subcommand with `--json` and the addresses of all nodes, since one may be offline. Retries during a failover."""
    command = [FLUMEN, *arguments, "--json", "--server", node.native]
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        result = subprocess.run(command, text=True, stdout=subprocess.PIPE, timeout=PATIENCE_SECONDS, check=False)
        if result.returncode != os.EX_TEMPFAIL or time.monotonic() > deadline:
            break
        time.sleep(0.5)
    assert result.returncode == 0, f"{' '.join(arguments)} exited with {result.returncode}: {result.stdout[-2000:]}"
    return result.stdout


def stored(node: Node | Cluster, topic: str) -> list[Record]:
    """All records of a topic, in order within each partition. Binary keys and values are given in hexadecimal."""

    def text(field: Any) -> str | None:
        return field["hex"] if isinstance(field, dict) else field

    lines = command_output(node, "consume", topic, "--from", "start", "--to-end").splitlines()
    return [Record(one["partition"], one["offset"], text(one["key"]), text(one["value"])) for one in map(json.loads, lines)]


def latest(records: Iterable[Record]) -> dict[str | None, str]:
    """The table that the records describe: the last value of each key that is not deleted."""
    last = {record.key: record.value for record in records}
    return {key: value for key, value in last.items() if value is not None}


def describe(node: Node | Cluster, topic: str) -> dict[str, Any]:
    return json.loads(command_output(node, "topic", "describe", topic))


def setting(node: Node | Cluster, topic: str, key: str) -> str:
    return next(one["value"] for one in describe(node, topic)["settings"] if one["key"] == key)


def compact(node: Node | Cluster, *topics: str) -> None:
    """Cleans every replica of the topics now, and checks that each topic has lost records to compaction."""
    for topic in topics:
        command_output(node, "topic", "compact", topic)
        records = stored(node, topic)
        ends = {record.partition: record.offset + 1 for record in records}
        starts = {one["partition"]: one["log_start"] for one in describe(node, topic)["partitions"]}
        offsets = sum(end - starts[partition] for partition, end in ends.items())
        assert len(records) < offsets, f"compaction removed none of the {offsets} records of {topic}"


def write(client: Confluent, topic: str, records: Iterable[tuple[str, str | None]], timestamp: int = 0) -> None:
    """Produces keys and values once each, to the partitions of their keys. A timestamp of 0 is the current time."""
    producer = client.kafka.Producer(client.settings | {"enable.idempotence": True})
    errors: list[Any] = []
    for key, value in records:
        producer.produce(topic, value, key, timestamp=timestamp, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(PATIENCE_SECONDS) == 0 and not any(errors), set(map(str, errors))
