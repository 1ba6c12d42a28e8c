"""A mirror and MirrorMaker 2 copy the same records of 1 KiB from one Kafka broker to one Flumen node.

MirrorMaker keeps running, and gets a new topic in each round after one to warm up. It has large batches, and its time starts
with its first record. The lag is the time from when an end offset is seen at the source until it is seen at the target.
Only the memory is measured on each of --nodes.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a C compiler, librdkafka, Maven and the whole machine."""

import argparse
import bisect
import functools
import json
import os
import signal
import struct
import subprocess
import time
from pathlib import Path

from background import quantile, running, sampling
from brokers import ROOT, TARGET, Brokers, Flumen
from lineup import cluster, parse
from parts import Figures, Load
from raw_clients import KafkaClient
from rounds import measure
from table import CACHED, FLUMEN, Figure, Results, text

PEER, PARTITIONS, RECORD_BYTES, LIVE_RATE, MANY = "MirrorMaker 2", 4, 1024, 19_600, 1000
SHARDS, CACHE_MIB = 2, 16
CLIENTS = Path(ROOT) / "net/kafka-server/clients"
PEER_SETTINGS = """
kafka.bootstrap.servers={source}
flumen.bootstrap.servers={target}
kafka->flumen.topics=peer-.*
refresh.topics.interval.seconds=2
offset.lag.max=100000
emit.heartbeats.enabled=false
emit.checkpoints.interval.seconds=60
sync.group.offsets.enabled=false
flumen.producer.batch.size=524288
flumen.producer.linger.ms=10
kafka.consumer.receive.buffer.bytes=-1
kafka.consumer.max.poll.records=5000
"""
FACTORS = ["", "offset-syncs.topic.", "checkpoints.topic.", "heartbeats.topic."]
FACTORS += ["config.storage.", "offset.storage.", "status.storage."]


def end_of(client: KafkaClient, topic: str) -> int:
    """The sum of the high watermarks."""
    parts = b"".join(struct.pack(">iq", number, -1) for number in range(PARTITIONS))
    response = client.call(2, 1, struct.pack(">i", -1) + client.topic(topic, PARTITIONS) + parts)
    return sum(max(0, offset) for (offset,) in struct.iter_unpack(">14xq", response[-22 * PARTITIONS :]))


class Sites:
    def __init__(self, options: argparse.Namespace, source: Load, target: Load) -> None:
        self.options, self.source, self.target, self.peer, self.round = options, source, target, Brokers(), 0
        self.at_source, self.at_target = (KafkaClient(site.broker.address.split(",")[0]) for site in (source, target))

    def flumen(self, *words: str) -> str:
        assert isinstance(self.target.broker, Flumen)
        return subprocess.check_output([self.options.flumen, *words, "--server", self.target.broker.native], text=True)

    def fill(self, topic: str, partitions: int = PARTITIONS, times: int = 1) -> int:
        self.source("create", topic, partitions, 1)
        records = int(self.source("bulk", topic, RECORD_BYTES, times * self.options.seconds, 0)["records"])
        os.sync()
        return records

    def mirror(self, topic: str) -> None:
        """Nothing is deleted during the run, because discards would disturb the next measurement."""
        self.flumen("mirror", "create", topic, "--from", self.source.broker.address, "--topics", topic)

    def start_peer(self, directory: str) -> None:
        jars, file = f"{TARGET}/clients/connect", Path(directory) / "mm2.properties"
        if not os.path.exists(jars):
            maven = ["mvn", "--quiet", "--file", f"{CLIENTS}/connect/pom.xml", "dependency:copy-dependencies"]
            subprocess.run([*maven, f"-DoutputDirectory={jars}"], check=True)
        settings = PEER_SETTINGS.format(source=self.source.broker.address, target=self.target.broker.address)
        settings += "".join(f"{name}replication.factor=1\n" for name in FACTORS)
        file.write_text((CLIENTS / "mirrormaker/mm2.properties").read_text() + settings)
        java = ["java", "-Xmx1G", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{jars}/*"]
        command = [*java, "org.apache.kafka.connect.mirror.MirrorMaker", str(file), "--clusters", "flumen"]
        self.peer.processes.append(subprocess.Popen(command))

    def wait_for(self, topic: str, records: int) -> int:
        deadline = time.monotonic() + 180
        while (end := end_of(self.at_target, topic)) < records:
            if time.monotonic() > deadline:
                raise SystemExit(f"only {end} of {records} records of {topic} were copied")
            time.sleep(0.01)
        return end

    def copy(self, name: str) -> Figures:
        self.round += 1
        topic = f"{'peer' if name == PEER else 'own'}-{self.round}"
        # MirrorMaker must not start before the topic is complete.
        self.peer.processes[0].send_signal(signal.SIGSTOP)
        try:
            records = self.fill(topic)
        finally:
            self.peer.processes[0].send_signal(signal.SIGCONT)
        if name == FLUMEN:
            self.mirror(topic)
        busy = [self.target.broker, *([self.peer] if name == PEER else [])]
        gigabytes = (records - self.wait_for(topic, 1)) * RECORD_BYTES / 1e9
        began, cpu = time.monotonic(), sum(one.cpu_seconds() for one in busy)
        self.wait_for(topic, records)
        yield Figure("Copy rate, MB/s"), 1000 * gigabytes / (time.monotonic() - began)
        yield Figure("CPU with the target, s/GB"), (sum(one.cpu_seconds() for one in busy) - cpu) / gigabytes

    def ack_p99(self) -> float:
        with sampling(*self.target.program, self.target.broker.address, "probe", "acks", PARTITIONS, 256, 500) as samples:
            time.sleep(6)
        return quantile(sorted(latency for _, latency in samples[500:]), 0.99)

    def acks(self) -> Figures:
        self.flumen("mirror", "pause", "backlog")
        alone = self.ack_p99()
        before, began = end_of(self.at_target, "backlog"), time.monotonic()
        self.flumen("mirror", "resume", "backlog")
        beside = self.ack_p99()
        if (end := end_of(self.at_target, "backlog")) == end_of(self.at_source, "backlog"):
            raise SystemExit("the copy ended before the measurement; raise --seconds")
        yield Figure("Copy rate beside a producer, MB/s"), (end - before) * RECORD_BYTES / 1e6 / (time.monotonic() - began)
        yield Figure("Ack p99 without a copy, ms"), alone
        yield Figure("Ack p99 beside the copy ÷ without", itself=2), beside / alone

    def lag(self) -> Figures:
        source, target = [], []
        # The kernel would write Kafka's pages of the last round to the target's disk during this one.
        os.sync()
        with running(*self.source.program, self.source.broker.address, "bulk", "live", RECORD_BYTES, 60, LIVE_RATE):
            until = time.monotonic() + 8
            while time.monotonic() < until:
                source.append((end_of(self.at_source, "live"), time.monotonic()))
                target.append((end_of(self.at_target, "live"), time.monotonic()))
                time.sleep(0.004)
        target.append((self.wait_for("live", source[-1][0]), time.monotonic()))
        lags = sorted(target[bisect.bisect_left(target, seen)][1] - seen[1] for seen in source)
        yield Figure("Lag at 20 MB/s, p99, ms", itself=100), 1000 * quantile(lags, 0.99)

    def memory(self) -> Figures:
        """The growth of the largest node's peak, without its caches, which the copy fills."""

        def resident(key: str) -> float:
            statuses = [Path(f"/proc/{node.pid}/status").read_text() for node in self.target.broker.processes]
            return max(int(status.split(key)[1].split()[0]) for status in statuses) / 1024

        before = resident("VmRSS:")
        self.mirror("many")
        while (status := json.loads(self.flumen("mirror", "status", "many", "--json")))["blockers"]:
            if status["state"] == "stopped":
                raise SystemExit(status["blockers"][0])
            time.sleep(1)
        growth = resident("VmHWM:") - before - SHARDS * CACHE_MIB
        yield Figure(f"Memory for {MANY} partitions, {self.target.nodes} nodes, MiB", itself=128), growth


def main() -> None:
    parts = ["copy", "acks", "lag", "memory"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=3, help="how long each topic is filled at full speed (3)")
    parser.add_argument("--rounds", type=int, default=3, help="(3)")
    parser.add_argument("--only", nargs="+", choices=parts, default=parts)
    options = parse(parser, ["flumen"], [1, 3])
    results: Results = {}
    with cluster(CACHED, 1, options) as (source, _):
        with cluster(FLUMEN, 1, options) as (target, directory):
            sites = Sites(options, source, target)
            # Latencies come first, because a disk stays slow for a while after many gigabytes.
            if "lag" in options.only:
                source("create", "live", PARTITIONS, 1)
                sites.mirror("live")
                measure(results, {FLUMEN: sites.lag}, options.rounds)
            if "acks" in options.only:
                sites.fill("backlog", times=options.rounds)
                sites.mirror("backlog")
                target("create", "acks", PARTITIONS, 1)
                measure(results, {FLUMEN: sites.acks}, options.rounds)
                sites.flumen("mirror", "pause", "backlog")
            if "copy" in options.only:
                try:
                    sites.start_peer(directory)
                    turns = {name: functools.partial(sites.copy, name) for name in (PEER, FLUMEN)}
                    measure({}, {**turns}, 1)
                    measure(results, {**turns}, options.rounds)
                finally:
                    sites.peer.stop()
        if "memory" in options.only:
            sites.fill("many", MANY)
            options.set += [f"cache_bytes={CACHE_MIB}MiB", f"shards={SHARDS}"]
            for nodes in options.nodes:
                with cluster(FLUMEN, nodes, options) as (target, _):
                    measure(results, {FLUMEN: Sites(options, source, target).memory}, 1)
    print(text(results, [PEER, FLUMEN], {"Ratio": (FLUMEN, PEER)}))
    print(f"median (minimum–maximum) of the rounds; {os.cpu_count()} CPUs")
