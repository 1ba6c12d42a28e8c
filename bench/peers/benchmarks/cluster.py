"""The CPU time and the ack latency of three brokers at a moderate load.

  partitions  records of 256 B to few and to many partitions, which a Java or a librdkafka consumer follows
  large       the same records to three partitions, alone and beside batches of 1 MB on another topic at 30 MB/s
  outage      Flumen only: the same without a consumer, before, while and after one node is down

librdkafka produces, open loop with acks=all. Each round starts new brokers.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a JDK, Maven, librdkafka and the whole machine."""

import argparse
import functools
import json
import os
import subprocess
import time
from pathlib import Path

from background import quantile, running, sampling, windows
from brokers import Flumen
from lineup import EARLIER, clients, cluster, parse
from parts import RECORD_BYTES, Figures, Load
from rounds import measure
from table import CACHED, FLUMEN, Figure, Results, text

NODES = 3
BULK_RECORD_BYTES, BULK_RATE, BULK_SECONDS_MAX = 1000, 30_000, 3600


def probe(load: Load, topic: str, count: int, options: argparse.Namespace) -> tuple[list[float], float]:
    """Produces to so many partitions. Returns the sorted latencies in ms, and the brokers' CPU time per record in µs."""
    with sampling(*load.program, load.broker.address, "probe", topic, count, RECORD_BYTES, options.rate) as samples:
        time.sleep(options.warm_up)
        start, cpu = time.monotonic(), load.broker.cpu_seconds()
        time.sleep(options.seconds)
        end, cpu = time.monotonic(), load.broker.cpu_seconds() - cpu
    acks = windows(samples, start, end, options.seconds)[0]
    return acks, cpu / len(acks) * 1e6


def partitions(load: Load, data: str, options: argparse.Namespace) -> Figures:
    for count in options.partitions:
        with load.topic(count) as topic:
            for client, program in clients(options).items():
                with running(*program, load.broker.address, "follow", topic, count):
                    acks, cpu = probe(load, topic, count, options)
                yield Figure(f"{count:,} partitions, {client} consumer: CPU per record, µs"), cpu
                for percent in 50, 99:
                    yield Figure(f"{count:,} partitions, {client} consumer: ack p{percent}, ms"), quantile(acks, percent / 100)


def large(load: Load, data: str, options: argparse.Namespace) -> Figures:
    Path(data, "bulk").write_text("linger.ms=1000\n")
    with load.topic(NODES) as small, load.topic(1) as bulk:
        alone = quantile(probe(load, small, NODES, options)[0], 0.99)
        command = ["env", f"LOAD_SETTINGS={data}/bulk", *load.program, load.broker.address]
        with running(*command, "bulk", bulk, BULK_RECORD_BYTES, BULK_SECONDS_MAX, BULK_RATE):
            beside = quantile(probe(load, small, NODES, options)[0], 0.99)
    yield Figure("ack p99 alone, ms"), alone
    yield Figure("ack p99 beside large batches, ms"), beside
    yield Figure("ack p99, beside ÷ alone", itself=2), beside / alone


def leaders(load: Load, topic: str, options: argparse.Namespace) -> list[tuple[object, object]]:
    """The leader and the leader epoch of each partition."""
    assert isinstance(load.broker, Flumen)
    described = subprocess.check_output([options.flumen, "--server", load.broker.native, "topic", "describe", topic, "--json"])
    return [(one["leader"], one["leader_epoch"]) for one in json.loads(described)["partitions"]]


def outage(load: Load, data: str, options: argparse.Namespace) -> Figures:
    for count in options.partitions:
        with load.topic(count) as topic:
            yield Figure(f"{count:,} partitions: CPU per record, µs"), probe(load, topic, count, options)[1]
            before, killed = leaders(load, topic, options), load.broker.processes.pop(0)
            killed.kill()
            killed.wait()
            yield Figure(f"{count:,} partitions, node 1 killed: CPU per record, µs"), probe(load, topic, count, options)[1]
            load.broker.processes.insert(0, subprocess.Popen(killed.args, stdout=subprocess.DEVNULL))
            yield Figure(f"{count:,} partitions, node 1 restarted: CPU per record, µs"), probe(load, topic, count, options)[1]
            pairs = zip(before, leaders(load, topic, options), strict=True)
            yield Figure(f"{count:,} partitions: leader changes on nodes 2 and 3"), sum(old[0] != 1 and old != new for old, new in pairs)


LOADS = {"large": large, "partitions": partitions, "outage": outage}


def run(name: str, options: argparse.Namespace) -> Figures:
    with cluster(name, options.nodes[0], options) as (load, data):
        for part in options.only:
            yield from LOADS[part](load, data, options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=list(LOADS), default=["large", "partitions"])
    parser.add_argument("--partitions", nargs="+", type=int, default=[3, 1000], help="%(default)s")
    parser.add_argument("--rate", type=int, default=500, help="records a second (500)")
    parser.add_argument("--seconds", type=int, default=10, help="the measured time of each load (10)")
    parser.add_argument("--rounds", type=int, default=5, help="(5)")
    options = parse(parser, ["flumen"], [NODES])
    if len(options.nodes) > 1 or min(options.seconds, options.rate) < 1:
        parser.error("this takes one cluster size, and at least one second and record")
    if "outage" in options.only and options.nodes != [NODES]:
        parser.error("outage needs three nodes")
    results: Results = {}
    measure(results, {name: functools.partial(run, name, options) for name in options.brokers}, options.rounds)
    ratios = {f"Flumen ÷ {name}": (FLUMEN, name) for name in (CACHED, EARLIER) if name in options.brokers}
    print(f"{text(results, options.brokers, ratios)}\nmedian (minimum–maximum) of the rounds; {os.cpu_count()} CPUs")
