"""Load programs that run beside a measurement. Each prints a line when it has begun."""

import contextlib
import json
import subprocess
from collections.abc import Iterator

# When a request was due, in seconds of the monotonic clock, and its latency in milliseconds.
Samples = list[tuple[float, float]]


@contextlib.contextmanager
def started(*command: object) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(list(map(str, command)), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            if not (process.stdout and process.stdout.readline()):
                raise RuntimeError(f"failed to start {process.args!r}")
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def running(*command: object) -> Iterator[None]:
    """Fails if the program does not last for the whole block."""
    with started(*command) as process:
        yield
        if process.poll() is not None:
            raise RuntimeError(f"{process.args!r} ended before the measurement")


@contextlib.contextmanager
def sampling(*command: object) -> Iterator[Samples]:
    """Runs a probe. The list has its samples after the block."""
    samples: Samples = []
    with started(*command) as process:
        yield samples
        output, _ = process.communicate()
        if process.returncode:
            raise RuntimeError(f"{process.args!r} failed")
    samples.extend((due / 1e9, latency / 1e6) for due, latency in json.loads(output))


def quantile(ordered: list[float], share: float) -> float:
    return ordered[min(int(len(ordered) * share), len(ordered) - 1)]
