"""The usual workloads of the OpenMessaging benchmark, with Kafka's Java client, its defaults, and records of 1 KiB.

  maximum   16 partitions, as fast as the client produces; then it reads them back
  sustained 16 partitions, with Kafka's ProducerPerformance: the second half of ten times --records
            (with --warm-up 0, its first 30 % show the cost of a broker whose memory still grows)
  16, 100   that many partitions at a steady rate, with one consumer group
  fan-out   16 partitions, four consumer groups
  backlog   16 partitions, and a consumer group that starts behind by --records
  tls       like 16, with TLS, a login and ACLs

One broker runs at a time. Set FLUMEN to a flumen binary to skip the build. The benchmark needs a JDK, Maven, librdkafka and the
whole machine."""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from subprocess import PIPE
from typing import NamedTuple

from background import started
from brokers import HERE, KAFKA_VERSION, TARGET, kafka_jars
from lineup import MEMORY, NAMES, cluster, parse
from parts import Load, settle
from secured import write_private
from table import CACHED, FLUMEN, FLUSHED, Figure, Results, text

# The partitions and consumer groups of each paced workload.
PACED = {"16": (16, 1), "100": (100, 1), "fan-out": (16, 4), "backlog": (16, 1), "tls": (16, 1)}
WORKLOADS = ["sustained", "maximum", *PACED]
JAVA = ["java", "-Xms1G", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp"]
RATIOS = {"durable ÷ fsync": (FLUMEN, FLUSHED), "memory ÷ page cache": (MEMORY, CACHED), "default ÷ default": (FLUMEN, CACHED)}
Rows = Iterator[tuple[Figure, list[float]]]


def tools_jar() -> Path:
    jar = Path(TARGET, "peers", f"kafka-tools-{KAFKA_VERSION}.jar")
    if not jar.exists():
        artifact = f"-Dartifact=org.apache.kafka:kafka-tools:{KAFKA_VERSION}"
        subprocess.run(["mvn", "--quiet", "dependency:copy", artifact, f"-DoutputDirectory={jar.parent}"], check=True)
    return jar


class Turn(NamedTuple):
    """The workloads of one running cluster."""

    java: subprocess.Popen[str]
    load: Load
    settings: Path
    options: argparse.Namespace
    topics: list[str]

    def run(self, topic: str, stored: int = 0, records: int = 0, rate: int = 0, groups: int = 0) -> dict[str, list[float]]:
        before = self.load.broker.cpu_seconds()
        print(topic, stored, records, rate, groups, self.options.windows, self.settings, file=self.java.stdin, flush=True)
        if not (line := self.java.stdout and self.java.stdout.readline()):
            raise SystemExit("the Java client failed; its error is above")
        return json.loads(line) | {"cpu": [(self.load.broker.cpu_seconds() - before) / (stored + records) * 1e6]}

    def warm_up(self) -> None:
        """Half of the time at the maximum rate, and half paced."""
        rate, half = self.options.rate, self.options.warm_up / 2
        topic = self.new_topic(16)
        stored, until = 0, time.monotonic() + half
        while time.monotonic() < until and stored < 2 * self.options.records:
            self.run(topic, stored, rate)
            stored += rate
        self.run(topic, stored, int(rate * max(half, until + half - time.monotonic())), rate, groups=1)

    def new_topic(self, partitions: int) -> str:
        """The previous topic stays, which keeps the broker's memory in use, as in steady state."""
        if len(self.topics) > 1:
            self.load("delete", self.topics[-2])
        self.topics.append(f"peers-{len(self.topics)}")
        self.load("create", self.topics[-1], partitions, self.load.nodes)
        settle([self.load], self.options.dir, seconds=1)
        return self.topics[-1]

    def maximum(self) -> Rows:
        for _ in range(self.options.windows):
            topic = self.new_topic(16)
            sent = self.run(topic, records=self.options.records)
            read = self.run(topic, stored=self.options.records, groups=1)
            yield Figure("maximum: produced records/s", cached=1.0, more_is_better=True), sent["produce rate"]
            yield Figure("maximum: broker CPU per produced record, µs", cached=0.5), sent["cpu"]
            yield Figure("maximum: read records/s", cached=1.0, more_is_better=True), read["read rate"]
            yield Figure("maximum: broker CPU per read record, µs"), read["cpu"]

    def sustained(self) -> Rows:
        # Without a payload file, the tool spends its time on random numbers.
        payload, records = self.settings.with_name("payload"), 10 * self.options.records
        payload.write_text(os.urandom(512).hex())
        command = [*JAVA, f"{kafka_jars()}/*:{tools_jar()}", "org.apache.kafka.tools.ProducerPerformance", "--throughput=-1"]
        command += [f"--topic={self.new_topic(16)}", f"--num-records={records}", f"--payload-file={payload}"]
        marks = [(0, time.monotonic(), self.load.broker.cpu_seconds())]
        with subprocess.Popen([*command, f"--command-config={self.settings}", "--reporting-interval=200"], stdout=PIPE) as tool:
            for line in tool.stdout or ():
                if line.endswith(b"max latency.\n"):
                    marks.append((marks[-1][0] + int(line.split()[0]), time.monotonic(), self.load.broker.cpu_seconds()))
        early, late = [mark for mark in marks if mark[0] <= 0.3 * records], [mark for mark in marks if mark[0] >= records / 2]
        if tool.returncode or min(len(early), len(late)) < 2:
            raise SystemExit("ProducerPerformance failed or ended too soon; see its error above, or raise --records")
        early_count, _, early_cpu = (last - first for first, last in zip(early[0], early[-1], strict=True))
        count, seconds, cpu = (last - first for first, last in zip(late[0], late[-1], strict=True))
        yield Figure("sustained: broker CPU per record, first 30 % ÷ second half"), [early_cpu / early_count / (cpu / count)]
        yield Figure("sustained: produced records/s", cached=1.8, more_is_better=True), [count / seconds]
        yield Figure("sustained: broker CPU per produced record, µs", cached=0.35), [cpu / count * 1e6]

    def paced(self, name: str) -> Rows:
        (partitions, groups), stored = PACED[name], self.options.records if name == "backlog" else 0
        topic = self.new_topic(partitions)
        if stored:
            self.run(topic, records=stored)
        found = self.run(topic, stored, self.options.rate * self.options.seconds, self.options.rate, groups)
        for latency in "ack p50", "ack p99", "ack p99.9", "end-to-end p50", "end-to-end p99":
            yield Figure(f"{name}: {latency}, ms"), found[latency]
        yield Figure(f"{name}: broker CPU per record, µs"), found["cpu"]
        if stored:
            yield Figure(f"{name}: read records/s"), found["read rate"]


def measure(java: subprocess.Popen[str], name: str, nodes: int, options: argparse.Namespace) -> Rows:
    for secured in sorted({workload == "tls" for workload in options.only}):
        with cluster(name, nodes, options, secured) as (load, data):
            settings = f"bootstrap.servers={load.broker.address}\n"
            if secured:
                settings += Path(load.broker.load_environment["JAVA_SETTINGS"]).read_text()
            turn = Turn(java, load, write_private(Path(data, "client.properties"), settings), options, [])
            if options.warm_up:
                print(f"{name}: warm-up", file=sys.stderr)
                turn.warm_up()
            for workload in (workload for workload in options.only if (workload == "tls") == secured):
                print(f"{name}: {workload}", file=sys.stderr)
                yield from turn.paced(workload) if workload in PACED else getattr(turn, workload)()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=WORKLOADS, help="workloads (all)")
    parser.add_argument("--seconds", type=int, default=60, help="the length of a paced workload (60)")
    parser.add_argument("--rate", type=int, default=20_000, help="its records per second (20000)")
    parser.add_argument("--records", type=int, default=1_000_000, help="the records of maximum and of the backlog (1000000)")
    parser.add_argument("--windows", type=int, default=3, help="the parts of a paced workload, and the runs of maximum (3)")
    parser.add_argument("--rounds", type=int, default=1, help="turns of each broker, in an order that alternates (1)")
    options = parse(parser, list(NAMES), [1])
    pairs = RATIOS | {f"÷ {name}": (FLUMEN, name) for name in options.earlier}
    ratios = {heading: pair for heading, pair in pairs.items() if set(pair) <= set(options.brokers)}
    with started(*JAVA, f"{kafka_jars()}/*", f"{HERE}/JavaLoad.java") as java:
        for nodes in options.nodes:
            results: Results = {}
            for name in (name for number in range(options.rounds) for name in options.brokers[:: -1 if number % 2 else 1]):
                for figure, values in measure(java, name, nodes, options):
                    known = results.setdefault(figure, {}).setdefault(name, {})
                    known.update(enumerate(values, len(known)))
            print(f"nodes: {nodes}\n{text(results, options.brokers, ratios)}\n", flush=True)
    print(f"median (minimum–maximum) of all windows; Kafka and its client {KAFKA_VERSION}; {os.cpu_count()} CPUs")
