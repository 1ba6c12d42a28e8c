"""Flumen's log compaction beside Kafka's, in interleaved rounds on this machine: one broker each, with default settings.

Each turn fills a new topic of one partition through librdkafka, sets cleanup.policy=compact, and checks afterwards that
one record per key remains. Megabytes are those of the keys and values before compression.

  clean    a pass on an idle broker: throughput, and the CPU time of the whole process
  beside   the p99 of a steady producer on another topic, before and during a pass
  keys     Flumen's time and memory for a pass with ten times the keys, on a node that was just restarted

Kafka is timed by its cleaner's log, and reads from the page cache. Flumen is timed from `flumen topic compact` until it
has deleted the old files, which Kafka does a minute later.
Set FLUMEN to a flumen binary to skip the build. The benchmark needs Java, Maven, 5 GB of disk and the whole machine."""

import argparse
import contextlib
import json
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from background import sampling
from brokers import KAFKA_VERSION, TARGET, Flumen, Kafka, built, compiled, kafka_jars
from parts import RECORD_BYTES, Figures, Load
from rounds import measure
from table import CACHED, FLUMEN, Figure, Results, text

PARTS = ["clean", "beside", "keys"]
RECORDS_PER_KEY = 4
# Small values and few updates, so that the key map decides the time.
SCALING_VALUE_BYTES, SCALING_RECORDS_PER_KEY = 64, 2
# Several partitions, so that one of them shares a core with the pass.
PROBE_PARTITIONS, PROBE_RATE, QUIET_SECONDS = 4, 1000, 3
PASS_SECONDS_MAX, SETTLE_SECONDS_MAX = 300, 5
SETTINGS = [f"segment.bytes={128 << 20}", "segment.ms=600000", "retention.ms=-1"]
COMPACT = ["cleanup.policy=compact", "min.cleanable.dirty.ratio=0"]
KAFKA_SETTINGS = ["log.cleaner.backoff.ms=100"]


class KafkaWithCleanerLog(Kafka):
    java_options = ("-Dorg.slf4j.simpleLogger.log.org.apache.kafka.storage.internals.log=info",)


class Workload(NamedTuple):
    keys: int
    records: int
    value_bytes: int = RECORD_BYTES
    codec: str = "none"


class Pass(NamedTuple):
    """One finished pass. The times are those of `time.monotonic`."""

    began: float
    ended: float
    cpu_seconds: float

    @property
    def seconds(self) -> float:
        return self.ended - self.began


def settle(load: Load) -> None:
    """Waits until the broker has flushed its segments and deleted earlier topics."""
    until, interval = time.monotonic() + SETTLE_SECONDS_MAX, 0.5
    while time.monotonic() < until:
        os.sync()
        before = load.broker.cpu_seconds()
        time.sleep(interval)
        if load.broker.cpu_seconds() - before < 0.1 * interval:
            return


def fill(load: Load, topic: str, workload: Workload) -> float:
    """Returns the bytes of the keys and values."""
    load("configure", topic, *SETTINGS)
    return load("keyed", topic, *workload)["bytes"]


def check_cleaned(load: Load, topic: str, workload: Workload) -> None:
    # `keyed` ends with one further key.
    found, expected = load("count", topic)["records"], workload.keys + 1
    if found != expected:
        raise SystemExit(f"{topic} has {found} records after the pass, and not {expected}")


def follow_kafka_cleaner(kafka: Kafka, topic: str, records: int, position: int) -> tuple[float, float]:
    """Reads Kafka's log from a position until the topic is cleaned, and returns when the cleaner began and ended."""
    began, seen, until = None, "", time.monotonic() + PASS_SECONDS_MAX
    with open(kafka.outputs[0]) as output:
        output.seek(position)
        while time.monotonic() < until:
            seen += output.read()
            if began is None and f"Beginning cleaning of log {topic}-0" in seen:
                began = time.monotonic()
            ends = re.findall(rf"cleaned log {topic}-0 \(dirty section = \[\d+, (\d+)\]\)", seen)
            if began and ends and int(ends[-1]) >= records:
                return began, time.monotonic()
            time.sleep(0.005)
    raise SystemExit(f"Kafka did not clean {topic} within {PASS_SECONDS_MAX} s: {seen[-2000:]}")


def run_flumen_cleaner(node: Flumen, topic: str) -> tuple[float, float]:
    """Returns when the pass was requested and when it ended. The node reports the end, since the subcommand only polls."""
    command = [node.processes[0].args[0], "--server", node.native, "--json", "topic"]
    began, wall_clock = time.monotonic(), time.time()
    subprocess.run([*command, "compact", topic], check=True, stdout=subprocess.DEVNULL, timeout=PASS_SECONDS_MAX)
    [ended_ms] = re.findall(r'"last_pass_ms": ?(\d+)', subprocess.check_output([*command, "describe", topic], text=True))
    return began, began + int(ended_ms) / 1e3 - wall_clock


def run_pass(load: Load, topic: str, workload: Workload) -> Pass:
    broker = load.broker
    position = os.path.getsize(broker.outputs[0]) if isinstance(broker, Kafka) else 0
    cpu_seconds = broker.cpu_seconds()
    if isinstance(broker, Flumen):
        # Otherwise the change starts a pass over the sealed segments, and `topic compact` a second one over all.
        load("configure", topic, *SETTINGS, *COMPACT, f"min.compaction.lag.ms={1 << 40}")
    load("configure", topic, *SETTINGS, *COMPACT)
    if isinstance(broker, Kafka):
        began, ended = follow_kafka_cleaner(broker, topic, workload.records, position)
    else:
        assert isinstance(broker, Flumen)
        began, ended = run_flumen_cleaner(broker, topic)
    return Pass(began, ended, broker.cpu_seconds() - cpu_seconds)


def clean(workload: Workload, load: Load) -> Figures:
    with load.topic(1) as topic:
        megabytes = fill(load, topic, workload) / 1e6
        settle(load)
        done = run_pass(load, topic, workload)
        check_cleaned(load, topic, workload)
    name = f"cleaning {megabytes:,.0f} MB, codec {workload.codec}"
    yield Figure(f"{name}: MB/s", cached=1.0, more_is_better=True), megabytes / done.seconds
    yield Figure(f"{name}: CPU seconds per GB", cached=0.5), done.cpu_seconds / megabytes * 1e3


def beside(workload: Workload, load: Load) -> Figures:
    with load.topic(1) as topic, load.topic(PROBE_PARTITIONS) as other:
        megabytes = fill(load, topic, workload) / 1e6
        settle(load)
        with sampling(*load.program, load.broker.address, "probe", other, PROBE_PARTITIONS, RECORD_BYTES, PROBE_RATE) as samples:
            # The first second warms up the connection and the new partitions.
            time.sleep(1 + QUIET_SECONDS)
            quiet_until = time.monotonic()
            done = run_pass(load, topic, workload)
        check_cleaned(load, topic, workload)

    def p99_ms(began: float, ended: float) -> float:
        latencies = sorted(latency for due, latency in samples if began <= due <= ended)
        if not latencies:
            raise SystemExit("the pass was too short to measure a latency: give more --records")
        return latencies[len(latencies) * 99 // 100]

    quiet, during = p99_ms(quiet_until - QUIET_SECONDS, quiet_until), p99_ms(done.began, done.ended)
    name = f"{PROBE_RATE:,} records/s to another topic"
    yield Figure(f"{name}: p99 without a pass, ms"), quiet
    yield Figure(f"{name}: p99 during a pass, ms"), during
    yield Figure(f"{name}: p99 during ÷ without", itself=1.5), during / quiet
    yield Figure(f"{name}: cleaning meanwhile, MB/s"), megabytes / done.seconds


@contextlib.contextmanager
def flumen_node(options: argparse.Namespace, directory: str, *settings: str) -> Iterator[Load]:
    node = Flumen()
    try:
        node.start(options.flumen, directory, 1, [*settings, *options.set])
        yield Load([options.load], node, 1, None)
    finally:
        node.stop()


def pass_after_restart(options: argparse.Namespace, keys: int) -> tuple[float, float]:
    """The seconds of a pass, and by how many MiB the node's memory grew. After a restart it has no freed memory to reuse."""
    workload, topic = Workload(keys, keys * SCALING_RECORDS_PER_KEY, SCALING_VALUE_BYTES), "keys"
    directory = f"{options.data}/keys"
    node = partial(flumen_node, options, directory, "journal_bytes=256MiB")
    with node() as load:
        load("create", topic, 1, 1)
        fill(load, topic, workload)
    with node() as load:
        settle(load)
        process = Path(f"/proc/{load.broker.processes[0].pid}")

        def peak_mebibytes() -> float:
            return int((process / "status").read_text().split("VmHWM:")[1].split()[0]) / 1024

        # Resets the peak to the current size.
        (process / "clear_refs").write_text("5")
        before = peak_mebibytes()
        seconds = run_pass(load, topic, workload).seconds
        growth = peak_mebibytes() - before
        check_cleaned(load, topic, workload)
    shutil.rmtree(directory)
    return seconds, growth


def scaling(options: argparse.Namespace, keys: int) -> Figures:
    seconds = []
    for count in (keys, 10 * keys):
        elapsed, growth = pass_after_restart(options, count)
        seconds.append(elapsed)
        yield Figure(f"{count:,} keys: seconds"), elapsed
        yield Figure(f"{count:,} keys: peak memory of the pass, MiB"), growth
    yield Figure(f"{10 * keys:,} ÷ {keys:,} keys: time", itself=12.5), seconds[1] / seconds[0]


def compare(results: Results, options: argparse.Namespace) -> None:
    """Runs the parts in which Kafka takes turns with Flumen."""
    plain = Workload(options.records // RECORDS_PER_KEY, options.records)
    cleans = [partial(clean, plain._replace(codec=codec)) for codec in options.codecs]
    parts = (cleans if "clean" in options.only else []) + ([partial(beside, plain)] if "beside" in options.only else [])
    if not parts:
        return
    with contextlib.ExitStack() as stack:
        kafka = KafkaWithCleanerLog()
        stack.callback(kafka.stop)
        kafka.start(kafka_jars(), f"{options.data}/kafka", 1, KAFKA_SETTINGS)
        loads = {CACHED: Load([options.load], kafka, 1, None)}
        loads[FLUMEN] = stack.enter_context(flumen_node(options, f"{options.data}/flumen"))
        # The warm-up lets the JVM compile the cleaner, the codecs and the path of single records.
        for load in loads.values():
            for part in cleans:
                list(part(load))
            with load.topic(1) as topic:
                load("single", topic, RECORD_BYTES, QUIET_SECONDS)
        for part in parts:
            measure(results, {name: partial(part, load) for name, load in loads.items()}, options.rounds)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="some of the parts")
    parser.add_argument("--rounds", type=int, default=3, help="turns of each broker in each part (3)")
    parser.add_argument("--records", type=int, default=1_200_000, metavar="N",
                        help=f"records of a topic in clean and beside, {RECORDS_PER_KEY} per key (1200000)")
    parser.add_argument("--codecs", nargs="+", choices=["none", "gzip", "snappy", "lz4", "zstd"], default=["none", "lz4"],
                        help="the producer's codecs in clean (none lz4)")
    parser.add_argument("--keys", nargs="+", type=int, default=[200_000, 400_000], metavar="N",
                        help="key counts to compare with ten times as many; the key map holds 2.36 million (200000 400000)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of `flumen start`")
    parser.add_argument("--json", metavar="FILE", help="the file for the results of every round")
    options = parser.parse_args()
    if min(options.rounds, options.records // RECORDS_PER_KEY, *options.keys) < 1:
        parser.error(f"--rounds and --keys take 1 or more, and --records {RECORDS_PER_KEY} or more")
    return options


def main() -> None:
    options = arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.makedirs(f"{TARGET}/peers", exist_ok=True)
    options.flumen = os.environ.get("FLUMEN") or built("flumen", "-p", "flumen")
    options.load = compiled("load", "-lrdkafka", "-lpthread")
    results: Results = {}
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="data-", dir=f"{TARGET}/peers") as options.data:
        compare(results, options)
        for keys in options.keys if "keys" in options.only else []:
            measure(results, {FLUMEN: partial(scaling, options, keys)}, options.rounds)
    about = {
        "rounds": f"{options.rounds} interleaved, in {time.monotonic() - began:.0f} s; median (minimum–maximum)",
        "flumen": " ".join(options.set) or "default settings",
        "kafka": KAFKA_VERSION,
        "machine": f"{os.cpu_count()} CPUs, Linux {platform.release()}",
    }
    print(text(results, [CACHED, FLUMEN], {"÷ Kafka": (FLUMEN, CACHED)}))
    print(*(f"{name}: {value}" for name, value in about.items()), sep="\n")
    if options.json:
        figures = [{"figure": figure.name, "rounds": rounds} for figure, rounds in results.items()]
        Path(options.json).write_text(json.dumps(about | {"figures": figures}, indent=1, ensure_ascii=False))
