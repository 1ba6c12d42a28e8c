"""Exactly-once pipelines, while the application, the leader of its output and the coordinator are killed in turn."""

import json
import os
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path

from applications import NODE_SETTINGS, Application, scratch_directory
from compaction import stored
from connect.worker import Worker
from faces import Confluent
from node import Cluster
from programs import becomes
from spark.scenarios import HOME, SETTINGS

CLUSTER_SETTINGS = NODE_SETTINGS
HERE = Path(__file__).parent
ROUNDS, PARTITIONS, KEYS, FEED_SECONDS = 3, 3, 10, 0.1


class Pipeline:
    """The topics NAME-in and NAME-out. The input has the numbers from 0 on, with aborted ones in between."""

    def __init__(self, client: Confluent, cluster: Cluster, name: str) -> None:
        self.cluster, self.name, self.count = cluster, name, 0
        for topic in f"{name}-in", f"{name}-out":
            client.create(topic, PARTITIONS)
        self.producer = client.kafka.Producer(client.settings | {"transactional.id": f"input-{name}", "log_level": 0})
        self.producer.init_transactions()

    def write(self, numbers: range) -> None:
        for commits in False, True:
            self.producer.begin_transaction()
            for number in numbers:
                self.producer.produce(f"{self.name}-in", str(number if commits else -1), str(number % KEYS))
            self.producer.flush()
            (self.producer.commit_transaction if commits else self.producer.abort_transaction)()

    def feed(self, done: threading.Event) -> None:
        while not done.wait(FEED_SECONDS):
            self.write(range(self.count, self.count + KEYS))
            self.count += KEYS

    def expected(self) -> list[int]:
        return list(range(self.count))

    def output(self) -> list[int]:
        return sorted(int(record.value or "") for record in stored(self.cluster, f"{self.name}-out"))

    def wait_for_progress(self) -> None:
        count = self.count
        becomes(True, lambda: len(self.output()) > count)

    def survives(self, start: Callable[[], AbstractContextManager[object]]) -> None:
        """The application is killed at the end of each `with` block."""
        done = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            feeding = thread.submit(self.feed, done)
            try:
                for _ in range(ROUNDS):
                    with start():
                        self.wait_for_progress()
                        self.cluster.restart_leader(f"{self.name}-out")
                        self.wait_for_progress()
                        self.cluster.restart_coordinator()
                        self.wait_for_progress()
                with start():
                    self.wait_for_progress()
                    done.set()
                    feeding.result()
                    becomes(self.expected(), self.output)
            finally:
                done.set()
                feeding.result()


def application(cluster: Cluster, jars: str, main: str, directory: Path, overrides: dict[str, object]) -> Application:
    return Application(jars, main, HERE / "client.properties", {"bootstrap.servers": cluster.kafka} | overrides, directory)


def streams_computes_exact_sums(client: Confluent, cluster: Cluster) -> None:
    class Sums(Pipeline):
        def expected(self) -> list[int]:
            return sorted(sum(range(number % KEYS, number + 1, KEYS)) for number in range(self.count))

    with scratch_directory() as directory:
        start = partial(application, cluster, "streams", "Sums", directory, {"state.dir": directory / "state"})
        Sums(client, cluster, "streams").survives(start)


def flink_resumes_its_transactions_from_checkpoints(client: Confluent, cluster: Cluster) -> None:
    def start(directory: Path, naming: str) -> Application:
        overrides: dict[str, object] = {"naming": naming, "execution.checkpointing.dir": directory.as_uri()}
        if checkpoints := [path.parent for path in directory.glob("*/chk-*/_metadata")]:
            overrides["execution.state-recovery.path"] = max(checkpoints, key=lambda path: int(path.name[4:])).as_uri()
        return application(cluster, "flink", "Copy", directory, overrides)

    for naming in "INCREMENTING", "POOLING":
        with scratch_directory() as directory:
            Pipeline(client, cluster, naming).survives(partial(start, directory, naming))


def connect_writes_each_line_of_its_source_once(client: Confluent, cluster: Cluster) -> None:
    class Lines(Pipeline):
        def write(self, numbers: range) -> None:
            with (directory / "input").open("a") as file:
                file.writelines(f"{number}\n" for number in numbers)

    @contextmanager
    def start() -> Iterator[None]:
        source = {"connector.class": "FileStreamSource", "file": str(directory / "input"), "topic": "connect-out"}
        with Worker(cluster, directory, settings={"exactly.once.source.support": "enabled"}) as worker:
            if not worker.request("GET", "/connectors"):
                worker.configure("source", source | {"exactly.once.support": "required"})
            yield

    with scratch_directory() as directory:
        Lines(client, cluster, "connect").survives(start)


def spring_copies_each_record_once(client: Confluent, cluster: Cluster) -> None:
    with scratch_directory() as directory:
        Pipeline(client, cluster, "spring").survives(partial(application, cluster, "spring", "Copy", directory, {}))


def spark_reads_only_committed_records(client: Confluent, cluster: Cluster) -> None:
    class AtLeastOnce(Pipeline):
        """Spark's Kafka sink has no transactions."""

        def output(self) -> list[int]:
            return sorted(set(super().output()))

    @contextmanager
    def start() -> Iterator[None]:
        job, options = HERE.parent / "security", directory / "options.json"
        options.write_text(json.dumps({"isolation.level": "read_committed"}))
        command: list[str | Path] = [HOME / "bin/spark-submit", *SETTINGS, f"--conf=spark.jars.ivySettings={job}/ivysettings.xml"]
        command += [job / "spark_copy.py", cluster.kafka, options, "spark-in", "spark-out", directory / "checkpoints"]
        with subprocess.Popen(command, start_new_session=True) as process:
            try:
                yield
            finally:
                os.killpg(process.pid, signal.SIGKILL)

    with scratch_directory() as directory:
        AtLeastOnce(client, cluster, "spark").survives(start)


SCENARIOS = [
    streams_computes_exact_sums,
    flink_resumes_its_transactions_from_checkpoints,
    connect_writes_each_line_of_its_source_once,
    spring_copies_each_record_once,
    spark_reads_only_committed_records,
]
