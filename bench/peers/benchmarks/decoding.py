"""The rate of `flumen consume --decode`, and of a confluent-kafka consumer with its Avro or Protobuf deserializer.

Both read the same orders from one partition. Flumen's time includes the start of its process, the schema lookup, and JSON for
/dev/null. confluent-kafka's time covers connecting, fetching and deserializing. Each has one run as a warm-up.

Set FLUMEN to a flumen binary to skip the build. The benchmark needs a C compiler, librdkafka and the whole machine. It
installs the Python packages of the client suite `registry` under the target folder."""

# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import json
import os
import subprocess
import sys
import threading
import time
import zlib
from collections.abc import Callable
from contextlib import closing
from decimal import Decimal
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from random import Random
from typing import Any, ClassVar

from brokers import PATIENCE_SECONDS, ROOT, TARGET, Flumen
from lineup import cluster, parse
from parts import Figures
from rounds import measure
from table import FLUMEN, Figure, Results, text

CONFLUENT, DISTINCT_RECORDS, BATCH_RECORDS = "confluent-kafka", 5000, 1000
PROTOBUF = """syntax = "proto3";
message Order {
  enum Status { NEW = 0; PAID = 1; SHIPPED = 2; }
  message Address { string street = 1; string city = 2; string country = 3; }
  message Item { string sku = 1; int32 quantity = 2; double price = 3; }
  int64 id = 1; int64 created = 2; string customer = 3; Status status = 4; string total = 5;
  optional string coupon = 6; Address address = 7; repeated Item items = 8; map<string, string> tags = 9;
}"""


def record(name: str, **fields: object) -> dict[str, object]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]}


AVRO = record(
    "Order",
    id="long",
    created={"type": "long", "logicalType": "timestamp-millis"},
    customer="string",
    status={"type": "enum", "name": "Status", "symbols": ["NEW", "PAID", "SHIPPED"]},
    total={"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
    coupon=["null", "string"],
    address=record("Address", street="string", city="string", country="string"),
    items={"type": "array", "items": record("Item", sku="string", quantity="int", price="double")},
    tags={"type": "map", "values": "string"},
)


def order(number: int) -> dict[str, Any]:
    random = Random(number)
    return {
        "id": random.getrandbits(63),
        "created": 1_800_000_000_000 + 37 * number,
        "customer": f"customer-{random.randrange(10**6)}@example.net",
        "status": random.choice(["NEW", "PAID", "SHIPPED"]),
        "total": Decimal(random.randrange(10**6)).scaleb(-2),
        "coupon": random.choice([None, None, "WINTER-10"]),
        "address": {"street": f"Hauptstraße {random.randrange(200)}", "city": "Zürich", "country": "CH"},
        "items": [
            {"sku": f"SKU-{random.randrange(10**8):08}", "quantity": random.randint(1, 9), "price": random.randrange(10**4) / 100}
            for _ in range(random.randint(1, 5))
        ],
        "tags": {"channel": random.choice(["web", "app"]), "trace": random.randbytes(16).hex()},
    }


class Registry(BaseHTTPRequestHandler):
    """A schema registry that only stores schemas and serves them by id."""

    schemas: ClassVar[dict[str, object]] = {}

    def do_POST(self) -> None:
        number = len(self.schemas) + 1
        schema = json.loads(self.rfile.read(int(self.headers["Content-Length"]))) | {"id": number}
        self.schemas[f"/schemas/ids/{number}"] = schema
        self.respond(schema)

    def do_GET(self) -> None:
        self.respond(self.schemas[self.path.partition("?")[0]])

    def respond(self, schema: object) -> None:
        body = json.dumps(schema).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *arguments: object) -> None:
        pass


def install_packages() -> None:
    requirements = Path(ROOT, "net/kafka-server/clients/registry/requirements.txt")
    folder = f"{TARGET}/peers/decoding-{zlib.crc32(requirements.read_bytes()):08x}"
    if not os.path.exists(folder):
        install = ["pip", "install", "--quiet", "--no-warn-conflicts", "--target", folder, "-r", str(requirements)]
        subprocess.run([sys.executable, "-m", *install], check=True)
    sys.path.insert(0, folder)


def formats(url: str, directory: str) -> dict[str, tuple[Callable[..., bytes], Callable[..., object]]]:
    """The serializer and the deserializer of each format."""
    from confluent_kafka.schema_registry import SchemaRegistryClient, avro, protobuf, topic_subject_name_strategy
    from google.protobuf import descriptor_pb2, message_factory
    from grpc_tools import protoc

    Path(directory, "order.proto").write_text(PROTOBUF)
    assert protoc.main(["protoc", f"-I{directory}", f"-o{directory}/order", "order.proto"]) == 0
    files = descriptor_pb2.FileDescriptorSet.FromString(Path(directory, "order").read_bytes()).file
    message = message_factory.GetMessages(files)["Order"]
    client, settings = SchemaRegistryClient({"url": url}), {"subject.name.strategy": topic_subject_name_strategy}
    serialize = protobuf.ProtobufSerializer(message, client, settings)
    return {
        "Avro": (avro.AvroSerializer(client, json.dumps(AVRO), conf=settings), avro.AvroDeserializer(client, conf=settings)),
        "Protobuf": (
            lambda fields, context: serialize(message(**fields | {"total": str(fields["total"])}), context),
            protobuf.ProtobufDeserializer(message, settings),
        ),
    }


def produce(address: str, topic: str, serialize: Callable[..., bytes], records: int) -> None:
    from confluent_kafka import Producer
    from confluent_kafka.serialization import SerializationContext

    values = [serialize(order(number), SerializationContext(topic, "value")) for number in range(min(records, DISTINCT_RECORDS))]
    print(f"{topic}: {sum(map(len, values)) / len(values):.0f} bytes a record", file=sys.stderr)
    producer = Producer({"bootstrap.servers": address, "queue.buffering.max.messages": 0})
    for number in range(records):
        producer.produce(topic, values[number % len(values)])
    assert producer.flush(PATIENCE_SECONDS) == 0


def with_confluent(address: str, topic: str, deserialize: Callable[..., object], records: int) -> None:
    from confluent_kafka import Consumer, TopicPartition
    from confluent_kafka.serialization import SerializationContext

    # With the default backoff, the consumer would idle for up to a second after its queue has been full.
    settings = {"bootstrap.servers": address, "group.id": topic, "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
    consumer, context = Consumer(settings), SerializationContext(topic, "value")
    with closing(consumer):
        consumer.assign([TopicPartition(topic, 0, 0)])
        while records:
            batch = consumer.consume(min(records, BATCH_RECORDS), PATIENCE_SECONDS)
            assert batch, f"failed to fetch the last {records} records of {topic}"
            for message in batch:
                deserialize(message.value(), context)
            records -= len(batch)


def turn(topic: str, records: int, consume: Callable[[], object]) -> Figures:
    start = time.perf_counter()
    consume()
    yield Figure(f"{topic}, records/s", more_is_better=True), records / (time.perf_counter() - start)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5, help="(5)")
    parser.add_argument("--records", type=int, default=150_000, help="of each format (150000)")
    options = parse(parser, ["flumen"], [1])
    if (options.brokers, options.nodes) != ([FLUMEN], [1]):
        parser.error("this benchmark runs one Flumen node")
    install_packages()
    results: Results = {}
    with cluster(FLUMEN, 1, options) as (load, directory), HTTPServer(("127.0.0.1", 0), Registry) as registry:
        assert isinstance(load.broker, Flumen)
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        url, flumen = f"http://127.0.0.1:{registry.server_port}", [options.flumen, "--server", load.broker.native]
        for topic, (serialize, deserialize) in formats(url, directory).items():
            subprocess.check_output([*flumen, "topic", "create", topic, "--partitions=1"])
            produce(load.broker.address, topic, serialize, options.records)
            command = [*flumen, "consume", topic, "--from=start", "--to-end", "--decode", f"--registry={url}"]
            consumers: dict[str, Callable[[], object]] = {
                FLUMEN: partial(subprocess.run, command, stdout=subprocess.DEVNULL, check=True),
                CONFLUENT: partial(with_confluent, load.broker.address, topic, deserialize, options.records),
            }
            # Flumen prints a record raw if it fails to decode it, which would be faster.
            if sum(line.startswith(b'{"id":') for line in subprocess.check_output(command).splitlines()) != options.records:
                raise SystemExit(f"failed to decode every record of {topic}")
            consumers[CONFLUENT]()
            measure(results, {name: partial(turn, topic, options.records, one) for name, one in consumers.items()}, options.rounds)
        registry.shutdown()
    print(text(results, [FLUMEN, CONFLUENT], {f"{FLUMEN} ÷ {CONFLUENT}": (FLUMEN, CONFLUENT)}))
    print(f"median (minimum–maximum) of the rounds; the target is a ratio of at least 1; {os.cpu_count()} CPUs")
