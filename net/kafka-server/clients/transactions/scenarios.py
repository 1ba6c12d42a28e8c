"""Every client's transactions, and Kafka's tool for them.

A client's program takes `SERVERS NAME`; NAME is its topic, group and transactional id. It runs transactions 0 to 6, and commits
the odd ones. Each writes its number to partitions 0 and 1, adds it as the offset of partition 0, prints `open` and waits
for a line. At last the program prints the first three committed values of partition 0."""

import subprocess
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path

from applications import CLIENTS, JVM_OPTIONS, NODE_SETTINGS
from compaction import stored
from faces import Confluent
from lines import PATIENCE_SECONDS
from node import Cluster
from programs import becomes

CLUSTER_SETTINGS = NODE_SETTINGS
HERE = Path(__file__).parent
COMMITTED = ["1", "3", "5"]


def java(jars: str, main: str) -> list[str]:
    return ["java", *JVM_OPTIONS, "-cp", f"{CLIENTS / jars}:{CLIENTS / jars}/*", main]


PROGRAMS = {f"java-{version}": java(f"java-{version}", "Transact") for version in ("4.4.0", "3.9.1", "2.8.2")}
PROGRAMS |= {name: [sys.executable, f"{HERE}/python_clients.py"] for name in ("confluent-kafka", "kafka-python", "aiokafka")}
PROGRAMS |= {name: [f"{CLIENTS}/transactional"] for name in ("franz-go", "sarama")}
PROGRAMS |= {name: ["node", f"{HERE}/transact.js"] for name in ("kafkajs", "confluent-kafka-javascript")}


def values(cluster: Cluster, topic: str) -> list[str]:
    return sorted(record.value or "" for record in stored(cluster, topic))


def scenario_of(name: str) -> Callable[[Confluent, Cluster], None]:
    def scenario(client: Confluent, cluster: Cluster) -> None:
        client.create(name, 2)
        faults: dict[int, Callable[[], object]] = {1: partial(cluster.restart_leader, name), 3: cluster.restart_coordinator}
        command = [*PROGRAMS[name], cluster.kafka, name]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
            assert program.stdout
            watchdog = threading.Timer(PATIENCE_SECONDS, program.kill)
            watchdog.start()
            try:
                for number in range(7):
                    assert program.stdout.readline() == "open\n", f"transaction {number} failed"
                    faults.get(number, lambda: None)()
                    print(file=program.stdin, flush=True)
                assert [program.stdout.readline().strip() for _ in COMMITTED] == COMMITTED
            finally:
                watchdog.cancel()
                program.kill()
        assert values(cluster, name) == sorted(2 * COMMITTED)
        request = client.kafka.ConsumerGroupTopicPartitions(name)
        group = client.admin.list_consumer_group_offsets([request], require_stable=True)[name].result(PATIENCE_SECONDS)
        assert [one.offset for one in group.topic_partitions] == [5], group.topic_partitions

    scenario.__name__ = f"{name} commits and aborts while the leader and the coordinator are killed"
    return scenario


def kafka_transactions_aborts_the_transaction_that_holds_back_kcat(client: Confluent, cluster: Cluster) -> None:
    def tool(arguments: str) -> str:
        command = [*java("kafka-tools", "org.apache.kafka.tools.TransactionsCommand"), "--bootstrap-server", cluster.kafka]
        return subprocess.check_output([*command, *arguments.split()], text=True, timeout=PATIENCE_SECONDS)

    def kcat(*arguments: str, given: str = "") -> str:
        command = ["kcat", "-q", "-b", cluster.kafka, "-t", "held", *arguments]
        return subprocess.check_output(command, input=given, text=True, timeout=PATIENCE_SECONDS)

    client.create("held", 1)
    producer = client.kafka.Producer(client.settings | {"transactional.id": "stuck", "transaction.timeout.ms": 900_000})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("held", "aborted")
    producer.flush()
    kcat("-P", "-X", "transactional.id=kcat", given="committed\n")
    assert kcat("-C", "-e") == ""
    assert [line.split()[-1] for line in tool("list").splitlines() if line.startswith("stuck")] == ["Ongoing"]
    assert "held-0" in tool("describe --transactional-id stuck")
    assert "0" in [line.split()[-1] for line in tool("describe-producers --topic held --partition 0").splitlines()]
    assert "held" not in tool("find-hanging --topic held --max-transaction-timeout 0"), "its coordinator knows it"
    tool("abort --topic held --partition 0 --start-offset 0")
    becomes("committed\n", lambda: kcat("-C", "-e"))
    tool("forceTerminateTransaction --transactionalId stuck")


SCENARIOS = [*map(scenario_of, PROGRAMS), kafka_transactions_aborts_the_transaction_that_holds_back_kcat]
