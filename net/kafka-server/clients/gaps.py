"""Scenarios in which a client reads across offsets without records, which compaction and failovers leave."""

import json
import time
from collections.abc import Callable, Iterator
from typing import Any

from compaction import COMPACT, compact, stored
from faces import Confluent
from lines import PATIENCE_SECONDS, Cannot
from node import Cluster, Node, soon

# A layout has a word for each batch and a letter for each record: `x` is removed by compaction, `k` is kept, `t` is a
# tombstone, which is kept too, and `K` is kept and so large that a fetch response with default limits holds only one.
# This one lacks its first batch, the start, the middle and the end of a batch, and several batches in a row.
LAYOUT = "xx xk kxk kxx x xx xtx k xk"
LARGE_LAYOUT = "x Kxx x Kx k"
LARGE_VALUE_BYTES = 600_000
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]

Message = tuple[bytes, bytes | None, list[tuple[str, bytes]]]


def batches(layout: str, partition: int = 0) -> Iterator[list[Message]]:
    """The records of a layout. The last one has the key of those that are removed."""
    offset, end = 0, len(layout.replace(" ", ""))
    for batch in layout.split():
        records: list[Message] = []
        for letter in batch:
            key = b"old" if letter == "x" or offset == end - 1 else b"%d" % offset
            # librdkafka sends a batch uncompressed unless compression makes it smaller.
            value = (b"%d/%d/" % (partition, offset)).ljust(LARGE_VALUE_BYTES if letter == "K" else 200, b".")
            records.append((key, None if letter == "t" else value, []))
            offset += 1
        yield records


def kept(layout: str) -> list[int]:
    return [offset for offset, letter in enumerate(layout.replace(" ", "")) if letter != "x"]


def create_with_gaps(node: Node | Cluster, topic: str, layout: str, partitions: int) -> Confluent:
    """Gives each partition the layout. librdkafka writes it, because `flush` decides where its batches end."""
    writer = Confluent(node.kafka)
    writer.create(topic, partitions, COMPACT)
    producer = writer.kafka.Producer(writer.settings | {"linger.ms": 60_000, "enable.idempotence": True})
    # Records that wait for metadata could be sent in several batches.
    assert soon(lambda: len(producer.list_topics(topic, PATIENCE_SECONDS).topics[topic].partitions) == partitions)
    for of_partitions in zip(*(batches(layout, partition) for partition in range(partitions))):
        for partition, batch in enumerate(of_partitions):
            for key, value, _ in batch:
                producer.produce(topic, value, key, partition)
        assert producer.flush(PATIENCE_SECONDS) == 0
    compact(node, topic)
    expected = [(partition, offset) for partition in range(partitions) for offset in kept(layout)]
    assert sorted(record[:2] for record in stored(node, topic)) == expected
    return writer


def create_for_every_offset(node: Node | Cluster, topic: str) -> tuple[Confluent, int, list[tuple[int, int]]]:
    """Creates a partition for each offset, so that one group can start at all of them: partition N at offset N.

    Returns the writer, the number of partitions, and the partition and offset of each record that the group must get.
    """
    end = kept(LAYOUT)[-1] + 1
    writer = create_with_gaps(node, topic, LAYOUT, end)
    return writer, end, [(start, offset) for start in range(end) for offset in kept(LAYOUT) if offset >= start]


def a_client_reads_its_own_batches_after_compaction(client: Any, node: Node | Cluster) -> None:
    """The cleaner compresses a batch again, and clients differ in the framing that they write and accept."""
    client.create("recompressed", 1, COMPACT)
    written: list[Message] = []
    for codec in CODECS:
        own, value = codec.encode(), codec.encode() * 100
        batch: list[Message] = [(b"old", value, []), (own, value, []), (b"old", value, []), (own + b" deleted", value, [])]
        batch += [(own + b" deleted", None, []), (b"old", value, [])]
        try:
            client.produce("recompressed", batch, codec=codec)
        except Cannot:
            continue
        written += batch
    compact(node, "recompressed")
    last = {key: offset for offset, (key, _, _) in enumerate(written)}
    expected = [written[offset] for offset in sorted(last.values())]
    assert client.read("recompressed", len(expected)) == expected


def a_consumer_seeks_to_every_offset_of_a_compacted_partition(client: Any, node: Node | Cluster) -> None:
    """Several clients have looped forever on a response whose only batch has no record at or after the fetch offset."""
    create_with_gaps(node, "large-gaps", LARGE_LAYOUT, 1)
    written = [record for batch in batches(LARGE_LAYOUT) for record in batch]
    for start in range(len(written)):
        expected = [written[offset] for offset in kept(LARGE_LAYOUT) if offset >= start]
        assert client.read("large-gaps", len(expected), offset=start) == expected, f"from offset {start}"
    assert client.offset_of_time("large-gaps", 1) == kept(LARGE_LAYOUT)[0]


def a_group_resumes_at_every_offset_of_a_compacted_partition(client: Any, node: Node | Cluster) -> None:
    writer, end, expected = create_for_every_offset(node, "gaps")
    group, place = writer.kafka.ConsumerGroupTopicPartitions, writer.kafka.TopicPartition
    starts = group("gap-readers", [place("gaps", start, start) for start in range(end)])
    writer.admin.alter_consumer_group_offsets([starts])["gap-readers"].result(PATIENCE_SECONDS)

    member = client.member("gap-readers", "gaps")
    received: list[tuple[int, int]] = []
    deadline = time.monotonic() + PATIENCE_SECONDS
    while len(received) < len(expected):
        assert time.monotonic() < deadline, f"the consumer is stuck before {sorted(set(expected) - set(received))}"
        received += member.poll()
    # A stable sort keeps the order within each partition.
    assert sorted(received, key=lambda record: record[0]) == expected
    member.commit()
    member.leave()
    committed = writer.admin.list_consumer_group_offsets([group("gap-readers")])["gap-readers"].result(PATIENCE_SECONDS)
    assert [one.offset for one in committed.topic_partitions] == [end] * end


def a_group_reads_across_the_gap_of_a_failover(client: Any, node: Node | Cluster) -> None:
    """The gap ends with a control record of a version that Kafka does not have."""
    source = Node()
    try:
        source.flumen("topic", "create", "failover", "--partitions", "1")
        source.flumen("produce", "failover", given="before\n")
        node.flumen("mirror", "create", "lost", "--from", source.kafka, "--topics", "failover")
        assert soon(lambda: json.loads(node.flumen("mirror", "status", "lost", "--json"))["records"] == 1)
        node.flumen("mirror", "pause", "lost")
    finally:
        source.stop()
    node.flumen("mirror", "promote", "lost", "--accept-loss")
    member = client.member("survivors", "failover")
    received: list[tuple[int, int]] = []

    def has_received(count: int) -> bool:
        received.extend(member.poll())
        return len(received) >= count

    assert soon(lambda: has_received(1))
    node.flumen("produce", "failover", given="after\n")
    # kafka-go returns every control record as a message, also those of Kafka's transactions.
    markers = [(0, 10**12 - 1)] if "kafka-go" in getattr(client, "command", []) else []
    expected = [(0, 0), *markers, (0, 10**12)]
    assert soon(lambda: has_received(len(expected))), received
    member.leave()
    assert received == expected, received


def scenarios_of(client: str) -> list[Callable[[Any, Node | Cluster], None]]:
    """A client with the newer group protocol differs from its classic form only in groups."""
    of_fetches = [
        a_client_reads_its_own_batches_after_compaction,
        a_consumer_seeks_to_every_offset_of_a_compacted_partition,
        a_group_reads_across_the_gap_of_a_failover,
    ]
    return [*([] if client.endswith("-848") else of_fetches), a_group_resumes_at_every_offset_of_a_compacted_partition]
