"""Flumen's transactions beside Kafka's, in interleaved rounds on this machine.

Producers of franz-go commit transactions of 100 records of 256 bytes over 3 partitions, and a read_committed consumer reads
them. One Flumen node is compared with a Kafka that flushes every record, and three with three that do not, as is Kafka's default.
Kafka and the client retry CONCURRENT_TRANSACTIONS after 1 ms instead of 20, which would otherwise decide Kafka's rate.

  commit    from the first byte of a transaction's records to the response to its commit
  visible   from the same moment until the consumer has all its records

Set FLUMEN to a flumen binary to skip the build. The benchmark needs Java, Maven, Go and the whole machine."""

import argparse
import contextlib
import itertools
import os
import signal
import subprocess
import sys
import tempfile
from functools import partial

from brokers import HERE, KAFKA_VERSION, TARGET, Brokers, Flumen, Kafka, built, compiled, kafka_jars
from parts import Figures, Load
from rounds import measure
from table import CACHED, FLUMEN, FLUSHED, Figure, Results, text

PARTITIONS, PRODUCERS, WARM_UP_STEPS = 3, (1, 16), 6
PROGRAM = f"{TARGET}/peers/transactions"


def transact(load: Load, protocol: str, producers: int, seconds: float) -> Figures:
    with load.topic(PARTITIONS) as topic:
        result = Load([PROGRAM], load.broker, load.nodes, None)(protocol, topic, producers, seconds)
    name = f"{protocol}, {producers} producers"
    yield Figure(f"{name}: transactions/s", cached=1.0, flushed=1.5, more_is_better=True), result["per_second"]
    for latency in "commit p50", "commit p99", "visible p50", "visible p99":
        yield Figure(f"{name}: {latency}, ms"), result[latency]


def warm_up(kafka: Load, protocol: str, seconds: float) -> None:
    """Prints the rate in steps, which shows whether the JIT compiler has finished."""
    for step in range(1, WARM_UP_STEPS + 1):
        _, rate = next(transact(kafka, protocol, max(PRODUCERS), seconds / WARM_UP_STEPS))
        print(f"warming up Kafka with {protocol}, {step} of {WARM_UP_STEPS}: {rate:,.0f} transactions/s", file=sys.stderr)


def compare(options: argparse.Namespace, nodes: int) -> str:
    kafka, flumen, peer = Kafka(), Flumen(), FLUSHED if nodes == 1 else CACHED
    brokers: dict[str, Brokers] = {peer: kafka, FLUMEN: flumen}
    results: Results = {}
    with tempfile.TemporaryDirectory(prefix="data-", dir=f"{TARGET}/peers") as data, contextlib.ExitStack() as stack:
        for broker in brokers.values():
            stack.callback(broker.stop)
        flushes = ["log.flush.interval.messages=1"] if peer == FLUSHED else []
        backoff = f"add.partitions.to.txn.retry.backoff.ms={options.backoff}"
        kafka.start(kafka_jars(), f"{data}/kafka", nodes, [backoff, *flushes])
        flumen.start(options.flumen, f"{data}/flumen", nodes, options.set)
        loads = {name: Load([options.load], broker, nodes, None) for name, broker in brokers.items()}
        for protocol in options.protocols:
            warm_up(loads[peer], protocol, options.warm_up * nodes)
        for protocol, producers in itertools.product(options.protocols, PRODUCERS):
            turn = partial(transact, protocol=protocol, producers=producers, seconds=options.seconds)
            measure(results, {name: partial(turn, load) for name, load in loads.items()}, options.rounds)
    return text(results, list(brokers), {"÷ Kafka": (FLUMEN, peer)})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", nargs="+", type=int, choices=[1, 3], default=[1, 3], help="the cluster sizes (1 3)")
    parser.add_argument("--protocols", nargs="+", choices=["v1", "v2"], default=["v2"], help="v2 is that of KIP-890 (v2)")
    parser.add_argument("--rounds", type=int, default=3, help="turns of each broker (3)")
    parser.add_argument("--seconds", type=float, default=3, help="the length of a turn (3)")
    parser.add_argument("--warm-up", type=float, default=100, metavar="SECONDS", help="Kafka's warm-up for each node (100)")
    parser.add_argument("--backoff", type=int, default=1, metavar="MS", help="Kafka's retry backoff; its default is 20 (1)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of `flumen start`")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.makedirs(f"{TARGET}/peers", exist_ok=True)
    options.flumen = os.environ.get("FLUMEN") or built("flumen", "-p", "flumen")
    options.load = compiled("load", "-lrdkafka", "-lpthread")
    subprocess.run(["go", "build", "-C", f"{HERE}/workers", "-o", PROGRAM, "./transactions"], check=True)
    for nodes in options.nodes:
        print(f"nodes: {nodes}\n{compare(options, nodes)}\n", flush=True)
    print(f"median (minimum–maximum) of {options.rounds} interleaved rounds; Kafka {KAFKA_VERSION}; {os.cpu_count()} CPUs")
