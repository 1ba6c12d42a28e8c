"""Helpers for the Java applications that run against three nodes: their processes, and the failure of a node."""

import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Self, TypeVar

import told
from lines import PATIENCE_SECONDS
from node import Cluster, Node, soon

CLIENTS = Path(os.environ["CLIENTS"])
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx384m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
# Idle cores that spin would take the processors from the applications.
NODE_SETTINGS = ["spin_us=0"]
LOG_TAIL_CHARACTERS = 6000

Item = TypeVar("Item")


@contextmanager
def scratch_directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="flumen-application-") as directory:
        yield Path(directory)


class Application:
    """A JVM whose argument is a properties file: the example, followed by the values of this run, which take precedence."""

    def __init__(self, jars: str, main: str, example: Path, overrides: Mapping[str, object], directory: Path) -> None:
        own = Path(tempfile.mkdtemp(dir=directory))
        properties, self.log = own / example.name, own / "log"
        properties.write_text(example.read_text() + "".join(f"{key}={value}\n" for key, value in overrides.items()))
        class_path = f"{CLIENTS / jars}:{CLIENTS / jars}/*"
        command = ["java", *JVM_OPTIONS, f"-Djava.io.tmpdir={own}", "-cp", class_path, main, str(properties)]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def wait_for(self, expected: Item, read: Callable[[], Item]) -> None:
        """Reads until the value is the expected one. Fails at once if the application exits."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (found := read()) != expected:
            assert self.process.poll() is None, f"the application exited with {self.process.returncode}"
            assert time.monotonic() < deadline, f"expected {str(expected)[-400:]}, but found {str(found)[-400:]}"
            time.sleep(0.5)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(PATIENCE_SECONDS)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        if failure:
            print(self.log.read_text()[-LOG_TAIL_CHARACTERS:], flush=True)


def leader_of(cluster: Cluster, topic: str) -> Node:
    """The leader of the topic's first partition. All nodes must be online."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (address := told.leader(cluster.nodes[0].kafka, topic)[0]):
        assert time.monotonic() < deadline, f"{topic} has no leader"
        time.sleep(0.05)
    return next(node for node in cluster.nodes if node.kafka == address)


@contextmanager
def killed(cluster: Cluster, node: Node, topic: str) -> Iterator[None]:
    """Kills the node, waits until another one leads the topic's first partition, and restarts the node after the block."""
    other = next(one for one in cluster.nodes if one is not node)
    node.process.kill()
    node.process.wait()
    try:
        assert soon(lambda: told.leader(other.kafka, topic)[0] not in (None, node.kafka)), f"{topic} has no new leader"
        yield
    finally:
        node.launch()
        node.wait_ready()


def with_failure(items: Iterable[Item], failure: Callable[[], None]) -> Iterator[Item]:
    """Yields the items. The failure begins after a quarter of them, and they slow down so that the last quarter follows it."""
    items = list(items)
    with ThreadPoolExecutor(1) as thread:
        yield from items[: len(items) // 4]
        failing = thread.submit(failure)
        for item in items[len(items) // 4 : len(items) * 3 // 4]:
            if not failing.done():
                time.sleep(0.01)
            yield item
        failing.result()
    yield from items[len(items) * 3 // 4 :]
