"""The steps of "Go back to Kafka" in docs/mirroring.md, after a move from a Kafka with ACLs to a secured node."""

import os
import re
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path
from unittest.mock import patch

from applications import CLIENTS, JVM_OPTIONS, NODE_SETTINGS, Application, scratch_directory
from confluent_kafka import ConsumerGroupTopicPartitions, TopicCollection, TopicPartition, admin  # type: ignore[import-not-found]
from lines import PATIENCE_SECONDS
from mirror.sites import ROOT, Clients, done, kafka, mirror, stopping, wait_until_promotable
from node import FLUMEN, HOST, Node
from programs import becomes

MAIN = "org.apache.kafka.connect.mirror.MirrorMaker"
JAVA_TOOL = f"java {' '.join(JVM_OPTIONS)} -cp '{CLIENTS}/kafka-tools/*' org.apache.kafka.tools"
PROGRAMS = f"""
flumen() {{ "$0" "$@"; }}
kafka-topics.sh() {{ {JAVA_TOOL}.TopicCommand "$@"; }}
kafka-get-offsets.sh() {{ {JAVA_TOOL}.GetOffsetShell "$@"; }}
kafka-consumer-groups.sh() {{ {JAVA_TOOL}.consumer.group.ConsumerGroupCommand "$@"; }}
"""
AUTHORIZER = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]
AUTHORIZER += ["allow.everyone.if.no.acl.found=true"]
INTERNAL_TOPICS = ["checkpoints.topic", "offset-syncs.topic", "offset.storage", "status.storage", "config.storage"]
ONE_BROKER = {"replication.factor": 1} | {f"{topic}.replication.factor": 1 for topic in INTERNAL_TOPICS}

# The partitions of `orders`. LATE gets its first new record while MirrorMaker is stopped, and IDLE never gets one.
PARTITIONS = BUSY, LATE, IDLE = range(3)
# The end offset of each partition at the promotion.
CUTOVER = 10
GROUPS_AT_CUTOVER = {"behind": 3, "midway": 4, "connect-finished": 5, "rewound": 8}
# How long the guide waits for the committed offsets.
OFFSET_SYNC_SECONDS = 30
# Names that MirrorMaker's defaults or its earlier releases leave out or change.
SPECIAL_NAMES = "orders.replica", "orders.internal", "orders-heartbeats", "orders.heartbeats"


def properties(path: Path) -> dict[str, str]:
    return dict(line.split("=", 1) for line in path.read_text().splitlines() if line and not line.startswith("#"))


def acl(operation: admin.AclOperation, kind: type[admin.AclBinding] = admin.AclBinding) -> admin.AclBinding:
    topics = admin.ResourceType.TOPIC, "orders", admin.ResourcePatternType.PREFIXED
    return kind(*topics, "User:ANONYMOUS", "*", operation, admin.AclPermissionType.ALLOW)


def may_write(site: Clients) -> bool:
    """Whether the authorizer allows it, without a write."""
    [topic] = done(site.admin.describe_topics(TopicCollection(["orders"]), include_authorized_operations=True))
    return admin.AclOperation.WRITE in topic.authorized_operations


def commit(site: Clients, group: str, offsets: Iterable[int]) -> None:
    with site.consumer(group) as consumer:
        consumer.commit(offsets=[TopicPartition("orders", *one) for one in enumerate(offsets)], asynchronous=False)


def committed(site: Clients, group: str) -> dict[int, int]:
    [found] = done(site.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
    return {one.partition: one.offset for one in found.topic_partitions}


def contents(site: Clients) -> list[tuple[object, ...]]:
    """The committed records in their order, without their offsets."""
    topics = sorted(topic for topic in site.admin.list_topics(timeout=PATIENCE_SECONDS).topics if topic.startswith("orders"))
    return [(topic, partition, *rest) for topic in topics for partition, _, *rest in site.read(topic)]


def unread(site: Clients, group: str) -> set[tuple[int, bytes]]:
    """The partitions and values that the consumer group gets next, with auto.offset.reset=earliest."""
    offsets = committed(site, group)
    return {(partition, value) for partition, offset, *_, value in site.read("orders") if offset >= offsets.get(partition, 0)}


class Move:
    """Both clusters, and the guide's commands with their addresses."""

    def __init__(self, kafka_address: str, node: Node, login: Path, directory: Path) -> None:
        self.node, self.login, self.directory = node, login, directory
        self.kafka, self.flumen = Clients(kafka_address), Clients(node.kafka, properties(login / "librdkafka.properties"))
        self.addresses = {"kafka1:9092": kafka_address, "kafka2:9092": kafka_address, "flumen1:9092": node.kafka}
        (directory / "java.properties").symlink_to(login / "java.properties")

    def run_section(self, title: str) -> Iterator[None]:
        """Runs the section's next block at each step."""
        section = (ROOT / "docs/mirroring.md").read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
        for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL):
            commands = re.sub(r"\w+:9092", lambda address: self.addresses[address[0]], block)
            script = ["bash", "-eo", "pipefail", "-c", PROGRAMS + commands, os.path.abspath(FLUMEN)]
            subprocess.run(script, cwd=self.directory, stdout=subprocess.DEVNULL, check=True, timeout=PATIENCE_SECONDS)
            yield

    def cut_over(self) -> None:
        self.kafka.create("orders", len(PARTITIONS))
        rights = "READ", "WRITE", "CREATE", "ALTER", "DESCRIBE_CONFIGS"
        done(self.kafka.admin.create_acls([acl(admin.AclOperation[right]) for right in rights]))
        for partition in PARTITIONS:
            self.kafka.write("orders", range(CUTOVER), partition=partition)
        for group, offset in GROUPS_AT_CUTOVER.items():
            commit(self.kafka, group, [offset] * len(PARTITIONS))

        steps = self.run_section("Copy and cut over")
        for _ in "check", "copy":
            next(steps)
        wait_until_promotable(self.node, "old")
        next(steps)
        mirror(self.node, "alter", "old", "--unset", "follow-acls")
        done(self.kafka.admin.delete_acls([acl(admin.AclOperation.WRITE, admin.AclBindingFilter)]))
        becomes(False, lambda: may_write(self.kafka))
        list(steps)
        assert self.flumen.admin.describe_acls(acl(admin.AclOperation.WRITE, admin.AclBindingFilter)).result(PATIENCE_SECONDS)

    def cut_over_again(self) -> None:
        for topic in self.flumen.admin.list_topics(timeout=PATIENCE_SECONDS).topics:
            if topic.startswith("orders"):
                done(self.flumen.admin.delete_topics([topic]))
        mirror(self.node, "create", "again", "--from", self.addresses["kafka1:9092"], "--topics", "orders.*")
        wait_until_promotable(self.node, "again")
        mirror(self.node, "promote", "again")

    def write_transactions(self, values: range) -> None:
        """Aborted records and transaction markers make Flumen's offsets higher than Kafka's will be."""
        producer = self.flumen.producer({"transactional.id": "shop"})
        producer.init_transactions(PATIENCE_SECONDS)
        for batch, end in (["aborted"] * 5, producer.abort_transaction), (values, producer.commit_transaction):
            producer.begin_transaction()
            for value in batch:
                producer.produce("orders", str(value), "key", partition=BUSY)
            assert producer.flush(PATIENCE_SECONDS) == 0
            end()

    def start_mirrormaker(self) -> Application:
        login = properties(self.login / "java.properties")
        overrides: dict[str, object] = {f"flumen.{key}": value for key, value in login.items()}
        overrides |= {"flumen.bootstrap.servers": self.node.kafka, "kafka.bootstrap.servers": self.addresses["kafka1:9092"]}
        overrides |= ONE_BROKER | {"kafka.scheduled.rebalance.max.delay.ms": 0}
        return Application("connect", MAIN, Path(__file__).with_name("mm2-back.properties"), overrides, self.directory)

    def wait_for_last_records(self, mirrormaker: Application) -> None:
        def last_records(site: Clients) -> dict[tuple[object, ...], object]:
            return {record[:2]: record for record in contents(site)}

        mirrormaker.wait_for(last_records(self.flumen), lambda: last_records(self.kafka))
        on_kafka, on_flumen = contents(self.kafka), contents(self.flumen)
        assert on_kafka == on_flumen, f"the records differ: Kafka has {len(on_kafka)}, and Flumen has {len(on_flumen)}"


def go_back(move: Move) -> None:
    move.cut_over()
    commit(move.flumen, "behind", [7] * len(PARTITIONS))
    commit(move.flumen, "rewound", [2] * len(PARTITIONS))
    commit(move.flumen, "new", [7] * len(PARTITIONS))
    # Before the first write, the applications could return without MirrorMaker.
    assert contents(move.kafka) == contents(move.flumen) and unread(move.kafka, "behind") > unread(move.flumen, "behind")

    move.write_transactions(range(100, 300))
    move.flumen.create("orders.new")
    move.flumen.write("orders.new", range(5))
    done(move.kafka.admin.create_acls([acl(admin.AclOperation.WRITE)]))
    list(move.run_section("Go back to Kafka"))
    with move.start_mirrormaker() as mirrormaker:
        move.wait_for_last_records(mirrormaker)
        mirrormaker.stop()

    move.flumen.write("orders", [300], partition=LATE)
    with move.start_mirrormaker() as mirrormaker:
        move.wait_for_last_records(mirrormaker)
        move.write_transactions(range(400, 600))
        busy = [offset for partition, offset, *_ in move.flumen.read("orders") if partition == BUSY]
        commit(move.flumen, "midway", [busy[-50], CUTOVER, CUTOVER])
        commit(move.flumen, "connect-finished", [busy[-1] + 1, CUTOVER + 1, CUTOVER])
        move.wait_for_last_records(mirrormaker)
        finished = {BUSY: len(busy), LATE: CUTOVER + 1, IDLE: GROUPS_AT_CUTOVER["connect-finished"]}
        becomes(finished, lambda: committed(move.kafka, "connect-finished"), OFFSET_SYNC_SECONDS)
        becomes(True, lambda: committed(move.kafka, "midway")[BUSY] >= CUTOVER, OFFSET_SYNC_SECONDS)
        mirrormaker.stop()

    assert contents(move.kafka) == contents(move.flumen)
    for group in "behind", "midway", "connect-finished", "new":
        assert unread(move.kafka, group) >= unread(move.flumen, group), f"{group} would skip records"
    for group in "behind", "rewound":
        assert committed(move.kafka, group) == dict.fromkeys(PARTITIONS, GROUPS_AT_CUTOVER[group])
    assert not committed(move.kafka, "new")


def go_back_again(move: Move) -> None:
    """MirrorMaker's stored offsets are now too high for BUSY, and too low for LATE."""
    move.kafka.write("orders", range(700, 710), partition=LATE)
    for topic in SPECIAL_NAMES:
        move.kafka.create(topic)
        move.kafka.write(topic, range(CUTOVER))
    move.cut_over_again()

    # Kafka refuses to create a topic with a setting that only Flumen has.
    move.flumen.create("orders.jobs", 2, {"queue": "true", "queue.order": "key"})
    for partition in BUSY, LATE:
        for topic in "orders", "orders.jobs":
            move.flumen.write(topic, range(800, 900), partition=partition, key="key")
    for topic in SPECIAL_NAMES:
        move.flumen.write(topic, range(800, 900))
    list(move.run_section("Go back to Kafka"))
    with move.start_mirrormaker() as mirrormaker:
        move.wait_for_last_records(mirrormaker)
        mirrormaker.stop()
    [settings] = done(move.kafka.admin.describe_configs([admin.ConfigResource("topic", "orders.jobs")]))
    assert settings["retention.ms"].value == "-1"


def the_way_back_to_kafka_copies_each_record_once(*_: object) -> None:
    with scratch_directory() as directory:
        files = directory / "security"
        subprocess.run([FLUMEN, "security", "init", files, "--hosts", HOST], check=True, capture_output=True)
        with (
            kafka(settings=AUTHORIZER) as broker,
            stopping(Node(f"{HOST}:0", f"security={files / HOST}", *NODE_SETTINGS)) as node,
            patch.dict(os.environ, FLUMEN_SERVER=node.native, FLUMEN_CREDENTIALS=str(files / "admin")),
        ):
            move = Move(broker.address, node, files / "admin", directory)
            go_back(move)
            go_back_again(move)
