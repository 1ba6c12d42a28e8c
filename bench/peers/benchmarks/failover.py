"""The slowest ack that Java and librdkafka producers get when one of three brokers fails or restarts.

  restart   SIGTERM and a new start, until its leaders have had time to return
  kill      SIGKILL
  freeze    SIGSTOP, which looks like a dead machine: its connections stay open

Each client runs with its defaults, and with short timeouts; librdkafka also with idempotence. It sends 60 records a second to
6 partitions, open loop with acks=all.
Each fault gets new brokers, and the rounds rotate the faulty one. A latency of --frozen seconds means that the
client recovered only when the broker did.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a JDK, Maven, librdkafka and the whole machine."""

import argparse
import contextlib
import functools
import itertools
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from background import sampling
from brokers import KAFKA_VERSION, Brokers
from lineup import clients, cluster, parse
from parts import RECORD_BYTES, Figures
from rounds import measure
from table import CACHED, FLUMEN, Figure, Results, text

NODES, PARTITIONS, RATE, RETURN_SECONDS = 3, 6, 60, 20
# Longer than Kafka's controller waits for a broker, 9 s.
DEAD_SECONDS = 14
FAULTS = ["restart", "kill", "freeze"]
SHORT_TIMEOUTS = {
    "Java": "request.timeout.ms=3000 socket.connection.setup.timeout.ms=3000",
    "librdkafka": "request.timeout.ms=2000 socket.timeout.ms=3000 socket.connection.setup.timeout.ms=3000",
}


def inject(fault: str, brokers: Brokers, number: int, frozen_seconds: int) -> None:
    process = brokers.processes[number]
    if fault == "restart":
        process.terminate()
        process.wait()
        brokers.processes[number] = subprocess.Popen(process.args, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        time.sleep(RETURN_SECONDS)
    elif fault == "kill":
        process.kill()
        time.sleep(DEAD_SECONDS)
    else:
        process.send_signal(signal.SIGSTOP)
        try:
            time.sleep(frozen_seconds)
        finally:
            process.send_signal(signal.SIGCONT)


def run(name: str, fault: str, faulty: Iterator[int], options: argparse.Namespace) -> Figures:
    with cluster(name, NODES, options) as (load, data):
        load("create", "orders", PARTITIONS, NODES)
        with contextlib.ExitStack() as probes:
            samples = {}
            for client, program in clients(options).items():
                variants = {client: "", f"{client} with short timeouts": SHORT_TIMEOUTS[client]}
                if client == "librdkafka":
                    variants["librdkafka with idempotence"] = "enable.idempotence=true"
                for label, settings in variants.items():
                    Path(data, label).write_text("\n".join(["log_level=0", *settings.split()]))
                    command = ["env", f"LOAD_SETTINGS={data}/{label}", *program, load.broker.address]
                    samples[label] = probes.enter_context(sampling(*command, "probe", "orders", PARTITIONS, RECORD_BYTES, RATE))
            time.sleep(options.warm_up)
            start = time.monotonic()
            inject(fault, load.broker, next(faulty), options.frozen)
    for label, acks in samples.items():
        yield Figure(f"{fault}, {label}, ms"), max(latency for due, latency in acks if due + latency / 1000 >= start)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--frozen", type=int, default=70, metavar="SECONDS", help="how long a broker stays frozen (70)")
    parser.add_argument("--rounds", type=int, default=5, help="(5)")
    options = parse(parser, ["flumen", "kafka"], [NODES])
    if options.nodes != [NODES]:
        parser.error("this takes three nodes")
    results: Results = {}
    for fault in options.only:
        turns = {name: functools.partial(run, name, fault, itertools.cycle(range(NODES)), options) for name in options.brokers}
        measure(results, turns, options.rounds)
    ratios = {"Flumen ÷ Kafka": (FLUMEN, CACHED)} if {FLUMEN, CACHED} <= set(options.brokers) else {}
    versions = f"Kafka and its client {KAFKA_VERSION}; {subprocess.check_output([options.load], text=True).strip()}"
    print(f"{text(results, options.brokers, ratios)}\nmedian (minimum–maximum) of the rounds; {versions}; {os.cpu_count()} CPUs")
