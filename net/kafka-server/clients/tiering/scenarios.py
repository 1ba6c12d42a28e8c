"""Three nodes with small disks write five times their size to SeaweedFS, and are then restored from it. It needs root."""

import ctypes
import json
import os
import re
import subprocess
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from urllib.request import urlopen

from confluent_kafka import KafkaError, KafkaException
from lines import Cannot
from mirror.sites import Clients, mirror, stopping, wait_until_promotable
from node import FLUMEN, Cluster
from programs import becomes
from seaweed import BUCKET, seaweed, url_at

CLONE_NEWNS, DISK_MIB, PARTITIONS, RECORD_BYTES, TRANSACTION_MIB = 0x20000, 320, 3, 1 << 14, 4
TRANSACTION_RECORDS = (TRANSACTION_MIB << 20) // RECORD_BYTES
TRANSACTION_ATTEMPTS = 3
SETTINGS = ["shards=1", "cores=1", "segment_bytes=8MiB", "tiering.object_bytes=8MiB", "tiering.upload_ms=3s"]
SETTINGS += ["limits.disk_refuse_bytes=32MiB", "limits.disk_warn_bytes=48MiB"]
# A cluster deletes restored objects only after it has held its claim on the store for ten minutes.
PURGE_SECONDS = 15 * 60


@contextmanager
def small_cluster():
    cluster = Cluster(*SETTINGS)
    with stopping(cluster), ExitStack() as mounts:
        for node in cluster.nodes:
            move = f"mkfs.ext4 -qm0 -b4096 -d data disk {DISK_MIB}M && mount -o loop disk data"
            node.restart(lambda: subprocess.check_output(move, shell=True, cwd=node.directory.name))  # noqa: B023
            mounts.callback(subprocess.run, ["umount", "--lazy", f"{node.directory.name}/data"])
            mounts.callback(lambda node=node: (node.process.terminate(), node.process.wait(120)))
        yield cluster


class Writer:
    def __init__(self, cluster):
        self.producer = Clients(cluster.kafka).producer({"transactional.id": "writer", "transaction.timeout.ms": 300_000})
        self.producer.init_transactions(120)
        self.committed = []

    def write(self, mebibytes):
        """Every fifth transaction is aborted."""
        for number in range(mebibytes // TRANSACTION_MIB):
            self.transact(commits=number % 5 != 1)

    def transact(self, commits):
        for _ in range(TRANSACTION_ATTEMPTS):
            try:
                return self.attempt(commits)
            except KafkaException as exception:
                # If a full disk rejects a batch and space is freed before the next one, librdkafka requires an abort.
                error = exception.args[0]
                if not error.txn_requires_abort() or error.code() != KafkaError.OUT_OF_ORDER_SEQUENCE_NUMBER:
                    raise
                print(f"a transaction failed: {error}", flush=True)
                self.producer.abort_transaction(120)
        raise AssertionError(f"a transaction failed {TRANSACTION_ATTEMPTS} times with a wrong sequence number")

    def attempt(self, commits):
        self.producer.begin_transaction()
        acked = self.produce()
        is_complete = len(acked) == TRANSACTION_RECORDS
        if is_complete and not commits:
            self.producer.abort_transaction(120)
            return
        # The commit of a failed transaction raises the cause, which an abort would hide.
        self.producer.commit_transaction(120)
        assert is_complete
        self.committed += [(one.partition(), one.offset(), zlib.crc32(one.value())) for one in acked]

    def produce(self):
        reports = []
        try:
            for at in range(TRANSACTION_RECORDS):
                value = os.urandom(32).hex() * (RECORD_BYTES // 64)
                self.producer.produce("history", value, partition=at % PARTITIONS, on_delivery=lambda *one: reports.append(one))
        except KafkaException as exception:
            # The transaction has failed, and its commit reports the cause.
            if exception.args[0].code() != KafkaError._STATE:
                raise
        assert self.producer.flush(120) == 0
        return [record for error, record in reports if error is None]


def lines_of(command, meanwhile):
    with subprocess.Popen(["timeout", "600", *command], stdout=subprocess.PIPE) as reader:
        yield reader.stdout.readline()
        meanwhile()
        yield from reader.stdout
    assert reader.returncode == 0


def read_with_java(cluster, since=0, meanwhile=lambda: None):
    jars = f"{os.environ['CLIENTS']}/java-4.4.0"
    command = ["java", "-cp", f"{jars}:{jars}/*", "ReadAll", cluster.kafka, "history", str(since)]
    return sorted(tuple(map(int, line.split())) for line in lines_of(command, meanwhile))


def read_natively(cluster, meanwhile=lambda: None):
    command = [FLUMEN, "consume", "history", "--from", "start", "--to-end", "--format", "%p %o %v", "--server", cluster.native]
    rows = map(bytes.split, lines_of(command, meanwhile))
    return sorted((int(partition), int(offset), zlib.crc32(value)) for partition, offset, value in rows)


def status(cluster):
    return json.loads(cluster.flumen("tiering", "status", "--json"))["topics"][0]


def objects(store):
    with urlopen(f"http://127.0.0.1:{store.port}/{BUCKET}?prefix=flumen/&max-keys=10000") as listing:
        return set(re.findall("<Contents>.*?</Contents>", listing.read().decode()))


def write_and_read(store, cluster):
    cluster.flumen("tiering", "set", url_at(store.port))
    Clients(cluster.kafka).create("history", PARTITIONS, {"remote.storage.enable": "true", "local.retention.bytes": "1"})
    writer = Writer(cluster)
    for node in cluster.nodes:
        writer.write(DISK_MIB)
        node.restart(lambda: writer.write(DISK_MIB // 2))
    becomes(0, lambda: status(cluster)["upload_lag_bytes"])
    store.stop()
    earlier, since = len(writer.committed), int(time.time() * 1000)
    writer.write(60)
    becomes(PARTITIONS, lambda: status(cluster)["partitions_failing_uploads"])
    with ThreadPoolExecutor(1) as thread:
        blocked = thread.submit(writer.write, DISK_MIB)
        becomes(True, lambda: "full" in cluster.flumen("topic", "list"))
        store.start()
        blocked.result()
    becomes(0, lambda: status(cluster)["upload_lag_bytes"])
    assert status(cluster)["remote_bytes"] > 5 * DISK_MIB << 20
    expected = sorted(writer.committed)
    assert read_with_java(cluster, since) == sorted(writer.committed[earlier:])
    assert read_with_java(cluster, meanwhile=lambda: cluster.restart_leader("history")) == expected
    assert read_natively(cluster, lambda: cluster.restart_leader("history")) == expected
    return expected


def isolate_mounts():
    # The mounts disappear with this namespace.
    if ctypes.CDLL(None).unshare(CLONE_NEWNS) or subprocess.call(["mount", "--make-rprivate", "/"]):
        raise Cannot("it needs root for its loop devices")


def five_times_the_disks_are_written_read_and_restored(*_):
    isolate_mounts()
    with seaweed() as store:
        with small_cluster() as cluster:
            expected = write_and_read(store, cluster)
        old = objects(store)
        with small_cluster() as cluster:
            print(cluster.flumen("topic", "restore", "history", "--from", url_at(store.port)))
            writer = Writer(cluster)
            writer.write(12)
            assert read_with_java(cluster) == read_natively(cluster) == sorted(expected + writer.committed)
            cluster.flumen("topic", "delete", "history")
            becomes([], lambda: [one for one in objects(store) - old if "/topics/" in one], PURGE_SECONDS)
        assert len(old) > 100 and old <= objects(store)


def a_mirror_passes_twice_the_disks_through_them(_, source):
    isolate_mounts()
    Clients(source.kafka).create("history", PARTITIONS)
    writer = Writer(source)
    writer.write(2 * DISK_MIB)
    with seaweed() as store, small_cluster() as cluster:
        cluster.flumen("tiering", "set", url_at(store.port))
        Clients(cluster.kafka).create("history", 1, {"remote.storage.enable": "true"})
        mirror(cluster, "create", "old", "--from", source.kafka, "--topics", "history")
        wait_until_promotable(cluster, "old")
        mirror(cluster, "promote", "old")
        assert read_with_java(cluster) == sorted(writer.committed)


SCENARIOS = [five_times_the_disks_are_written_read_and_restored, a_mirror_passes_twice_the_disks_through_them]
