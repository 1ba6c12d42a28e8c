"""The manual's rotations of the CA and the peer secret, with Java producers connected. Each node has its own copy of its
folder, and gets each step after the node before it."""

import json
import os
import re
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

from lines import PATIENCE_SECONDS
from node import FLUMEN, HOST, Cluster, soon
from security.secured import Secured, SecurityFiles, run_flumen

MANUAL = Path(__file__).parents[4] / "docs/reference/certificates.md"
JAVA = Path(os.environ["CLIENTS"]) / "java-4.4.0"


class Site(ExitStack):
    def __init__(self):
        super().__init__()
        self.files = SecurityFiles()
        self.secured = Secured(self.files, Cluster(self.files.setting))
        self.callback(self.secured.servers.stop)
        self.nodes, self.senders, self.acked = self.secured.servers.nodes, {}, 0

    def prepare(self):
        for node in self.nodes:
            node.settings += ["--set", f"security={self.copy_to(node)}"]
            node.restart()
        assert soon(self.is_healthy)
        self.secured.flumen("topic", "create", "load", "--partitions", "3")
        self.secured.flumen("user", "add", "password", "--produce", "load")
        run_flumen("security", "cert", self.files.path, "--client", "certificate")
        self.secured.flumen("acl", "add", "--user", "CN=certificate", "--produce", "load")
        self.restart_clients("password", "certificate")

    def copy_to(self, node):
        return shutil.copytree(self.files.path / HOST, Path(node.directory.name) / "security", dirs_exist_ok=True)

    def succeeds(self, folder, *words):
        command = [FLUMEN, *words, "--server", self.secured.servers.native, "--credentials", folder]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def is_healthy(self):
        return self.succeeds(self.files.admin, "cluster", "check")

    def loaded(self, index):
        row = json.loads(self.secured.flumen("security", "status", "--json"))["nodes"][index]
        return row["issuer"], row["trusted_cas"], row["secret_rotation"]

    def steps(self, subcommand):
        """Runs the manual's steps, and yields the name of each once all nodes have it."""
        steps = re.findall(rf"^flumen security {subcommand} DIR (\w+)", MANUAL.read_text(), re.MULTILINE)
        assert len(steps) == 3
        for step in steps:
            before = self.loaded(0)
            run_flumen("security", subcommand, self.files.path, step)
            for index, node in enumerate(self.nodes):
                self.copy_to(node)
                assert soon(lambda index=index, before=before: self.loaded(index) != before), f"{step} is not loaded"
                if index == 0:
                    # Clients and nodes that lack this step must be able to open new connections.
                    node.restart()
                assert soon(self.is_healthy), f"unhealthy during {step}"
            yield step

    def restart_clients(self, *names):
        for name in names:
            command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{JAVA}:{JAVA}/*", "Sender", self.secured.kafka]
            command.append(self.files.path / name / "java.properties")
            sender = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            self.callback(sender.kill)
            assert sender.stdout.readline() == "connected\n"
            if name in self.senders:
                self.stop_client(name)
            self.senders[name] = sender

    def stop_client(self, name):
        acked, failed = map(int, self.senders.pop(name).communicate("\n", PATIENCE_SECONDS)[0].split())
        assert acked > 0 and failed == 0, f"{failed} sends of {name} failed"
        self.acked += acked

    def assert_all_arrived(self):
        for name in list(self.senders):
            self.stop_client(name)
        assert len(self.secured.flumen("consume", "load", "--from", "start", "--to-end").split()) == self.acked


def the_ca_is_rotated_without_a_failed_send(*_):
    with Site() as site:
        site.prepare()
        old = Path(site.nodes[0].directory.name) / "old-client"
        for step in site.steps("rotate-ca"):
            if step == "begin":
                shutil.copytree(site.files.path / "certificate", old)
                site.restart_clients("password", "certificate")
            elif step == "switch":
                site.restart_clients("certificate")
            assert site.succeeds(old, "topic", "list") == (step != "finish")
        site.assert_all_arrived()


def the_peer_secret_is_rotated_without_a_failed_send(*_):
    with Site() as site:
        site.prepare()
        old = (site.files.path / "peer-secret").read_text()
        assert list(site.steps("rotate-secret"))[-1] == "finish"
        assert not any(old in path.read_text() for path in Path(site.nodes[0].directory.name).glob("security/*"))
        site.assert_all_arrived()


SCENARIOS = [the_ca_is_rotated_without_a_failed_send, the_peer_secret_is_rotated_without_a_failed_send]
