"""What the authors of franz-go and kafka-go test with a broker, but for tests that ask for something that is not here."""

import os
import subprocess
from pathlib import Path

from node import Node

FRANZ_GO_WITHOUT = [
    # A topic __consumer_offsets, and batches over 16 MiB.
    "TestConsumeRegex",
    "TestIssueFetchLargerThanBrokerMaxReadBytes",
]

KAFKA_GO_WITHOUT = [
    # Security, quotas, partitions that move between brokers, and a compacted topic with segments of 200 bytes.
    "TestUnsupportedSASLMechanism",
    "TestWriter/writing_a_message_with_SASL_Plain_authentication",
    "Test.*(ACLs|UserScramCredentials|ClientQuotas|PartitionReassignments.*|ElectLeaders|CompactedMessage)",
    # Kafka 3.9.1 fails the rest too. This one wants a topic that its own question brings into being to have no partitions.
    "TestConn/test_delete_topics.*",
    # The first wants 12 records for each of two members, who share three partitions of 8. The others ask for a coordinator
    # through a function that they never set, and panic.
    "TestReaderConsumerGroup/(consumer_group_rebalance|consumer_group_commits_on_close|verify_offset_.*)",
]


def passes(package, without, **environment):
    skip = "|".join(f"^{name}$" for name in without)
    command = ["go", "test", "-count=1", "-skip", skip, package]
    # In the module that says which version it is.
    module = Path(__file__).parent.parent / "go"
    done = subprocess.run(command, cwd=module, env=os.environ | environment, text=True, stdout=subprocess.PIPE)
    assert done.returncode == 0, done.stdout


def franz_go_passes_its_own_tests(client, node):
    passes("github.com/twmb/franz-go/pkg/kgo", FRANZ_GO_WITHOUT, KGO_SEEDS=node.kafka, KGO_TEST_RF="1")


def kafka_go_passes_its_own_tests(client, node):
    """They know one address only, which must be free."""
    own = Node("127.0.0.1:9092", "kafka_advertised=localhost:9092")
    try:
        passes("github.com/segmentio/kafka-go", KAFKA_GO_WITHOUT, KAFKA_VERSION="3.7.0")
    finally:
        own.stop()


SCENARIOS = [franz_go_passes_its_own_tests, kafka_go_passes_its_own_tests]
