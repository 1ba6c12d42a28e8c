"""A consumer group member over ctypes. It prints COUNT records, commits, and leaves the group.

usage: python3 consume.py TOPIC COUNT group.id billing bootstrap.servers 127.0.0.1:9644 [KEY VALUE]..."""

import os
import select
import sys
from ctypes import CDLL, Structure, byref, c_char_p, c_int, c_int32, c_int64, c_size_t, c_void_p, string_at

OK, AGAIN, PARTITION_ANY = 0, -1, -1

library = CDLL("libflumen.so.1")
library.flumen_last_error.restype = c_char_p


class Bytes(Structure):
    _fields_ = (("data", c_void_p), ("size", c_size_t))


class Message(Structure):
    _fields_ = (("key", Bytes), ("value", Bytes), ("headers", c_void_p), ("header_count", c_size_t), ("timestamp_ms", c_int64))


class Record(Structure):
    _fields_ = (
        ("topic", c_char_p), ("partition", c_int32), ("delivery_count", c_int32), ("offset", c_int64), ("message", Message),
    )


class WaitInfo(Structure):
    _fields_ = (("fd", c_int), ("timeout_ms", c_int))


def check(code: int) -> bool:
    """Returns false for AGAIN."""
    if code not in (OK, AGAIN):
        sys.exit(library.flumen_last_error().decode())
    return code == OK


def next_value(subscriber: c_void_p) -> bytes:
    """Waits in Python, where Ctrl-C works."""
    record, wait = Record(), WaitInfo()
    while not check(library.flumen_subscriber_poll(subscriber, 0, byref(record))):
        check(library.flumen_subscriber_wait_info(subscriber, byref(wait)))
        select.select([wait.fd], [], [], wait.timeout_ms / 1000)
    return string_at(record.message.value.data, record.message.value.size)


def main(topic: bytes, count: bytes, *settings: bytes) -> None:
    config, subscriber = c_void_p(), c_void_p()
    try:
        check(library.flumen_config_new(byref(config)))
        for key, value in zip(settings[::2], settings[1::2]):
            check(library.flumen_config_set(config, key, value))
        check(library.flumen_subscriber_new(config, byref(subscriber)))
        check(library.flumen_subscriber_subscribe(subscriber, topic, PARTITION_ANY))
        for _ in range(int(count)):
            sys.stdout.buffer.write(next_value(subscriber) + b"\n")
            sys.stdout.flush()
        check(library.flumen_subscriber_commit(subscriber))
        check(library.flumen_subscriber_close(subscriber, -1))
    finally:
        library.flumen_subscriber_free(subscriber)
        library.flumen_config_free(config)


if __name__ == "__main__":
    if len(sys.argv) < 3 or len(sys.argv) % 2 == 0:
        sys.exit(__doc__)
    main(*map(os.fsencode, sys.argv[1:]))
