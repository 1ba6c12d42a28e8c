"""The counts of `measure counts` that could grow with partitions, shards or replicas. Each is the sum over all nodes."""

import contextlib
import json
import re
import signal
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from urllib.request import urlopen

from brokers import TARGET, compiled, free_ports
from counters import Callgrind, Counts, MemoryCounter
from raw_clients import KafkaClient, SessionConsumer, batch_of
from secured import HOST, init

SETTINGS = ["spin_us=0", "journal_bytes=64MiB", "cache_bytes=32MiB", "limits.slow_drive_ms_min=0", "console=off"]
SINGLE = batch_of(1, 256)
START_SECONDS, QUIESCE_SECONDS = 90, 1.5
# The factor of slow_clock.c.
SLOWDOWN = 4
# The partitions of a topic, by the Kafka address of their leader.
Leaders = dict[str, list[int]]


class Cluster:
    def __init__(self, flumen: str, nodes: int, security: Path | None) -> None:
        ports = free_ports(4 * nodes)
        self.kafka, self.native, self.peer, self.http = ([f"{HOST}:{port}" for port in ports[at::4]] for at in range(4))
        self.admin = [flumen, f"--server={self.native[0]}", *([f"--credentials={security}/admin"] if security else [])]
        self.security = security
        self.processes: list[subprocess.Popen[bytes]] = []
        self.clients: dict[str, KafkaClient] = {}

    def flags(self, at: int) -> list[str]:
        flags = [f"--kafka={self.kafka[at]}", f"--native={self.native[at]}", f"--http={self.http[at]}"]
        if len(self.peer) > 1:
            founders = ",".join(f"{node}={address}" for node, address in enumerate(self.peer[:3], 1))
            flags += [f"--peer={self.peer[at]}", f"--node={at + 1}", f"--initial-cluster={founders}" if at < 3 else f"--join={self.peer[0]}"]
        return flags + ([f"--security={self.security}/{HOST}"] if self.security else [])

    def wait_until_healthy(self) -> None:
        deadline = time.monotonic() + START_SECONDS
        while (check := subprocess.run([*self.admin, "cluster", "check"], capture_output=True, text=True, check=False)).returncode:
            if time.monotonic() > deadline:
                raise SystemExit(f"the cluster did not become healthy: {check.stdout}{check.stderr}")
            time.sleep(0.5)

    def connect(self) -> None:
        tls = ssl.create_default_context(cafile=self.security / "ca.pem") if self.security else None
        for address in self.kafka:
            self.clients[address] = KafkaClient(address, tls)
            if self.security:
                self.clients[address].log_in("admin", (self.security / "admin/password").read_text().strip())

    def create(self, topic: str, partitions: int) -> Leaders:
        self.clients[self.kafka[0]].create(topic, partitions)
        self.wait_until_healthy()
        time.sleep(QUIESCE_SECONDS)
        described = json.loads(subprocess.check_output([*self.admin, "topic", "describe", topic, "--json"]))
        leaders: Leaders = {}
        for number, partition in enumerate(described["partitions"]):
            leaders.setdefault(self.kafka[partition.get("leader", 1) - 1], []).append(number)
        return leaders

    def produce(self, topic: str, leaders: Leaders, batch: bytes, rounds: int, pause: float = 0) -> int:
        """Each round sends one request to each leader, with a batch for each of its partitions. Returns the batches."""
        for _ in range(rounds):
            for address, partitions in leaders.items():
                self.clients[address].produce(topic, batch, 1, partitions)
            time.sleep(pause)
        return rounds * sum(map(len, leaders.values()))

    def pids(self) -> list[int]:
        return [process.pid for process in self.processes]

    def journal_writes(self) -> int:
        pages = "".join(urlopen(f"http://{address}/metrics").read().decode() for address in self.http)
        return sum(map(int, re.findall(r"\nflumen_journal_writes_total\S* (\d+)", pages)))

    def disk_bytes_read(self) -> int:
        return sum(int(re.findall(r"read_bytes: (\d+)", Path(f"/proc/{pid}/io").read_text())[0]) for pid in self.pids())

    def peer_connections(self) -> list[str]:
        return subprocess.check_output(["ss", "-HOtin", " or ".join(f"src {one}" for one in self.peer)], text=True).splitlines()

    def peer_bytes(self) -> int:
        return sum(map(int, re.findall(r"bytes_(?:sent|received):(\d+)", " ".join(self.peer_connections()))))


@contextlib.contextmanager
def started(command: Sequence[str], *flags: str, nodes: int = 3, security: Path | None = None) -> Iterator[Cluster]:
    """The command ends with the binary."""
    cluster = Cluster(command[-1], nodes, security)
    with tempfile.TemporaryDirectory(dir=f"{TARGET}/peers") as data, contextlib.ExitStack() as running:
        for at in range(nodes):
            words = [*command, "start", f"--data={data}/{at}", "--log-level=error", *flags, *cluster.flags(at)]
            process = subprocess.Popen([*words, *(f"--set={setting}" for setting in SETTINGS)], stdout=subprocess.PIPE)
            cluster.processes.append(running.enter_context(process))
            running.callback(process.kill)
        if not all(process.stdout and process.stdout.readline() for process in cluster.processes):
            raise SystemExit("a node did not start")
        cluster.wait_until_healthy()
        cluster.connect()
        yield cluster


def per_unit(total: Callable[[], float], load: Callable[[], float], rounds: int = 1) -> float:
    """The load returns its units. Timers only add to a count, so this is the lowest round."""
    counts = []
    for _ in range(rounds):
        before = total()
        units = load()
        counts.append((total() - before) / units)
    return min(counts)


def replication(flumen: str, scratch: Path) -> Counts:
    callgrind = Callgrind(scratch)
    slow_clock = f"LD_PRELOAD={compiled('slow_clock', '-shared', '-fPIC', '-ldl')}"
    with started(["env", slow_clock, *callgrind.command, flumen], "--shards=1", "--io-backend=plain") as cluster:

        def count(topic: str, partitions: int, rounds: int, pause: float) -> float:
            leaders = cluster.create(topic, partitions)
            return per_unit(
                lambda: callgrind.instructions(cluster.pids()), lambda: cluster.produce(topic, leaders, SINGLE, rounds, pause), 3
            )

        yield "three nodes, a record in a tight loop: instructions", count("busy", 1, 300, 0)
        yield "three nodes, a record a second per partition: instructions", count("quiet", 96, 3, 1.1 * SLOWDOWN)


def fetch_session(flumen: str, scratch: Path) -> Counts:
    callgrind = Callgrind(scratch)
    with started([*callgrind.command, flumen], "--shards=2", "--io-backend=plain", nodes=1) as cluster:
        [(address, partitions)] = cluster.create("wide", 1000).items()
        consumer = SessionConsumer(address, "wide", partitions)
        consumer.poll()

        def deliver() -> int:
            consumer.send(wait_ms=10_000)
            time.sleep(0.004)
            cluster.produce("wide", {address: [0]}, SINGLE, 1)
            return consumer.receive() // len(SINGLE)

        count = per_unit(lambda: callgrind.instructions(cluster.pids()), lambda: sum(deliver() for _ in range(40)), 3)
        yield "a record and its fetch among 1,000 partitions: instructions", count


def idle_partitions(flumen: str) -> Counts:
    with started([flumen], "--shards=2") as cluster:
        partitions = cluster.produce("many", cluster.create("many", 600), SINGLE, 1, 2 * QUIESCE_SECONDS)
        before = cluster.peer_bytes()
        for stop_or_continue, seconds in (signal.SIGSTOP, 0.6), (signal.SIGCONT, 2.4):
            cluster.processes[-1].send_signal(stop_or_continue)
            time.sleep(seconds)
        yield "three nodes, a pause of 0.6 s: peer bytes per partition", (cluster.peer_bytes() - before) / partitions


def journal_writes(flumen: str) -> Counts:
    with started([flumen], "--shards=8") as cluster:
        address, led = cluster.create("wide", 96).popitem()

        def count(partitions: list[int]) -> float:
            return len(partitions) * per_unit(
                cluster.journal_writes, lambda: cluster.produce("wide", {address: partitions}, SINGLE, 75, 0.04), 2
            )

        yield "three nodes, 25 records a second: writes per record", count(led[:1])
        yield "three nodes, 25 requests for 32 partitions: writes per request", count(led)


def disk_reads(flumen: str) -> Counts:
    """A topic of 60 MiB, beside caches of 96 MiB."""
    batch = batch_of(120, 1024)
    with started([flumen], "--shards=1") as cluster:
        leaders = cluster.create("read", 12)
        # A burst outruns the segment flusher, and the followers' unflushed batches then displace those of the leaders.
        stored = cluster.produce("read", leaders, batch, 42, 0.05) * len(batch)

        def read(readers: int) -> int:
            time.sleep(1)
            consumers = [SessionConsumer(address, "read", led) for address, led in leaders.items() for _ in range(readers)]
            while sum(consumer.poll() for consumer in consumers):
                pass
            return stored

        yield "three nodes, a recent topic: disk bytes per byte", per_unit(cluster.disk_bytes_read, lambda: read(1))
        cluster.produce("other", cluster.create("other", 12), batch, 80)
        yield "three nodes, ten readers of an old topic: disk bytes per byte", per_unit(cluster.disk_bytes_read, lambda: read(10))


def copies(flumen: str, scratch: Path, security: Path | None) -> float:
    memory, batch = MemoryCounter(scratch), batch_of(15, 1024)
    with started([*memory.command, flumen], "--shards=1", security=security) as cluster:
        leaders = cluster.create("java", 12)
        return per_unit(memory.copied_kib, lambda: cluster.produce("java", leaders, batch, 1000) * len(batch) / 1024)


def connections(flumen: str) -> Counts:
    with started([flumen], "--shards=4", nodes=5) as cluster:
        # Placement uses a node that has joined only once it is active.
        time.sleep(2)
        cluster.produce("wide", cluster.create("wide", 240), SINGLE, 1)
        yield "five nodes of four shards: peer connections", len(cluster.peer_connections())


def cluster_counts(flumen: str, scratch: Path) -> Counts:
    for count in idle_partitions, journal_writes, disk_reads, connections:
        yield from count(flumen)
    yield "three nodes, 16 KiB batches: copies", copies(flumen, scratch, None)
    yield "three nodes, 16 KiB batches: copies over TLS", copies(flumen, scratch, init(flumen, f"{scratch}/peers-tls"))
    yield from fetch_session(flumen, scratch)
    yield from replication(flumen, scratch)
