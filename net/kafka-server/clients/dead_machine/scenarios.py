"""Java and librdkafka with their default timeouts, while one of three nodes is frozen like a dead machine. Each scenario prints
every client's longest stall. CLIENT_FAILOVER=off shows them without the nodes' help, and then fails."""

import itertools
import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager
from pathlib import Path

import told
from dead_machine.networked import NetworkedCluster, NetworkedNode
from node import Cluster, soon

CLIENTS = os.environ["CLIENTS"]
PYTHON = [sys.executable, Path(__file__).with_name("client.py")]
# The newest versions, and the oldest librdkafka that the default applies to.
LIBRDKAFKA = {"librdkafka": PYTHON, "librdkafka-2.10": ["env", f"PYTHONPATH={CLIENTS}/confluent-kafka-2.10", *PYTHON]}
JAVA = {
    f"java-{version}": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{CLIENTS}/java-{version}:{CLIENTS}/java-{version}/*", "Survivor"]
    for version in ["4.4.0", "3.9.1"]
}
IDEMPOTENT = "enable.idempotence=true"
# Well below the shortest timeout of a client, which is 30 s.
STALL_SECONDS_MAX = 15


@contextmanager
def frozen(node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


class Site(ExitStack):
    """`orders` has a leader on each node. `calm` has one partition, whose leader survives."""

    def start(self, mode="safe", loses_coordinator=False, cluster=Cluster):
        self.cluster, self.outputs = cluster("shards=1", "spin_us=0"), {}
        self.callback(self.cluster.stop)
        self.cluster.flumen("config", "set", f"client_failover={os.environ.get('CLIENT_FAILOVER', mode)}")
        self.cluster.flumen("topic", "create", "orders", "--partitions", "3")
        first = self.cluster.nodes[0].kafka
        assert soon(lambda: told.coordinator(first))
        self.victim = next(node for node in self.cluster.nodes if (node.kafka == told.coordinator(first)) == loses_coordinator)
        for self.calm in (f"calm-{number}" for number in itertools.count()):
            self.cluster.flumen("topic", "create", self.calm)
            if soon(lambda: told.leader(first, self.calm)[0] not in (None, self.victim.kafka), 2):
                break

    def run(self, name, program, role, topic, *settings, servers=None):
        self.outputs[name] = Path(self.cluster.nodes[0].directory.name) / name
        with self.outputs[name].open("w") as output:
            command = [*program, role, servers or self.cluster.kafka, name, topic, *settings]
            process = self.enter_context(subprocess.Popen(command, stdout=output, stderr=subprocess.DEVNULL))
        self.callback(process.kill)
        return process

    def run_all(self):
        for name, program in LIBRDKAFKA.items():
            self.run(f"{name}-producer", program, "producer", "orders", IDEMPOTENT)
            self.run(f"{name}-calm-producer", program, "producer", self.calm, IDEMPOTENT)
        for name, program in (LIBRDKAFKA | JAVA).items():
            self.run(f"{name}-consumer", program, "consumer", "orders")
            self.run(f"{name}-member", program, "member", "orders")
            self.run(f"{name}-calm-caller", program, "caller", self.calm)
            self.run(f"{name}-calm-consumer", program, "consumer", self.calm)
        # The nodes must not disturb these, whose retries would repeat or lose records.
        self.run("plain-calm-producer", PYTHON, "producer", self.calm)
        self.run("unacknowledged-calm-producer", PYTHON, "producer", self.calm, "acks=0")
        # The consumers need records whether or not the other producers recover.
        self.run("feeder", PYTHON, "producer", "orders", IDEMPOTENT, "request.timeout.ms=1000", "socket.timeout.ms=2000")

    def events(self, name, kind):
        lines = (line.split() for line in self.outputs[name].read_text().split("\n")[:-1])
        return [(float(words[0]), *words[2:]) for words in lines if words[1] == kind]

    def partitions_since(self, name, since):
        return {partition for at, partition, _ in self.events(name, "record") if at > since}

    def wait_for_all(self, since, seconds=120):
        def has_all(name):
            return len(self.partitions_since(name, since)) == (1 if "calm" in name else 3)

        soon(lambda: time.sleep(1) or all(map(has_all, self.outputs)), seconds)
        return [name for name in self.outputs if not has_all(name)]

    def freeze(self, *periods, fault=frozen):
        """Applies the fault to the node for each period, with 3 s between them. `None` lasts until all clients have recovered."""
        assert not self.wait_for_all(0)
        time.sleep(3)
        began = time.time()
        for seconds in periods:
            with fault(self.victim):
                time.sleep(seconds or 8)
                if not seconds:
                    self.wait_for_all(began + 7, 70)
            time.sleep(3)
        assert not self.wait_for_all(time.time())
        return {name: self.check(name, began) for name in self.outputs}

    def check(self, name, began):
        """Checks that a client has had no error, rebalance, loss, duplicate or reordering. Returns its longest stall."""
        assert not self.events(name, "error"), (name, self.events(name, "error")[:3])
        assert not [at for (at,) in self.events(name, "rebalance") if at > began], f"{name} has rebalanced"
        numbers, times = defaultdict(list), defaultdict(list)
        for at, partition, value in self.events(name, "record"):
            producer, number = value.split(":")
            numbers[partition, producer].append(int(number))
            times[partition].append(at)
        for source, seen in numbers.items():
            assert seen == list(range(len(seen))), f"{name} has a gap, a duplicate or a reordering in {source}"
        stall = max(later - at for one in times.values() for at, later in itertools.pairwise(one) if later > began)
        print(f"    {name}: {stall:.1f} s", flush=True)
        return stall


def longest_avoidable(stalls):
    """By default, the nodes leave Java's consumers to their own timeouts."""
    return max(stall for name, stall in stalls.items() if "calm" in name or not name.startswith("java"))


def clients_recover_long_before_their_timeouts(*_):
    with Site() as site:
        site.start()
        site.run_all()
        assert longest_avoidable(site.freeze(None)) < STALL_SECONDS_MAX


def a_dead_coordinator_costs_no_client_a_record_or_a_rebalance(*_):
    with Site() as site:
        site.start(loses_coordinator=True)
        site.run_all()
        assert longest_avoidable(site.freeze(20)) < STALL_SECONDS_MAX


def a_node_that_keeps_returning_harms_no_client(*_):
    with Site() as site:
        site.start()
        site.run_all()
        site.run("java-producer", JAVA["java-4.4.0"], "producer", "orders")
        site.freeze(4.5, 3.5, 6, 2)


def a_rebalance_soon_after_a_death_is_not_delayed(*_):
    with Site() as site:
        site.start()
        site.run("feeder", PYTHON, "producer", "orders", IDEMPOTENT)
        members = {
            f"{name}-{number}": site.run(f"{name}-{number}", program, "rejoiner", "orders")
            for name, program in LIBRDKAFKA.items()
            for number in range(8)
        }
        assert not site.wait_for_all(0)
        with frozen(site.victim):
            for member in members.values():
                time.sleep(0.6)
                member.send_signal(signal.SIGUSR1)
            time.sleep(STALL_SECONDS_MAX)
            for name in members:
                [(began,)], (assigned,) = site.events(name, "rejoin"), site.events(name, "rebalance")[-1]
                print(f"    {name}: {assigned - began:.1f} s", flush=True)
                assert assigned > began, f"{name} has no new assignment"


def flap(fault):
    with Site() as site:
        site.start(cluster=NetworkedCluster)
        site.run_all()
        site.freeze(4.5, 3.5, 6, 2, fault=getattr(NetworkedNode, fault))


def flap_in_namespaces(fault):
    """All processes end with the new pid namespace."""
    private = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    subprocess.run([*private, sys.executable, "-m", "dead_machine.scenarios", fault], cwd=Path(__file__).parents[1], check=True)


def a_flapping_link_harms_no_client(*_):
    flap_in_namespaces("without_link")


def a_node_that_keeps_losing_only_its_peers_harms_no_client(*_):
    flap_in_namespaces("without_peers")


def a_java_producer_recovers_by_a_rebootstrap_through_a_live_node(*_):
    with Site() as site:
        site.start("rebootstrap")
        alive = next(node.kafka for node in site.cluster.nodes if node is not site.victim)
        site.run("java-producer", JAVA["java-4.4.0"], "producer", "orders", servers=alive)
        site.run("consumer", PYTHON, "consumer", "orders")
        assert site.freeze(None)["java-producer"] < STALL_SECONDS_MAX


SCENARIOS = [
    clients_recover_long_before_their_timeouts,
    a_dead_coordinator_costs_no_client_a_record_or_a_rebalance,
    a_node_that_keeps_returning_harms_no_client,
    a_rebalance_soon_after_a_death_is_not_delayed,
    a_flapping_link_harms_no_client,
    a_node_that_keeps_losing_only_its_peers_harms_no_client,
    a_java_producer_recovers_by_a_rebootstrap_through_a_live_node,
]

if __name__ == "__main__":
    flap(sys.argv[1])
