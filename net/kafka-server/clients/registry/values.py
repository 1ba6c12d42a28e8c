"""Random scalars that include the extremes, and the comparison of a deserializer's value with Flumen's JSON."""

import math
import struct
from datetime import date, datetime, time
from decimal import Decimal
from random import Random
from typing import Any
from uuid import UUID

# The names of all 32-bit float fields. Their shortest text is exact only as a 32-bit float.
SINGLE_PRECISION = {"float", "floats", "FloatValue", "red", "green", "blue", "alpha"}
TEXTS = ["", "42", "null", '{"a": 1}', "<script>alert(1)</script>", '"\\/\n\t\0\x1b[2J\x7f\x85', "é日本\u2028\u202e😀\U0010ffff"]


def between(random: Random, low: int, high: int) -> int:
    anywhere = random.randint(low, high)
    edges = [low, high, 0, -1, 2**53 + 1, anywhere, anywhere >> random.randrange(64)]
    return random.choice([number for number in edges if low <= number <= high])


def integer(random: Random, bits: int, signed: bool = True) -> int:
    return between(random, -(2 ** (bits - 1)), 2 ** (bits - 1) - 1) if signed else between(random, 0, 2**bits - 1)


def real(random: Random, bits: int) -> float:
    code, limits = ("f", [1e-45, 3.4028234663852886e38]) if bits == 32 else ("d", [5e-324, 1.7976931348623157e308])
    edge = random.choice([0.0, -0.0, 0.1, math.nan, math.inf, -math.inf, *limits])
    return random.choice([edge, struct.unpack(code, random.randbytes(bits // 8))[0]])


def text(random: Random) -> str:
    return random.choice([*TEXTS, "".join(chr(random.randrange(0xD800)) for _ in range(12))])


def binary(random: Random) -> bytes:
    return random.choice([b"", b"text", random.randbytes(random.randrange(40))])


def twos_complement(number: int) -> bytes:
    return number.to_bytes(number.bit_length() // 8 + 1, "big", signed=True)


def assert_same(value: Any, shown: Any, path: tuple[str, ...] = ()) -> None:
    """Compares by the forms of docs/reference/decoding.md. The JSON type must match too: "42" is not 42."""
    difference = f"{'.'.join(path)}: confluent-kafka has {value!r}, Flumen has {shown!r}"
    match value, shown:
        case dict(), dict():
            assert value.keys() == shown.keys(), difference
            for name in value:
                assert_same(value[name], shown[name], (*path, name))
        case list(), list():
            assert len(value) == len(shown), difference
            for pair in zip(value, shown):
                assert_same(pair[0], pair[1], path)
        case float(), str():
            assert shown == {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}.get(str(value)), difference
        case float(), float():
            code = "f" if SINGLE_PRECISION.intersection(path) else "d"
            assert struct.pack(code, value) == struct.pack(code, shown), difference
        case Decimal(), str():
            assert Decimal(shown).as_tuple() == value.as_tuple(), difference
        case datetime() | date() | time(), str():
            assert type(value).fromisoformat(shown) == value, difference
        case UUID(), _:
            assert shown == str(value), difference
        case bytes(), _:
            assert shown == {"hex": value.hex()}, difference
        case _:
            assert type(shown) is type(value) and shown == value, difference
