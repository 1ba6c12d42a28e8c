"""The restart time and the memory of a node whose one tiered partition has the object count of 1 TB and of 100 TB.

Uploading so many objects would take hours, so this writes them to a directory store, with one record each. The node adopts them.

Set FLUMEN to a flumen binary to skip the build. The store needs 8 GB in /dev/shm."""

import argparse
import contextlib
import json
import struct
import subprocess
import tempfile
import time
from pathlib import Path

from brokers import Flumen
from lineup import parse
from parts import Figures
from raw_clients import crc32c
from rounds import measure
from table import Figure, Results, text

PAGE, PAGES_PER_TB = 1024, 15
RECORDS = struct.pack(">hiqqqhii", 0, 0, 0, 0, -1, -1, -1, 1) + b"\x0e\0\0\0\1\2x\0"
BATCH_TAIL = struct.pack(">iibI", len(RECORDS) + 9, 0, 2, crc32c(RECORDS)) + RECORDS
BATCH_BYTES = 8 + len(BATCH_TAIL)


def write_history(folder: Path, pages: int) -> None:
    """Extends the partition's empty manifest, as engine/state/FORMAT-objects.md specifies."""
    empty = max((folder / "manifests").iterdir()).read_bytes()
    term, sequence = struct.unpack_from("<IQ", empty, 8)

    def write(prefix: str, number: int, kind: int, body: bytes, batches: bytes = b"") -> bytes:
        name = struct.pack("<IQQ", term, sequence + 1, number)
        document = b"FLMO" + struct.pack("<HH", kind, 1) + name + body + struct.pack("<I", len(body) + 36)
        with open(f"{folder}/{prefix}{term:010}-{sequence + 1:020}-{number:016x}", "wb") as file:
            file.write(batches + document + struct.pack("<I", crc32c(document)))
        return name

    def extent(name: bytes, base: int, end: int, index_bytes: int) -> bytes:
        return name + struct.pack("<QQQQqI", base, end, base * BATCH_BYTES, end * BATCH_BYTES, 0, index_bytes)

    def data(offset: int) -> bytes:
        batch = struct.pack(">q", offset) + BATCH_TAIL
        index = struct.pack("<IQqIIII", 1, offset + 1, 0, 0, BATCH_BYTES, crc32c(batch), 0)
        return extent(write(f"data/{offset:020}-", offset, 3, index, batch), offset, offset + 1, len(index) + 36)

    def page(base: int) -> bytes:
        if base % (100 * PAGE) == 0:
            print(f"{base:,} of {pages * PAGE:,} objects", flush=True)
        body = struct.pack("<I", PAGE) + b"".join(map(data, range(base, base + PAGE)))
        return extent(write(f"data/{base:020}-", 1 << 40 | base, 2, body), base, base + PAGE, 0)

    (folder / "data").mkdir()
    write("manifests/", 1 << 50, 1, empty[28:-12] + struct.pack("<I", pages) + b"".join(map(page, range(0, pages * PAGE, PAGE))))


class History:
    def __init__(self, options: argparse.Namespace, stack: contextlib.ExitStack, terabytes: int) -> None:
        self.binary, self.node, self.objects = options.flumen, Flumen(), terabytes * PAGES_PER_TB * PAGE
        self.data, store = (stack.enter_context(tempfile.TemporaryDirectory(dir=parent)) for parent in (options.dir, "/dev/shm"))
        stack.callback(lambda: self.node.stop())
        self.start()
        self.flumen("tiering", "set", f"file://{store}")
        self.flumen("topic", "create", "t", "--partitions=1", "--set=remote.storage.enable=true", "--set=retention.ms=-1")
        time.sleep(3)
        self.node.stop()
        write_history(next(Path(store).glob("*/topics/t/*/0")), self.objects // PAGE)
        self.start()
        while (report := json.loads(self.flumen("topic", "describe", "t", "--json"))["tiering"][0])["remote_end"] < self.objects:
            if report["problem"]:
                raise SystemExit(report["problem"])
            time.sleep(0.5)

    def start(self) -> None:
        self.node = Flumen()
        self.node.start(self.binary, self.data, 1, ["journal_bytes=64MiB"])

    def flumen(self, *words: str) -> str:
        return subprocess.check_output([self.binary, *words, "--server", self.node.native], text=True, timeout=60)

    def restart(self) -> Figures:
        self.node.processes[0].kill()
        self.node.processes[0].wait()
        began, middle = time.monotonic(), str(self.objects // 2)
        self.start()
        if self.flumen("consume", "t", "--from", middle, "--count=1", "--format=%o").strip() != middle:
            raise SystemExit("the node has returned another record")
        yield Figure("Restart until a cold record, s"), time.monotonic() - began
        time.sleep(3)
        status = Path(f"/proc/{self.node.processes[0].pid}/status").read_text()
        yield Figure("Peak memory, MiB"), int(status.split("VmHWM:")[1].split()[0]) / 1024


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5, help="(5)")
    options = parse(parser, ["flumen"], [1])
    results: Results = {}
    with contextlib.ExitStack() as stack:
        measure(results, {f"{size} TB": History(options, stack, size).restart for size in (1, 100)}, options.rounds)
    print(f"{text(results, ['1 TB', '100 TB'], {'Ratio': ('100 TB', '1 TB')})}\nmedian (minimum–maximum) of the rounds")
