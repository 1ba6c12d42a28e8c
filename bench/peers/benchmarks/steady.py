"""Produce latency in steady state: open loop, while segments roll, retention deletes and compaction runs.

All clients are librdkafka's. The measured topic takes 500 records of 256 B a second. Beside it, a topic of 8 partitions and
64 MiB segments takes 20 MB/s, and a compacted one 0.5 MB/s. Each has a consumer. A bare responder writes durably to the same disk
at the same time and rate. Retention deletes nothing in the control periods before and after the measured time.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a C compiler, librdkafka and the whole machine."""

import argparse
import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from background import Samples, quantile, running, sampling, windows
from lineup import bare_responder, cluster, parse
from parts import RECORD_BYTES, Load
from plots import Panel, draw, pyplot
from table import BARE, Figure, Results, text

RATE, BUSY_RATE, BUSY_RECORD_BYTES, KEYS = 500, 20_000, 1000, 10_000
PARTITIONS = {"quiet": 1, "busy": 8, "compacted": 1}
SEGMENT_BYTES = 64 << 20
# Every partition of the busy topic rolls and loses a segment in this time.
WINDOW_SECONDS = 30
SECONDS_MAX = 3600
QUANTILES = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999, "maximum": 1.0}


def wait(title: str, seconds: int) -> float:
    """Shows the progress of a period, and returns the time of its end."""
    for done in range(0, seconds, WINDOW_SECONDS):
        print(f"{title}: {done} of {seconds} s", file=sys.stderr)
        time.sleep(min(WINDOW_SECONDS, seconds - done))
    return time.monotonic()


@contextlib.contextmanager
def bare_acks(data: str, options: argparse.Namespace) -> Iterator[Samples]:
    with (
        bare_responder(options.load, f"{data}/bare", "quiet") as address,
        sampling(options.load, address, "probe", "quiet", 1, RECORD_BYTES, RATE) as samples,
    ):
        yield samples


def run(title: str, load: Load, data: str, options: argparse.Namespace) -> Panel:
    client, segments = [*load.program, load.broker.address], f"segment.bytes={SEGMENT_BYTES}"
    for topic, partitions in PARTITIONS.items():
        load("create", topic, partitions, load.nodes)
    load("configure", "compacted", "cleanup.policy=compact", f"segment.bytes={8 << 20}")
    load("configure", "busy", segments)
    with contextlib.ExitStack() as stack:
        stack.enter_context(running(*client, "bulk", "busy", BUSY_RECORD_BYTES, 2 * SECONDS_MAX, BUSY_RATE))
        stack.enter_context(running(*client, "update", "compacted", KEYS, BUSY_RECORD_BYTES, RATE))
        for topic, partitions in PARTITIONS.items():
            stack.enter_context(running(*client, "follow", topic, partitions, 0))
        lines = {
            "acks": stack.enter_context(sampling(*client, "probe", "quiet", 1, RECORD_BYTES, RATE)),
            "bare responder": stack.enter_context(bare_acks(data, options)),
        }
        start = wait(f"{title}, warm-up", options.warm_up)
        first = wait(f"{title}, control", options.control)
        oldest = list(Path(data).rglob("*.log"))
        # The first segments expire now, but no backlog of them.
        stored = (options.warm_up + options.control) * BUSY_RATE * BUSY_RECORD_BYTES // PARTITIONS["busy"]
        load("configure", "busy", segments, f"retention.bytes={max(stored - SEGMENT_BYTES, SEGMENT_BYTES // 8)}")
        last = wait(f"{title}, retention deletes", options.seconds)
        if sum(not file.exists() for file in oldest) < PARTITIONS["busy"] * load.nodes:
            raise SystemExit("retention has deleted too few segments; measure for longer, or on a faster disk")
        load("configure", "busy", segments, "retention.bytes=-1")
        end = wait(f"{title}, control", options.control)
    return Panel(title, lines, (start, end), (first, last))


def report(name: str, panel: Panel) -> str:
    (start, end), (first, last) = panel.whole, panel.shaded
    results: Results = {}
    for column, samples in zip([name, BARE], panel.lines.values()):
        deleting = windows(samples, first, last, WINDOW_SECONDS)
        control = windows(samples, start, first, WINDOW_SECONDS) + windows(samples, last, end, WINDOW_SECONDS)
        rows = {
            Figure(f"{label}, ms", bare=2 if label == "p99.9" else None): [quantile(window, share) for window in deleting]
            for label, share in QUANTILES.items()
        }
        if control:
            rows[Figure("p99.9 without deletion, ms")] = tails = [quantile(window, 0.999) for window in control]
            rows[Figure("p99.9 with ÷ without", itself=1.5)] = [quantile(window, 0.999) / median(tails) for window in deleting]
        for figure, values in rows.items():
            results.setdefault(figure, {})[column] = dict(enumerate(values))
    return text(results, [name, BARE], {"÷ bare": (name, BARE)})


def idle_disk(options: argparse.Namespace) -> str:
    """Beside the brokers, the bare responder shares every stall that they cause in the disk."""
    with tempfile.TemporaryDirectory(dir=options.dir) as data, bare_acks(data, options) as samples:
        wait("the bare responder alone", WINDOW_SECONDS)
    ordered = sorted(latency for _, latency in samples)
    return "Bare, alone: " + ", ".join(f"{label} {quantile(ordered, share):.2f} ms" for label, share in QUANTILES.items())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=300, help="the measured time (300)")
    parser.add_argument("--control", type=int, default=60, metavar="SECONDS", help="each of the two control periods (60)")
    parser.add_argument("--plot", metavar="FILE", help="an SVG or PNG file for latency over time and by percentile")
    options = parse(parser, ["flumen"], [1, 3])
    if not WINDOW_SECONDS <= options.seconds <= SECONDS_MAX:
        parser.error(f"--seconds takes {WINDOW_SECONDS} to {SECONDS_MAX}")
    panels = []
    if options.plot:
        pyplot()
    if options.control:
        print(idle_disk(options), flush=True)
    for nodes in options.nodes:
        for name in options.brokers:
            with cluster(name, nodes, options) as (load, data):
                panels.append(run(f"{name}, {'one node' if nodes == 1 else 'three nodes'}", load, data, options))
            print(f"{panels[-1].title}\n{report(name, panels[-1])}\n", flush=True)
    print(f"median (minimum–maximum) of windows of {WINDOW_SECONDS} s; {os.cpu_count()} CPUs")
    if options.plot:
        draw(panels, options.plot)
