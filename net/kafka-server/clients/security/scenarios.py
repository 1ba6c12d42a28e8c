"""Third-party clients and Kafka's own tools against secured nodes, with the settings that Flumen generates and only the
rights that `flumen user add` grants. The scenarios start their own nodes, and ignore the unsecured one that they get."""

import atexit
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from confluent_kafka import Producer
from lines import PATIENCE_SECONDS
from node import HOST, Cluster, Node, soon
from security.secured import Secured, SecurityFiles, read_properties
from security.tokens import LIFETIME_SECONDS, IdentityProvider

HERE, CLIENTS = Path(__file__).parent, Path(os.environ["CLIENTS"])
TOOLS = "org.apache.kafka.tools"
# Long enough to fill kcat's input buffer several times in each half.
RECORDS = [f"{number:0100}" for number in range(400)]
SESSION_SECONDS = 3

Command = list[str | Path]


@cache
def cluster() -> Secured:
    files = SecurityFiles()
    secured = Secured(files, Cluster(files.setting))
    atexit.register(secured.servers.stop)
    return secured


@contextmanager
def started(command: Command, **streams: object) -> Iterator[subprocess.Popen]:
    """A program that is killed at the end, with its children."""
    environment = os.environ | {"NODE_PATH": str(CLIENTS / "kafkajs/node_modules")}
    process = subprocess.Popen(command, text=True, env=environment, start_new_session=True, **streams)
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def assert_survives_a_kill(topic: str, produce: Command, consume: Command) -> None:
    """A producer and a group member go on while the partition's leader is down, and the member commits all records."""
    half = len(RECORDS) // 2
    with (
        tempfile.NamedTemporaryFile("r") as output,
        open(output.name, "w") as sink,
        started(produce, stdin=subprocess.PIPE) as producer,
        started(consume, stdout=sink) as consumer,
    ):

        def send(records: list[str]) -> None:
            producer.stdin.writelines(f"{record}\n" for record in records)
            producer.stdin.flush()

        def has_consumed(records: list[str]) -> bool:
            assert not producer.poll() and consumer.poll() is None, "a client failed"
            return set(records) <= set(Path(output.name).read_text().split())

        def while_it_is_down() -> None:
            send(RECORDS[half:])
            producer.stdin.close()
            assert producer.wait(PATIENCE_SECONDS) == 0, "the producer failed"
            assert soon(lambda: has_consumed(RECORDS)), "records are missing after the kill"

        send(RECORDS[:half])
        assert soon(lambda: has_consumed(RECORDS[: half // 2])), "no records arrive"
        kill_leader(topic, while_it_is_down)
        assert soon(lambda: committed_offset(topic) >= len(RECORDS)), "the group does not commit"


def kill_leader(topic: str, meanwhile: Callable[[], None]) -> None:
    """The node is restarted even after a failure, since later scenarios use it."""
    leader = cluster().leader(topic)
    leader.process.kill()
    try:
        meanwhile()
    finally:
        leader.restart()


def committed_offset(group: str) -> int:
    return sum(partition["offset"] for partition in cluster().describe("group", group)["offsets"])


def java(secured: Secured, tool: str, settings: Path, *arguments: str, options: tuple[str, ...] = ()) -> Command:
    command = ["java", "-XX:TieredStopAtLevel=1", "-Xmx256m", *options, "-cp", CLIENTS / "kafka-tools/*", tool]
    return [*command, "--bootstrap-server", secured.kafka, "--command-config", settings, *arguments]


def output_of(command: Command, given: str = "") -> str:
    return subprocess.run(command, input=given, text=True, check=True, stdout=subprocess.PIPE, timeout=PATIENCE_SECONDS).stdout


def assert_java_survives(folder: Path) -> None:
    topic, settings = folder.name, folder / "java.properties"
    # The console producer's own defaults give up within seconds.
    retries = ["--message-send-max-retries", "1000", "--request-timeout-ms", "30000", "--timeout", "5"]
    group = ["--group", topic, "--from-beginning", "--command-property", "auto.commit.interval.ms=200"]
    assert_survives_a_kill(
        topic,
        java(cluster(), f"{TOOLS}.ConsoleProducer", settings, "--topic", topic, *retries),
        java(cluster(), f"{TOOLS}.consumer.ConsoleConsumer", settings, "--topic", topic, *group),
    )


def assert_kcat_survives(folder: Path) -> None:
    kcat = ["kcat", "-F", folder / "librdkafka.properties", "-b", cluster().kafka, "-q", "-E", "-X", "log_level=2"]
    group = ["-X", "auto.offset.reset=earliest", "-X", "auto.commit.interval.ms=200", "-u", "-G", folder.name]
    assert_survives_a_kill(folder.name, [*kcat, "-P", "-t", folder.name], [*kcat, *group, folder.name])


def assert_program_survives(program: Command, user: str, mechanism: str) -> None:
    arguments = [cluster().kafka, cluster().add_user(user), mechanism]
    assert_survives_a_kill(user, [*program, "produce", *arguments], [*program, "consume", *arguments])


def assert_python_survives(library: str, mechanism: str) -> None:
    assert_program_survives([sys.executable, HERE / "python_clients.py", library], library, mechanism)


def java_with_scram_sha_256(client, node):
    """The password needs the escapes of both JAAS and a properties file."""
    password = cluster().files.path / "java-password"
    password.write_text('a "quoted" \\ pass=wörd;')
    assert_java_survives(cluster().add_user("java", "--password-file", password))


def java_with_a_certificate(client, node):
    assert_java_survives(cluster().add_certificate("java-certificate"))


def confluent_kafka_with_scram_sha_256(client, node):
    assert_python_survives("confluent-kafka", "SCRAM-SHA-256")


def kcat_with_scram_sha_256(client, node):
    """Before 2.6.1, librdkafka repeats its nonce in the final message."""
    assert_kcat_survives(cluster().add_user("kcat"))


def kcat_with_a_certificate(client, node):
    assert_kcat_survives(cluster().add_certificate("kcat-certificate"))


def kafka_python_with_scram_sha_512(client, node):
    assert_python_survives("kafka-python", "SCRAM-SHA-512")


def aiokafka_with_plain(client, node):
    assert_python_survives("aiokafka", "PLAIN")


def franz_go_with_scram_sha_512(client, node):
    assert_program_survives([CLIENTS / "secured", "franz-go"], "franz-go", "SCRAM-SHA-512")


def sarama_with_scram_sha_256(client, node):
    assert_program_survives([CLIENTS / "secured", "sarama"], "sarama", "SCRAM-SHA-256")


def sarama_with_plain_and_handshake_version_0(client, node):
    assert_program_survives([CLIENTS / "secured", "sarama"], "sarama-plain", "PLAIN")


def kafkajs_with_scram_sha_512(client, node):
    assert_program_survives(["node", HERE / "kafkajs.js"], "kafkajs", "SCRAM-SHA-512")


def spark_copies_a_stream(client, node):
    from spark.scenarios import HOME, SETTINGS
    from spark.scenarios import PATIENCE_SECONDS as SPARK_SECONDS

    secured, half = cluster(), len(RECORDS) // 2
    folder = secured.add_user("spark")
    secured.add_topic("spark-copy", "spark")
    (folder / "java.json").write_text(json.dumps(read_properties(folder / "java.properties")))
    job = [HERE / "spark_copy.py", secured.kafka, folder / "java.json", "spark", "spark-copy", folder / "checkpoints"]
    repositories = f"--conf=spark.jars.ivySettings={HERE / 'ivysettings.xml'}"

    with started([HOME / "bin/spark-submit", *SETTINGS, repositories, *job]) as spark:

        def is_copied(records: list[str]) -> bool:
            assert spark.poll() is None, "Spark failed"
            time.sleep(1)
            return set(records) <= set(secured.flumen("consume", "spark-copy", "--from", "start", "--to-end").split())

        def copy(records: list[str]) -> None:
            secured.flumen("produce", "spark", given="\n".join(records))
            assert soon(lambda: is_copied(records), SPARK_SECONDS), "records are missing"

        copy(RECORDS[:half])
        kill_leader("spark", lambda: copy(RECORDS[half:]))


def kafka_configs_and_kafka_acls_manage_a_user(client, node):
    secured, password = cluster(), "only-for-this-test"
    admin = secured.files.admin / "java.properties"
    secured.flumen("topic", "create", "managed", "--partitions", "1")

    def configs(*arguments: str) -> str:
        user = ["--entity-type", "users", "--entity-name", "managed"]
        return output_of(java(secured, "org.apache.kafka.tools.ConfigCommand", admin, *user, *arguments))

    def acls(*arguments: str) -> str:
        return output_of(java(secured, f"{TOOLS}.AclCommand", admin, "--topic", "managed", *arguments))

    def produce() -> str:
        """The name of the error that the user gets, if any."""
        errors = []
        login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "managed", "sasl.password": password}
        settings = read_properties(secured.files.admin / "librdkafka.properties") | login
        producer = Producer(settings | {"bootstrap.servers": secured.kafka, "log_level": 0, "error_cb": errors.append})
        producer.produce("managed", "record", on_delivery=lambda error, _: errors.append(error))
        assert soon(lambda: producer.poll(0.1) >= 0 and errors), "no delivery report"
        producer.purge()
        producer.close()
        return errors[0].name() if errors[0] else ""

    configs("--alter", "--add-config", f"SCRAM-SHA-512=[iterations=8192,password={password}]")
    configs("--alter", "--add-config", "producer_byte_rate=1048576,consumer_byte_rate=2097152")
    described = configs("--describe")
    for expected in ["SCRAM-SHA-512=iterations=8192", "producer_byte_rate=1048576", "consumer_byte_rate=2097152"]:
        assert expected in described, described
    assert produce() == "TOPIC_AUTHORIZATION_FAILED"

    producer_rights = ["--allow-principal", "User:managed", "--producer"]
    acls("--add", *producer_rights)
    assert "principal=User:managed, host=*, operation=WRITE, permissionType=ALLOW" in acls("--list")
    assert produce() == ""
    acls("--remove", "--force", *producer_rights)
    assert soon(lambda: produce() == "TOPIC_AUTHORIZATION_FAILED")

    configs("--alter", "--delete-config", "producer_byte_rate,consumer_byte_rate")
    configs("--alter", "--delete-config", "SCRAM-SHA-512")
    assert not re.search("byte_rate|iterations", configs("--describe"))
    assert produce() == "_AUTHENTICATION"


@contextmanager
def with_short_sessions() -> Iterator[tuple[Secured, IdentityProvider]]:
    """One node that accepts tokens, with the topic `tokens` for the user `service`."""
    files = SecurityFiles()
    provider = IdentityProvider(files.path)
    lifetime = f"session_lifetime_ms={SESSION_SECONDS}s"
    secured = Secured(files, Node(f"{HOST}:0", files.setting, lifetime, *provider.settings))
    try:
        secured.add_topic("tokens", "service")
        yield secured, provider
    finally:
        secured.servers.stop()


def java_reauthenticates_with_oauthbearer(client, node):
    package = "org.apache.kafka.common.security.oauthbearer"
    with with_short_sessions() as (secured, provider):
        token, settings = secured.files.path / "token", secured.files.path / "oauth.properties"
        token.write_text(provider.token("service"))
        # Of two lines with the same key, the later one applies.
        settings.write_text(
            (secured.files.admin / "java.properties").read_text()
            + f"sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={token.as_uri()}\n"
            + f"sasl.jaas.config={package}.OAuthBearerLoginModule required;\n"
            + f"sasl.login.callback.handler.class={package}.OAuthBearerLoginCallbackHandler\n"
        )
        count = str(20 * 4 * SESSION_SECONDS)
        load = ["--topic", "tokens", "--num-records", count, "--throughput", "20", "--record-size", "10", "--print-metrics"]
        allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={token.as_uri()}"
        printed = output_of(java(secured, f"{TOOLS}.ProducerPerformance", settings, *load, options=(allowed,)))
        metrics = {name: float(value) for name, value in re.findall(r"producer-metrics:([\w-]+-total):.* : (\S+)", printed)}
        assert metrics["successful-reauthentication-total"] >= 2, metrics
        assert metrics["failed-reauthentication-total"] == metrics["record-error-total"] == 0, metrics
        assert secured.describe("topic", "tokens")["partitions"][0]["records"] == int(count)


def confluent_kafka_reauthenticates_with_oauthbearer(client, node):
    with with_short_sessions() as (secured, provider):
        errors, count = [], 20 * 4 * SESSION_SECONDS
        producer = Producer(
            {
                "bootstrap.servers": secured.kafka,
                "security.protocol": "SASL_SSL",
                "ssl.ca.location": str(secured.files.path / "ca.pem"),
                "sasl.mechanism": "OAUTHBEARER",
                "oauth_cb": lambda _: (provider.token("service"), time.time() + LIFETIME_SECONDS),
                "error_cb": errors.append,
                "on_delivery": lambda error, _: errors.append(error),
                # A connection that the node closes then fails the record.
                "retries": 0,
            }
        )
        for _ in range(count):
            producer.produce("tokens", "record")
            assert producer.flush(PATIENCE_SECONDS) == 0
            time.sleep(1 / 20)
        producer.close()
        assert errors == [None] * count, [error for error in errors if error]


SCENARIOS = [
    java_with_scram_sha_256,
    java_with_a_certificate,
    confluent_kafka_with_scram_sha_256,
    kcat_with_scram_sha_256,
    kcat_with_a_certificate,
    kafka_python_with_scram_sha_512,
    aiokafka_with_plain,
    franz_go_with_scram_sha_512,
    sarama_with_scram_sha_256,
    sarama_with_plain_and_handshake_version_0,
    kafkajs_with_scram_sha_512,
    spark_copies_a_stream,
    kafka_configs_and_kafka_acls_manage_a_user,
    java_reauthenticates_with_oauthbearer,
    confluent_kafka_reauthenticates_with_oauthbearer,
]
