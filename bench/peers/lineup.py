"""The brokers of the benchmarks that run one broker at a time, and the options that those benchmarks share."""

import argparse
import contextlib
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator

from brokers import HERE, TARGET, Bare, Flumen, Kafka, built, compiled, kafka_jars
from parts import Load
from secured import SecuredFlumen, SecuredKafka
from table import CACHED, FLUMEN, FLUSHED

MEMORY = "Flumen, `quorum-memory`"
NAMES = {"flumen": FLUMEN, "flumen-memory": MEMORY, "kafka-fsync": FLUSHED, "kafka": CACHED}
DISK_BYTES = 20 * 10**9


def clients(options: argparse.Namespace) -> dict[str, list[str]]:
    """The program of each client library that has the subcommand `probe`."""
    java = ["java", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{kafka_jars()}/*"]
    return {"Java": [*java, f"{HERE}/JavaProbe.java"], "librdkafka": [options.load]}


def parse(parser: argparse.ArgumentParser, brokers: list[str], nodes: list[int]) -> argparse.Namespace:
    """Adds the shared options, parses all, and builds the programs."""
    parser.add_argument("--brokers", nargs="+", choices=list(NAMES), default=brokers, help=f"({' '.join(brokers)})")
    parser.add_argument("--nodes", nargs="+", type=int, choices=[1, 3], default=nodes, help="cluster sizes %(default)s")
    parser.add_argument("--warm-up", type=int, default=30, metavar="SECONDS", help="load before the measurement (30)")
    parser.add_argument("--dir", default=f"{TARGET}/peers", help="a directory on the disk to measure (the target folder)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of `flumen start`")
    parser.add_argument("--earlier", nargs="+", default=[], metavar="BINARY", help="other builds of flumen, as further brokers")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    for folder in f"{TARGET}/peers", options.dir:
        os.makedirs(folder, exist_ok=True)
    if shutil.disk_usage(options.dir).free < DISK_BYTES:
        print(f"warning: {options.dir} has less than the {DISK_BYTES / 1e9:.0f} GB that a default run needs", file=sys.stderr)
    options.flumen = os.environ.get("FLUMEN") or built("flumen", "-p", "flumen")
    options.load = compiled("load", "-lrdkafka", "-lpthread")
    options.earlier = {f"{FLUMEN}, {binary}": binary for binary in options.earlier}
    options.brokers = [*(NAMES[name] for name in options.brokers), *options.earlier]
    return options


@contextlib.contextmanager
def cluster(name: str, nodes: int, options: argparse.Namespace, secured: bool = False) -> Iterator[tuple[Load, str]]:
    """Starts brokers in a temporary directory, and returns their load and that directory."""
    broker: Flumen | Kafka
    if name in (FLUMEN, MEMORY, *options.earlier):
        broker, software = SecuredFlumen() if secured else Flumen(), options.earlier.get(name, options.flumen)
        # A journal of this size wraps around during the warm-up.
        own = {"journal_bytes": "256MiB"} | ({"topic.durability": "quorum-memory"} if name == MEMORY else {})
        settings = [f"{key}={value}" for key, value in (own | dict(one.partition("=")[::2] for one in options.set)).items()]
    else:
        broker, software = SecuredKafka(options.flumen) if secured else Kafka(), kafka_jars()
        # Retention runs as often as Flumen's, and a deletion is over before the next turn.
        settings = ["log.retention.check.interval.ms=5000", "log.segment.delete.delay.ms=100"]
        settings += ["log.flush.interval.messages=1"] if name == FLUSHED else []
    os.sync()
    with tempfile.TemporaryDirectory(prefix="data-", dir=options.dir) as data:
        try:
            broker.start(software, f"{data}/brokers", nodes, settings)
            yield Load([options.load], broker, nodes, None), data
        finally:
            # The data is discarded, and the last Kafka broker would wait for a controller that is gone.
            for process in broker.processes if isinstance(broker, Kafka) else ():
                process.kill()
            broker.stop()


@contextlib.contextmanager
def bare_responder(client: str, directory: str) -> Iterator[Load]:
    """Starts the minimal durable Kafka responder, and returns its load."""
    bare = Bare()
    try:
        bare.start(compiled("bare"), directory)
        yield Load([client], bare, 1, None)
    finally:
        bare.stop()
