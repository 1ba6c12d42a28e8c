"""Secured nodes, and their users."""

import json
import subprocess
import tempfile
from pathlib import Path

from node import FLUMEN, HOST, Cluster, Node, soon


class SecurityFiles:
    """The directory of `flumen security init`. All nodes share one host, and so one folder."""

    def __init__(self) -> None:
        self._directory = tempfile.TemporaryDirectory(prefix="flumen-security-")
        self.path = Path(self._directory.name)
        self.admin = self.path / "admin"
        self.setting = f"security={self.path / HOST}"
        run_flumen("security", "init", self.path, "--hosts", HOST)


class Secured:
    """Running nodes that enforce security. Subcommands run as the super user."""

    def __init__(self, files: SecurityFiles, servers: Node | Cluster) -> None:
        self.files, self.servers, self.kafka = files, servers, servers.kafka

    def flumen(self, *arguments: str | Path, given: str = "") -> str:
        return run_flumen(*arguments, "--server", self.servers.native, "--credentials", self.files.admin, given=given)

    def describe(self, kind: str, name: str) -> dict:
        return json.loads(self.flumen(kind, "describe", name, "--json"))

    def add_user(self, name: str, *options: str | Path) -> Path:
        """Creates a topic and a user of the same name, who may only produce and consume it. Returns the user's folder."""
        self.flumen("topic", "create", name, "--partitions", "1")
        self.flumen("user", "add", name, "--produce", name, "--consume", name, "--group", "*", *options)
        return self.files.path / name

    def add_certificate(self, name: str) -> Path:
        """Like `add_user`, with a client certificate."""
        run_flumen("security", "cert", self.files.path, "--client", name)
        self.add_topic(name, f"CN={name}")
        return self.files.path / name

    def add_topic(self, topic: str, user: str) -> None:
        self.flumen("topic", "create", topic, "--partitions", "1")
        self.flumen("acl", "add", "--user", user, "--produce", topic, "--consume", topic, "--group", "*")

    def leader(self, topic: str) -> Node:
        def leader_id() -> int | None:
            return self.describe("topic", topic)["partitions"][0]["leader"]

        assert soon(leader_id), f"{topic} has no leader"
        return self.servers.nodes[leader_id() - 1]


def run_flumen(*arguments: str | Path, given: str = "") -> str:
    return subprocess.run([FLUMEN, *arguments], input=given, text=True, check=True, stdout=subprocess.PIPE).stdout


def read_properties(path: Path) -> dict[str, str]:
    """Reads generated settings. Of Java's escapes, only that of a line break is supported."""
    lines = [line for line in path.read_text().splitlines() if not line.startswith("#")]
    return {key: value.replace("\\n", "\n") for key, value in (line.split("=", 1) for line in lines)}
