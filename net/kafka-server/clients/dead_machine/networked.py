"""Three nodes, each in its own network namespace on a bridge, whose links a scenario can cut. The calling process must
have a private network namespace itself, as `unshare --net` gives it."""

import contextlib
import os
import subprocess
from pathlib import Path

from node import FLUMEN, Cluster, Node, soon

HOSTS = ["10.77.0.1", "10.77.0.2", "10.77.0.3"]


def ip(arguments, inside=()):
    subprocess.run([*inside, "ip", *arguments.split()], check=True)


class NetworkedNode(Node):
    def __init__(self, host, settings):
        self.host, self.link = host, f"to-{HOSTS.index(host)}"
        self.namespace = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        assert soon(lambda: os.readlink(f"/proc/{self.namespace.pid}/ns/net") != os.readlink("/proc/self/ns/net"))
        self.inside = ["nsenter", f"--target={self.namespace.pid}", "--net"]
        ip(f"link add {self.link} type veth peer name eth0 netns {self.namespace.pid}")
        ip(f"link set {self.link} master br0 up")
        for arguments in "link set lo up", f"addr add {host}/24 dev eth0", "link set eth0 up":
            ip(arguments, self.inside)
        form = ",".join(f"{number}={one}:9700" for number, one in enumerate(HOSTS, 1))
        super().__init__(f"{host}:9092", f"peer={host}:9700", f"initial_cluster={form}", *settings, native=f"{host}:9644", waits=False)

    def launch(self):
        secret = Path(self.directory.name, "secret")
        secret.touch(0o600)
        secret.write_text("the secret of a private test network")
        command = [*self.inside, FLUMEN, "start", "--insecure", f"--peer-secret-file={secret}", f"--data={self.directory.name}/data"]
        command += [f"--native={self.native}", f"--kafka={self.kafka}", *self.settings, "--log-level=error"]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)

    @contextlib.contextmanager
    def without_link(self):
        ip(f"link set {self.link} down")
        yield
        ip(f"link set {self.link} up")

    @contextlib.contextmanager
    def without_peers(self):
        """Clients still reach the node."""
        peers = [host for host in HOSTS if host != self.host]
        for peer in peers:
            ip(f"route add blackhole {peer}", self.inside)
        yield
        for peer in peers:
            ip(f"route del blackhole {peer}", self.inside)


class NetworkedCluster(Cluster):
    def __init__(self, *settings):
        for arguments in "link set lo up", "link add br0 type bridge", "addr add 10.77.0.100/24 dev br0", "link set br0 up":
            ip(arguments)
        self.nodes = [NetworkedNode(host, settings) for host in HOSTS]
        for node in self.nodes:
            node.wait_ready()
        self.kafka = ",".join(node.kafka for node in self.nodes)
