"""The load for profile-guided optimization: both protocols, single records and batches, on one node and on three.
FLUMEN names the instrumented binary. The compiler optimizes code for size if this load does not reach it."""

import argparse
import subprocess
import sys

from brokers import Flumen
from lineup import cluster, parse
from raw_clients import KafkaClient, NativeClient, batch_of
from table import FLUMEN


def train(options: argparse.Namespace, nodes: int, secured: bool) -> None:
    print(f"training on {nodes} node(s){' with TLS' * secured}", file=sys.stderr)
    # The raw native client does not follow a partition to its shard.
    options.set.append(f"shards={1 if nodes == 1 and not secured else 2}")
    with cluster(FLUMEN, nodes, options, secured) as (load, _):
        with load.topic(8) as topic:
            load("read", topic, 8, load("bulk", topic, 1000, 4, 20_000)["records"])
            load("single", topic, 256, 4)
            load("open", topic, 8, 256, 2000, 3)
        if secured:
            return
        assert isinstance(load.broker, Flumen)
        flumen, lines = [options.flumen, "--server", load.broker.native], (b"x" * 255 + b"\n") * 100_000
        for command in "topic create native --partitions 1", "produce native", "consume native --from start --to-end":
            subprocess.run([*flumen, *command.split()], input=lines, stdout=subprocess.DEVNULL, check=True)
        if nodes == 1:
            kafka, single, java = KafkaClient(load.broker.address), batch_of(1, 256), batch_of(15, 1024)
            kafka.create("single", 1)
            NativeClient(load.broker.native, "single").produce(single, 10_000)
            kafka.fetch("single", single, 10_000, len(single))
            kafka.create("java", 16)
            kafka.produce("java", java, 1000, range(16))
            kafka.fetch("java", java, 1000)


def main() -> None:
    options = parse(argparse.ArgumentParser(description=__doc__), ["flumen"], [1, 3])
    options.set += ["journal_bytes=64MiB", "cache_bytes=16MiB"]
    for nodes in options.nodes:
        train(options, nodes, secured=False)
    train(options, 1, secured=True)
