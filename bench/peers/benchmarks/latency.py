"""The latency of one 256 B record at a time: Flumen's native clients beside librdkafka, Aeron Archive, NATS JetStream and Kafka.

All servers and loads run throughout, and take turns in interleaved rounds, in a tight loop and paced. A load reads a line
"COUNT INTERVAL_NS" for each turn, and prints its latencies in nanoseconds. A record is timed from its send, so a stall counts
once; the plots of paced loads add the records that it would have delayed, as HdrHistogram does.

A "polling" load has a second node with cpu_profile=latency, which is paused between its turns, and a native client busy polls.
librdkafka logs timeouts for that node while the other servers warm up.
With one node, the native clients are pinned to another CPU than the node's.
The bare load is librdkafka with a minimal responder that writes durably.

The benchmark needs Java, Maven, Go, librdkafka's headers and the whole machine. Set FLUMEN to a flumen binary to skip the build.
The C client then comes from FLUMEN_ARCHIVE, and both native clients by default from the last build of this benchmark."""

import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from statistics import median

from background import quantile
from brokers import (
    HERE,
    KAFKA_VERSION,
    NATS_VERSION,
    ROOT,
    TARGET,
    Flumen,
    Kafka,
    Nats,
    built,
    compiled,
    free_ports,
    go_load,
    kafka_jars,
    nats_server,
)
from lineup import bare_responder
from parts import Load as KafkaAdmin
from plots import draw_percentiles
from table import spread

AERON_VERSION = "1.51.0"
# The first records of a turn find cold caches and sleeping threads.
DISCARDED = 50

C, RUST, RDKAFKA, BARE = "C, durable", "Rust, durable", "librdkafka, durable", "bare, durable"
MEMORY, RDKAFKA_MEMORY, READ, RDKAFKA_READ = "C, memory", "librdkafka, memory", "C, to a subscriber", "librdkafka, to a subscriber"
POLLING = ", polling"
AERON_SYNC, AERON, KAFKA = "Aeron, fsync", "Aeron, page cache", "Kafka, page cache"
NATS_SYNC, NATS = "NATS, fsync", "NATS, page cache"

EARLIER = f"{C}{POLLING}, earlier build"
# A load, the load that it is compared with, and the targets by percentile.
TARGETS: list[tuple[str, str, dict[int, float]]] = [
    (C, RUST, {50: 1.05}),
    (READ, RDKAFKA_READ, {50: 0.7}),
    (READ + POLLING, RDKAFKA_READ + POLLING, {50: 0.7}),
    (RDKAFKA, BARE, {}),
    (C, AERON_SYNC, {50: 1, 99: 1}),
    (C + POLLING, AERON_SYNC, {50: 1.1}),
    (C, NATS_SYNC, {}),
    (C + POLLING, NATS_SYNC, {}),
    *((ours, theirs, {}) for ours in (MEMORY, MEMORY + POLLING) for theirs in (AERON, NATS)),
    (EARLIER, AERON_SYNC, {}),
    (C + POLLING, EARLIER, {}),
    (MEMORY, KAFKA, {50: 1, 99: 1}),
    (MEMORY + POLLING, KAFKA, {50: 1, 99: 1}),
    (RDKAFKA_MEMORY, KAFKA, {50: 1, 99: 1}),
]
PANELS = {
    1: {
        "Durable acks": [RDKAFKA, RUST, C, C + POLLING, AERON_SYNC, NATS_SYNC, BARE],
        "Producer to subscriber": [RDKAFKA_READ + POLLING, READ + POLLING, RDKAFKA_READ, READ],
        "Memory acks": [MEMORY, MEMORY + POLLING, RDKAFKA_MEMORY, KAFKA, AERON, NATS],
    },
    3: {"Three nodes": [C, MEMORY, RDKAFKA_MEMORY, KAFKA]},
}

# The sorted latencies in microseconds of each round, by load.
Rounds = dict[str, list[list[float]]]


@dataclass
class Load:
    process: subprocess.Popen[str]
    # Its node, if that runs only during turns.
    paused: list[subprocess.Popen[str]]

    def turn(self, count: int, interval_us: int) -> list[float]:
        assert self.process.stdin and self.process.stdout
        with resumed(self.paused):
            print(count + DISCARDED, interval_us * 1000, file=self.process.stdin, flush=True)
            samples = self.process.stdout.readline().split()[DISCARDED:]
        if len(samples) != count:
            raise SystemExit(f"a load failed: {self.process.args!r}")
        return sorted(int(sample) / 1000 for sample in samples)


@contextlib.contextmanager
def resumed(processes: list[subprocess.Popen[str]]) -> Iterator[None]:
    for process in processes:
        process.send_signal(signal.SIGCONT)
    # A node first catches up with its timers.
    time.sleep(0.03)
    yield
    for process in processes:
        process.send_signal(signal.SIGSTOP)


def build(options: argparse.Namespace) -> None:
    options.flumen = os.environ.get("FLUMEN") or built("flumen", "-p", "flumen", "-p", "flumen-client-c", "-p", "flumen-bench")
    prefix, archive = f"{TARGET}/peers/c", f"{TARGET}/packaged/libflumen_client_c.a"
    subprocess.run([f"{ROOT}/net/client-c/install", prefix], check=True, env={"FLUMEN_ARCHIVE": archive} | dict(os.environ))
    options.c = compiled("latency", f"-I{prefix}/include", f"{prefix}/lib/libflumen.so", f"-Wl,-rpath,{prefix}/lib", "-lrdkafka")
    options.admin = compiled("load", "-lrdkafka", "-lpthread")
    jar = f"{TARGET}/peers/aeron-all-{AERON_VERSION}.jar"
    if not os.path.exists(jar):
        artifact = f"-Dartifact=io.aeron:aeron-all:{AERON_VERSION}"
        subprocess.run(["mvn", "--quiet", "dependency:copy", artifact, f"-DoutputDirectory={TARGET}/peers"], check=True, cwd=ROOT)
    subprocess.run(["javac", "-Xlint:all", "-Werror", "-cp", jar, "-d", f"{TARGET}/peers", f"{HERE}/AeronLoad.java"], check=True)
    options.aeron = ["java", "--add-opens", "java.base/jdk.internal.misc=ALL-UNNAMED", "-Xms256m", "-Xmx256m"]
    options.aeron += ["-cp", f"{jar}:{TARGET}/peers", "AeronLoad"]


def flumen_command(name: str, flumen: Flumen, topic: str, options: argparse.Namespace) -> list[str]:
    """Creates the load's topic too."""
    memory = "quorum-memory" if len(flumen.processes) == 1 else "replicated-memory"
    create = f"topic create {topic} --partitions 1 --set durability={memory if 'memory' in name else 'quorum-durable'}"
    subprocess.run([options.flumen, "--server", flumen.native, *create.split()], check=True, capture_output=True)
    event = "read" if "subscriber" in name else "ack"
    return {
        "C": [options.c, "flumen", event, flumen.native, topic, "busy.poll.us", "10000" if POLLING in name else "0"],
        "Rust": [f"{TARGET}/packaged/flumen-latency-load", flumen.native, topic],
        "librdkafka": [options.c, "librdkafka", event, flumen.address, topic],
    }[name.partition(",")[0]]


def start_loads(stack: contextlib.ExitStack, nodes: int, names: list[str], options: argparse.Namespace) -> dict[str, Load]:
    """Starts their servers too, and warms them up."""
    data = stack.enter_context(tempfile.TemporaryDirectory(prefix="data-", dir=options.dir))
    flumen, polling, earlier, kafka, loads = Flumen(), Flumen(), Flumen(), Kafka(), {}
    for servers in flumen, polling, earlier, kafka:
        stack.callback(servers.stop)
    settings = ["shards=1", "journal_bytes=256MiB", *options.set]
    flumen.start(options.flumen, f"{data}/flumen", nodes, settings)
    node_cpu = flumen.first_cpu()
    client_cpu = options.client_cpu or min(os.sched_getaffinity(0) - {node_cpu}, default=node_cpu)
    if any(POLLING in name for name in names):
        # Its log would report each pause as a stall.
        tuned = [*settings, f"cores={node_cpu}", "cpu_profile=latency", "limits.stall_threshold_ms=0"]
        polling.start(options.flumen, f"{data}/polling", 1, tuned)
        stack.callback(polling.processes[0].kill)
        if EARLIER in names:
            earlier.start(options.earlier, f"{data}/earlier", 1, tuned)
            stack.callback(earlier.processes[0].kill)
    for number, name in enumerate(names):
        node = earlier if name == EARLIER else polling if POLLING in name else flumen
        topic, paused = f"t{number}", node.processes if POLLING in name else []
        if name in (AERON, AERON_SYNC):
            command = [*options.aeron, f"{data}/{topic}", str(int(name == AERON_SYNC)), str(free_ports(1)[0])]
        elif name in (NATS, NATS_SYNC):
            stack.callback((nats := Nats()).stop)
            nats.start(nats_server(), f"{data}/{topic}", name == NATS_SYNC)
            command = [go_load(), "nats", nats.address, "turns", topic]
        elif name == BARE:
            bare = stack.enter_context(bare_responder(options.admin, f"{data}/{topic}"))
            bare("create", topic, 1, 1)
            command = [options.c, "librdkafka", "ack", bare.broker.address, topic, "enable.idempotence", "false"]
        elif name == KAFKA:
            kafka.start(kafka_jars(), f"{data}/kafka", nodes, ["controlled.shutdown.enable=false"])
            KafkaAdmin([options.admin], kafka, nodes, None)("create", topic, 1, nodes)
            command = [options.c, "librdkafka", "ack", kafka.address, topic]
        else:
            with resumed(paused):
                command = flumen_command(name, node, topic, options)
        if nodes == 1 and name.startswith(("C,", "Rust,")):
            command[:0] = ["taskset", "--cpu-list", str(client_cpu)]
        process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        loads[name] = Load(process, paused)
        seconds = {KAFKA: options.warm_up * nodes, AERON_SYNC: options.warm_up / 2, AERON: options.warm_up / 5}
        warm_up(name, loads[name], seconds.get(name, 1))
    return loads


def warm_up(name: str, load: Load, seconds: float) -> None:
    """Prints the p50 in steps, which shows whether a JIT compiler has finished."""
    for _ in range(5 if seconds > 1 else 1):
        until = time.monotonic() + seconds / 5
        while (samples := load.turn(1000, 0)) and time.monotonic() < until:
            pass
        print(f"warming up {name}: p50 {median(samples):,.0f} µs", file=sys.stderr)


def measure(nodes: int, options: argparse.Namespace) -> dict[int, Rounds]:
    """The results by interval in microseconds."""
    names = [name for panel in PANELS[nodes].values() for name in panel if not any(word in name for word in options.skip)]
    if options.earlier and nodes == 1:
        names.insert(0, EARLIER)
    results: dict[int, Rounds] = {0: defaultdict(list), 1_000_000 // options.rate: defaultdict(list)}
    with contextlib.ExitStack() as stack:
        loads = start_loads(stack, nodes, names, options)
        for number in range(1, options.rounds + 1):
            print(f"nodes: {nodes}, round {number} of {options.rounds}", file=sys.stderr)
            for interval, rounds in results.items():
                for name in names if number % 2 else reversed(names):
                    # No turn pays for the writeback of an earlier one.
                    os.sync()
                    rounds[name].append(loads[name].turn(options.records, interval))
    return results


def pooled(rounds: list[list[float]], interval_us: int = 0) -> list[float]:
    samples = [sample for one in rounds for sample in one]
    delayed = [late for sample in samples if interval_us for late in range(int(sample) - interval_us, interval_us, -interval_us)]
    return sorted([*samples, *delayed])


def report(title: str, rounds: Rounds) -> None:
    def by_round(name: str, percentile: int) -> dict[int, float]:
        return {number: quantile(samples, percentile / 100) for number, samples in enumerate(rounds[name])}

    print(f"| {title} | p50, µs | p99, µs | p99.99 of all rounds |\n|---|--:|--:|--:|")
    for name, own in rounds.items():
        print(f"| {name} | {spread(by_round(name, 50))} | {spread(by_round(name, 99))} | {quantile(pooled(own), 0.9999):,.0f} |")
    for ours, theirs, targets in TARGETS:
        if ours in rounds and theirs in rounds:
            cells = []
            for at in 50, 99:
                ratios = {number: value / by_round(theirs, at)[number] for number, value in by_round(ours, at).items()}
                is_missed = at in targets and median(ratios.values()) > targets[at]
                cells.append(spread(ratios) + (f", **misses** {targets[at]}" if is_missed else ""))
            print(f"| {ours} ÷ {theirs} | {' | '.join(cells)} | |")
    print(flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", nargs="+", type=int, choices=[1, 3], default=[1, 3], help="the cluster sizes (1 3)")
    parser.add_argument("--skip", nargs="+", default=[], metavar="WORD", help="leave out the loads with these words, such as Aeron")
    parser.add_argument("--rounds", type=int, default=60, help="turns of each load (60)")
    # Short turns keep the drift of the disk's latency out of the ratios.
    parser.add_argument("--records", type=int, default=300, help="records in a turn (300)")
    parser.add_argument("--rate", type=int, default=1000, help="records per second of a paced turn (1000)")
    parser.add_argument("--warm-up", type=float, default=90, metavar="SECONDS", help="Kafka's warm-up for each node (90)")
    parser.add_argument("--dir", default=f"{TARGET}/peers", help="a directory on the disk to measure (the target folder)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of `flumen start`")
    parser.add_argument("--client-cpu", metavar="CPU", help="the native clients' CPU (the first that the node does not use)")
    parser.add_argument("--earlier", metavar="BINARY", help="another build of flumen, for a further polling load")
    parser.add_argument("--plot", default=f"{TARGET}/peers/latency.svg", metavar="FILE", help="the plots (in the target folder)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    build(options)
    rows: dict[str, dict[str, dict[str, list[float]]]] = defaultdict(dict)
    for nodes in options.nodes:
        for interval, rounds in measure(nodes, options).items():
            pace = f"{options.rate:,}/s" if interval else "tight loop"
            report(f"nodes: {nodes}, {pace}", rounds)
            for title, names in PANELS[nodes].items():
                if lines := {name: pooled(rounds[name], interval) for name in names if name in rounds}:
                    rows[title][f"{title}, {pace}"] = lines
    draw_percentiles(list(rows.values()), options.plot)
    versions = f"Kafka {KAFKA_VERSION}; Aeron {AERON_VERSION}; NATS {NATS_VERSION}"
    print(f"median (minimum–maximum) of {options.rounds} rounds; {versions}; see {options.plot}")
