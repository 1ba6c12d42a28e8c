"""A standby of a Flumen source: its queues, dead letters and groups after a planned switch, and its users and ACLs."""

import json
import os
import shutil
import subprocess
import time
from pathlib import Path
from unittest.mock import patch

from applications import scratch_directory
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from lines import PATIENCE_SECONDS
from mirror.sites import Clients, done, mirror, stopping, wait_until_promotable
from node import FLUMEN, HOST, Node
from programs import becomes

ISOLATION = "share.isolation.level"


def redriven(site):
    return json.loads(site.flumen("queue", "redrive", "jobs", "--json"))["records"]


def commit(clients, topic, offset):
    with clients.consumer("billing") as consumer:
        consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def fail_jobs(site, jobs):
    site.flumen("produce", "jobs", given="".join(f"{job}\n" for job in jobs))
    site.flumen("queue", "consume", "jobs", "--exec", "exit 100", "--count", str(len(jobs)))
    becomes(True, lambda: f"{jobs[-1]}\n" in site.flumen("queue", "dead-letters", "jobs"))


def queues_and_groups_continue_as_at_the_source(*_):
    with stopping(Node()) as east, stopping(Node()) as west:
        source, copy = Clients(east.kafka), Clients(west.kafka)
        for queue in "jobs", "batch":
            east.flumen("topic", "create", queue, "--queue", "--partitions", "1")
        east.flumen("produce", "batch", given="".join(f"{job}\n" for job in range(10)))
        setting = ConfigEntry(ISOLATION, "read_committed", incremental_operation=AlterConfigOpType.SET)
        done(source.admin.incremental_alter_configs([ConfigResource("group", "payouts", incremental_configs=[setting])]))
        fail_jobs(east, [1, 2])
        mirror(west, "create", "east", "--from", east.kafka, "--topics", ".*", "--groups", ".*")
        wait_until_promotable(west, "east")
        assert redriven(east) == 2
        east.flumen("queue", "consume", "jobs", "--exec", "true", "--count", "2")
        done(source.admin.delete_records([TopicPartition("batch", 0, 6)]))
        mirror(west, "promote", "east")

        with copy.consumer("batch") as owner:
            assert owner.committed([TopicPartition("batch", 0)])[0].offset == 6
        assert done(copy.admin.describe_configs([ConfigResource("group", "payouts")]))[0][ISOLATION].value == "read_committed"
        assert (copy.values("dlq.jobs"), redriven(west), redriven(west)) == ([1, 2], 0, 0)
        fail_jobs(west, [3])
        assert redriven(west) == 1
        # The queue deletes the failed job a moment after it has become a dead letter.
        becomes([3], lambda: copy.values("jobs"))


def finished_jobs_return_neither_on_a_standby_nor_from_a_backup(*_):
    def work(site, count):
        return site.flumen("queue", "consume", "jobs", "--count", str(count)).split()

    def unfinished(site):
        site.flumen("topic", "alter", "jobs", "--set", "queue.schedule.enable=false")
        return sorted(site.flumen("queue", "consume", "jobs", "--idle", "2").split())

    with stopping(Node()) as east, stopping(Node()) as west:
        settings = "--set=queue.schedule.enable=true", "--set=queue.order=key", "--set=retention.bytes=1MiB"
        east.flumen("topic", "create", "jobs", "--queue", "--partitions", "1", *settings)
        mirror(west, "create", "east", "--from", east.kafka, "--topics", ".*", "--groups", ".*")
        producer, tomorrow = Clients(east.kafka).producer(), {"flumen-due-ms": str(int(time.time() + 86_400) * 1000)}
        # The finished jobs are twice the bound, and need two pages.
        for _ in range(4):
            for _ in range(400):
                producer.produce("jobs", "reminder", headers=tomorrow)
                producer.produce("jobs", "x" * 1500)
            assert producer.flush(PATIENCE_SECONDS) == 0 and "reminder" not in work(east, 400)
        east.flumen("queue", "cancel", "jobs", "--partition", "0", "--offset", "2")
        east.flumen("produce", "jobs", given="open\n")
        becomes(True, lambda: len(Clients(west.kafka).read("jobs")) < 2400)
        mirror(west, "verify", "east")
        mirror(west, "promote", "east")
        data = Path(east.directory.name) / "data"
        east.flumen("backup", data.with_name("backup"))
        east.flumen("queue", "cancel", "jobs", "--partition", "0", "--offset", "4")
        mirror(east, "create", "west", "--from", west.kafka, "--topics", "jobs")
        becomes(True, lambda: "skip 1 jobs" in str(mirror(east, "status", "west")["warnings"]))
        east.restart(lambda: (data.rename(data.with_name("lost")), data.with_name("backup").rename(data)))
        assert unfinished(west) == unfinished(east) == ["open"] + ["reminder"] * 1599


def a_failover_invents_no_job_and_skips_no_record(*_):
    with stopping(Node()) as east, stopping(Node()) as west:
        source, copy = Clients(east.kafka), Clients(west.kafka)
        east.flumen("topic", "create", "jobs", "--queue", "--partitions", "1")
        fail_jobs(east, [1, 2])
        for topic in "orders", "recreated":
            source.create(topic)
            source.write(topic, range(100))
        commit(source, "recreated", 20)
        mirror(west, "create", "east", "--from", east.kafka, "--topics", ".*", "--groups", ".*", "--drop-deleted-groups")
        wait_until_promotable(west, "east")
        done(source.admin.delete_topics(["recreated"]))
        source.create("recreated")
        source.write("recreated", range(100))
        commit(source, "recreated", 90)
        mirror(west, "verify", "east", fails=True)
        mirror(west, "pause", "east")
        mirror(west, "promote", "east", "--accept-loss")

        reader = Consumer(copy.settings | {"group.id": "early", "auto.offset.reset": "earliest"})
        reader.subscribe(["orders"])
        assert len(reader.consume(5, PATIENCE_SECONDS)) == 5
        # It prefetches the end of the gap meanwhile.
        time.sleep(1)
        reader.close()
        lags = {one["name"]: one["lag_records"] for one in json.loads(west.flumen("group", "list", "--json"))["details"]}
        assert (lags["early"], lags["billing"], copy.values("orders")) == (95, 80, list(range(100))), lags
        assert (redriven(west), copy.values("jobs")) == (2, [1, 2])


def users_and_acls_follow(*_):
    with scratch_directory() as directory:
        files = directory / "security"
        subprocess.run([FLUMEN, "security", "init", files, "--hosts", HOST], check=True, capture_output=True)
        shutil.copytree(files / "admin", directory / "mirrors/east")
        settings = f"{HOST}:0", f"security={files / HOST}", f"mirror_credentials={directory / 'mirrors'}"
        with (
            stopping(Node(*settings)) as east,
            stopping(Node(*settings)) as west,
            patch.dict(os.environ, FLUMEN_CREDENTIALS=str(files / "admin")),
        ):

            def add(site, name, folder, *flags):
                site.flumen("user", "add", name, "--out", str(directory / folder), *flags)

            def may_read(folder):
                words = ["consume", "orders", "--from", "start", "--to-end", "--credentials", directory / folder, "--server", west.native]
                return subprocess.run([FLUMEN, *words], capture_output=True, check=False).returncode == 0

            def names(*listing):
                return west.flumen(*listing, "list", "--json")

            east.flumen("topic", "create", "orders")
            add(east, "ann", "ann", "--consume", "orders", "--group", "g")
            add(east, "bob", "east-bob")
            add(east, "boss", "boss", "--super")
            add(east, "reader", "mirrors/reader")
            add(west, "bob", "west-bob", "--consume", "orders", "--group", "g")
            east.flumen("quota", "set", "--user", "ann", "--produce", "1MiB")
            create = ["create", "east", "--from", east.kafka, "--topics", ".*", "--groups", ".*", "--follow-users", "--source-credentials"]
            assert "super user" in mirror(west, *create, "reader", fails=True)
            mirror(west, *create, "east", "--follow-acls")
            becomes(True, lambda: may_read("ann"))
            assert "ann" in names("quota") and "boss" not in names("user")
            becomes(["user bob is not copied, because this cluster has its own"], lambda: mirror(west, "status", "east")["warnings"])

            west.restart()
            for name in "ann", "bob":
                east.flumen("user", "delete", name)
            becomes(False, lambda: "ann" in names("user") + names("acl") + names("quota"))
            assert may_read("west-bob") and not may_read("ann")

            # A new mirror finds the entries of the last one, as after a failback.
            for name in "kept", "gone":
                add(east, name, name, "--consume", "orders", "--group", "g")
            warnings = " ".join(mirror(west, "promote", "east", "--dry-run")["warnings"])
            assert "orders: only super users may write" in warnings and "are not the source's" in warnings, warnings
            mirror(west, "delete", "east", "--accept-loss")
            west.flumen("topic", "delete", "orders", "--yes")
            east.flumen("user", "delete", "gone")
            mirror(west, *create, "east", "--follow-acls")
            becomes(True, lambda: "`flumen mirror adopt east`" in str(mirror(west, "status", "east")["warnings"]))
            assert {"user bob", "user gone"} < set(mirror(west, "adopt", "east")["different"])
            assert may_read("gone") and not mirror(west, "status", "east")["warnings"]
            west.flumen("acl", "add", "--user", "gone", "--cluster", "--operation", "Alter")
            mirror(west, "adopt", "east", "--all")
            assert "gone" not in names("acl")
            assert may_read("kept") and not may_read("gone")

            # An application that has moved keeps its rights when the source is cleaned up.
            mirror(west, "promote", "east", "orders")
            rights = names("acl")
            east.flumen("user", "delete", "kept")
            becomes(False, lambda: "kept" in names("user"))
            mirror(west, "verify", "east")
            assert names("acl") == rights and '"g"' in rights
            add(east, "kept", "namesake")
            becomes(True, lambda: "would inherit" in str(mirror(west, "status", "east")["warnings"]))
            assert not may_read("namesake")

            # A second mirror takes over the entries of one that no longer follows them.
            add(east, "moved", "moved")
            becomes(True, lambda: "moved" in names("user"))
            mirror(west, "alter", "east", "--unset", "follow-acls", "--unset", "follow-users", "--exclude-topics", "later")
            east.flumen("topic", "create", "later")
            east.flumen("user", "delete", "moved")
            for site, folder in (east, "east-ops"), (west, "west-ops"):
                add(site, "ops", folder)
            west.flumen("acl", "add", "--user", "ops", "--cluster", "--operation", "Alter")
            west.flumen("acl", "add", "--user", "barred", "--topic", "*", "--operation", "Write", "--deny")
            follow = "--follow-users", "--follow-acls", "--source-credentials", "east"
            mirror(west, "create", "second", "--from", east.kafka, "--topics", "later", *follow)
            mirror(west, "adopt", "second", "--all")
            found = "moved" in names("user"), "User:ops" in names("acl"), "barred" in names("acl")
            assert found == (False, False, True), found
