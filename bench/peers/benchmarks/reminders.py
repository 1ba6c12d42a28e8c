"""What distant jobs cost a queue: memory, the lateness of due jobs, and disk space.

memory: 10 million jobs of 16 bytes in 125 partitions, each with its own key, are due 1 to 30 days ahead. The memory is what a
node needs more than for the same jobs in a plain queue. 2,500 further jobs are due within 5 s. On three nodes, one node then
hands its leaders over while they are due.
space: 10 GB of jobs pass through one partition with retention.bytes=256MiB, which keeps 1,000 reminders from among them.

Set FLUMEN and QUEUE_LOAD to binaries to skip their builds. The benchmark needs a C compiler, librdkafka and the whole machine."""

import argparse
import json
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from brokers import Flumen
from lineup import cluster, parse
from parts import Figures, Load
from rounds import measure
from table import FLUMEN, Figure, Results, text

from benchmarks.jobs import load_program, resident_mib, run

PARTITIONS, JOBS_PER_PARTITION, DUE_JOBS, WORKERS = 125, 80_000, 2500, 8
MEGABYTES, REMINDERS = 10_000, 1000
SCHEDULED, ORDERED = "--set=queue.schedule.enable=true", "--set=queue.order=key"


def flumen(options: argparse.Namespace, load: Load, *words: str) -> str:
    assert isinstance(load.broker, Flumen)
    return subprocess.check_output([options.flumen, "--server", load.broker.native, *words], text=True)


def scheduled_jobs(options: argparse.Namespace, load: Load) -> int:
    return int(json.loads(flumen(options, load, "queue", "stats", "--json"))["queues"][0].get("scheduled", 0))


def fill(program: str, options: argparse.Namespace, load: Load, settings: list[str]) -> None:
    flumen(options, load, "topic", "create", "jobs", "--queue", f"--partitions={PARTITIONS}", *settings)
    run(program, load, "distant", JOBS_PER_PARTITION)
    while settings and scheduled_jobs(options, load) < PARTITIONS * JOBS_PER_PARTITION:
        time.sleep(0.5)


def memory(program: str, options: argparse.Namespace, settings: list[str]) -> Figures:
    with cluster(FLUMEN, 1, options) as (load, _):
        fill(program, options, load, [])
        plain = resident_mib(load)
    with cluster(FLUMEN, 1, options) as (load, _):
        fill(program, options, load, settings)
        yield Figure("Memory, MiB", itself=128), resident_mib(load) - plain
        run(program, load, "schedule", DUE_JOBS, 5)
        yield Figure("Lateness, p99, ms", itself=200), run(program, load, "lateness", WORKERS, DUE_JOBS)["p99"]
    with cluster(FLUMEN, 3, options) as (load, _), ThreadPoolExecutor() as pool:
        fill(program, options, load, settings)
        run(program, load, "schedule", DUE_JOBS, 5)
        late = pool.submit(run, program, load, "lateness", WORKERS, DUE_JOBS)
        time.sleep(10.5)
        flumen(options, load, "cluster", "maintenance", "1")
        yield Figure("Lateness after a leader move, maximum, ms", itself=1000), late.result()["max"]


def disk_mib(directory: str) -> float:
    """Without the journals. The cleaner deletes files meanwhile, so `du` may fail."""
    result = subprocess.run(["du", "-sk", "--exclude=journal*", directory], capture_output=True, check=False)
    return int(result.stdout.split()[0]) / 1024


def space(program: str, options: argparse.Namespace, settings: list[str]) -> Figures:
    with cluster(FLUMEN, 1, options) as (load, directory), ThreadPoolExecutor() as pool:
        peak = before = disk_mib(directory)
        flumen(options, load, "topic", "create", "jobs", "--queue", "--partitions=1", "--set=retention.bytes=256MiB", *settings)
        passing = pool.submit(run, program, load, "through", MEGABYTES, REMINDERS)
        while not passing.done():
            peak = max(peak, disk_mib(directory))
            time.sleep(0.1)
        yield Figure("Throughput, MB/s"), passing.result()["per_second"]
        assert scheduled_jobs(options, load) == REMINDERS
        yield Figure("Disk space, peak, MiB", itself=512), peak - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, help="(3)")
    parser.add_argument("--only", nargs="+", choices=["memory", "space"], default=["memory", "space"])
    options, program = parse(parser, ["flumen"], [1]), load_program()
    # The caches would hide the difference.
    options.set.insert(0, "cache_bytes=32MiB")
    results: Results = {}
    if "memory" in options.only:
        queues = {"unordered": [SCHEDULED], "ordered": [SCHEDULED, ORDERED]}
        measure(results, {name: partial(memory, program, options, settings) for name, settings in queues.items()}, options.rounds)
    if "space" in options.only:
        measure(results, {"unordered": partial(space, program, options, [SCHEDULED])}, options.rounds)
    print(text(results, ["unordered", "ordered"], {}))
    print(f"median (minimum–maximum) of the rounds; {os.cpu_count()} CPUs")
