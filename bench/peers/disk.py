"""The device under the brokers' data: its count of flushes, and a cgroup that limits what the brokers write to it."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

FLUSHES_FIELD = 15
ESCAPES = (
    "cgroup v1: it holds direct writes and what a broker flushes itself; the kernel's writeback of the page cache"
    " escapes it, so the columns without a flush are not limited"
)
HOLDS = "cgroup v2: it holds the writeback of the page cache too, which an ack from that cache seldom waits for"


class Limit(NamedTuple):
    folder: Path
    about: str

    def hold(self, pid: int) -> None:
        """Puts a process under it, with all its threads."""
        (self.folder / "cgroup.procs").write_text(str(pid))

    def add(self, directory: str, mbps: int) -> None:
        """Limits the writes to the disk under a directory."""
        disk, rate = disk_of(directory), mbps * 1_000_000
        if (self.folder / "io.max").exists():
            (self.folder / "io.max").write_text(f"{disk} wbps={rate}")
        else:
            (self.folder / "blkio.throttle.write_bps_device").write_text(f"{disk} {rate}")


@contextlib.contextmanager
def write_limit(directory: str, mbps: int) -> Iterator[Limit]:
    """All that it holds must have ended before it does."""
    root, is_v1 = hierarchy()
    folder = root / f"flumen-peers-{os.getpid()}"
    try:
        folder.mkdir()
    except OSError as error:
        raise SystemExit(f"--disk-mbps cannot make a cgroup: {error}; run it as root") from None
    try:
        limit = Limit(folder, f"{mbps:,} MB/s for all brokers together; {ESCAPES if is_v1 else HOLDS}")
        limit.add(directory, mbps)
        yield limit
    finally:
        folder.rmdir()


def hierarchy() -> tuple[Path, bool]:
    """Where the cgroups are that can limit a disk, and whether they are of version 1."""
    for line in Path("/proc/mounts").read_text().splitlines():
        _, place, kind, options, *_ = line.split()
        if kind == "cgroup" and "blkio" in options.split(","):
            return Path(place), True
        if kind == "cgroup2" and "io" in Path(place, "cgroup.subtree_control").read_text().split():
            return Path(place), False
    raise SystemExit("--disk-mbps needs the controller io: echo +io > /sys/fs/cgroup/cgroup.subtree_control")


def flushes(directory: str) -> int:
    """The cache flushes that the disk has completed, for all processes. The kernel sends none to a drive without a volatile cache."""
    return int(Path(f"/sys/dev/block/{disk_of(directory)}/stat").read_text().split()[FLUSHES_FIELD])


def disk_of(directory: str) -> str:
    """MAJOR:MINOR of the whole disk: a partition takes no limit."""
    number = os.stat(directory).st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    if not device.exists():
        raise SystemExit(f"found no block device under {directory}: set CARGO_TARGET_DIR to a folder on ext4 or XFS")
    return ((device.parent if (device / "partition").exists() else device) / "dev").read_text().strip()
