"""A comparison of `flumen consume --decode` with confluent-kafka's deserializers, on the records of its serializers.

The environment variable SEED selects other random values."""

# mypy: disable-error-code="import-not-found, import-untyped"

import json
import math
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from random import Random
from typing import Any, NamedTuple

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from lines import PATIENCE_SECONDS
from node import FLUMEN, Node
from registry import avro_records, protobuf_records
from registry.mock import PASSWORD, USER, Registry, running_registry
from registry.values import assert_same, integer, text

SEED, RECORDS = int(os.environ.get("SEED", "1")), 300
IN_HEADER = {"schema.id.serializer": header_schema_id_serializer}


class Format(NamedTuple):
    """The serializer and the deserializer of a key or value, and the source of its values."""

    serialize: Any
    deserialize: Any
    generate: Callable[[], Any]
    normalize: Callable[[Any], Any] = lambda value: value


class Comparison:
    def __init__(self, node: Node, registry: Registry) -> None:
        self.node, self.registry, self.random = node, registry, Random(SEED)
        login = {"ssl.ca.location": str(registry.ca), "basic.auth.user.info": f"{USER}:{PASSWORD}"}
        self.client = SchemaRegistryClient({"url": registry.url, **login})

    def register(self, name: str, schema: Schema) -> SchemaReference:
        return SchemaReference(name, name, self.registry.register(name, schema.to_dict())["version"])

    def avro(self, schema: Any, settings: dict[str, Any] | None = None) -> Format:
        generator = avro_records.Generator(self.random)
        references: dict[str, SchemaReference] = {}
        if isinstance(schema, str):
            schema = {"type": schema}
        if schema is avro_records.EVERYTHING:
            for name, (named, uses) in avro_records.REFERENCES.items():
                references[name] = self.register(name, Schema(json.dumps(named), "AVRO", [references[use] for use in uses]))
        serializer = AvroSerializer(self.client, Schema(json.dumps(schema), "AVRO", list(references.values())), conf=settings)
        plain = Format(serializer, AvroDeserializer(self.client), lambda: generator.value(schema))
        return plain._replace(normalize=avro_records.with_newer_logical_types) if references else plain

    def protobuf(self, name: str, settings: dict[str, Any] | None = None) -> Format:
        kind = protobuf_records.message_class(name)
        pair = ProtobufSerializer(kind, self.client, settings), ProtobufDeserializer(kind)
        return Format(*pair, lambda: protobuf_records.filled(self.random, kind()), protobuf_records.as_json)

    def json_schema(self, settings: dict[str, Any] | None = None) -> Format:
        def document() -> dict[str, Any]:
            return {"id": integer(self.random, 64), "note": text(self.random), "more": [None, True, self.random.random(), {}]}

        reference = self.register("id.json", Schema('{"type": "integer"}', "JSON"))
        schema = Schema('{"title": "Event", "type": "object", "properties": {"id": {"$ref": "id.json"}}}', "JSON", [reference])
        deserializer = JSONDeserializer(None, schema_registry_client=self.client)
        return Format(JSONSerializer(schema, self.client, conf=settings), deserializer, document)

    def produce(self, topic: str, key: Format, value: Format, count: int) -> None:
        self.node.flumen("topic", "create", topic, "--partitions", "1")
        producer = Producer({"bootstrap.servers": self.node.kafka})
        for _ in range(count):
            headers: list[Any] = []
            parts = [("key", key), ("value", value)]
            encoded = {name: part.serialize(part.generate(), SerializationContext(topic, name, headers)) for name, part in parts}
            producer.produce(topic, headers=headers, **encoded)
        assert producer.flush(PATIENCE_SECONDS) == 0

    def decode(self, topic: str, without: str = "") -> list[dict[str, Any]]:
        """`without` names the flags to leave out."""
        flags = {"--registry": self.registry.url, "--registry-ca": self.registry.ca}
        flags |= {"--registry-user": USER, "--registry-password-file": self.registry.password_file}
        command = [FLUMEN, "consume", topic, "--server", self.node.native, "-o", "start", "-e", "--decode", "--format", "json"]
        command += [f"{flag}={value}" for flag, value in flags.items() if flag not in without.split()]
        output = subprocess.check_output(command, stderr=subprocess.DEVNULL if without else None, timeout=PATIENCE_SECONDS)
        return [json.loads(line) for line in output.splitlines()]

    def check(self, topic: str, key: Format, value: Format, count: int = RECORDS) -> list[dict[str, Any]]:
        self.produce(topic, key, value, count)
        with closing(Consumer({"bootstrap.servers": self.node.kafka, "group.id": topic})) as consumer:
            consumer.assign([TopicPartition(topic, 0, 0)])
            records = consumer.consume(count, PATIENCE_SECONDS)
        lines = self.decode(topic)
        assert len(records) == len(lines) == count
        for record, line in zip(records, lines):
            for name, part, content in ("key", key, record.key()), ("value", value, record.value()):
                assert f"{name}_schema" in line and f"{name}_error" not in line, line
                expected = part.normalize(part.deserialize(content, SerializationContext(topic, name, record.headers())))
                assert_same(expected, line[name], (f"seed {SEED}, {topic}, offset {line['offset']}: {name}",))
        return lines


@contextmanager
def comparing(node: Node) -> Iterator[Comparison]:
    with running_registry() as registry:
        yield Comparison(node, registry)


def every_avro_type_is_equal(_: object, node: Node) -> None:
    with comparing(node) as both:
        lines = both.check("avro", both.avro("string"), both.avro(avro_records.EVERYTHING))
        assert list(lines[0]["value"]) == [field["name"] for field in avro_records.EVERYTHING["fields"]]


def an_avro_value_of_only_bytes_is_equal(_: object, node: Node) -> None:
    """If the whole schema is `bytes`, the serializer writes no length."""
    with comparing(node) as both:
        value = both.avro("bytes")
        # The deserializer refuses an empty value.
        both.check("avro-bytes", both.avro("double"), value._replace(generate=lambda: value.generate() + b"."), 50)


def an_avro_time_outside_the_calendar_is_a_number(_: object, node: Node) -> None:
    """confluent-kafka fails on these."""
    with comparing(node) as both:
        key = both.avro(avro_records.logical("date", "int"))._replace(generate=lambda: -(2**31))
        value = both.avro(avro_records.logical("timestamp-millis", "long"))._replace(generate=lambda: 2**63 - 1)
        both.produce("never", key, value, 1)
        assert [(line["key"], line["value"]) for line in both.decode("never")] == [(-(2**31), 2**63 - 1)]


def protobuf_is_equal_with_schemas_in_base64_and_as_text(_: object, node: Node) -> None:
    with comparing(node) as both:
        pairs = {"orders": ("shop.Order.Line.Discount", "shop.Order"), "built-in": ("shop.GoogleTypes", "shop.WellKnown")}
        pairs["imported"] = "shop.common.Scalars", "shop.common.Legacy"
        lines = {topic: both.check(topic, both.protobuf(key), both.protobuf(value)) for topic, (key, value) in pairs.items()}
        assert both.registry.find(subject="shop/common/scalars.proto")
        both.registry.texts = {one["schema"]: protobuf_records.source_of(one["schema"]) for one in both.registry.schemas}
        for topic in pairs:
            for from_base64, from_text in zip(lines[topic], both.decode(topic), strict=True):
                assert from_base64 == from_text, (from_base64, from_text)


def protobuf_wrappers_keep_nan_and_infinity(_: object, node: Node) -> None:
    with comparing(node) as both:
        kind, numbers = protobuf_records.message_class("shop.WellKnown"), [math.inf, -math.inf, math.nan]
        keys = (kind(FloatValue={"value": number}) for number in numbers)
        values = (kind(DoubleValue={"value": number}) for number in numbers)
        key, value = (both.protobuf("shop.WellKnown")._replace(generate=messages.__next__) for messages in (keys, values))
        both.check("wrappers", key, value, len(numbers))


def json_schema_is_equal(_: object, node: Node) -> None:
    with comparing(node) as both:
        both.check("json", both.json_schema(), both.json_schema())


def a_header_names_the_schema(_: object, node: Node) -> None:
    with comparing(node) as both:
        formats = [both.avro(avro_records.EVERYTHING, IN_HEADER), both.protobuf("shop.Order.Line", IN_HEADER)]
        formats.append(both.json_schema(IN_HEADER))
        for number, value in enumerate(formats):
            line = both.check(f"headers-{number}", formats[number - 1], value, 50)[0]
            assert [header["key"] for header in line["headers"]] == ["__key_schema_id", "__value_schema_id"]
            assert both.registry.find(guid=line["value_schema"])


def the_registry_needs_its_ca_and_its_login(_: object, node: Node) -> None:
    with comparing(node) as both:
        both.check("secured", both.avro("long"), both.avro("string"), 1)
        for flags, reason in ("--registry-ca", "certificate"), ("--registry-user --registry-password-file", "401"):
            [line] = both.decode("secured", without=flags)
            assert reason in line["value_error"], line


SCENARIOS = [
    every_avro_type_is_equal,
    an_avro_value_of_only_bytes_is_equal,
    an_avro_time_outside_the_calendar_is_a_number,
    protobuf_is_equal_with_schemas_in_base64_and_as_text,
    protobuf_wrappers_keep_nan_and_infinity,
    json_schema_is_equal,
    a_header_names_the_schema,
    the_registry_needs_its_ca_and_its_login,
]
