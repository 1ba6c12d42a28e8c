"""Clients of both protocols that send one request at a time, so that a node's batching does not depend on timing."""

import functools
import socket
import ssl
import struct
import time
from collections.abc import Sequence

CRC_TABLE = [functools.reduce(lambda crc, _: crc >> 1 ^ crc % 2 * 0x82F63B78, range(8), byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    crc = 2**32 - 1
    for byte in data:
        crc = crc >> 8 ^ CRC_TABLE[crc & 255 ^ byte]
    return crc ^ 2**32 - 1


def varint(value: int) -> bytes:
    groups = [2 * value >> shift & 127 for shift in range(0, value.bit_length() + 1, 7)]
    return bytes([group | 128 for group in groups[:-1]] + groups[-1:])


def batch_of(records: int, value_bytes: int) -> bytes:
    now = time.time_ns() // 10**6
    covered = struct.pack(">HI3qhiI", 0, records - 1, now, now, -1, -1, -1, records)
    for index in range(records):
        record = b"".join([bytes(2), varint(index), b"\1", varint(value_bytes), b"v" * value_bytes, bytes(1)])
        covered += varint(len(record)) + record
    return struct.pack(">8xIiBI", 9 + len(covered), -1, 2, crc32c(covered)) + covered


class Connection:
    def __init__(self, address: str, tls: ssl.SSLContext | None = None) -> None:
        host, port = address.split(":")
        plain = socket.create_connection((host, int(port)), timeout=60)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = tls.wrap_socket(plain, server_hostname=host) if tls else plain
        self.read = self.socket.makefile("rb").read


class KafkaClient(Connection):
    def send(self, api: int, version: int, body: bytes) -> None:
        self.socket.sendall(struct.pack(">IHH6x", 10 + len(body), api, version) + body)

    def receive(self) -> bytes:
        return self.read(struct.unpack(">I4x", self.read(8))[0] - 4)

    def call(self, api: int, version: int, body: bytes) -> bytes:
        self.send(api, version, body)
        return self.receive()

    def log_in(self, user: str, password: str) -> None:
        self.call(17, 1, b"\0\5PLAIN")
        token = f"\0{user}\0{password}".encode()
        if any(self.call(36, 0, struct.pack(">I", len(token)) + token)[:2]):
            raise SystemExit("failed to log in")

    @staticmethod
    def topic(name: str, partitions: int) -> bytes:
        return struct.pack(f">IH{len(name)}sI", 1, len(name), name.encode(), partitions)

    def create(self, name: str, partitions: int) -> None:
        self.call(19, 4, self.topic(name, partitions) + struct.pack(">h8xIx", -1, 30_000))

    def produce(self, name: str, batch: bytes, requests: int, partitions: Sequence[int] = (0,)) -> int:
        """Returns the bytes of all batches."""
        topic = self.topic(name, len(partitions))
        batches = b"".join(struct.pack(">II", number, len(batch)) + batch for number in partitions)
        for _ in range(requests):
            response = self.call(0, 7, struct.pack(">hhI", -1, -1, 30_000) + topic + batches)
            if errors := [code for (code,) in struct.iter_unpack(">4xh24x", response[len(topic) : -4]) if code]:
                raise SystemExit(f"failed to produce to {name}: errors {errors}")
        return requests * len(partitions) * len(batch)

    def fetch(self, name: str, batch: bytes, batches: int, bytes_max: int = 1 << 20) -> int:
        """Reads at least the first `batches` of a partition that has only copies of `batch`, and returns their bytes."""
        topic, (records,), done = self.topic(name, 1), struct.unpack_from(">I", batch, 57), 0
        while done < batches:
            request = struct.pack(">4ix", -1, 500, 1, 50 << 20) + topic + struct.pack(">4xQI", done * records, bytes_max)
            found = self.call(1, 4, request)[len(topic) + 34 :]
            if not found.endswith(batch[16:]):
                raise SystemExit(f"failed to fetch batch {done} of {name}")
            done += len(found) // len(batch)
        return done * len(batch)


class SessionConsumer:
    """Reads one node's partitions of a topic from the start, with a fetch session and the Java consumer's limits."""

    def __init__(self, address: str, topic: str, partitions: Sequence[int]) -> None:
        self.kafka = KafkaClient(address)
        self.topic = topic
        self.session = self.epoch = 0
        self.changed_offsets = dict.fromkeys(partitions, 0)

    def send(self, wait_ms: int) -> None:
        parts = [struct.pack(">iqqi", number, offset, -1, 1 << 20) for number, offset in self.changed_offsets.items()]
        head = struct.pack(">4ix2i", -1, wait_ms, 1, 50 << 20, self.session, self.epoch)
        self.kafka.send(1, 7, head + self.kafka.topic(self.topic, len(parts)) + b"".join(parts) + bytes(4))
        self.changed_offsets = {}
        self.epoch += 1

    def receive(self) -> int:
        """Returns the bytes of the batches."""
        response = self.kafka.receive()
        error, self.session = struct.unpack_from(">4xhi", response)
        at, total = 20 + len(self.topic), 0
        while at < len(response) and not error:
            number, error, size = struct.unpack_from(">ih28xi", response, at)
            at += 38
            total += size
            end = at + size
            while at < end:
                base, length, delta = struct.unpack_from(">qi11xi", response, at)
                self.changed_offsets[number] = base + delta + 1
                at += 12 + length
        if error:
            raise SystemExit(f"failed to fetch {self.topic}: error {error}")
        return total

    def poll(self) -> int:
        self.send(wait_ms=0)
        return self.receive()


class NativeClient(Connection):
    """A producer for a topic with one partition."""

    def __init__(self, address: str, topic: str) -> None:
        super().__init__(address)
        self.socket.sendall(b"FLUMEN\0\1")
        self.call(1, struct.pack("<HH14x", 1, 4))
        self.raft_group = self.call(2, struct.pack("<II", 1, len(topic)) + topic.encode())[-14:-6]

    def call(self, kind: int, body: bytes) -> bytes:
        self.socket.sendall(struct.pack("<IHB9x", len(body), kind, 1) + body)
        reply = self.read(struct.unpack("<I12x", self.read(16))[0])
        if any(reply[:2]):
            raise SystemExit(f"a native request failed: {reply[7:]!r}")
        return reply

    def produce(self, batch: bytes, requests: int) -> int:
        """Returns the number of requests."""
        for _ in range(requests):
            self.call(3, self.raft_group + struct.pack("B7x", 2) + batch)
        return requests
