"""The commands of docs/mirroring.md, in their order: from Kafka to `east`, then to the standby `west` and back."""

import os
import re
import subprocess
from pathlib import Path

from confluent_kafka import TopicPartition
from mirror.sites import ROOT, Clients, kafka, mirror, stopping, wait_until_promotable
from mirror.standby import (
    a_failover_invents_no_job_and_skips_no_record,
    finished_jobs_return_neither_on_a_standby_nor_from_a_backup,
    queues_and_groups_continue_as_at_the_source,
    users_and_acls_follow,
)
from node import FLUMEN, Node


class Manual:
    def __init__(self, source, east, west):
        # These clusters have no ACLs. mirrormaker/way_back.py runs the commands with that flag, and the way back to Kafka.
        guide = (ROOT / "docs/mirroring.md").read_text().replace(" --follow-acls", "")
        guide = re.sub(r"\n## Go back to Kafka\n.*?(?=\n## )", "", guide, flags=re.DOTALL)
        self.blocks = re.findall(r"```sh\n(.*?)```", guide, re.DOTALL)
        self.addresses = {"kafka1:9092": source.address.replace("127.0.0.1", "localhost"), "kafka2:9092": source.address}
        for name, site in ("east", east), ("west", west):
            self.addresses |= {f"{name}1:9092": site.kafka, f"{name}2:9092": site.kafka, f"{name}:9644": site.native}
        self.directory, self.environment = Path(east.directory.name), os.environ | {"FLUMEN_SERVER": east.native}

    def next(self):
        commands = re.sub(r"\w+:9\d{3}", lambda address: self.addresses[address[0]], self.blocks.pop(0))
        script = ["bash", "-ec", f'flumen() {{ "$0" "$@"; }}\n{commands}', os.path.abspath(FLUMEN)]
        return subprocess.check_output(script, cwd=self.directory, env=self.environment, text=True)


def move_from_kafka(manual, source, east):
    source.create("orders", 2, {"compression.type": "gzip"})
    source.create("orders.old")
    source.create("other")
    for topic in "orders", "orders.old":
        source.write(topic, range(10), partition=0)
    with source.consumer("billing") as consumer:
        consumer.commit(offsets=[TopicPartition("orders", 0, 7)], asynchronous=False)
    plan = manual.next()
    assert all(text in plan for text in ["orders.old", "billing", "compression.type=gzip", "can be moved"]), plan
    assert mirror(east, "list") == {"mirrors": []} and "orders" not in east.flumen("topic", "list")
    assert "mirroring" in manual.next()
    source.write("orders", range(10, 20))
    wait_until_promotable(east, "old")
    assert "compared 30 records in 3 partitions: 0 differences\nthe promotion would succeed" in manual.next()
    manual.next()
    assert "warnings" not in manual.next()
    assert Clients(east.kafka).read("orders") == source.read("orders") and "other" not in east.flumen("topic", "list")


def fail_over_and_back(manual, east, west):
    east.flumen("topic", "create", "jobs", "--queue", "--partitions", "1")
    east.flumen("produce", "jobs", given="1\n")
    manual.next()
    wait_until_promotable(west, "east")
    mirror(west, "pause", "east")
    west.restart()
    Clients(east.kafka).write("orders", ["stranded"])
    east.restart(manual.next)
    for topic in "orders", "orders.old", "jobs":
        Clients(west.kafka).write(topic, [20], partition=0)
    status = manual.next()
    assert "orders: it is not copied" in status and "orders.old: it is not copied" not in status, status
    assert "was promoted at" in mirror(east, "promote", "west", fails=True)
    manual.next()
    assert "stranded" in (manual.directory / "orders.jsonl").read_text()
    manual.next()
    assert "problems" not in manual.next()
    Clients(east.kafka).write("orders", [21])
    wait_until_promotable(west, "east")
    for site in Clients(east.kafka), Clients(west.kafka):
        assert [site.values(topic) for topic in ("orders", "orders.old", "jobs")] == [[*range(22)], [*range(10), 20], [1, 20]]
        with site.consumer("billing") as consumer:
            assert consumer.committed([TopicPartition("orders", 0)])[0].offset == 7
    assert east.flumen("queue", "consume", "jobs", "--count", "2").split() == ["1", "20"]


def restore_a_backup_of_the_standby(east, west):
    data = Path(west.directory.name) / "data"
    west.flumen("backup", data.with_name("backup"))
    west.restart(lambda: (data.rename(data.with_name("lost")), data.with_name("backup").rename(data)))
    assert mirror(west, "status", "east")["state"] == "paused"
    Clients(east.kafka).write("orders", [22])
    mirror(west, "resume", "east")
    assert mirror(west, "promote", "east")["state"] == "promoted"
    assert Clients(west.kafka).read("orders") == Clients(east.kafka).read("orders")


def the_manual_runs_as_written(_, east):
    with stopping(Node()) as west:
        with kafka() as source:
            manual = Manual(source, east, west)
            move_from_kafka(manual, Clients(source.address), east)
        fail_over_and_back(manual, east, west)
        assert not manual.blocks
        restore_a_backup_of_the_standby(east, west)


def mistakes_are_refused_with_their_remedy(_, node):
    for words, remedy in [
        (["--from", node.kafka], "the source is this cluster"),
        (["--from", node.native], "is a Kafka listener"),
        (["--from", "localhost"], "HOST:PORT"),
        (["--from", node.kafka, "--groups", "*"], "'.*' for all"),
        (["--from", node.kafka, "--source-credentials", "../admin"], "not a path"),
        (["--from", node.kafka, "--source-credentials", "missing"], "missing/client.toml"),
    ]:
        assert remedy in (error := mirror(node, "create", "wrong", "--topics", ".*", *words, fails=True)), error
    assert "there is no mirror wrong" in mirror(node, "status", "wrong", fails=True)


SCENARIOS = [
    the_manual_runs_as_written,
    mistakes_are_refused_with_their_remedy,
    queues_and_groups_continue_as_at_the_source,
    a_failover_invents_no_job_and_skips_no_record,
    finished_jobs_return_neither_on_a_standby_nor_from_a_backup,
    users_and_acls_follow,
]
