"""Kafka Connect in distributed mode copies a file through a topic into another file."""

from collections.abc import Iterable
from pathlib import Path

from applications import NODE_SETTINGS, killed, leader_of, scratch_directory, with_failure
from compaction import compact, describe, stored
from connect.worker import Worker
from faces import Confluent
from node import Cluster

# The default retention is seconds here instead of a week. The worker's topics must not be subject to it.
CLUSTER_SETTINGS = [*NODE_SETTINGS, "topic.retention.ms=2s", "topic.segment.ms=1s"]
INTERNAL_TOPICS = ["connect-configs", "connect-offsets", "connect-status"]


class Pipeline:
    """The two files and the configurations of their connectors."""

    def __init__(self, directory: Path) -> None:
        self.input, self.output = directory / "input", directory / "output"
        self.input.touch()
        self.output.touch()
        self.source = {"name": "source", "connector.class": "FileStreamSource", "file": str(self.input), "topic": "lines"}
        creation = {"replication.factor": "3", "partitions": "1", "retention.ms": "-1", "segment.ms": "3600000"}
        self.source |= {f"topic.creation.default.{key}": value for key, value in creation.items()}
        self.sink = {"name": "sink", "connector.class": "FileStreamSink", "file": str(self.output), "topics": "lines"}

    def copy(self, worker: Worker, numbers: Iterable[int]) -> None:
        """Appends lines, and waits until they are copied, at least once and in order, and the source offset is stored."""
        with self.input.open("a", buffering=1) as file:
            for number in numbers:
                file.write(f"line {number}\n")
        lines = self.input.read_text().splitlines()
        worker.wait_for(lines, lambda: list(dict.fromkeys(self.output.read_text().splitlines())))
        worker.wait_for([{"position": self.input.stat().st_size}], lambda: worker.offsets("source"))


def connectors_and_offsets_outlive_retention_compaction_and_a_killed_node(client: Confluent, cluster: Cluster) -> None:
    with scratch_directory() as directory, Worker(cluster, directory) as first:
        pipeline = Pipeline(directory)
        first.configure("source", pipeline.source | {"batch.size": "10"})
        first.configure("source", pipeline.source)
        first.configure("obsolete", pipeline.sink | {"name": "obsolete", "file": str(directory / "obsolete")})
        first.request("DELETE", "/connectors/obsolete")
        first.configure("sink", pipeline.sink)
        pipeline.copy(first, range(100))
        pipeline.copy(first, with_failure(range(100, 2000), cluster.restart_coordinator))

        # This record is newer than the configurations, so retention would have deleted them first.
        client.produce("expiring", [(None, b"record", [])])
        first.wait_for(1, lambda: describe(cluster, "expiring")["partitions"][0]["log_start"])
        compact(cluster, *INTERNAL_TOPICS)
        copied = len(stored(cluster, "lines"))

        # The second worker knows only what it reads from the compacted topics, and from a replica that was a follower.
        with killed(cluster, leader_of(cluster, "connect-configs"), "connect-configs"), Worker(cluster, directory) as second:
            second.wait_for(["sink", "source"], lambda: sorted(second.request("GET", "/connectors")))
            first.stop()
            for config in pipeline.source, pipeline.sink:
                second.wait_until_running(config["name"])
                assert second.request("GET", f"/connectors/{config['name']}/config") == config
            pipeline.copy(second, range(2000, 2100))
            resumed = [record.value for record in stored(cluster, "lines")[copied:]]
            assert resumed == [f"line {number}" for number in range(2000, 2100)], "the source did not resume at its offset"


SCENARIOS = [connectors_and_offsets_outlive_retention_compaction_and_a_killed_node]
