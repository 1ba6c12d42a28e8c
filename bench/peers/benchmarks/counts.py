"""Counts the work of one shard per request or KiB, and fails if a count is 5 % above that in counts.json.

Callgrind counts the instructions of all threads on the plain backend. A preloaded library counts allocations there, and
copies on the default backend. Each count is the median of its rounds.
The counts of clusters depend on timers, so they may be 30 % higher, and need an idle machine.
The recorded counts are for the profile `packaged`. Set FLUMEN to a binary to skip the build."""

import argparse
import contextlib
import functools
import itertools
import json
import os
import re
import shutil
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median

from brokers import HERE, TARGET, built
from cluster_counts import cluster_counts
from counters import Callgrind, Counts, MemoryCounter
from raw_clients import KafkaClient, NativeClient, batch_of
from secured import HOST, init

ROUNDS = 4
TOLERANCES = {"shard": 1.05, "cluster": 1.3}
RECORDED = Path(HERE, "counts.json")
SETTINGS = ["shards=1", "spin_us=0", "journal_bytes=256MiB", "cache_bytes=16MiB", "limits.disk_reserve_bytes=16MiB"]
SINGLE, JAVA, LARGE = batch_of(1, 256), batch_of(15, 1024), batch_of(950, 1024)
# A name, and a function that runs one round and returns its requests or KiB.
Loads = Iterator[tuple[str, Callable[[], float]]]


@contextlib.contextmanager
def node(command: list[str], *flags: str, folder: str | None = None) -> Iterator[tuple[int, dict[str, str]]]:
    """Starts a node, and returns its pid and the fields of its ready line."""
    with tempfile.TemporaryDirectory(dir=folder or f"{TARGET}/peers") as data:
        command = [*command, "start", "--data", data, "--log-level", "error", "--native", "127.0.0.1:0", "--kafka", "127.0.0.1:0"]
        command += [*flags, *(f"--set={setting}" for setting in SETTINGS)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                if not (ready := process.stdout and process.stdout.readline()):
                    raise SystemExit("the node did not start")
                yield process.pid, dict(re.findall(r"(\w+)=(\S+)", ready))
            finally:
                process.kill()


def single_records(ready: dict[str, str], requests: int) -> Loads:
    kafka = KafkaClient(ready["kafka"])
    kafka.create("single", 1)
    native = NativeClient(ready["native"], "single")
    yield "Kafka produce of one record", lambda: kafka.produce("single", SINGLE, requests) / len(SINGLE)
    yield "native produce of one record", lambda: native.produce(SINGLE, requests)
    yield "Kafka fetch of one record", lambda: kafka.fetch("single", SINGLE, requests, len(SINGLE)) / len(SINGLE)


def batches(kafka: KafkaClient) -> Loads:
    for topic, partitions in ("wide", 16), ("java", 1), ("large", 1):
        kafka.create(topic, partitions)
    # With a full cache, eviction counts too.
    kafka.produce("wide", JAVA, 70, range(16))
    yield "produce, one 16 KiB batch per request", lambda: kafka.produce("java", JAVA, 540) / 1024
    yield "produce, 1 MB batches", lambda: kafka.produce("large", LARGE, 10) / 1024
    yield "produce, 16 batches of 16 KiB per request", lambda: kafka.produce("wide", JAVA, 70, range(16)) / 1024
    yield "fetch from disk, 16 KiB batches", lambda: kafka.fetch("java", JAVA, 540 * ROUNDS) / 1024
    yield "fetch from disk, 1 MB batches", lambda: kafka.fetch("large", LARGE, 10 * ROUNDS) / 1024


def measure(unit: str, total: Callable[[], float], loads: Loads) -> Counts:
    def one_round(load: Callable[[], float]) -> float:
        before, units = total(), load()
        # Postponed segment flushes belong to this round.
        time.sleep(0.5)
        return (total() - before) / units

    for name, load in loads:
        yield f"{name}: {unit}", median(one_round(load) for _ in range(ROUNDS))


def instructions(flumen: str, scratch: Path) -> Counts:
    callgrind = Callgrind(scratch)
    with node([*callgrind.command, flumen], "--io-backend=plain") as (pid, ready):
        total = functools.partial(callgrind.instructions, [pid])
        yield from measure("instructions", total, single_records(ready, 500))
        yield from measure("instructions per KiB", total, batches(KafkaClient(ready["kafka"])))


def memory_folder() -> str | None:
    """A tmpfs with space for a node, if the machine has one that supports direct I/O."""
    with contextlib.suppress(OSError), tempfile.NamedTemporaryFile(dir="/dev/shm") as probe:
        os.close(os.open(probe.name, os.O_WRONLY | os.O_DIRECT))
        return "/dev/shm" if shutil.disk_usage("/dev/shm").free > 1 << 30 else None
    return None


def counts(flumen: str, scratch: Path, only_allocations: bool) -> Counts:
    memory = MemoryCounter(scratch)
    command = [*memory.command, flumen]
    # Timers, idle marks and stalls allocate too, beside most requests on a slow drive or a busy machine. So this avoids
    # the drive, and takes the cheapest request. A tmpfs needs a separate fsync, which is one allocation, so a drive gets it too.
    with node(command, "--io-backend=plain", "--set=durable_write=flush", folder=memory_folder()) as (_, ready):
        for name, request in single_records(ready, 1):
            totals = [memory.allocations() for _ in range(500) if request()]
            yield f"{name}: allocations", min(after - before for before, after in itertools.pairwise(totals))
    if only_allocations:
        return
    with node(command) as (_, ready):
        yield from measure("copies", memory.copied_kib, batches(KafkaClient(ready["kafka"])))
    security = init(flumen, f"{scratch}/tls")
    with node(command, f"--security={security}/{HOST}") as (_, ready):
        kafka = KafkaClient(ready["kafka"], ssl.create_default_context(cafile=security / "ca.pem"))
        kafka.log_in("admin", re.findall(r'password="([^"]+)"', (security / "admin/java.properties").read_text())[0])
        yield from measure("copies over TLS", memory.copied_kib, batches(kafka))
    yield from instructions(flumen, scratch)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--allocations", action="store_true", help="count only those, which needs no optimized build or valgrind")
    parser.add_argument("--only", nargs="+", choices=list(TOLERANCES), default=list(TOLERANCES))
    parser.add_argument("--record", action="store_true", help="write the counts to counts.json")
    options = parser.parse_args()
    os.makedirs(f"{TARGET}/peers", exist_ok=True)
    flumen, recorded, risen = os.environ.get("FLUMEN") or built("flumen"), json.loads(RECORDED.read_text()), []
    with tempfile.TemporaryDirectory() as scratch:
        parts = {"shard": counts(flumen, Path(scratch), options.allocations), "cluster": cluster_counts(flumen, Path(scratch))}
        for part in ["shard"] if options.allocations else options.only:
            for name, count in parts[part]:
                if options.record:
                    recorded[name] = round(count, 2 if count < 100 else None)
                print(f"{name:65}{count:10,.2f}   recorded {recorded[name]:,}", flush=True)
                if count > recorded[name] * TOLERANCES[part] + 0.01:
                    risen.append(name)
    if options.record:
        RECORDED.write_text(json.dumps(recorded, indent=2) + "\n")
    if risen:
        raise SystemExit(f"these counts have risen; find the cause, or accept them with --record: {'; '.join(risen)}")
