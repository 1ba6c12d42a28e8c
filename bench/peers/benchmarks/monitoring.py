"""The cost of monitoring: the acks of a paced librdkafka producer on a node with 10,000 other partitions, alone, with a scrape
every 1 or 4 s, and with `flumen top`, which samples as the console does. Half of the rounds run in reverse order.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a C compiler, librdkafka and the whole machine."""

import argparse
import http.client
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9, help=f"turns of {TURN_SECONDS} s for each column (9)")
    options, (port,) = parse(parser, ["flumen"], [1]), free_ports(1)
    if (options.brokers, options.nodes) != ([FLUMEN], [1]):
        parser.error("this benchmark runs one Flumen node")
    options.set.append(f"http=127.0.0.1:{port}")
    results: Results = {}
    with cluster(FLUMEN, 1, options) as (load, _):
        assert isinstance(load.broker, Flumen)
        command = [options.flumen, "--server", load.broker.native]
        for name, partitions in [("quiet", 1), *((f"t{number}", PARTITIONS) for number in range(TOPICS))]:
            for line in f"topic create {name} --partitions {partitions}", f"group reset readers --to start --topic {name}":
                subprocess.run([*command, *line.split()], stdout=subprocess.DEVNULL, check=True)
        list(turn(load, partial(time.sleep, options.warm_up)))
        scrapes = {f"scrape every {interval} s": partial(scrape, port, interval) for interval in (1, TURN_SECONDS)}
        columns = {"alone": partial(time.sleep, TURN_SECONDS), **scrapes, "top": partial(top, command)}
        measure(results, {name: partial(turn, load, beside) for name, beside in columns.items()}, options.rounds)
    print(text(results, list(columns), {f"{name} ÷ alone": (name, "alone") for name in (*scrapes, "top")}))
