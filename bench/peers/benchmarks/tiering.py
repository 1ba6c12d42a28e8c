"""One Flumen node tiers to SeaweedFS, through a proxy that adds 30 ms to each request.

The store keeps its data in memory and has a low priority, because a real one has its own machine. The plain download gets the
same objects through the proxy, with as many bytes in flight as Flumen. Readers discard the records without decoding them.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a C compiler, librdkafka, micromamba and the whole machine."""

import argparse
import contextlib
import functools
import http.client
import json
import multiprocessing
import os
import re
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import urlopen

from background import quantile, running, sampling
from brokers import Flumen
from lineup import cluster, parse
from parts import Figures, Load
from raw_clients import KafkaClient
from rounds import measure
from seaweed import BUCKET, seaweed, url_at
from table import FLUMEN, Figure, Results, text

DELAY, MIB, PARALLEL, READERS, LIVE_RATE, PLAIN = 0.03, 1 << 20, 40, 100, 10_000, "Plain download"


def forward(source: socket.socket, target: socket.socket, has_responded: threading.Event, is_request: bool) -> None:
    buffer = memoryview(bytearray(MIB))
    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(OSError):
        while count := source.recv_into(buffer):
            if not is_request:
                has_responded.set()
            elif has_responded.is_set():
                has_responded.clear()
                time.sleep(DELAY)
            target.sendall(buffer[:count])
        target.shutdown(socket.SHUT_WR)


def proxy(listener: socket.socket, port: int) -> None:
    while True:
        client, server, has_responded = listener.accept()[0], socket.create_connection(("127.0.0.1", port)), threading.Event()
        has_responded.set()
        for arguments in (client, server, has_responded, True), (server, client, has_responded, False):
            threading.Thread(target=forward, args=arguments).start()


def lower_priority(pid: int) -> None:
    for thread in os.listdir(f"/proc/{pid}/task"):
        os.sched_setscheduler(int(thread), os.SCHED_IDLE, os.sched_param(0))


@contextlib.contextmanager
def in_background(work: Callable[[], object]) -> Iterator[None]:
    process = multiprocessing.get_context("fork").Process(target=work)
    process.start()
    try:
        lower_priority(process.pid or 0)
        yield
    finally:
        process.kill()
        process.join()


class Tiers:
    def __init__(self, options: argparse.Namespace, load: Load, port: int) -> None:
        self.options, self.load, self.port, self.round = options, load, port, 0
        self.flumen("tiering", "set", url_at(port))
        for topic in "cold", "tiered":
            self.flumen("topic", "create", topic, "--partitions=1", "--set=remote.storage.enable=true")
        for topic in "acks", "untiered":
            load("create", topic, 1, 1)
        load("bulk", "cold", 1024, options.seconds, 100_000)
        self.flumen("topic", "alter", "cold", "--set=local.retention.ms=0")
        while (cold := json.loads(self.flumen("topic", "describe", "cold", "--json"))["tiering"][0])["local_bytes"]:
            print(f"{cold['upload_lag_bytes'] // MIB} MiB to upload {cold['problem'] or ''}", flush=True)
            time.sleep(2)
        self.end: int = cold["remote_end"]

    def flumen(self, *words: str) -> str:
        assert isinstance(self.load.broker, Flumen)
        return subprocess.check_output([self.options.flumen, *words, "--server", self.load.broker.native], text=True)

    def read(self, offset: int, end: int) -> int:
        client, total = KafkaClient(self.load.broker.address), 0
        while offset < end:
            request = struct.pack(">iiiib", -1, 500, 1, MIB, 1) + client.topic("cold", 1) + struct.pack(">iqi", 0, offset, MIB)
            response, at = client.call(1, 4, request), 48
            if any(response[22:24]):
                raise SystemExit(f"failed to fetch offset {offset}: {self.flumen('tiering', 'status')}")
            while at < len(response):
                base, length, delta = struct.unpack_from(">qi11xi", response, at)
                offset, at, total = base + delta + 1, at + 12 + length, total + 12 + length
        return total

    def download(self) -> int:
        with urlopen(f"http://127.0.0.1:{self.port}/{BUCKET}") as listing:
            found = re.findall(r"<Key>([^<]*/cold/[^<]*/data/[^<]*)</Key>.*?<Size>(\d+)", listing.read().decode())
        ranges = [(key, start) for key, size in found for start in range(0, int(size), MIB)]

        def get(first: int) -> int:
            connection, total = http.client.HTTPConnection("127.0.0.1", self.port), 0
            for key, start in ranges[first::PARALLEL]:
                connection.request("GET", f"/{BUCKET}/{key}", headers={"Range": f"bytes={start}-{start + MIB - 1}"})
                total += len(connection.getresponse().read())
            return total

        with ThreadPoolExecutor(PARALLEL) as threads:
            return sum(threads.map(get, range(PARALLEL)))

    def rate(self, name: str) -> Figures:
        began, total = time.monotonic(), self.download() if name == PLAIN else self.read(0, self.end)
        yield Figure("One cold partition, MB/s"), total / 1e6 / (time.monotonic() - began)

    def first_record(self) -> Figures:
        """Each round reads another object."""
        time.sleep(1)
        self.round += 1
        began, offset = time.monotonic(), self.end - self.end * self.round // self.options.rounds
        self.read(offset, offset + 1)
        yield Figure("First cold record, ms", itself=4000 * DELAY), 1000 * (time.monotonic() - began)

    def ack_p99(self, topic: str) -> float:
        program = [*self.load.program, self.load.broker.address]
        with running(*program, "bulk", topic, 1024, 60, LIVE_RATE), sampling(*program, "probe", "acks", 1, 256, 500) as samples:
            time.sleep(10)
        return quantile(sorted(latency for _, latency in samples[500:]), 0.99)

    def acks(self) -> Figures:
        """Another topic takes 10 MB/s in both cases."""
        alone = self.ack_p99("untiered")
        with in_background(lambda: all(iter(lambda: self.read(0, self.end), 0))):
            beside = self.ack_p99("tiered")
        yield Figure("Ack p99 without tiering, ms"), alone
        yield Figure("Ack p99 beside uploads and a cold reader ÷ without", itself=2), beside / alone

    def memory(self) -> Figures:
        process, share = Path(f"/proc/{self.load.broker.processes[0].pid}"), self.end // READERS

        def resident(key: str) -> float:
            return int((process / "status").read_text().split(key)[1].split()[0]) / 1024

        (process / "clear_refs").write_text("5")
        before = resident("VmRSS:")
        with ThreadPoolExecutor(READERS) as threads:
            list(threads.map(lambda at: self.read(at * share, min(self.end, (at + 3) * share)), range(READERS)))
        yield Figure(f"Memory for {READERS} cold readers, MiB", itself=256), resident("VmHWM:") - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=8, help="how long the cold topic is filled at 100 MB/s (8)")
    parser.add_argument("--rounds", type=int, default=5, help="(5)")
    options = parse(parser, ["flumen"], [1])
    results: Results = {}
    with seaweed("/dev/shm") as store, socket.create_server(("127.0.0.1", 0)) as listener:
        lower_priority(store.process.pid)
        with in_background(lambda: proxy(listener, store.port)), cluster(FLUMEN, 1, options) as (load, _):
            tiers = Tiers(options, load, listener.getsockname()[1])
            tiers.download()
            measure(results, {FLUMEN: tiers.first_record}, options.rounds)
            measure(results, {FLUMEN: tiers.memory}, 1)
            measure(results, {name: functools.partial(tiers.rate, name) for name in (PLAIN, FLUMEN)}, options.rounds)
            measure(results, {FLUMEN: tiers.acks}, options.rounds)
    print(text(results, [PLAIN, FLUMEN], {"Ratio": (FLUMEN, PLAIN)}))
    print(f"median (minimum–maximum) of the rounds; {os.cpu_count()} CPUs")
