"""The unpacked package, the programs that are built from it, and its nodes on a private loopback address."""

import contextlib
import json
import os
import subprocess
import tempfile
from pathlib import Path

import pytest

HERE = Path(__file__).parent
HOST = f"127.79.{os.getpid() >> 8 & 255}.{os.getpid() & 127 | 1}"
FLAGS = "-g -O1 -Wall -Wextra -Wpedantic -Wshadow -Werror -fsanitize=address,undefined -fno-sanitize-recover=all"


@pytest.fixture(scope="session")
def usr():
    """The package's /usr, with the built programs in its `build` folder."""
    with tempfile.TemporaryDirectory() as root:
        subprocess.run(["dpkg-deb", "--extract", HERE / "../../../target/debian/flumen.deb", root], check=True)
        usr = Path(root, "usr")
        os.environ.update(PKG_CONFIG_PATH=f"{usr}/lib/pkgconfig", LD_LIBRARY_PATH=f"{usr}/lib", CFLAGS=FLAGS, CXXFLAGS=FLAGS)
        script = """cmake -S share/flumen/examples -B build -DCMAKE_PREFIX_PATH="$PWD" && cmake --build build -j 2 &&
            cc -std=c23 -pthread $CFLAGS "$0" $(pkg-config --cflags --libs flumen) -o build/api"""
        subprocess.run(["sh", "-c", script, HERE / "api.c"], cwd=usr, check=True)
        yield usr


class Cluster:
    """One plaintext node, or three with TLS and logins."""

    def __init__(self, stack, usr, count):
        self.stack, self.flumen, self.count, self.nodes = stack, usr / "bin/flumen", count, {}
        self.data = stack.enter_context(tempfile.TemporaryDirectory())
        self.servers = ",".join(f"{HOST}:9{count}4{n}" for n in range(1, count + 1))
        self.settings, self.flags = ["bootstrap.servers", self.servers], ["--server", self.servers]
        if count > 1:
            self.run(f"security init {self.data}/security --hosts {HOST}")
            self.settings += ["credentials", f"{self.data}/security/admin"]
            self.flags += ["--credentials", f"{self.data}/security/admin"]
        self.start(*range(1, count + 1))

    def spawn(self, *command, **options):
        process = subprocess.Popen(map(str, command), stdout=subprocess.PIPE, bufsize=0, pipesize=4096, **options)
        self.stack.callback(self.stack.enter_context(process).kill)
        return process

    def start(self, *numbers):
        for n in numbers:
            flags = f"--data {self.data}/{n} --native {HOST}:9{self.count}4{n} --kafka {HOST}:9{self.count}9{n} --shards 2"
            flags += " --log-level error --set journal_bytes=64MiB --set spin_us=0 --set limits.disk_reserve_bytes=16MiB"
            if self.count > 1:
                flags += f" --security {self.data}/security/{HOST} --peer {HOST}:930{n} --initial-cluster "
                flags += ",".join(f"{member}={HOST}:930{member}" for member in (1, 2, 3))
            self.nodes[n] = self.spawn(self.flumen, "start", *flags.split())
        assert all(self.nodes[n].stdout.readline().startswith(b"ready") for n in numbers)

    def run(self, line, feed=""):
        return subprocess.check_output([self.flumen, *self.flags, *line.split()], input=feed, text=True, timeout=120)

    @contextlib.contextmanager
    def leader_killed(self, topic):
        leader = json.loads(self.run(f"topic describe {topic} --json"))["partitions"][0]["leader"]
        self.nodes[leader].kill()
        self.nodes[leader].wait()
        try:
            yield
        finally:
            self.start(leader)


@pytest.fixture(scope="session")
def node(usr):
    with contextlib.ExitStack() as stack:
        yield Cluster(stack, usr, 1)


@pytest.fixture
def cluster(usr):
    with contextlib.ExitStack() as stack:
        yield Cluster(stack, usr, 3)
