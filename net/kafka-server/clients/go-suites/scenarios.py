"""What the authors of franz-go and kafka-go test with a broker, but for tests that ask for something that is not here."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from node import FLUMEN, Node

FRANZ_GO_WITHOUT = [
    # These need a topic __consumer_offsets.
    "TestConsumeRegex",
    "TestConsumeRegexShareSkipsInternal",
    "Test848RegexBrokerResolves",
    # This needs batches over 16 MiB.
    "TestIssueFetchLargerThanBrokerMaxReadBytes",
]

KAFKA_GO_SECURED = "Test.*(ACLs|ClientQuotas)"
KAFKA_GO_WITH_SASL = ["TestUnsupportedSASLMechanism", "TestWriter/writing_a_message_with_SASL_Plain_authentication"]
KAFKA_GO_WITHOUT = [
    *KAFKA_GO_WITH_SASL,
    KAFKA_GO_SECURED,
    # They store a salted password of the wrong length, with which no client could log in.
    "Test.*UserScramCredentials",
    # Partitions that move between brokers, and a compacted topic with segments of 200 bytes.
    "Test.*(PartitionReassignments.*|ElectLeaders|CompactedMessage)",
    # Kafka 3.9.1 fails the rest too. This one wants a topic that its own question brings into being to have no partitions.
    "TestConn/test_delete_topics.*",
    # The first wants 12 records for each of two members, who share three partitions of 8. The others ask for a coordinator
    # through a function that they never set, and panic.
    "TestReaderConsumerGroup/(consumer_group_rebalance|consumer_group_commits_on_close|verify_offset_.*)",
]


def passes(package, without, only=".", **environment):
    skip = "|".join(f"^{name}$" for name in without)
    command = ["go", "test", "-count=1", "-run", only, "-skip", skip, package]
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


def kafka_go_manages_a_secured_node(client, node):
    with tempfile.TemporaryDirectory() as folder:
        for words in ["init", folder, "--hosts", "127.0.0.1"], ["cert", folder, "--client", "go"]:
            subprocess.run([FLUMEN, "security", *words], check=True, stdout=subprocess.DEVNULL)
        own = Node("127.0.0.1:0", "kafka_advertised=127.0.0.1:9092", f"security={folder}/127.0.0.1", native="127.0.0.1:0")
        command = [sys.executable, Path(__file__).with_name("login_proxy.py"), "9092", own.kafka, f"{folder}/go"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as proxy:
            try:
                assert proxy.stdout.readline(), "port 9092 must be free"
                own.flumen("user", "promote", "CN=go", "--credentials", f"{folder}/admin")
                passes("github.com/segmentio/kafka-go", [], KAFKA_GO_SECURED, KAFKA_VERSION="3.7.0")
            finally:
                proxy.terminate()
                own.stop()


def kafka_go_logs_in_without_tls(client, node):
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([FLUMEN, "security", "init", folder, "--hosts", "127.0.0.1"], check=True, stdout=subprocess.DEVNULL)
        settings = ["kafka_security=PLAINTEXT,SASL_PLAINTEXT", "kafka_login_methods=auto,PLAIN", f"security={folder}/127.0.0.1"]
        own = Node("127.0.0.1:9092,127.0.0.1:9093", *settings, native="127.0.0.1:0")
        try:
            admin, password = ["--credentials", f"{folder}/admin"], Path(folder, "password")
            password.write_text("admin-secret")
            own.flumen("user", "add", "adminplain", "--password-file", password, "--produce", "*", *admin)
            own.flumen("acl", "add", "--user", "ANONYMOUS", "--topic", "*", "--operation", "All", *admin)
            passes("github.com/segmentio/kafka-go", [], "|".join(f"^{name}$".replace("/", "$/") for name in KAFKA_GO_WITH_SASL))
        finally:
            own.stop()


SCENARIOS = [franz_go_passes_its_own_tests, kafka_go_passes_its_own_tests, kafka_go_manages_a_secured_node]
SCENARIOS += [kafka_go_logs_in_without_tls]
