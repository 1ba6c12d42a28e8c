"""How a node scales with drives and shards, with librdkafka.

Drives: bulk throughput on one and on two loop devices, each throttled to the same rate. This part needs root.
Shards: the journal writes per record, at a fixed rate over 256 partitions on one drive.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a C compiler, librdkafka and the whole machine."""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial

from brokers import Flumen
from disk import Limit, write_limit
from lineup import parse
from parts import RECORD_BYTES, Figures, Load
from rounds import measure
from table import FLUMEN, Figure, Results, text

MBPS, BULK_SECONDS, RATE, PARTITIONS = 40, 15, 20_000, 256


@contextlib.contextmanager
def loop_device(mount: str) -> Iterator[str]:
    os.mkdir(mount)
    subprocess.run(["mkfs.ext4", "-q", f"{mount}.img", "8G"], stdout=subprocess.DEVNULL, check=True)
    subprocess.run(["mount", "-o", "loop", f"{mount}.img", mount], check=True)
    try:
        yield mount
    finally:
        subprocess.run(["umount", mount], check=True)


@contextlib.contextmanager
def node(options: argparse.Namespace, drives: list[str], shards: int) -> Iterator[tuple[Flumen, Load]]:
    with contextlib.ExitStack() as stack:
        first, *others = (stack.enter_context(tempfile.TemporaryDirectory(dir=drive)) for drive in drives)
        broker = Flumen()
        stack.callback(broker.stop)
        settings = ["journal_bytes=64MiB", f"shards={shards}", *options.set]
        broker.start(options.flumen, first, 1, settings, [f"--data={other}" for other in others])
        yield broker, Load([options.load], broker, 1, None)


def bulk(options: argparse.Namespace, drives: list[str], limit: Limit) -> Figures:
    with node(options, drives, 2) as (broker, load), load.topic(8) as topic:
        limit.hold(broker.processes[0].pid)
        sent = load("bulk", topic, 1000, BULK_SECONDS)
    yield Figure("bulk, MB/s", more_is_better=True), sent["records"] / sent["seconds"] / 1000


def batching(options: argparse.Namespace, shards: int) -> Figures:
    with node(options, [options.dir], shards) as (broker, load), load.topic(PARTITIONS) as topic:
        totals = []
        # The first second is the warm-up.
        for _ in range(2):
            load("open", topic, PARTITIONS, RECORD_BYTES, RATE, 1)
            status = json.loads(subprocess.check_output([options.flumen, "--server", broker.native, "--json", "status"]))
            totals.append([sum(shard["journal"][key] for shard in status["shards"]) for key in ("writes", "bytes")])
    for name, before, after in zip(["journal writes per record", "journal bytes per record"], *totals):
        yield Figure(name), (after - before) / RATE


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, help="turns of each column (3)")
    options = parse(parser, ["flumen"], [1])
    if (options.brokers, options.nodes) != ([FLUMEN], [1]):
        parser.error("this benchmark runs one Flumen node")
    results: Results = {}
    counts = {f"{shards} shards": shards for shards in (2, 8, 32)}
    measure(results, {name: partial(batching, options, shards) for name, shards in counts.items()}, options.rounds)
    print(text(results, list(counts), {}), flush=True)
    if os.geteuid():
        sys.exit("skipped the drives: loop devices and their throttle need root")
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as root,
        loop_device(f"{root}/a") as a,
        loop_device(f"{root}/b") as b,
        write_limit(a, MBPS) as limit,
    ):
        limit.add(b, MBPS)
        results, drives = {}, {"one drive": [a], "two drives": [a, b]}
        measure(results, {name: partial(bulk, options, used, limit) for name, used in drives.items()}, options.rounds)
    print(text(results, list(drives), {"two ÷ one": ("two drives", "one drive")}))
