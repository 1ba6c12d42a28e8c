"""A codec for Kafka's messages without tagged fields, which follows the schemas in the client jar of Kafka 3.9."""

import json
import os
import re
from zipfile import ZipFile

BYTES = {"bool": 1, "int8": 1, "int16": 2, "int32": 4, "int64": 8}

with ZipFile(f"{os.environ['CLIENTS']}/java-3.9.1/kafka-clients-3.9.1.jar") as jar:
    texts = [jar.read(name).decode() for name in jar.namelist() if re.match(r"common/message/.*(Request|Response).json", name)]
SCHEMAS = {schema["name"]: schema for schema in (json.loads(re.sub(r"(?m)^\s*//.*", "", text)) for text in texts)}


def versions(text):
    bounds = text.replace("+", "-99").split("-")
    return range(int(bounds[0]), int(bounds[-1]) + 1)


def fields(schema, version):
    return [field for field in schema["fields"] if version in versions(field["versions"])]


def encode(schema, version, value):
    """A missing value is zero or empty."""
    kind = schema["type"]
    if kind in BYTES:
        return (value or 0).to_bytes(BYTES[kind], signed=True)
    if kind == "string":
        return len(value).to_bytes(2) + value.encode()
    if kind.startswith("[]"):
        return len(value).to_bytes(4) + b"".join(encode(schema | {"type": kind[2:]}, version, one) for one in value)
    return b"".join(encode(field, version, value.get(field["name"], "")) for field in fields(schema, version))


def decode(schema, version, body):
    """Fails at any error code."""

    def number(size):
        data = body.read(size)
        assert len(data) == size, "the response is truncated"
        return int.from_bytes(data, signed=True)

    kind = schema["type"]
    if kind in BYTES:
        return number(BYTES[kind])
    if kind == "string":
        return body.read(max(number(2), 0)).decode()
    if kind.startswith("[]"):
        return [decode(schema | {"type": kind[2:]}, version, body) for _ in range(number(4))]
    values = {field["name"]: decode(field, version, body) for field in fields(schema, version)}
    assert not values.get("ErrorCode"), values
    return values
