"""The counters of `measure counts`. Each gives the start of a node's command, and the total of all nodes that it has started."""

import struct
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from brokers import compiled

# Callgrind counts `rep movsb` once per byte.
VECTOR_COPIES = ":".join(f"glibc.cpu.x86_rep_{name}_threshold={1 << 30}" for name in ("movsb", "stosb"))
Counts = Iterator[tuple[str, float]]


class Callgrind:
    """It needs the plain backend."""

    def __init__(self, scratch: Path) -> None:
        self.folder = Path(tempfile.mkdtemp(dir=scratch))
        self.vgdb = f"--vgdb-prefix={self.folder}/vgdb"
        self.command = ["env", f"GLIBC_TUNABLES={VECTOR_COPIES}", "valgrind", "--quiet", "--tool=callgrind", self.vgdb]
        self.command.append(f"--callgrind-out-file={self.folder}/profile.%p")

    def instructions(self, pids: Iterable[int]) -> int:
        for pid in pids:
            subprocess.run(["vgdb", self.vgdb, f"--pid={pid}", "dump"], check=True, capture_output=True)
        return sum(int(dump.read_bytes().rpartition(b"totals:")[2]) for dump in self.folder.glob("profile.*.*"))


class MemoryCounter:
    """The preloaded library of counter.c."""

    def __init__(self, scratch: Path) -> None:
        self.file = scratch / "counters"
        self.file.write_bytes(bytes(16))
        self.command = ["env", f"LD_PRELOAD={compiled('counter', '-shared', '-fPIC', '-ldl')}", f"COUNTER_FILE={self.file}"]

    def allocations(self) -> int:
        return struct.unpack("Q8x", self.file.read_bytes())[0]

    def copied_kib(self) -> float:
        return struct.unpack("8xQ", self.file.read_bytes())[0] / 1024
