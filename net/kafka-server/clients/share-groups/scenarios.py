"""Share groups (KIP-932) with Java's KafkaShareConsumer and with franz-go, on queues and on ordinary topics."""

import itertools
import json
import os
import subprocess
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from faces import Confluent
from gaps import LAYOUT, create_for_every_offset
from lines import PATIENCE_SECONDS, Lines
from node import FLUMEN, Cluster, Node, soon
from programs import becomes, records

CLIENTS = os.environ["CLIENTS"]
JARS = f"{CLIENTS}/java-4.4.0"
COMMANDS = {
    "java": ["java", "-XX:TieredStopAtLevel=1", "-Xmx256m", "-cp", f"{JARS}:{JARS}/*", "Sharer"],
    "franz-go": [f"{CLIENTS}/sharer"],
}
QUEUE = {"queue": "true", "queue.retry.ms": "0"}


class Sharer(Lines):
    def __init__(self, library: str, node: Node | Cluster, group: str, topic: str) -> None:
        super().__init__([*COMMANDS[library], group, topic], node.kafka)

    def take(self) -> list[str]:
        """The next records, each as VALUE:DELIVERIES."""
        taken: list[str] = []
        assert soon(lambda: taken.extend(self.ask("take").split()) or taken), "nothing comes"
        return taken


def what_is_released_comes_again_and_what_is_rejected_is_a_dead_letter(client: Confluent, node: Node | Cluster) -> None:
    for library in COMMANDS:
        client.create(library, 1, QUEUE)
        client.produce(library, [(None, b"hard", [])], codec="zstd")
        member = Sharer(library, node, library, library)
        assert (member.take(), member.ask("release")) == (["hard:1"], "hard")
        assert (member.take(), member.ask("reject")) == (["hard:2"], "hard")
        client.produce(library, [(None, b"long", [])])
        assert (member.take(), member.ask("renew")) == (["long:1"], "long")
        # Java's gives what is renewed once more.
        assert library != "java" or member.take() == ["long:1"]
        assert member.ask("accept") == "long"
        becomes([], lambda: records(node, library))
        assert records(node, f"dlq.{library}") == ["hard"]


def groups_on_an_ordinary_topic_each_get_all_and_delete_nothing(client: Confluent, node: Node | Cluster) -> None:
    client.create("news", 3)
    for partition in range(3):
        client.produce("news", [(None, b"%d" % number, []) for number in range(partition, 90, 3)], partition)
    admin = client.kafka.admin
    earliest = admin.ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=admin.AlterConfigOpType.SET)
    for library in COMMANDS:
        group = admin.ConfigResource("group", f"{library} readers", incremental_configs=[earliest])
        client.admin.incremental_alter_configs([group])[group].result(PATIENCE_SECONDS)
        member, done = Sharer(library, node, group.name, "news"), []
        while len(done) < 90:
            member.take()
            done += member.ask("accept").split()
        assert sorted(map(int, done)) == list(range(90))
    assert len(records(node, "news")) == 90


def groups_start_at_every_offset_of_a_compacted_partition(client: Confluent, node: Node | Cluster) -> None:
    """A group's start offset must reach the end, although the members acknowledge only the records that exist."""
    _, end, expected = create_for_every_offset(node, "gaps")
    tombstone = LAYOUT.replace(" ", "").index("t")
    values = sorted(f"{partition}/{offset}" for partition, offset in expected if offset != tombstone)
    for library in COMMANDS:
        group = f"{library} gap readers"
        offsets = Lines([*COMMANDS["java"][:-1], "ShareOffsets", group, "gaps"], node.kafka)
        offsets.ask("set", *range(end))
        member = Sharer(library, node, group, "gaps")
        taken: list[str] = []
        while len(taken) < len(expected):
            taken += member.take()
            member.ask("accept")
        assert len(taken) == len(expected) and all(one.endswith(":1") for one in taken), taken
        assert sorted(one.rpartition("/")[0] for one in taken if "/" in one) == values
        becomes([str(end)] * end, lambda offsets=offsets: offsets.ask("get").split())


def three_kinds_of_workers_lose_nothing_and_settle_nothing_twice_over_kills(client: Confluent, node: Node | Cluster) -> None:
    """Beside the two, `flumen queue consume`. It prints a record before it accepts it, and says nothing of the answer."""
    client.create("jobs", 3, QUEUE | {"queue.deliveries.max": "100", "queue.lock.ms": "10000"})
    seen: dict[str, list[str]] = {name: [] for name in [*COMMANDS, "native"]}
    settled: list[str] = []
    fed, over = threading.Event(), threading.Event()

    def feed() -> set[str]:
        numbers = itertools.takewhile(lambda _: not fed.wait(0.001), itertools.count())
        keyed = ((b"%d" % number, b"%d" % number, []) for number in numbers)
        return set(map(str, range(len(client.produce("jobs", keyed, -1, idempotent=True)))))

    def share(library: str) -> None:
        member = Sharer(library, node, "jobs", "jobs")
        while not over.is_set():
            if taken := member.ask("take").split():
                seen[library] += [one.split(":")[0] for one in taken]
                settled.extend(member.ask("accept").split())

    def work() -> None:
        while not over.is_set():
            take = [FLUMEN, "queue", "consume", "jobs", "--count", "50", "--idle", "1", "--server", node.native]
            gone = set(settled)
            taken = subprocess.run(take, capture_output=True, text=True).stdout.split()
            assert gone.isdisjoint(taken), f"{gone.intersection(taken)} came again"
            seen["native"] += taken
            time.sleep(0.05)

    def all_work() -> None:
        before = {name: len(values) for name, values in seen.items()}
        assert soon(lambda: all(len(seen[name]) > count + 200 for name, count in before.items())), f"some stay at {before}"

    with ThreadPoolExecutor(4) as threads:
        feeding, working = threads.submit(feed), [threads.submit(work), *(threads.submit(share, one) for one in COMMANDS)]
        try:
            for kill in lambda: node.restart_leader("jobs"), node.restart_coordinator, fed.set:
                all_work()
                kill()
            acked = feeding.result()
            becomes([], lambda: records(node, "jobs"))
        finally:
            fed.set()
            over.set()
    for one in working:
        one.result()
    assert set().union(*seen.values()) == acked
    assert not (twice := [value for value, times in Counter(settled).items() if times > 1]), twice


def keys_stay_in_order_and_no_job_is_early_over_a_kill(client: Confluent, node: Node | Cluster) -> None:
    for library in COMMANDS:
        queue, done, retried = f"ordered-{library}", [], set()
        client.create(queue, 1, QUEUE | {"queue.order": "key", "queue.schedule.enable": "true"})
        member, due = Sharer(library, node, queue, queue), time.time() + 8
        jobs = [(key.encode(), f"{key}{step}".encode(), []) for key in "abc" for step in range(3)]
        jobs[1][2].append(("flumen-due-ms", b"%d" % (due * 1000 + 1)))
        client.produce(queue, jobs[:5])
        client.produce(queue, jobs[5:], codec="zstd")
        node.restart_leader(queue)
        while len(set(done)) < len(jobs):
            taken = [one.split(":")[0] for one in member.take()]
            assert all(one[1] == "0" or f"{one[0]}{int(one[1]) - 1}" in done for one in taken), (taken, done)
            assert "a1" not in taken or time.time() >= due
            if retried.issuperset(taken):
                member.ask("accept")
                done += taken
            else:
                member.ask("release")
                retried.update(taken)


def parallel_commands_continue_beside_an_offline_partition(client, node):
    node.flumen("topic", "create", "sole", "--queue", "--partitions=2", "--replicas=1", "--set=queue.order=key")
    node.flumen("produce", "sole", "-p0", "-kk", given="offline")
    node.flumen("produce", "sole", "-p1", "-kk", given="\n".join("123456789"))
    first, second = (one["leader"] for one in json.loads(node.flumen("topic", "describe", "sole", "--json"))["partitions"])
    assert first != second
    command = [FLUMEN, "queue", "consume", "sole", "--server", node.native, "--parallel=2", "--exec"]
    command.append("touch $(cat); until sleep 0.1; [ -e finish ]; do :; done")
    with tempfile.TemporaryDirectory() as started, subprocess.Popen(command, cwd=started) as worker:

        def finish():
            os.mkdir(f"{started}/finish")
            assert soon(lambda: "9" in os.listdir(started), 20), "the worker waits for the offline partition"

        try:
            assert soon(lambda: len(os.listdir(started)) == 2)
            node.nodes[first - 1].restart(finish)
        finally:
            worker.kill()


SCENARIOS = [
    keys_stay_in_order_and_no_job_is_early_over_a_kill,
    what_is_released_comes_again_and_what_is_rejected_is_a_dead_letter,
    groups_on_an_ordinary_topic_each_get_all_and_delete_nothing,
    three_kinds_of_workers_lose_nothing_and_settle_nothing_twice_over_kills,
]
AMONG_SEVERAL = [groups_start_at_every_offset_of_a_compacted_partition, parallel_commands_continue_beside_an_offline_partition]
