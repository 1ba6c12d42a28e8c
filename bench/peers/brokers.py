"""The clusters that are held against each other, of one broker or several: each broker in a directory of its own, on free
ports of this machine."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

KAFKA_VERSION, NATS_VERSION = "4.4.0", "2.15.4"
HERE = os.path.dirname(os.path.realpath(__file__))
ROOT = os.path.dirname(os.path.dirname(HERE))
TARGET = os.environ.get("CARGO_TARGET_DIR", f"{ROOT}/target")
PATIENCE_SECONDS = 60
# Kafka needs 20 s of CPU time to start, and may have only a part of one CPU.
START_SECONDS_MAX = 180
# 16 bytes in base64, as Kafka wants them.
CLUSTER = "flumen-peers-00000000A"

# What `kafka-server-start.sh` gives the JVM.
JVM = "-Xms1G -Xmx1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"
JVM += " -XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true -Dorg.slf4j.simpleLogger.defaultLogLevel=warn"

# Nodes that are broker and controller, with Kafka's defaults but for what so few nodes need. Groups begin at once, and
# deleted topics leave the disk soon.
KAFKA = """
process.roles=broker,controller
node.id={number}
controller.quorum.voters={voters}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
log.dirs={directory}/data
min.insync.replicas={majority}
offsets.topic.replication.factor={replicas}
transaction.state.log.replication.factor={replicas}
transaction.state.log.min.isr={majority}
group.initial.rebalance.delay.ms=0
log.segment.delete.delay.ms=1000
"""


class Brokers:
    """Processes that together serve Kafka's clients at `address`, which names them all."""

    address: str

    def __init__(self):
        self.processes = []
        self.load_environment: dict[str, str] = {}

    def cpu_seconds(self):
        """Processor time of all their threads so far, in user and kernel."""
        ticks = 0
        for process in self.processes:
            with open(f"/proc/{process.pid}/stat") as stat:
                ticks += sum(map(int, stat.read().rpartition(")")[2].split()[11:13]))
        return ticks / os.sysconf("SC_CLK_TCK")

    def kill_for(self, seconds: float) -> None:
        """kill -9 for the last of them, and a new start after that time."""
        killed = self.processes[-1]
        killed.kill()
        time.sleep(seconds)
        self.processes[-1] = subprocess.Popen(killed.args, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        killed.wait()

    def stop(self):
        for process in self.processes:
            process.send_signal(signal.SIGTERM)
        for process in self.processes:
            try:
                process.wait(PATIENCE_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


class Kafka(Brokers):
    java_options: tuple[str, ...] = ()

    def start(self, jars, directory, nodes, settings=()):
        free = free_ports(3 * nodes)
        ports, controllers, internals = free[:nodes], free[nodes : 2 * nodes], free[2 * nodes :]
        self.internal_address = f"127.0.0.1:{internals[0]}"
        self.address = ",".join(f"127.0.0.1:{port}" for port in ports)
        voters = ",".join(f"{number}@127.0.0.1:{port}" for number, port in enumerate(controllers, 1))
        java, outputs = ["java", *JVM.split(), *self.java_options, "-cp", f"{jars}/*"], []
        for number, (port, controller) in enumerate(zip(ports, controllers), 1):
            own = f"{directory}/{number}"
            os.makedirs(own, exist_ok=True)
            file = f"{own}/server.properties"
            with open(file, "w") as properties:
                about = {"number": number, "voters": voters, "port": port, "controller": controller}
                about |= {"directory": own, "replicas": nodes, "majority": nodes // 2 + 1}
                about |= {"internal": internals[number - 1]}
                properties.write(KAFKA.format(**about))
                properties.writelines(f"{line.format(**about)}\n" for line in settings)
            with open(f"{own}/output", "w") as output:
                told = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
                format = ["kafka.tools.StorageTool", "format", "--config", file, "--cluster-id", CLUSTER]
                subprocess.run([*java, *format], check=True, **told)
                self.processes.append(subprocess.Popen([*java, "kafka.Kafka", file], **told))
                outputs.append(output.name)
        self.outputs = outputs
        # They need each other before they serve.
        for process, port, output in zip(self.processes, ports, outputs):
            wait_for(process, port, output)


class Flumen(Brokers):
    log_level = "warn"

    def first_cpu(self) -> int:
        """The CPU of the first node's first core: a node's only partition lies there."""
        threads = Path(f"/proc/{self.processes[0].pid}/task").iterdir()
        core = next(thread for thread in threads if (thread / "comm").read_text() == "core-0\n")
        return min(os.sched_getaffinity(int(core.name)))

    def start(self, binary, directory, nodes, settings=(), flags=()):
        free = free_ports(2 * nodes)
        peers, kafkas = free[:nodes], free[nodes:]
        form = ",".join(f"{number}=127.0.0.1:{port}" for number, port in enumerate(peers, 1))
        for number, peer in enumerate(peers, 1):
            command = [binary, "start", "--data", f"{directory}/{number}", "--log-level", self.log_level, *flags]
            command += ["--native", "127.0.0.1:0", "--kafka", f"127.0.0.1:{kafkas[number - 1]}"]
            if nodes > 1:
                # Idle cores that spin would take the processors from the other nodes.
                command += ["--peer", f"127.0.0.1:{peer}", "--initial-cluster", form, "--set", "spin_us=0"]
            command += [word for setting in settings for word in ("--set", setting)]
            told = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "text": True}
            self.processes.append(subprocess.Popen(command, **told))
        addresses = []
        self.http_ports = []
        for process in self.processes:
            ready = process.stdout.readline()
            found = re.match(r"ready native=(\S+) .*kafka=(\S+) .*host=(\S+)", ready)
            if not found:
                raise SystemExit(f"flumen did not start: {ready}")
            addresses.append(found[2])
            self.http_ports += map(int, re.findall(r" http=\S+:(\d+)", ready))
            self.native, self.host = found[1], found[3]
        self.address = ",".join(addresses)


class Nats(Brokers):
    """One server with JetStream; with `syncs` its file store is synced before each ack."""

    def start(self, binary: str, directory: str, syncs: bool) -> None:
        [port] = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        os.makedirs(directory)
        with open(f"{directory}/conf", "w") as conf:
            sync = ", sync_interval: always" if syncs else ""
            conf.write(f'listen: "{self.address}"\njetstream {{ store_dir: "{directory}"{sync} }}\n')
        with open(f"{directory}/output", "w") as output:
            self.processes.append(subprocess.Popen([binary, "--config", conf.name], stdout=output, stderr=output))
        wait_for(self.processes[0], port, output.name)


class Bare(Brokers):
    """No broker: the least that answers a Kafka client, with a durable write before each ack."""

    def start(self, binary: str, directory: str) -> None:
        [port] = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        os.makedirs(directory)
        with open(f"{directory}/output", "w") as output:
            self.processes.append(subprocess.Popen([binary, str(port), f"{directory}/file"], stdout=output, stderr=output))
        wait_for(self.processes[0], port, output.name)

    @contextlib.contextmanager
    def pinned(self) -> Iterator[int]:
        """Holds it on one CPU, as a core is held, and gives that: the one of a node's first core by default."""
        pid, allowed = self.processes[0].pid, os.sched_getaffinity(0)
        os.sched_setaffinity(pid, {min(allowed)})
        try:
            yield min(allowed)
        finally:
            os.sched_setaffinity(pid, allowed)


def compiled(name: str, *libraries: str) -> str:
    """The path of a program in C of this folder, once it is built."""
    program = f"{TARGET}/peers/{name}"
    if subprocess.call(["cc", "-O2", "-o", program, f"{HERE}/{name}.c", *libraries]):
        raise SystemExit("this needs a C compiler and librdkafka's headers: apt-get install gcc librdkafka-dev")
    return program


def kafka_jars(version: str = KAFKA_VERSION) -> str:
    """The folder with Kafka's broker, which is fetched once."""
    jars = f"{TARGET}/peers/kafka-{version}"
    if not os.path.exists(jars):
        maven = ["mvn", "--quiet", "--file", f"{HERE}/pom.xml", f"-Dkafka={version}"]
        subprocess.run([*maven, "dependency:copy-dependencies", f"-DoutputDirectory={jars}"], check=True)
    return jars


def nats_server() -> str:
    """The path of NATS' server, once Go has built it."""
    install = ["go", "install", f"github.com/nats-io/nats-server/v2@v{NATS_VERSION}"]
    subprocess.run(install, check=True, env=os.environ | {"GOBIN": f"{TARGET}/peers"})
    return f"{TARGET}/peers/nats-server"


def go_load() -> str:
    """The path of the load in Go, once it is built."""
    subprocess.run(["go", "build", "-C", f"{HERE}/workers", "-o", f"{TARGET}/peers/workers", "."], check=True)
    return f"{TARGET}/peers/workers"


def built(program: str, *what: str) -> str:
    """The path of a program of ours, once cargo has built it."""
    subprocess.run(["cargo", "build", "--profile=packaged", "--manifest-path", f"{ROOT}/Cargo.toml", *what], check=True)
    return f"{TARGET}/packaged/{program}"


def wait_for(process, port, output):
    """Waits until a process listens."""
    until = time.monotonic() + START_SECONDS_MAX
    while socket.socket().connect_ex(("127.0.0.1", port)):
        if process.poll() is not None or time.monotonic() > until:
            with open(output) as said:
                raise SystemExit(f"a broker did not start: {said.read()[-2000:]}")
        time.sleep(0.1)


def free_ports(count):
    """Ports that were free a moment ago: Kafka has to know its own before it starts."""
    sockets = [socket.socket() for _ in range(count)]
    for one in sockets:
        one.bind(("127.0.0.1", 0))
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports
