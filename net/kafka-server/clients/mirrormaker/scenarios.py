"""MirrorMaker 2 copies topics, their settings and a consumer group from a real Kafka, and new records back to it."""

import json
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from applications import JVM_OPTIONS, NODE_SETTINGS, Application, killed, leader_of, scratch_directory, with_failure
from compaction import COMPACT, compact, describe, latest, setting, stored, write
from faces import Confluent
from lines import PATIENCE_SECONDS
from mirrormaker.way_back import MAIN, the_way_back_to_kafka_copies_each_record_once
from node import Cluster, soon

sys.path.append(str(Path(__file__).resolve().parents[4] / "bench" / "peers"))

import brokers

CLUSTER_SETTINGS = NODE_SETTINGS
SOURCE_OFFSETS = "mm2-offsets.kafka.internal"
INTERNAL_TOPICS = [SOURCE_OFFSETS, "mm2-offset-syncs.kafka.internal", "kafka.checkpoints.internal", "heartbeats"]
PRICE_SETTINGS = COMPACT | {"delete.retention.ms": "3600000", "max.compaction.lag.ms": "7200000", "segment.ms": "600000"}
# Deleting Kafka's first orders makes the offsets of the two clusters differ, so that MirrorMaker has to translate them.
DELETED_ORDERS = 7


@contextmanager
def running_kafka(directory: Path) -> Iterator[Confluent]:
    brokers.JVM = " ".join(JVM_OPTIONS)
    kafka = brokers.Kafka()
    try:
        kafka.start(brokers.kafka_jars(), directory, 1, ["offsets.topic.num.partitions=1"])
        yield Confluent(kafka.address)
    finally:
        kafka.stop()


class Migration:
    """The two clusters, and the records that Flumen must end up with."""

    def __init__(self, kafka: Confluent, flumen: Confluent, cluster: Cluster, directory: Path) -> None:
        self.kafka, self.flumen, self.cluster, self.directory = kafka, flumen, cluster, directory
        self.orders: list[str | None] = []
        self.prices: dict[str | None, str] = {}
        kafka.create("orders", 1)
        kafka.create("prices", 2, PRICE_SETTINGS)
        write(kafka, "orders", [("deleted", "order")] * DELETED_ORDERS)
        for deletion in kafka.admin.delete_records([kafka.kafka.TopicPartition("orders", 0, DELETED_ORDERS)]).values():
            deletion.result(PATIENCE_SECONDS)

    def start(self) -> Application:
        overrides = {"kafka.bootstrap.servers": self.kafka.address, "flumen.bootstrap.servers": self.cluster.kafka}
        return Application("connect", MAIN, Path(__file__).with_name("mm2.properties"), overrides, self.directory)

    def produce(self, numbers: Iterable[int]) -> None:
        """Writes an order and a price for each number to Kafka. Every seventh price is a tombstone."""
        producer = self.kafka.kafka.Producer(self.kafka.settings | {"enable.idempotence": True})
        for number in numbers:
            item, price = f"item {number % 40}", None if number % 7 == 0 else str(number)
            producer.produce("orders", f"order {number}")
            producer.produce("prices", price, item)
            self.orders.append(f"order {number}")
            self.prices.pop(item, None)
            if price:
                self.prices[item] = price
        assert producer.flush(PATIENCE_SECONDS) == 0
        self.consume_orders()

    def consume_orders(self) -> None:
        """Moves the group `billing` to the end of Kafka's topic."""
        member = self.kafka.member("billing", "orders")
        assert soon(lambda: (0, DELETED_ORDERS + len(self.orders) - 1) in member.poll())
        member.commit()
        member.leave()

    def wait_until_mirrored(self, mirror: Application) -> None:
        """Waits for the records, which arrive at least once, for MirrorMaker's own offset, and for the group's."""
        mirror.wait_for(set(), lambda: {"orders", "prices", *INTERNAL_TOPICS} - self.flumen.topics())
        mirror.wait_for(self.orders, lambda: list(dict.fromkeys(one.value for one in stored(self.cluster, "orders"))))
        mirror.wait_for(self.prices, lambda: latest(stored(self.cluster, "prices")))
        mirror.wait_for([DELETED_ORDERS + len(self.orders) - 1], self.source_offsets)
        mirror.wait_for([describe(self.cluster, "orders")["partitions"][0]["high_watermark"]], self.group_offsets)

    def source_offsets(self) -> list[int]:
        offsets = latest(stored(self.cluster, SOURCE_OFFSETS))
        own = (value for key, value in offsets.items() if key and "MirrorSourceConnector" in key and '"orders"' in key)
        return [json.loads(value)["offset"] for value in own]

    def group_offsets(self) -> list[int]:
        request = self.flumen.kafka.ConsumerGroupTopicPartitions("billing")
        committed = self.flumen.admin.list_consumer_group_offsets([request])["billing"].result(PATIENCE_SECONDS)
        return [one.offset for one in committed.topic_partitions]

    def alter_prices(self, key: str, value: str) -> None:
        admin = self.kafka.kafka.admin
        entry = admin.ConfigEntry(key, value, incremental_operation=admin.AlterConfigOpType.SET)
        topic = admin.ConfigResource("topic", "prices", incremental_configs=[entry])
        self.kafka.admin.incremental_alter_configs([topic])[topic].result(PATIENCE_SECONDS)


def topics_settings_and_groups_are_mirrored_across_compaction_and_a_killed_node(client: Confluent, cluster: Cluster) -> None:
    with scratch_directory() as directory, running_kafka(directory) as kafka:
        migration = Migration(kafka, client, cluster, directory)
        migration.produce(range(200))
        with migration.start() as first:
            migration.wait_until_mirrored(first)
            assert {key: setting(cluster, "prices", key) for key in PRICE_SETTINGS} == PRICE_SETTINGS
            migration.produce(with_failure(range(200, 2000), lambda: cluster.restart_leader("orders")))
            migration.wait_until_mirrored(first)
            first.stop()

        compact(cluster, "prices", *INTERNAL_TOPICS)
        mirrored = len(stored(cluster, "orders"))
        migration.produce(range(2000, 2100))
        migration.alter_prices("min.cleanable.dirty.ratio", "0.25")
        with killed(cluster, leader_of(cluster, "prices"), "prices"), migration.start() as second:
            migration.wait_until_mirrored(second)
            resumed = [record.value for record in stored(cluster, "orders")[mirrored:]]
            assert resumed == migration.orders[2000:], "MirrorMaker did not resume at its offset"
            second.wait_for("0.25", lambda: setting(cluster, "prices", "min.cleanable.dirty.ratio"))


SCENARIOS = [
    topics_settings_and_groups_are_mirrored_across_compaction_and_a_killed_node,
    the_way_back_to_kafka_copies_each_record_once,
]
