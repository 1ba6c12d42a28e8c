"""Spark reads and writes topics through its own Kafka connector, in batches and as streams. The example does what it
says, whatever is killed."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import contextmanager
from datetime import datetime
from functools import cache
from pathlib import Path
from statistics import mean

import pyspark
from pyspark.sql import SparkSession

# Spark needs half a minute of CPU time to begin. A busy machine takes long to give it.
PATIENCE_SECONDS = 300
HOME = Path(pyspark.__file__).parent
SETTINGS = ["--master=local[2]", "--driver-memory=1g", "--conf=spark.ui.enabled=false"]
SETTINGS += ["--conf=spark.log.level=ERROR", "--conf=spark.ui.showConsoleProgress=false"]
SETTINGS += [f"--packages=org.apache.spark:spark-sql-kafka-0-10_2.13:{pyspark.__version__}"]
# Spark's temporary files. PySpark starts one JVM per process, so they must outlive every node.
SCRATCH = tempfile.TemporaryDirectory(prefix="flumen-spark-", ignore_cleanup_errors=True)
SETTINGS += [f"--driver-java-options=-XX:TieredStopAtLevel=1 -Djava.io.tmpdir={SCRATCH.name}"]
os.environ |= {"SPARK_LOCAL_IP": "127.0.0.1", "SPARK_HOME": str(HOME), "PYSPARK_PYTHON": sys.executable}


@cache
def spark():
    os.environ["PYSPARK_SUBMIT_ARGS"] = shlex.join([*SETTINGS, "pyspark-shell"])
    return SparkSession.builder.getOrCreate()


def at(node):
    return {"kafka.bootstrap.servers": node.kafka}


def eventually(holds):
    until = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        assert time.monotonic() < until, "not in time"
        time.sleep(1)


def records(node, topic):
    lines = node.flumen("consume", topic, "--from", "start", "--to-end", "--format", "json").splitlines()
    return [json.loads(line) for line in lines]


def batches_go_both_ways(client, node):
    """Keys, values and headers come through Spark as they were, with every codec. The topic it writes to is new."""
    given = [
        (b"key", b"value", [("trace", b"on"), ("trace", b"again"), ("empty", b"")]),
        (None, b"no key", []),
        (b"", b"", []),
        (b"gone", None, []),
    ]
    client.create("given", 1)
    for number, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        client.produce("given", given, codec=codec)
        offset = number * len(given)
        source = spark().read.format("kafka").options(**at(node), subscribe="given", includeHeaders=True)
        rows = source.option("startingOffsets", json.dumps({"given": {0: offset}})).load()
        sink = rows.select("key", "value", "headers").write.format("kafka").options(**at(node), topic="taken")
        sink.option("kafka.compression.type", codec).save()
        assert client.read("taken", len(given), offset=offset) == given, codec


@contextmanager
def copying(node, topic, copy):
    """A stream that copies a topic, partition by partition, in small steps. It ends when it has copied all."""
    source = spark().readStream.format("kafka").options(**at(node), subscribe=topic, startingOffsets="earliest")
    rows = source.option("maxOffsetsPerTrigger", 5000).load().select("partition", "value")
    sink = rows.writeStream.format("kafka").options(**at(node), topic=copy)
    query = sink.option("checkpointLocation", f"{node.directory.name}/{copy}").start()
    try:
        yield
        query.processAllAvailable()
    finally:
        query.stop()


def write_numbers(client, topic, numbers):
    for partition in range(2):
        client.produce(topic, [(None, b"%d" % number, []) for number in numbers], partition)


def assert_numbers(node, topic, count):
    found = records(node, topic)
    for partition in range(2):
        numbers = [int(record["value"]) for record in found if record["partition"] == partition]
        assert numbers == list(range(count)), f"{len(numbers)} of {count} in partition {partition}"


def a_stopped_stream_goes_on_and_writes_each_record_once(client, node):
    client.create("stopped", 2)
    client.create("stopped-copy", 2)
    for begin in range(0, 15_000, 5000):
        write_numbers(client, "stopped", range(begin, begin + 5000))
        with copying(node, "stopped", "stopped-copy"):
            pass
    assert_numbers(node, "stopped-copy", 15_000)


def a_stream_writes_each_record_once_while_the_node_is_killed(client, node):
    """Spark itself promises that only as long as none of its tasks fails. None may fail because of this."""
    client.create("killed", 2)
    client.create("killed-copy", 2)
    write_numbers(client, "killed", range(20_000))
    with copying(node, "killed", "killed-copy"):
        eventually(lambda: records(node, "killed-copy"))
        node.restart()
        write_numbers(client, "killed", range(20_000, 25_000))
    assert_numbers(node, "killed-copy", 25_000)


@contextmanager
def example(node):
    """Runs the example as its user would; in the end it is killed."""
    program = Path(__file__).with_name("streams.py")
    command = [f"{HOME}/bin/spark-submit", *SETTINGS, program, node.kafka, f"{node.directory.name}/checkpoints"]
    process = subprocess.Popen(command, start_new_session=True)
    try:
        yield
        assert process.poll() is None, "the example ended"
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class Input:
    """What rsyslog and collectd would write, and what the example has to make of it."""

    def __init__(self, client, node):
        self.client, self.node, self.time = client, node, 1_700_000_000
        self.words, self.rates = Counter(), defaultdict(list)
        for topic in ["log", "metrics", "words", "means"]:
            client.create(topic, 1)

    def write(self, seconds):
        """A line of the log and a metric for each second."""
        lines, metrics = [], []
        for self.time in range(self.time + 1, self.time + 1 + seconds):
            lines.append(f"Dec 17 14:18:10 shop app[{self.time % 7}]: GET /orders/{self.time % 100}")
            rate = self.time % 11
            self.rates[self.time // 60 * 60].append(rate)
            metric = {"values": [rate, rate * 2], "dstypes": ["derive", "derive"], "dsnames": ["rx", "tx"]}
            metric |= {"time": self.time, "interval": 1.0, "host": "shop", "plugin": "interface"}
            metric |= {"plugin_instance": "eth0", "type": "if_octets", "type_instance": ""}
            metrics.append(json.dumps([metric]))
        self.words.update(re.findall(r"\w+", " ".join(lines).lower()))
        for topic, values in [("log", lines), ("metrics", metrics)]:
            self.client.produce(topic, [(None, value.encode(), []) for value in values])

    def is_answered(self):
        words = {record["key"]: int(record["value"]) for record in records(self.node, "words")}
        minutes = [json.loads(record["value"]) for record in records(self.node, "means")]
        means = {(one["name"], datetime.fromisoformat(one["start"]).timestamp()): one["mean"] for one in minutes}
        expected = {}
        for start, rates in self.rates.items():
            # A minute is closed when the metrics are 10 seconds past it.
            if start + 60 + 10 <= self.time:
                expected |= {("rx", start): mean(rates), ("tx", start): mean(rates) * 2}
        return words == self.words and means == expected


def the_example_answers_exactly_though_it_and_the_node_are_killed(client, node):
    given = Input(client, node)
    given.write(1000)
    with example(node):
        eventually(lambda: records(node, "words"))
        node.restart()
        given.write(1000)
        eventually(given.is_answered)
        given.write(1000)
    with example(node):
        given.write(1000)
        eventually(given.is_answered)
        # What was counted twice would show now at the latest.
        given.write(1)
        eventually(given.is_answered)


SCENARIOS = [
    batches_go_both_ways,
    a_stopped_stream_goes_on_and_writes_each_record_once,
    a_stream_writes_each_record_once_while_the_node_is_killed,
    the_example_answers_exactly_though_it_and_the_node_are_killed,
]
