"""Debezium copies a PostgreSQL table into a compacted topic, which must always add up to the table."""

import json
from collections.abc import Iterable
from pathlib import Path

from applications import CLIENTS, NODE_SETTINGS, killed, leader_of, scratch_directory, with_failure
from compaction import compact, latest, stored
from connect.worker import Worker
from debezium.postgres import Postgres, running_postgres
from faces import Confluent
from node import Cluster, Node, soon

CLUSTER_SETTINGS = NODE_SETTINGS
PLUGINS = CLIENTS / "connect-plugins"
TOPIC = "shop.public.stock"
ROWS = 200


def connector(postgres: Postgres) -> dict[str, str]:
    config: dict[str, str] = json.loads(Path(__file__).with_name("connector.json").read_text())
    config |= {"database.hostname": postgres.host, "database.port": postgres.port, "database.password": postgres.password}
    # The cleaner runs by itself, and removes tombstones after a second.
    return config | {f"topic.creation.default.{key}": "1000" for key in ("max.compaction.lag.ms", "delete.retention.ms")}


def table_in_topic(cluster: Cluster) -> set[str]:
    rows = [json.loads(event)["after"] for event in latest(stored(cluster, TOPIC)).values()]
    return {f"{row['id']}|{row['amount']}" for row in rows if row}


def change(postgres: Postgres, worker: Worker, cluster: Cluster, statements: Iterable[str]) -> None:
    for statement in statements:
        postgres.run(statement)
    worker.wait_for(set(postgres.run("SELECT id, amount FROM stock")), lambda: table_in_topic(cluster))


def elect(client: Confluent, cluster: Cluster, node: Node) -> None:
    """Makes the node the topic's leader. It is the preferred one, and the election fails until it has caught up."""

    def has_won() -> bool:
        client.admin.elect_leaders(client.kafka.ElectionType.PREFERRED, [client.kafka.TopicPartition(TOPIC, 0)]).exception()
        return leader_of(cluster, TOPIC) is node

    assert soon(has_won), "the preferred leader was not elected"


def preferred_leader(client: Confluent, cluster: Cluster) -> Node:
    metadata = client.admin.list_topics(TOPIC)
    broker = metadata.brokers[metadata.topics[TOPIC].partitions[0].replicas[0]]
    return next(node for node in cluster.nodes if node.kafka == f"{broker.host}:{broker.port}")


def deleted_rows_stay_deleted_on_a_node_that_missed_their_tombstones(client: Confluent, cluster: Cluster) -> None:
    with running_postgres() as postgres, scratch_directory() as directory:
        postgres.run("CREATE TABLE stock (id int PRIMARY KEY, amount int)")
        postgres.run(f"INSERT INTO stock VALUES (generate_series(1, {ROWS}), 0)")
        with Worker(cluster, directory, PLUGINS) as first:
            first.configure("stock", connector(postgres))
            first.wait_for(True, lambda: TOPIC in client.topics())
            change(postgres, first, cluster, [])
            updates = (f"UPDATE stock SET amount = amount + 1 WHERE id % 10 = {number % 10}" for number in range(80))
            change(postgres, first, cluster, with_failure(updates, lambda: cluster.restart_leader(TOPIC)))

            offline = preferred_leader(client, cluster)
            elect(client, cluster, offline)
            with killed(cluster, offline, TOPIC):
                # A new primary key also deletes the old one. The update is last, because the last record always stays.
                deletions = ["DELETE FROM stock WHERE id <= 50", f"UPDATE stock SET id = id + {ROWS} WHERE id <= 60"]
                change(postgres, first, cluster, [*deletions, "UPDATE stock SET amount = -1 WHERE id = 100"])
                first.wait_for(ROWS - 50, lambda: len(stored(cluster, TOPIC)))
            compact(cluster, TOPIC)
            elect(client, cluster, offline)
            change(postgres, first, cluster, [])
            assert len(stored(cluster, TOPIC)) == ROWS - 50
            first.stop()

        compact(cluster, "connect-offsets")
        end = stored(cluster, TOPIC)[-1].offset + 1
        postgres.run("UPDATE stock SET amount = -2 WHERE id > 190")
        with Worker(cluster, directory, PLUGINS) as second:
            change(postgres, second, cluster, [])
        events = [record.value for record in stored(cluster, TOPIC) if record.offset >= end]
        operations = {json.loads(event)["op"] for event in events if event}
        assert operations == {"u"}, f"Debezium did not resume at its offset: {operations}"


SCENARIOS = [deleted_rows_stay_deleted_on_a_node_that_missed_their_tombstones]
