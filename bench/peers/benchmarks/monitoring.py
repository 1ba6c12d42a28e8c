"""The cost of monitoring: the acks of a paced librdkafka producer on a node with 10,000 other partitions, alone, with a scrape
every 1 or 4 s, and with `flumen top`, which samples as the console does. Half of the rounds run in reverse order.
With --history, it compares two nodes instead, of which one keeps the console's history without a visitor.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a C compiler, librdkafka and the whole machine."""

import argparse
import contextlib
import http.client
import signal
import subprocess
import time
from collections.abc import Callable
from functools import partial

from background import quantile, sampling
from brokers import Flumen, free_ports
from lineup import cluster, parse
from parts import RECORD_BYTES, Figures, Load
from rounds import measure
from table import FLUMEN, Figure, Results, text

TOPICS, PARTITIONS, RATE, TURN_SECONDS = 100, 100, 1000, 4


def scrape(port: int, interval: int) -> None:
    for _ in range(TURN_SECONDS // interval):
        connection = http.client.HTTPConnection("127.0.0.1", port)
        connection.request("GET", "/metrics")
        if connection.getresponse().read().count(b"flumen_topic_size_bytes{") < TOPICS:
            raise SystemExit("a scrape lacks topics")
        time.sleep(interval - 0.1)


def top(command: list[str]) -> None:
    subprocess.run([*command, "top"], stdout=subprocess.DEVNULL, check=True)
    time.sleep(TURN_SECONDS - 2)


def turn(load: Load, beside: Callable[[], None]) -> Figures:
    with sampling(*load.program, load.broker.address, "probe", "quiet", 1, RECORD_BYTES, RATE) as samples:
        beside()
    ordered = sorted(latency for _, latency in samples)
    for share in 0.5, 0.99, 0.999:
        yield Figure(f"p{share * 100:g}, µs"), quantile(ordered, share) * 1000


def start(stack: contextlib.ExitStack, options: argparse.Namespace, port: int, has_history: bool) -> tuple[Load, list[str]]:
    options.set += [f"http=127.0.0.1:{port}", f"console_history={str(has_history).lower()}"]
    load, _ = stack.enter_context(cluster(FLUMEN, 1, options))
    assert isinstance(load.broker, Flumen)
    command = [options.flumen, "--server", load.broker.native]
    for name, partitions in [("quiet", 1), *((f"t{number}", PARTITIONS) for number in range(TOPICS))]:
        for line in f"topic create {name} --partitions {partitions}", f"group reset readers --to start --topic {name}":
            subprocess.run([*command, *line.split()], stdout=subprocess.DEVNULL, check=True)
    list(turn(load, partial(time.sleep, options.warm_up)))
    return load, command


def while_stopped(other: Load, load: Load) -> Figures:
    """The other node's samples would take CPU time from this one."""
    other.broker.processes[0].send_signal(signal.SIGSTOP)
    try:
        time.sleep(1)
        yield from turn(load, partial(time.sleep, 3 * TURN_SECONDS))
    finally:
        other.broker.processes[0].send_signal(signal.SIGCONT)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9, help=f"turns of {TURN_SECONDS} s for each column (9)")
    parser.add_argument("--history", action="store_true", help=f"its turns take {3 * TURN_SECONDS} s")
    options, (port, other_port) = parse(parser, ["flumen"], [1]), free_ports(2)
    if (options.brokers, options.nodes) != ([FLUMEN], [1]):
        parser.error("this benchmark runs one Flumen node")
    results: Results = {}
    with contextlib.ExitStack() as stack:
        load, command = start(stack, options, port, False)
        if options.history:
            other, _ = start(stack, options, other_port, True)
            turns = {"alone": partial(while_stopped, other, load), "history": partial(while_stopped, load, other)}
        else:
            scrapes = {f"scrape every {interval} s": partial(scrape, port, interval) for interval in (1, TURN_SECONDS)}
            columns = {"alone": partial(time.sleep, TURN_SECONDS), **scrapes, "top": partial(top, command)}
            turns = {name: partial(turn, load, beside) for name, beside in columns.items()}
        measure(results, {**turns}, options.rounds)
    print(text(results, list(turns), {f"{name} ÷ alone": (name, "alone") for name in list(turns)[1:]}))
