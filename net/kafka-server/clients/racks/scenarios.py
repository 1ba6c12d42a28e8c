"""Fetching from followers (KIP-392) with Java, librdkafka and franz-go. The leaders are in rack a, and the consumers are with
the third node in rack b."""

import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

from confluent_kafka import Producer
from lines import PATIENCE_SECONDS
from node import Cluster, free_addresses, soon
from programs import becomes

CLIENTS, PARTITIONS = os.environ["CLIENTS"], 4
CONSUMERS = {
    "java": ["java", "-cp", f"{CLIENTS}/java-4.4.0:{CLIENTS}/java-4.4.0/*", "RackConsumer"],
    "librdkafka": [sys.executable, Path(__file__).with_name("consumer.py")],
    "franz-go": [f"{CLIENTS}/racks"],
}


class Site(ExitStack):
    def start(self):
        self.cluster, self.committed, self.outputs = Cluster(), [], {}
        self.callback(self.cluster.stop)
        self.http = free_addresses(3)
        for node, rack, http in zip(self.cluster.nodes, "aab", self.http):
            node.settings += ["--rack", rack, "--http", http]
            node.restart()
        self.cluster.flumen("config", "set", "leader_racks=a", "follower_fetch=true")
        self.cluster.flumen("topic", "create", "orders", "--partitions", str(PARTITIONS))
        self.producer = Producer({"bootstrap.servers": self.cluster.kafka, "transactional.id": "racks", "log_level": 2})
        self.producer.init_transactions(PATIENCE_SECONDS)
        self.write_and_check()
        assert soon(lambda: json.loads(self.cluster.flumen("cluster", "status", "--json"))["nodes"][2]["leads"] == 0)
        assert soon(lambda: all(len(one.isrs) == 3 for one in self.producer.list_topics().topics["orders"].partitions.values()))
        for name, command in CONSUMERS.items():
            self.outputs[name] = Path(self.cluster.nodes[0].directory.name) / name
            with self.outputs[name].open("w") as output:
                self.callback(self.enter_context(subprocess.Popen([*command, self.cluster.kafka], stdout=output)).kill)

    def write_and_check(self):
        for commits in [False, True] * 3:
            values = [f"{commits} {len(self.committed) + number}" for number in range(PARTITIONS)]
            self.producer.begin_transaction()
            for partition, value in enumerate(values):
                self.producer.produce("orders", value, partition=partition)
            self.producer.flush(PATIENCE_SECONDS)
            (self.producer.commit_transaction if commits else self.producer.abort_transaction)(PATIENCE_SECONDS)
            self.committed += values if commits else []
        for name, path in self.outputs.items():
            becomes((sorted(self.committed), name), lambda name=name, path=path: (sorted(path.read_text().splitlines()), name))

    def bytes_served(self, node):
        with closing(HTTPConnection(self.http[node])) as connection:
            connection.request("GET", "/metrics")
            return sum(map(float, re.findall(rb"shard_out_bytes_total{.*} (.*)", connection.getresponse().read())))


def consumers_read_committed_records_in_their_rack_and_survive_its_loss(*_):
    with Site() as site:
        site.start()
        site.write_and_check()
        assert soon(lambda: site.bytes_served(2) > 0)
        assert site.bytes_served(0) + site.bytes_served(1) == 0
        assert "leads nothing" in site.cluster.flumen("cluster", "maintenance", "1")
        warnings = "\n".join(json.loads(site.cluster.flumen("cluster", "status", "--json"))["warnings"])
        assert "node 1 is in maintenance" in warnings and "rack a would stop 4 partitions, and all" in warnings, warnings
        assert "rack b" not in warnings
        site.cluster.nodes[0].restart(site.write_and_check)
        site.write_and_check()
        site.cluster.nodes[2].restart(site.write_and_check)
        site.write_and_check()


def consumers_return_to_the_leaders_when_it_is_turned_off(*_):
    with Site() as site:
        site.start()
        site.write_and_check()
        site.cluster.flumen("config", "set", "follower_fetch=false")
        site.write_and_check()
        assert soon(lambda: site.bytes_served(0) + site.bytes_served(1) > 0)


SCENARIOS = [
    consumers_read_committed_records_in_their_rack_and_survive_its_loss,
    consumers_return_to_the_leaders_when_it_is_turned_off,
]
