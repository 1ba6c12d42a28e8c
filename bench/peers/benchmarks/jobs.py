"""One queue partition with 32 native workers: its rate with and without queue.order=key, and its scheduled jobs.

Jobs have 256 bytes and one of 10,000 random keys, and at most 10,000 are unfinished. The scheduled jobs have a key each, and
are due at random times within 20 s. Their memory is what a new node needs more than for the same jobs in a plain queue.

Set FLUMEN and QUEUE_LOAD to binaries to skip their builds. The benchmark needs a C compiler, librdkafka and the whole machine."""

import argparse
import json
import os
import subprocess
import time
from functools import partial
from pathlib import Path

from brokers import Flumen, built
from lineup import cluster, parse
from parts import Figures, Load
from rounds import measure
from table import FLUMEN, Figure, Results, text

WORKERS, KEYS, SCHEDULED, PERIOD_SECONDS = 32, 10_000, 100_000, 20


def load_program() -> str:
    return os.environ.get("QUEUE_LOAD") or built("examples/queue_load", "-p", "flumen-client", "--example", "queue_load")


def resident_mib(load: Load) -> float:
    status = Path(f"/proc/{load.broker.processes[0].pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) / 1024


def run(program: str, load: Load, verb: str, *numbers: int) -> dict[str, float]:
    assert isinstance(load.broker, Flumen)
    return json.loads(subprocess.check_output([program, load.broker.native, verb, "jobs", *map(str, numbers)]) or "{}")


def rate(program: str, load: Load, verb: str, take: int) -> Figures:
    yield Figure(f"Jobs/s, {take} at a time"), run(program, load, verb, WORKERS, take, 3, KEYS)["per_second"]


def scheduled(program: str, options: argparse.Namespace) -> Figures:
    resident = []
    for settings in [], ["--set=queue.schedule.enable=true", "--set=queue.order=key"]:
        with cluster(FLUMEN, 1, options) as (load, _):
            assert isinstance(load.broker, Flumen)
            flumen = [options.flumen, "--server", load.broker.native]
            subprocess.check_output([*flumen, "topic", "create", "jobs", "--queue", "--partitions=1", *settings])
            run(program, load, "schedule", SCHEDULED, PERIOD_SECONDS)
            subprocess.check_output([*flumen, "queue", "stats"])
            time.sleep(2)
            resident.append(resident_mib(load))
            for name, ms in run(program, load, "lateness", WORKERS, SCHEDULED).items() if settings else []:
                yield Figure(f"Lateness, {name}, ms", itself=None if name == "max" else 200), ms
    yield Figure(f"Memory of {SCHEDULED:,} scheduled jobs, MiB", itself=32), resident[1] - resident[0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, help="(3)")
    parser.add_argument("--only", nargs="+", choices=["order", "schedule"], default=["order", "schedule"])
    options = parse(parser, ["flumen"], [1])
    program = load_program()
    results: Results = {}
    if "schedule" in options.only:
        measure(results, {"ordered": partial(scheduled, program, options)}, options.rounds)
    if "order" in options.only:
        with cluster(FLUMEN, 1, options) as (load, _):
            list(rate(program, load, "keyed", 500))
            for take in 1, 32, 500:
                turns = {"unordered": "keyed", "ordered": "ordered"}
                measure(results, {name: partial(rate, program, load, verb, take) for name, verb in turns.items()}, options.rounds)
    print(text(results, ["unordered", "ordered"], {"Ratio": ("ordered", "unordered")}))
    print(f"median (minimum–maximum) of the rounds; {os.cpu_count()} CPUs")
