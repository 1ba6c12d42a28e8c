"""The parts of `run`: each puts one load on one broker, and gives its figures with what is wanted of Flumen's."""

import contextlib
import itertools
import json
import os
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable, Collection, Iterator
from functools import partial
from typing import NamedTuple

from brokers import TARGET, Bare, Brokers, Flumen
from disk import Limit
from table import Figure

RECORD_BYTES = 256
IDLE_SECONDS = 15
# Each client has four or five threads, so larger crowds would measure the client machine.
SUBSCRIBERS, FEED_RATE, DEVICES, CROWD_SECONDS = 1000, 5, 2000, 10
SETTLE_SECONDS_MAX = 30
# `flumen bench baseline` measures two baselines, each for this long.
FLOOR_SECONDS = 0.5

Figures = Iterator[tuple[Figure, float]]


class Load:
    """A program with the verbs of `load.c` against one broker, or one cluster."""

    numbers = itertools.count(1)

    def __init__(self, program: list[str], broker: Brokers, nodes: int, limit: Limit | None) -> None:
        self.program, self.broker, self.nodes, self.limit = program, broker, nodes, limit

    def __call__(self, verb: str, topic: str, *numbers: float | str,
                 meanwhile: Callable[[], None] = lambda: None) -> dict[str, float]:
        """What the load printed, and the broker's processor seconds from its "begin" to its end."""
        words = [verb, topic, *map(str, numbers)]
        command, environment = [*self.program, self.broker.address, *words], os.environ | self.broker.load_environment
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
            process.stdout.readline()
            began = self.broker.cpu_seconds()
            meanwhile()
            said = process.stdout.readline()
            ended = self.broker.cpu_seconds()
        if process.returncode:
            raise RuntimeError(f"{' '.join(words)} failed")
        return json.loads(said or "{}") | {"cpu_seconds": ended - began}

    def client(self) -> str:
        return subprocess.check_output(self.program, text=True).strip()

    @contextlib.contextmanager
    def topic(self, partitions: int) -> Iterator[str]:
        name = f"peers-{next(self.numbers)}"
        self("create", name, partitions, self.nodes)
        try:
            yield name
        finally:
            self("delete", name)


def settle(loads: Collection[Load], directory: str, seconds: float) -> None:
    """Waits until the brokers are idle for that long. Nothing of one broker's turn may count for the next: neither what a page
    cache holds, nor the deletion of a topic, which goes on long after the client was told of it."""
    # A polling node is never idle.
    loads = [load for load in loads if "cpu_profile=latency" not in load.broker.processes[0].args]
    for _ in range(int(SETTLE_SECONDS_MAX / seconds)):
        free = os.statvfs(directory).f_bfree
        os.sync()
        before = [load.broker.cpu_seconds() for load in loads]
        time.sleep(seconds)
        are_idle = all(load.broker.cpu_seconds() - then < 0.1 * seconds * load.nodes for load, then in zip(loads, before))
        if are_idle and os.statvfs(directory).f_bfree <= free:
            break


def bare_floor(flumen: str, cpu: int, limit: Limit | None) -> dict[str, float]:
    """A blocking server on that CPU which does nothing but one durable write for a request, on the brokers' disk."""
    cpus = [cpu, *sorted(os.sched_getaffinity(0) - {cpu})]
    command = [flumen, "bench", "baseline", "--only", "baseline", "--dir", f"{TARGET}/peers", "--json-only"]
    command += ["--rounds", "1", "--seconds", str(FLOOR_SECONDS), "--cpus", ",".join(map(str, cpus))]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        if limit:
            limit.hold(process.pid)
        said = process.stdout.read()
    if process.returncode:
        raise RuntimeError(f"{' '.join(command)} failed")
    return json.loads(said)["baseline"]


def single(load: Load, options: Namespace) -> Figures:
    """One record in flight, linger 0. The floor follows the turn at once, since a disk's latency drifts; and on the same
    CPU, since a disk may answer one CPU sooner than the others."""
    with load.topic(1) as topic:
        found = load("single", topic, RECORD_BYTES, options.seconds)
        yield Figure("one in flight: p50, µs", 1.0, plaintext=1.15), found["p50_us"]
        yield Figure("one in flight: p99, µs", 1.0), found["p99_us"]
        yield Figure("one in flight: p99.9, µs"), found["p999_us"]
        if isinstance(load.broker, Bare):
            with load.broker.pinned() as cpu:
                found = load("single", topic, RECORD_BYTES, options.seconds)
        elif isinstance(load.broker, Flumen) and load.nodes == 1:
            cpu = load.broker.first_cpu()
        else:
            return
        floor = bare_floor(options.flumen, cpu, load.limit)
    yield Figure("one in flight, pinned to a CPU: p50, µs"), found["p50_us"]
    yield Figure("bare floor of a durable ack, no broker: p50, µs"), floor["p50_us"]
    yield Figure("bare floor of a durable ack, no broker: p99, µs"), floor["p99_us"]
    yield Figure("one in flight, pinned ÷ bare floor, p50", itself=1.4), found["p50_us"] / floor["p50_us"]


def bulk(load: Load, options: Namespace, partitions: int, record_bytes: int) -> Figures:
    """All that the client gives with its defaults, and all of it read back."""
    with load.topic(partitions) as topic:
        sent = load("bulk", topic, record_bytes, options.seconds)
        read = load("read", topic, partitions, sent["records"])
    if not read["records"]:
        raise RuntimeError("bulk wrote too few records to time their reading: give more --seconds")
    name = f"bulk, {partitions} × {record_bytes} B"
    cached, flushed = (1.0, None) if record_bytes == RECORD_BYTES else (0.95, 1.8)
    # It reads no request while it writes, so there it is no limit for anybody.
    if not isinstance(load.broker, Bare):
        figure = Figure(f"{name}: records/s", cached, flushed, more_is_better=True, plaintext=0.7, secured_kafka=1.0)
        yield figure, sent["records"] / sent["seconds"]
        yield Figure(f"{name}: broker's CPU a record, µs"), sent["cpu_seconds"] / sent["records"] * 1e6
    yield Figure(f"{name}: read back, records/s", 1.5, more_is_better=True, bare=0.9), read["records"] / read["seconds"]
    yield Figure(f"{name}: read back, broker's CPU a record, µs"), read["cpu_seconds"] / read["records"] * 1e6
    yield Figure(f"{name}: read back, client's CPU a record, µs"), read["client_cpu_seconds"] / read["records"] * 1e6


def beside(load: Load, options: Namespace) -> Figures:
    """One record in flight, while another client writes 100 MB a second to a topic of eight partitions."""
    if isinstance(load.broker, Bare):
        # It has one topic at a time.
        return
    found: dict[str, float] = {}
    with load.topic(1) as small, load.topic(8) as large:
        load("bulk", large, 1000, options.seconds + 2, 100_000,
             meanwhile=lambda: found.update(load("single", small, RECORD_BYTES, options.seconds)))
    yield Figure("one in flight beside 100 MB/s: p50, µs"), found["p50_us"]
    yield Figure("one in flight beside 100 MB/s: p99, µs"), found["p99_us"]


def many(load: Load, options: Namespace) -> Figures:
    """Steady rates over many partitions, linger 0; latency counts from when a record was due."""
    # Three brokers of each software are nine on this machine: with a thousand they would be busy with themselves.
    partitions = 1000 if options.nodes == 1 else 100
    with load.topic(partitions) as topic:
        for rate in options.rates:
            found = load("open", topic, partitions, RECORD_BYTES, rate, options.seconds)
            name = f"{partitions:,} partitions, {rate:,}/s"
            yield Figure(f"{name}: p50, ms"), found["p50_us"] / 1e3
            yield Figure(f"{name}: p99, ms", itself=5 if rate == 5000 else None, bare=1.5), found["p99_us"] / 1e3
            yield Figure(f"{name}: p99.9, ms"), found["p999_us"] / 1e3


def paced(load: Load, options: Namespace) -> Figures:
    """A rate at which the broker is idle before each record."""
    with load.topic(100) as topic:
        found = load("open", topic, 100, RECORD_BYTES, 1000, options.seconds)
    yield Figure("paced, 100 partitions, 1,000/s: p50, µs", bare=1.2), found["p50_us"]
    yield Figure("paced, 100 partitions, 1,000/s: p99, µs"), found["p99_us"]


def idle(load: Load, options: Namespace) -> Figures:
    """2,000 consumers in 200 groups that wait for records: fetches of 5 s, heartbeats of 3 s."""
    with load.topic(10) as topic:
        found = load("idle", topic, 200, 10, IDLE_SECONDS)
    percent = found["cpu_seconds"] / IDLE_SECONDS * 100
    yield Figure("2,000 idle consumers in 200 groups: % of a core", itself=3, bare=1.5), percent


def fan_out(load: Load, options: Namespace) -> Figures:
    """One partition with many subscribers, each a client with its own connection."""
    if isinstance(load.broker, Bare):
        return
    with load.topic(1) as topic:
        found = load("feed", topic, SUBSCRIBERS, RECORD_BYTES, FEED_RATE, CROWD_SECONDS)
    name = f"{SUBSCRIBERS:,} subscribers, {FEED_RATE}/s"
    yield Figure(f"{name}: to the last subscriber, p50, ms"), found["p50_us"] / 1e3
    yield Figure(f"{name}: to the last subscriber, p99, ms", 0.5), found["p99_us"] / 1e3
    yield Figure(f"{name}: broker's CPU a delivery, µs", 0.25), found["cpu_seconds"] / found["records"] / SUBSCRIBERS * 1e6


def fleet(load: Load, options: Namespace) -> Figures:
    """Many idempotent producers, each a client that sends one record a second."""
    if isinstance(load.broker, Bare):
        return
    with load.topic(8) as topic:
        found = load("fleet", topic, DEVICES, 8, RECORD_BYTES, CROWD_SECONDS)
    yield Figure(f"{DEVICES:,} producers: ack p50, ms"), found["p50_us"] / 1e3
    yield Figure(f"{DEVICES:,} producers: ack p99, ms"), found["p99_us"] / 1e3
    yield Figure(f"{DEVICES:,} producers: broker's CPU a record, µs", 0.25), found["cpu_seconds"] / found["records"] * 1e6


class Part(NamedTuple):
    turn: Callable[[Load, Namespace], Figures]
    once: bool = False


PARTS = {
    "single": [Part(single)],
    "bulk": [
        Part(partial(bulk, partitions=partitions, record_bytes=size))
        for size in (RECORD_BYTES, 1024)
        for partitions in (1, 8)
    ],
    "beside": [Part(beside)],
    "paced": [Part(paced)],
    "many": [Part(many)],
    "idle": [Part(idle, once=True)],
    "fan-out": [Part(fan_out)],
    "fleet": [Part(fleet)],
}
