"""The tests of librdkafka's own suite that need compacted topics or transactions."""

import os
import re
import shlex
import subprocess

from applications import CLIENTS, JVM_OPTIONS, NODE_SETTINGS, scratch_directory
from faces import Confluent
from node import Cluster

# The suite expects topics that are created automatically to have several partitions.
CLUSTER_SETTINGS = [*NODE_SETTINGS, "default_partitions=4"]
TESTS = CLIENTS / "librdkafka"
TEST_SECONDS = 900


def passes(cluster: Cluster, test: str) -> None:
    with scratch_directory() as directory:
        (directory / "test.conf").write_text(f"bootstrap.servers={cluster.kafka}\n")
        # The suite creates some topics with Kafka's script, which Maven does not have.
        script = directory / "bin" / "kafka-topics.sh"
        script.parent.mkdir()
        tool = ["java", *JVM_OPTIONS, "-cp", f"{CLIENTS}/kafka-tools/*", "org.apache.kafka.tools.TopicCommand"]
        script.write_text(f'#!/bin/sh\nexec {shlex.join(tool)} "$@"\n')
        script.chmod(0o755)
        environment = os.environ | {"TESTS": test, "KAFKA_PATH": str(directory), "BROKERS": cluster.kafka}
        environment |= {"TEST_KAFKA_VERSION": "4.4.0", "LD_LIBRARY_PATH": f"{TESTS}/src:{TESTS}/src-cpp"}
        command = [f"{TESTS}/tests/test-runner", "-p1"]
        result = subprocess.run(
            command, cwd=directory, env=environment, capture_output=True, text=True, timeout=TEST_SECONDS, check=False
        )
    output = result.stderr + result.stdout
    # The exit code is also 0 for a test that was skipped.
    assert result.returncode == 0 and re.search(rf"= Test {test}_\w+ PASSED =", output), output[-6000:]


def test_0011_gets_an_error_for_each_record_without_a_key(client: Confluent, cluster: Cluster) -> None:
    passes(cluster, "0011")


def test_0077_finds_the_last_record_of_each_key(client: Confluent, cluster: Cluster) -> None:
    passes(cluster, "0077")


def tests_0103_and_0129_produce_and_consume_transactions(client: Confluent, cluster: Cluster) -> None:
    for test in "0103", "0129":
        passes(cluster, test)


def test_0177_reads_transactions_in_a_share_group(client: Confluent, cluster: Cluster) -> None:
    passes(cluster, "0177")


SCENARIOS = [
    test_0011_gets_an_error_for_each_record_without_a_key,
    test_0077_finds_the_last_record_of_each_key,
    tests_0103_and_0129_produce_and_consume_transactions,
    test_0177_reads_transactions_in_a_share_group,
]
