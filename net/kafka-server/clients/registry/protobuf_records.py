"""The message classes of protos/, compiled at run time, and random messages for them."""

# mypy: disable-error-code="import-not-found, import-untyped"

import base64
import importlib
import re
import tempfile
from pathlib import Path
from random import Random
from typing import Any

from confluent_kafka.schema_registry.common.protobuf import protobuf_to_decimal
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_tools import protoc
from registry.values import between, binary, integer, real, text, twos_complement

PROTOS = Path(__file__).parent / "protos"
SOURCES = {str(path.relative_to(PROTOS)): path.read_text() for path in PROTOS.rglob("*.proto")}
POOL = descriptor_pool.Default()
FIELD = descriptor_pb2.FieldDescriptorProto


def compile_sources() -> None:
    """The built-in imports come from the Python packages, so they check Flumen's own copies."""
    built_in = re.findall(r'import "(google/.*)\.proto"', "".join(SOURCES.values()))
    for name in built_in:
        importlib.import_module(f"{name.replace('/', '.')}_pb2")
    imports = descriptor_pb2.FileDescriptorSet()
    for name in "google/protobuf/descriptor", "confluent/meta", "confluent/type/decimal", *built_in:
        POOL.FindFileByName(f"{name}.proto").CopyToProto(imports.file.add())
    with tempfile.TemporaryDirectory() as folder:
        given, compiled = Path(folder, "imports"), Path(folder, "compiled")
        given.write_bytes(imports.SerializeToString())
        assert protoc.main(["protoc", f"-I{PROTOS}", f"--descriptor_set_in={given}", f"-o{compiled}", *SOURCES]) == 0
        for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file:
            POOL.AddSerializedFile(file.SerializeToString())


def message_class(name: str) -> Any:
    return message_factory.GetMessageClass(POOL.FindMessageTypeByName(name))


def source_of(registered: str) -> str:
    """Declares the entry type of one map, which keeps the message indexes of the compiled file. protoc rejects that form."""
    source = SOURCES[descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(registered)).name]
    entry = "message LinesEntry { option map_entry = true; string key = 1; Line value = 2; }"
    return source.replace("map<string, Line>", f"{entry} repeated LinesEntry")


def scalar(random: Random, field: Any) -> Any:
    kind = FIELD.Type.Name(field.type).removeprefix("TYPE_")
    if kind == "ENUM":
        return random.choice([*field.enum_type.values_by_number, 99])
    if kind[-2:] in ("32", "64"):
        return integer(random, int(kind[-2:]), signed=kind[0] in "IS")
    reals = {"FLOAT": real(random, 32), "DOUBLE": real(random, 64)}
    return {**reals, "BOOL": random.random() < 0.5, "STRING": text(random), "BYTES": binary(random)}[kind]


def filled(random: Random, message: Any, depth: int = 0) -> Any:
    message.SetInParent()
    match message.DESCRIPTOR.full_name:
        case "google.protobuf.Timestamp":
            message.FromNanoseconds(between(random, -62_135_596_800 * 10**9, 253_402_300_800 * 10**9 - 1))
        case "google.protobuf.Duration":
            sign = random.choice([-1, 1])
            message.seconds, message.nanos = sign * between(random, 0, 315_576_000_000), sign * between(random, 0, 10**9 - 1)
        case "google.protobuf.FieldMask":
            message.paths.extend(["by_bool", "scalars.with_presence"][: random.randrange(3)])
        case "google.protobuf.Value":
            values: list[Any] = [None, True, random.uniform(-1e9, 1e9), text(random), [0.5, None], {text(random): {}}]
            json_format.ParseDict(random.choice(values), message)
        case "google.protobuf.FloatValue" | "google.protobuf.DoubleValue":
            # NaN and infinity have their own scenario.
            message.value = random.choice([0.0, 0.1, 1e-45, random.uniform(-3e38, 3e38)])
        case "google.protobuf.Any":
            name = random.choice(["shop.common.Scalars", "google.protobuf.Duration", "google.type.Money"])
            message.Pack(filled(random, message_class(name)()))
        case "confluent.type.Decimal":
            message.value, message.scale = twos_complement(integer(random, 200)), between(random, -2000, 2000)
        case _:
            for field in message.DESCRIPTOR.fields:
                if field.is_required or (depth < 4 and random.random() < 0.7):
                    fill_field(random, message, field, depth + 1)
    return message


def fill_field(random: Random, message: Any, field: Any, depth: int) -> None:
    content = getattr(message, field.name)
    for _ in range(random.randrange(3) if field.is_repeated else 1):
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, value = field.message_type.fields
            if value.message_type:
                filled(random, content[scalar(random, key)], depth)
            else:
                content[scalar(random, key)] = scalar(random, value)
        elif field.message_type:
            filled(random, content.add() if field.is_repeated else content, depth)
        elif field.is_repeated:
            content.append(scalar(random, field))
        else:
            setattr(message, field.name, scalar(random, field))


def as_json(message: Any) -> Any:
    """Protobuf's own JSON mapping, except for Confluent's decimals."""

    def with_decimals(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        if value.keys() == {"value", "precision", "scale"}:
            return protobuf_to_decimal(json_format.ParseDict(value, message_class("confluent.type.Decimal")()))
        return {name: with_decimals(member) for name, member in value.items()}

    options = {"preserving_proto_field_name": True, "always_print_fields_with_no_presence": True}
    return with_decimals(json_format.MessageToDict(message, **options))


compile_sources()
