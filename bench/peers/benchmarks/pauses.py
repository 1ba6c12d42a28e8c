"""Produce latency of three nodes while the disk of one pauses for 150 ms every second, or hangs.

Each broker has an ext4 filesystem on a loop device, and `fsfreeze` stops the first. librdkafka sends records of 256 B to
three partitions, open loop with acks=all. Each round starts new brokers, so it includes their first pause.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs root, a C compiler, librdkafka and the whole machine."""

import argparse
import contextlib
import ctypes
import functools
import os
import subprocess
import time
from collections.abc import Iterator

from background import quantile, sampling, windows
from lineup import cluster, parse
from parts import RECORD_BYTES, Figures
from plots import Panel, draw, pyplot
from rounds import measure
from table import Figure, Results, text

NODES, PAUSE_SECONDS, HANG_SECONDS = 3, 0.15, 10
CLONE_NEWNS = 0x20000


@contextlib.contextmanager
def loop_devices(directory: str) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for mount in (f"{directory}/{number + 1}" for number in range(NODES)):
            os.makedirs(mount)
            subprocess.run(["mkfs.ext4", "-q", "-Tlargefile", f"{mount}.ext4", "16G"], check=True, stdout=subprocess.DEVNULL)
            subprocess.run(["mount", "-o", "loop,noinit_itable", f"{mount}.ext4", mount], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", mount])
        yield


def freeze(mount: str, seconds: float) -> None:
    """A process of its own ends the freeze, even if the benchmark is killed."""
    script = f'mountpoint -q "$0" && fsfreeze -f "$0" && sleep {seconds} && fsfreeze -u "$0"'
    if subprocess.Popen(["sh", "-c", script, mount], start_new_session=True).wait():
        raise SystemExit(f"failed to freeze {mount}")


def run(name: str, options: argparse.Namespace, panel: Panel) -> Figures:
    with cluster(name, NODES, options, disks=loop_devices) as (load, data):
        load("create", "orders", NODES, NODES)
        # Otherwise the first freeze would flush the formatting to the disk that all brokers share.
        os.sync()
        with sampling(*load.program, load.broker.address, "probe", "orders", NODES, RECORD_BYTES, options.rate) as samples:
            start = time.monotonic() + options.warm_up
            for second in range(options.seconds, options.seconds + (1 if options.hang else options.seconds)):
                time.sleep(max(0, start + second - time.monotonic()))
                freeze(f"{data}/brokers/1", HANG_SECONDS if options.hang else PAUSE_SECONDS)
            time.sleep(max(0, start + 2 * options.seconds - time.monotonic()))
    panel.lines[name] = [(due - start, latency) for due, latency in samples]
    healthy, faulty = windows(panel.lines[name], *panel.whole, options.seconds)
    yield Figure("p99, healthy, ms"), quantile(healthy, 0.99)
    yield Figure("p99, faulty, ms"), quantile(faulty, 0.99)
    yield Figure("p99, faulty ÷ healthy", itself=3), quantile(faulty, 0.99) / quantile(healthy, 0.99)
    yield Figure("maximum, faulty, ms", itself=500), faulty[-1]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=20, help="the healthy time, and then the faulty time (20)")
    parser.add_argument("--rate", type=int, default=100, help="records a second; the slowest broker must keep up (100)")
    parser.add_argument("--rounds", type=int, default=3, help="(3)")
    parser.add_argument("--hang", action="store_true", help=f"one freeze of {HANG_SECONDS} s instead of the pauses")
    parser.add_argument("--plot", metavar="FILE", help="an SVG or PNG file for the last round")
    options = parse(parser, ["flumen", "kafka", "kafka-fsync"], [NODES])
    if options.nodes != [NODES] or min(options.seconds, options.rounds, options.rate) < 1:
        parser.error("this takes three nodes, and at least one second, round and record")
    # The mounts disappear with this namespace.
    if ctypes.CDLL(None).unshare(CLONE_NEWNS) or subprocess.call(["mount", "--make-rprivate", "/"]):
        raise SystemExit("failed to create a mount namespace; run this as root")
    if options.plot:
        pyplot()
    title = f"One of three disks {'hangs' if options.hang else 'pauses'} in the shaded time"
    panel = Panel(title, {}, (0, 2 * options.seconds), (options.seconds, 2 * options.seconds))
    results: Results = {}
    measure(results, {name: functools.partial(run, name, options, panel) for name in options.brokers}, options.rounds)
    print(f"{text(results, options.brokers, {})}\nmedian (minimum–maximum) of the rounds; {os.cpu_count()} CPUs")
    if options.plot:
        draw([panel], options.plot)
