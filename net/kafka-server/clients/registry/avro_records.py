"""An Avro schema with every type, its references, and random records for it."""

# mypy: disable-error-code="import-not-found, import-untyped"

import struct
from datetime import datetime, timedelta
from decimal import Decimal
from io import BytesIO
from random import Random
from typing import Any
from uuid import UUID

import fastavro
from registry.values import between, binary, integer, real, text, twos_complement

EPOCH = datetime(1970, 1, 1)
# The years 1 to 9999, which Python can represent.
FIRST_DAY, LAST_DAY = -719_162, 2_932_896
DAY_UNITS = {"millis": 86_400 * 10**3, "micros": 86_400 * 10**6}
# fastavro turns a duration into a timedelta, with 30 days for a month, and fails on large ones. Compare the bytes instead.
del fastavro.read.LOGICAL_READERS["fixed-duration"]


def record(name: str, /, **fields: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]}


def logical(name: str, base: str, /, **attributes: Any) -> dict[str, Any]:
    return {"type": base, "logicalType": name, **attributes}


# By name: each schema, and the names that it references. Everything reaches Currency along two paths.
REFERENCES: dict[str, tuple[dict[str, Any], list[str]]] = {
    "bank.Currency": ({"type": "enum", "name": "Currency", "namespace": "bank", "symbols": ["EUR", "USD", "JPY"]}, []),
    "bank.Money": (
        record("bank.Money", amount=logical("decimal", "bytes", precision=20, scale=2), currency="bank.Currency"),
        ["bank.Currency"],
    ),
}
TIMESTAMPS = [f"{zone}timestamp-{unit}" for zone in ("", "local-") for unit in ("millis", "micros", "nanos")]
EVERYTHING = record(
    "shop.Everything",
    **{name: name for name in ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]},
    **{name.replace("-", "_"): logical(name, "long") for name in [*TIMESTAMPS, "time-micros"]},
    time_millis=logical("time-millis", "int"),
    date=logical("date", "int"),
    uuid=logical("uuid", "string"),
    fixed_uuid=logical("uuid", "fixed", name="Uuid", size=16),
    duration=logical("duration", "fixed", name="Duration", size=12),
    decimal=logical("decimal", "bytes", precision=76, scale=38),
    whole_decimal=logical("decimal", "bytes", precision=5),
    fixed_decimal=logical("decimal", "fixed", name="Amount", size=16, precision=38, scale=9),
    big_decimal=logical("big-decimal", "bytes"),
    unknown_logical=logical("postal-code", "string"),
    fixed={"type": "fixed", "name": "Hash", "size": 5},
    array={"type": "array", "items": {"type": "array", "items": ["null", "long"]}},
    map={"type": "map", "values": "bank.Money"},
    union=["null", "boolean", "long", "double", "string", "bytes", "bank.Money", {"type": "array", "items": "Amount"}],
    optional_time=["null", logical("timestamp-micros", "long")],
    optional_decimal=["null", "Amount"],
    currency="bank.Currency",
    tree=record("Tree", leaf="long", next=["null", "Tree"], children={"type": "array", "items": "Tree"}),
)


class Generator:
    def __init__(self, random: Random) -> None:
        self.random = random
        self.named = {name: schema for name, (schema, _) in REFERENCES.items()}

    def value(self, schema: Any, depth: int = 0) -> Any:
        random = self.random
        if isinstance(schema, list):
            return self.value(random.choice(schema) if depth < 6 else schema[0], depth)
        if isinstance(schema, str):
            schema = self.named.get(schema, {"type": schema})
        if "name" in schema:
            self.named[schema["name"]] = schema
        size = random.randrange(3) if depth < 6 else 0
        match schema.get("logicalType", schema["type"]).split("-"):
            case ["record"]:
                return {field["name"]: self.value(field["type"], depth + 1) for field in schema["fields"]}
            case ["array"]:
                return [self.value(schema["items"], depth + 1) for _ in range(size)]
            case ["map"]:
                return {text(random): self.value(schema["values"], depth + 1) for _ in range(size)}
            case ["enum"]:
                return random.choice(schema["symbols"])
            case ["decimal"]:
                largest = 10 ** schema["precision"] - 1
                return Decimal(f"{between(random, -largest, largest)}E-{schema.get('scale', 0)}")
            case ["big", "decimal"]:
                content = BytesIO()
                fastavro.schemaless_writer(content, "bytes", twos_complement(integer(random, 200)))
                fastavro.schemaless_writer(content, "int", between(random, -2000, 2000))
                return content.getvalue()
            case ["date"]:
                return between(random, FIRST_DAY, LAST_DAY)
            case ["time", unit]:
                return between(random, 0, DAY_UNITS[unit] - 1)
            case [*_, "timestamp", "millis" | "micros" as unit]:
                return between(random, FIRST_DAY * DAY_UNITS[unit], (LAST_DAY + 1) * DAY_UNITS[unit] - 1)
            case ["uuid"] if schema["type"] == "string":
                return UUID(int=integer(random, 128, signed=False))
        if schema["type"] == "fixed":
            return integer(random, 8 * schema["size"], signed=False).to_bytes(schema["size"], "big")
        numbers = {"int": integer(random, 32), "long": integer(random, 64), "float": real(random, 32), "double": real(random, 64)}
        others = {"null": None, "boolean": random.random() < 0.5, "bytes": binary(random), "string": text(random)}
        return {**numbers, **others}[schema["type"]]


def nanosecond_text(nanos: int) -> str:
    seconds, fraction = divmod(nanos, 10**9)
    return (EPOCH + timedelta(seconds=seconds)).isoformat() + f".{fraction:09}".rstrip("0").rstrip(".")


def with_newer_logical_types(value: dict[str, Any]) -> dict[str, Any]:
    """Applies the logical types for which fastavro returns the underlying value."""
    content = BytesIO(value["big_decimal"])
    unscaled: Any = fastavro.schemaless_reader(content, "bytes")
    scale: Any = fastavro.schemaless_reader(content, "int")
    return value | {
        "timestamp_nanos": nanosecond_text(value["timestamp_nanos"]) + "Z",
        "local_timestamp_nanos": nanosecond_text(value["local_timestamp_nanos"]),
        "duration": dict(zip(["months", "days", "milliseconds"], struct.unpack("<3I", value["duration"]))),
        "big_decimal": Decimal(f"{int.from_bytes(unscaled, 'big', signed=True)}E{-scale}"),
    }
