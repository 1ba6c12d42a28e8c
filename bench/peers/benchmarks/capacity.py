"""What one core can take, and how long its acks take: each broker on one CPU, and `flumen bench capacity` on another.

  tiny, pipelined   the highest rate of those loads
  java              the same; its baseline writes each record twice, without a network (two_writes.c)
  large             the same, and reading it back from the cache; its baseline is the disk's durable bandwidth
  paced             the acks of a polling client at --rate; its baseline is a minimal durable server (bare.c)
  swapped           the same with the CPUs swapped
  tails             the acks of the batches of `java`, in an open loop at --rate
  neighbour         Flumen only, on each of --nodes: the acks of librdkafka with one record in flight, alone and beside a busy
                    process, and the disk's flushes for each ack. The nodes and the client share the first CPU.

The second of --cpus has the client or the busy process. It should be the one that takes the disk's interrupts (/proc/interrupts).
All brokers run throughout, and take turns in interleaved rounds. A load's round is discarded for all brokers if a turn had
over 5 % of steal time. A virtual disk under load can itself cause that much, so a second table includes those rounds.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a JDK, Maven, librdkafka and the whole machine."""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from background import running
from brokers import KAFKA_VERSION, Flumen, compiled
from disk import flushes
from lineup import bare_responder, cluster, parse
from parts import RECORD_BYTES, Figures, Load, settle
from rounds import Turns, merge, watched_round
from table import BARE, CACHED, FLUMEN, FLUSHED, Figure, Results, text

# The length of each load's turn, in units of --seconds. A shard postpones the second write of a burst that fits in 3/8 of its
# journal, so `java` has to write several times that. A tail needs samples.
LENGTHS = {"tiny": 1, "pipelined": 1, "java": 3, "large": 1.5, "paced": 2, "swapped": 1, "tails": 2}
NEIGHBOUR = "neighbour"
# The acks that `single` of load.c takes before it measures.
SINGLE_WARM_UP = 500
SETTLE_SECONDS = 0.25
JAVA, LARGE = Figure("java, MB/s"), Figure("large, MB/s")

# The figures of each part of a report of `flumen bench`.
Report = dict[str, dict[str, Any]]


@contextlib.contextmanager
def pinned(cpu: int) -> Iterator[None]:
    """The processes that this thread starts meanwhile have only that CPU."""
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {cpu})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)


@dataclass
class Broker:
    """One column of the results."""

    options: argparse.Namespace
    # Flumen places its threads when it starts, so it has a node for each CPU. The others move, and so warm up only once.
    by_cpu: dict[int, Load]
    notes: set[str] = field(default_factory=set)

    def on(self, cpu: int) -> Load:
        load = self.by_cpu[cpu]
        if not isinstance(load.broker, Flumen):
            for thread in os.listdir(f"/proc/{load.broker.processes[0].pid}/task"):
                with contextlib.suppress(ProcessLookupError):
                    os.sched_setaffinity(int(thread), {cpu})
        return load

    def bench(self, cpus: list[int], loads: str, seconds: float, *flags: object) -> Report:
        """Runs those loads once. `cpus` has the broker's CPU and the client's."""
        server = "--server", self.on(cpus[0]).broker.address, "--replicas", 1, "--cpus", cpus[1]
        with pinned(cpus[1]):
            report, notes = bench(self.options, "capacity", *server, "--only", loads, "--seconds", seconds, "--no-steps", *flags)
        self.notes.update(note for note in notes if "steal time" not in note)
        return report

    def warm_up(self, cpu: int) -> None:
        """A JVM compiles what it runs often, so it needs many small produces and fetches. A node's cache takes its memory."""
        load, seconds = self.by_cpu[cpu], self.options.warm_up
        if not isinstance(load.broker, Flumen):
            self.bench([cpu, cpu], "tiny", seconds / 2)
            with pinned(cpu), load.topic(1) as topic:
                load("feed", topic, 10, RECORD_BYTES, 200, max(seconds // 5, 1))
        self.bench([cpu, cpu], "pipelined,java,large", self.options.seconds)
        self.notes.clear()

    def turn(self, name: str) -> Figures:
        cpus, seconds, rate = self.options.cpus, LENGTHS[name] * self.options.seconds, self.options.rate
        if name in ("tiny", "pipelined"):
            yield Figure(f"{name}, thousand records/s"), self.bench(cpus, name, seconds)[name]["records_per_s"] / 1e3
        elif name == "java":
            yield JAVA, self.bench(cpus, name, seconds)[name]["bytes_per_s"] / 1e6
        elif name == "large":
            report = self.bench(cpus, "large,read", seconds)
            yield LARGE, report["large"]["bytes_per_s"] / 1e6
            yield Figure("read, MB/s"), report["read"]["bytes_per_s"] / 1e6
        else:
            load = "java" if name == "tails" else "paced"
            found = self.bench(cpus[::-1] if name == "swapped" else cpus, load, seconds, "--rate", rate)[f"{load}_{rate}"]
            yield Figure(f"{name}, p50, µs"), found["p50_us"]
            yield Figure(f"{name}, p99, µs"), found["p99_us"]
            yield Figure(f"{name}, p99.9, ms"), found["p999_us"] / 1e3


def bench(options: argparse.Namespace, *words: object) -> tuple[Report, list[str]]:
    """One round of `flumen bench`, and its notes."""
    command = [options.flumen, "bench", *map(str, words), "--rounds", "1", "--dir", options.dir, "--json-only"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(command)} failed: {done.stderr}")
    document = json.loads(done.stdout)
    return {part["name"]: part["figures"] for part in document["parts"]}, document["notes"]


def two_writes(program: str, options: argparse.Namespace) -> Figures:
    yield JAVA, float(subprocess.check_output([program, options.dir])) / 1e6


def durable_bandwidth(options: argparse.Namespace) -> Figures:
    report, _ = bench(options, "baseline", "--only", "write_1m_x4", "--seconds", options.seconds / 2)
    yield LARGE, report["write_1m_x4"]["bytes_per_s"] / 1e6


def beside_neighbour(load: Load, topic: str, options: argparse.Namespace) -> Figures:
    """With one record in flight, no two acks can share a flush."""
    name, medians = f"{load.nodes} node{'s' * (load.nodes > 1)}", []
    busy = "taskset", "--cpu-list", options.cpus[1], "sh", "-c", "echo; while :; do :; done"
    for how, neighbour in ("alone", contextlib.nullcontext()), ("beside a busy process", running(*busy)):
        with pinned(options.cpus[0]), neighbour:
            before = flushes(options.dir)
            found = load("single", topic, RECORD_BYTES, max(round(options.seconds), 1))
            flushed = flushes(options.dir) - before
        medians.append(found["p50_us"])
        yield Figure(f"{name}, {how}, p50, µs"), found["p50_us"]
        yield Figure(f"{name}, {how}, flushes per ack"), flushed / (SINGLE_WARM_UP + found["records"])
    yield Figure(f"{name}, beside ÷ alone, p50"), medians[1] / medians[0]


def start(stack: contextlib.ExitStack, name: str, cpu: int, nodes: int, options: argparse.Namespace) -> Load:
    with pinned(cpu):
        return stack.enter_context(cluster(name, nodes, options))[0]


def start_brokers(stack: contextlib.ExitStack, options: argparse.Namespace) -> dict[str, Broker]:
    """All brokers, warmed up. The two Kafkas warm up at the same time, each on a CPU of its own."""

    def kafka(name: str, cpu: int) -> Broker:
        broker = Broker(options, dict.fromkeys(options.cpus, start(stack, name, cpu, 1, options)))
        broker.warm_up(cpu)
        return broker

    kafkas = [name for name in options.brokers if name in (CACHED, FLUSHED)]
    with ThreadPoolExecutor() as threads:
        brokers = dict(zip(kafkas, threads.map(kafka, kafkas, options.cpus), strict=True))
    for name in options.flumens:
        cpus = options.cpus if "swapped" in options.only else options.cpus[:1]
        brokers[name] = Broker(options, {cpu: start(stack, name, cpu, 1, options) for cpu in cpus})
        brokers[name].warm_up(cpus[0])
    return brokers


def run_rounds(parts: Mapping[str, Turns], loads: list[Load], options: argparse.Namespace) -> bool:
    """Prints the results of all parts, and returns whether each round ran. A failure costs only its own round."""
    kept: Results = {}
    every: Results = {}
    lost: Counter[str] = Counter()
    is_whole, wait = True, partial(settle, loads, options.dir, SETTLE_SECONDS)
    for number in range(1, options.rounds + 1):
        for name, turns in parts.items():
            found: Results = {}
            try:
                is_spoiled = watched_round(found, turns, number, wait)
            except RuntimeError as error:
                print(error, file=sys.stderr)
                lost[f"{name}: rounds that failed"] += 1
                is_whole = False
                continue
            merge(every, found)
            if is_spoiled:
                lost[f"{name}: rounds with steal time"] += 1
            else:
                merge(kept, found)
    columns = list(dict.fromkeys(column for turns in parts.values() for column in turns))
    ratios = {f"÷ {column}": (FLUMEN, column) for column in columns if column != FLUMEN}
    print(text(kept, columns, ratios), "", *(f"{what}: {count}" for what, count in lost.items()), sep="\n", flush=True)
    if spoiled := {figure: found for figure, found in every.items() if found != kept.get(figure)}:
        print("", "With the rounds that had steal time:", "", text(spoiled, columns, ratios), "", sep="\n", flush=True)
    return is_whole


def compare_brokers(options: argparse.Namespace) -> bool:
    with contextlib.ExitStack() as stack:
        brokers = start_brokers(stack, options)
        data = stack.enter_context(tempfile.TemporaryDirectory(prefix="data-", dir=options.dir))
        bare = Broker(options, dict.fromkeys(options.cpus, stack.enter_context(bare_responder(options.load, f"{data}/bare"))))
        baselines: dict[str, Callable[[], Figures]] = {
            "java": partial(two_writes, compiled("two_writes", "-lpthread"), options),
            "large": partial(durable_bandwidth, options),
            "paced": partial(bare.turn, "paced"),
            "swapped": partial(bare.turn, "swapped"),
        }
        parts: dict[str, Turns] = {
            name: {column: partial(broker.turn, name) for column, broker in brokers.items()}
            | ({BARE: baselines[name]} if name in baselines else {})
            for name in LENGTHS
            if name in options.only
        }
        is_whole = run_rounds(parts, [load for broker in brokers.values() for load in broker.by_cpu.values()], options)
        print(*(f"{name}: {note}\n" for name, broker in brokers.items() for note in sorted(broker.notes)), sep="", flush=True)
        return is_whole


def compare_neighbours(nodes: int, options: argparse.Namespace) -> bool:
    with contextlib.ExitStack() as stack:
        loads = {name: start(stack, name, options.cpus[0], nodes, options) for name in options.flumens}
        topics = {name: stack.enter_context(load.topic(1)) for name, load in loads.items()}
        turns = {name: partial(beside_neighbour, load, topics[name], options) for name, load in loads.items()}
        return run_rounds({NEIGHBOUR: turns}, list(loads.values()), options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    allowed, parts = sorted(os.sched_getaffinity(0)), [*LENGTHS, NEIGHBOUR]
    parser.add_argument("--only", nargs="+", choices=parts, default=parts, help="loads (all)")
    parser.add_argument("--rounds", type=int, default=5, help="(5)")
    parser.add_argument("--seconds", type=float, default=2, help="the length of the shortest turn (2)")
    parser.add_argument("--rate", type=int, default=1000, help="requests per second of the open loops (1000)")
    parser.add_argument("--cpus", nargs=2, type=int, default=allowed[:2], metavar=("BROKER", "CLIENT"), help="(the first two)")
    options = parse(parser, ["flumen", "kafka", "kafka-fsync"], [1, 3])
    if len(set(options.cpus) & set(allowed)) != 2:
        parser.error(f"this takes two CPUs; the allowed ones are {allowed}")
    options.flumens = [name for name in options.brokers if name not in (CACHED, FLUSHED)]
    whole = [compare_brokers(options)] if LENGTHS.keys() & options.only else []
    whole += [compare_neighbours(nodes, options) for nodes in options.nodes if NEIGHBOUR in options.only]
    print(f"median (minimum–maximum) of up to {options.rounds} rounds; each ratio divides {FLUMEN}; Kafka {KAFKA_VERSION}")
    sys.exit(not all(whole))
