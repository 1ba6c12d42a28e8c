"""Three nodes against the formula of docs/reference/limits.md, with TLS, ACLs, transactions, compaction, retention, queues, share groups,
backups, reassignments, metrics and the console in use, while clients, ids, groups, users and topics come and go.

Exits with 1 if a node exceeds the formula, if its resident memory does not level off, or if a workload keeps failing.
Set FLUMEN to a flumen binary to skip the build. The benchmark needs the Python package confluent-kafka, 2.16 or later."""

import argparse
import base64
import http.client
import os
import signal
import ssl
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from brokers import TARGET, Flumen, built
from churn import TIMEOUT_SECONDS, Churn
from secured import HOST, init

KIB, MIB = 1 << 10, 1 << 20
SHARDS, CACHE_BYTES, MAP_BYTES = 1, 16 * MIB, MIB
SAMPLE_SECONDS, SAMPLES_PER_LINE = 5, 6
# A shorter run ends before the caches are full and the first state has expired.
LEVEL_MINUTES_MIN = 15
# From the third quarter of the run to the fourth.
GROWTH_MAX = 0.05
FAILED_SHARE_MAX = 0.1
SETTINGS = [
    f"http={HOST}:0",
    f"shards={SHARDS}",
    f"cache_bytes={CACHE_BYTES}",
    f"limits.compaction_map_bytes={MAP_BYTES}",
    "journal_bytes=64MiB",
    "segment_bytes=4MiB",
    "limits.disk_reserve_bytes=16MiB",
    *(f"limits.{name}_ms=1m" for name in ("producer_id_retention", "transactional_id_retention", "offsets_retention")),
]


class Workload(threading.Thread):
    """Repeats one round until it is stopped."""

    def __init__(self, work: Callable[[int], None], pause: float, stop: threading.Event) -> None:
        super().__init__(name=work.__name__, daemon=True)
        self.work, self.pause, self.stop, self.rounds, self.failed = work, pause, stop, 0, 0

    def run(self) -> None:
        while not self.stop.wait(self.pause if self.rounds else self.pause / 4):
            try:
                self.work(self.rounds)
            except Exception as error:  # noqa: BLE001
                self.failed += 1
                print(f"{self.name}, round {self.rounds}: {error}", flush=True)
            self.rounds += 1


@dataclass
class Node:
    """The memory of one node over time."""

    pid: int
    port: int
    data: Path
    credentials: Path
    resident: list[int] = field(default_factory=list)
    formula: float = 0

    def get(self, path: str) -> str:
        context = ssl.create_default_context(cafile=self.credentials / "ca.pem")
        login = base64.b64encode(b"admin:" + (self.credentials / "password").read_bytes().strip()).decode()
        connection = http.client.HTTPSConnection(HOST, self.port, timeout=TIMEOUT_SECONDS, context=context)
        connection.request("GET", path, headers={"Authorization": f"Basic {login}"})
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(f"GET {path} failed with status {response.status}")
        return response.read().decode()

    def memory(self, key: str) -> int:
        _, found, rest = Path(f"/proc/{self.pid}/status").read_text().partition(f"{key}:")
        if not found:
            raise SystemExit(f"node {self.data.name} has exited")
        return int(rest.split()[0]) * KIB

    def update_formula(self, metrics: str, coordinator_bytes: float) -> None:
        terms = [
            48 * MIB,
            SHARDS * (1.5 * CACHE_BYTES + 48 * MIB),
            total(metrics, "flumen_partitions{") * 32 * KIB,
            sum(name.endswith(".idx") for _, _, names in os.walk(self.data) for name in names) * 2 * KIB,
            total(metrics, "flumen_connections ") * 64 * KIB,
            total(metrics, "flumen_producer_states{") * 600,
            4 * coordinator_bytes,
            2 * MAP_BYTES,
        ]
        self.formula = max(self.formula, sum(terms))

    def failures(self, must_level_off: bool) -> list[str]:
        quarter, peak, name = len(self.resident) // 4, self.memory("VmHWM"), f"node {self.data.name}"
        growth = median(self.resident[-quarter:]) / median(self.resident[-2 * quarter : -quarter]) - 1
        print(f"{name}: peak {peak / MIB:.0f} MiB, formula {self.formula / MIB:.0f} MiB, {growth:+.1%} in the last quarter")
        checks = {"exceeds the formula": peak > self.formula, "keeps growing": must_level_off and growth > GROWTH_MAX}
        return [f"{name} {what}" for what, has_failed in checks.items() if has_failed]


def total(metrics: str, prefix: str) -> float:
    values = [float(line.rpartition(" ")[2]) for line in metrics.splitlines() if line.startswith(prefix)]
    if not values:
        raise ValueError(f"the metrics lack {prefix}")
    return sum(values)


def measure(nodes: list[Node], churn: Churn, minutes: int) -> list[str]:
    def scrape(_: int) -> None:
        scrapes, limits = [node.get("/metrics") for node in nodes], ("offsets_bytes", "transactional_ids_bytes")
        stored = sum(total("".join(scrapes), f'flumen_coordinator_usage{{limit="{name}"') for name in limits)
        for node, metrics in zip(nodes, scrapes):
            node.update_formula(metrics, stored)

    def console(_: int) -> None:
        nodes[0].get("/console/api/cluster")

    stop = threading.Event()
    workloads = [Workload(work, pause, stop) for work, pause in [*churn.workloads(), (scrape, SAMPLE_SECONDS), (console, 10)]]
    for workload in workloads:
        workload.start()
    try:
        for sample in range(1, minutes * 60 // SAMPLE_SECONDS + 1):
            time.sleep(SAMPLE_SECONDS)
            for node in nodes:
                node.resident.append(node.memory("VmRSS"))
            if sample % SAMPLES_PER_LINE == 0:
                sizes = ", ".join(f"{node.resident[-1] / MIB:.1f} of {node.formula / MIB:.0f}" for node in nodes)
                rounds = sum(workload.rounds for workload in workloads)
                print(f"{sample * SAMPLE_SECONDS / 60:4.1f} min: {sizes} MiB; {rounds} rounds", flush=True)
    finally:
        stop.set()
    for workload in workloads:
        workload.join(3 * TIMEOUT_SECONDS)
    print("successful rounds:", ", ".join(f"{one.name} {one.rounds - one.failed}/{one.rounds}" for one in workloads))
    broken = [one for one in workloads if one.is_alive() or one.failed >= FAILED_SHARE_MAX * one.rounds]
    failures = [failure for node in nodes for failure in node.failures(minutes >= LEVEL_MINUTES_MIN)]
    return failures + [f"the workload {one.name} hangs or keeps failing" for one in broken]


def run(binary: str, directory: Path, minutes: int) -> list[str]:
    files, cluster = init(binary, str(directory)), Flumen()
    admin, cluster.log_level = files / "admin", "error"
    try:
        cluster.start(binary, directory, 3, SETTINGS, ["--security", str(files / HOST)])
        lines = (admin / "librdkafka.properties").read_text().splitlines()
        settings = dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))
        command = [binary, "--server", cluster.native, "--credentials", str(admin)]
        churn = Churn(command, {**settings, "bootstrap.servers": cluster.address, "log_level": 0}, directory)
        churn.create_topics()
        ports = cluster.http_ports
        nodes = [Node(one.pid, ports[at], directory / str(at + 1), admin) for at, one in enumerate(cluster.processes)]
        return measure(nodes, churn, minutes)
    finally:
        cluster.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=int, default=30, help=f"the duration (30); growth is judged from {LEVEL_MINUTES_MIN}")
    parser.add_argument("--dir", default=f"{TARGET}/peers", help="a directory for the nodes' data (the target folder)")
    options = parser.parse_args()
    if options.minutes < 1:
        parser.error("--minutes must be at least 1")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    binary = os.environ.get("FLUMEN") or built("flumen", "-p", "flumen")
    os.makedirs(options.dir, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="data-", dir=options.dir) as data:
        failures = run(binary, Path(data) / "nodes", options.minutes)
    if failures:
        raise SystemExit("FAILED: " + "; ".join(failures))
    print("passed" if options.minutes >= LEVEL_MINUTES_MIN else "passed, but the run is too short to judge growth")
