"""Nodes, clients and a workload that run with this release or the newest one, for the checks of upgrades."""

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
NEWEST_RELEASE = (ROOT / "bench/newest-release").read_text().strip()
# Local connections start at 127.0.0.1, so none takes the port of a stopped node.
HOST = "127.0.0.2"
TIMEOUT_SECONDS = 120
RECORDS_PER_STEP = 100
SETTINGS = [
    "shards=1",
    "spin_us=0",
    "journal_bytes=64MiB",
    "cache_bytes=8MiB",
    "tiering.upload_ms=100ms",
    "limits.disk_warn_bytes=64MiB",
    "limits.disk_refuse_bytes=32MiB",
    "limits.disk_reserve_bytes=16MiB",
]


def run(*command: str | Path, text: str = "") -> str:
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"failed to run {' '.join(map(str, command))}: {done.stdout[-1000:]}{done.stderr}")
    return done.stdout


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise RuntimeError(f"{what}: expected {expected!r:.1000}, found {found!r:.1000}")


def eventually(check: Callable[[], object]) -> None:
    """Repeats a check until it raises no error."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(RuntimeError):
            check()
            return
        time.sleep(0.3)
    check()


def records(numbers: Iterable[int]) -> str:
    """Lines that are long enough to fill a segment in each step."""
    return "".join(f"{number:<20000}\n" for number in numbers)


class Node:
    """A data directory and its addresses, on which either release runs."""

    def __init__(self, data: Path, ports: Iterable[int]) -> None:
        self.native, self.kafka, self.peer = (f"{HOST}:{port}" for port in ports)
        self.data = data
        self.log = data.with_suffix(".log")
        self.flags = [f"--data={data}", f"--native={self.native}", f"--kafka={self.kafka}"]
        self.flags += [f"--set={setting}" for setting in SETTINGS]
        self.process: subprocess.Popen[str] | None = None

    def launch(self, program: str) -> None:
        command = [os.path.abspath(program), "start", *self.flags]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, cwd=self.data.parent)

    def wait_until_ready(self) -> None:
        assert self.process and self.process.stdout
        if not (select.select([self.process.stdout], [], [], TIMEOUT_SECONDS)[0] and self.process.stdout.readline()):
            raise RuntimeError(f"failed to start {self.data.name}: {self.log.read_text()[-2000:]}")

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        if self.process:
            self.process.send_signal(how)
            self.process.communicate(timeout=TIMEOUT_SECONDS)
            self.process = None


def start(nodes: list[Node], program: str) -> None:
    for node in nodes:
        node.launch(program)
    for node in nodes:
        node.wait_until_ready()


def start_cluster(nodes: list[Node], program: str) -> None:
    """The first three nodes form the cluster, and the others join it."""
    members = ",".join(f"{number}={node.peer}" for number, node in enumerate(nodes[:3], 1))
    for node in nodes[:3]:
        node.flags += [f"--peer={node.peer}", f"--initial-cluster={members}"]
    start(nodes[:3], program)
    for node in nodes[3:]:
        node.flags += [f"--peer={node.peer}", f"--join={nodes[0].peer}"]
        start([node], program)


class Client:
    """The subcommands of one release, against one node."""

    def __init__(self, program: str, node: Node) -> None:
        self.prefix = [program, "--server", node.native]

    def run(self, words: str, *more: str, text: str = "") -> str:
        return run(*self.prefix, *words.split(), *more, text=text)

    def json(self, words: str) -> Any:
        return json.loads(self.run(words, "--json"))

    def expect_records(self, topic: str, count: int) -> None:
        found = self.run(f"consume {topic} --from start --to-end")
        expect(f"the numbers in topic {topic}", [int(word) for word in found.split()], list(range(count)))
        expect(f"the records of topic {topic}", found, records(range(count)))


class FeatureWorkload:
    """A mirror, a tiered topic, five replicas and an ordered queue, and what has been written to them."""

    def __init__(self, cluster: Client, source: Client) -> None:
        self.cluster = cluster
        self.source = source
        self.written = 0

    def create(self, source_address: str, store_url: str) -> None:
        self.cluster.run("config set metadata_voters=5")
        self.cluster.run("topic create five --replicas 5")
        self.cluster.run("tiering set", store_url)
        tiered = "--set remote.storage.enable=true --set local.retention.ms=0 --set segment.bytes=1MiB"
        self.cluster.run(f"topic create tiered {tiered}")
        self.source.run("topic create mirrored")
        self.cluster.run(f"mirror create old --from {source_address} --topics mirrored --groups readers")
        self.cluster.run("topic create jobs --queue --set queue.order=key --set queue.schedule.enable=true")
        self.cluster.run("produce jobs -K : --delay 24h", text="late:scheduled\n")
        self.cluster.run("produce jobs -K :", text="late:blocked\nkey:0\n")

    def step(self) -> None:
        eventually(lambda: self.cluster.run("cluster check"))
        previous = self.written
        self.written += RECORDS_PER_STEP
        for client, topic in (self.cluster, "five"), (self.cluster, "tiered"), (self.source, "mirrored"):
            client.run(f"produce {topic}", text=records(range(previous, self.written)))
        self.source.run("consume mirrored --group readers --from start --count 1")
        eventually(self.expect_uploaded)
        self.cluster.expect_records("five", self.written)
        self.cluster.expect_records("tiered", self.written)
        eventually(lambda: self.cluster.expect_records("mirrored", self.written))
        # Each step finishes the job that the previous one has left.
        self.cluster.run("produce jobs -K :", text=f"key:{self.written}\n")
        expect("the next job", self.cluster.run("queue consume jobs --count 1"), f"{previous}\n")
        eventually(self.expect_unfinished_jobs)

    def expect_uploaded(self) -> None:
        tiers = self.cluster.json("topic describe tiered")["tiering"][0]
        expect("the end of the uploaded records", tiers["remote_end"], self.written)
        expect("some records are only in the store", tiers["local_start"] > 0, True)

    def expect_unfinished_jobs(self) -> None:
        queue = self.cluster.json("queue stats jobs")["queues"][0]
        expect("ready, blocked and scheduled jobs", [queue[state] for state in ("ready", "blocked", "scheduled")], [1, 1, 1])

    def promote(self) -> None:
        eventually(lambda: self.cluster.run("mirror promote old"))
        steps = self.written // RECORDS_PER_STEP
        expect("the mirrored group's next record", int(self.cluster.run("consume mirrored --group readers --count 1")), steps)
        self.cluster.run("produce mirrored", text=records([self.written]))
        self.cluster.expect_records("mirrored", self.written + 1)


def build(*command: str) -> None:
    if code := subprocess.run(command, cwd=ROOT, check=False).returncode:
        sys.exit(code)


def earlier_program() -> str:
    """The binary that EARLIER names, or else a build of the newest release."""
    if not (program := os.environ.get("EARLIER")):
        build("bench/upgrade", "--build-only")
        program = f"{TARGET}/upgrade/{NEWEST_RELEASE}/flumen"
    return program


def current_program() -> str:
    """The binary that FLUMEN names, or else a build of this checkout."""
    if not (program := os.environ.get("FLUMEN")):
        build("cargo", "build", "--quiet", "--locked")
        program = f"{TARGET}/debug/flumen"
    return program
