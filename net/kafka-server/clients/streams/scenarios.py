"""Kafka Streams loses its state directory, and restores its stores from compacted changelogs."""

import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

from applications import NODE_SETTINGS, Application, killed, leader_of, scratch_directory, with_failure
from compaction import COMPACT, compact, describe, latest, setting, stored, write
from faces import Confluent
from lines import PATIENCE_SECONDS
from node import Cluster

CLUSTER_SETTINGS = NODE_SETTINGS
ACCOUNTS, PARTITIONS = 50, 2
CHANGELOGS = {store: f"totals-{store}-changelog" for store in ("total", "daily")}
REPARTITION = "totals-accounts-repartition"


class Ledger:
    """The payments, and the totals that they must add up to."""

    def __init__(self, client: Confluent, cluster: Cluster) -> None:
        self.client, self.cluster = client, cluster
        self.sequence = 0
        self.totals: dict[str | None, str] = {}
        # One timestamp keeps all payments in one window, also around midnight.
        self.timestamp = int(time.time() * 1000)

    def payments(self, accounts: Iterable[int], is_closing: bool = False) -> Iterator[tuple[str, str]]:
        for number in accounts:
            self.sequence += 1
            account, amount = f"account {number}", self.sequence % 97
            total = int(self.totals.pop(account, "0 0").split()[1]) + amount
            if not is_closing:
                self.totals[account] = f"{self.sequence} {total}"
            yield account, f"{self.sequence} {'close' if is_closing else amount}"

    def process(self, application: Application, payments: Iterable[tuple[str, str]]) -> None:
        write(self.client, "payments", payments, self.timestamp)
        application.wait_for(self.totals, lambda: latest(stored(self.cluster, "totals")))
        application.wait_for(self.totals, lambda: latest(stored(self.cluster, "daily-totals")))

    def lag(self) -> int:
        request = self.client.kafka.ConsumerGroupTopicPartitions("totals")
        committed = self.client.admin.list_consumer_group_offsets([request])["totals"].result(PATIENCE_SECONDS)
        topics = ["payments", REPARTITION]
        ends = sum(one["high_watermark"] for topic in topics for one in describe(self.cluster, topic)["partitions"])
        return ends - sum(one.offset for one in committed.topic_partitions if one.topic in topics)


def start(cluster: Cluster, directory: Path, state: str) -> Application:
    overrides = {"bootstrap.servers": cluster.kafka, "state.dir": directory / state}
    return Application("streams", "Totals", Path(__file__).with_name("totals.properties"), overrides, directory)


def restored(application: Application) -> Counter[str]:
    """The number of records that each store has restored."""
    records: Counter[str] = Counter()
    for store, count in re.findall(r"^restored (\S+) (\d+)$", application.log.read_text(), re.MULTILINE):
        records[store] += int(count)
    return records


def state_is_restored_from_compacted_changelogs_while_a_node_is_offline(client: Confluent, cluster: Cluster) -> None:
    for topic in "payments", "totals", "daily-totals":
        client.create(topic, PARTITIONS)
    client.create("rates", 1, COMPACT)
    write(client, "rates", [("euro", "1.1"), ("euro", "1.2")])
    ledger = Ledger(client, cluster)
    with scratch_directory() as directory:
        with start(cluster, directory, "lost") as first:
            ledger.process(first, ledger.payments(range(ACCOUNTS)))
            payments = ledger.payments(number % ACCOUNTS for number in range(3000))
            ledger.process(first, with_failure(payments, lambda: cluster.restart_leader(CHANGELOGS["total"])))
            ledger.process(first, ledger.payments(range(10), is_closing=True))
            first.wait_for(0, ledger.lag)
            first.wait_for(True, lambda: all(one["log_start"] for one in describe(cluster, REPARTITION)["partitions"]))

        assert setting(cluster, CHANGELOGS["daily"], "cleanup.policy") == "compact,delete"
        assert int(setting(cluster, "totals-rates-changelog", "min.compaction.lag.ms")) > 0
        compact(cluster, *CHANGELOGS.values())

        changelog = CHANGELOGS["total"]
        with killed(cluster, leader_of(cluster, changelog), changelog), start(cluster, directory, "new") as second:
            # One record is left of each account: its total or its tombstone. The minimum lag keeps both rates.
            second.wait_for(Counter(total=ACCOUNTS, daily=ACCOUNTS, rates=2), lambda: restored(second))
            # Open accounts continue from their totals, and closed ones from zero.
            ledger.process(second, ledger.payments(range(ACCOUNTS)))


SCENARIOS = [state_is_restored_from_compacted_changelogs_while_a_node_is_offline]
