#!/usr/bin/env python3
"""Installs SeaweedFS from conda-forge, and runs its S3 server on loopback until Ctrl-C. It needs micromamba and curl."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from brokers import TARGET, free_ports

VERSION, BUCKET, KEY, SECRET = "4.18", "archive", "flumen", "for-tests-only"
PORTS = [f"{service}.{port}" for service in ("s3", "master", "volume", "filer") for port in ("port", "port.grpc")]


def installed() -> str:
    folder = f"{TARGET}/seaweedfs-{VERSION}"
    if not os.path.exists(f"{folder}/bin/weed"):
        subprocess.run(["micromamba", "create", "-qy", "-p", folder, "-c", "conda-forge", f"seaweedfs={VERSION}"], check=True)
    return f"{folder}/bin/weed"


@contextlib.contextmanager
def isolated_environment() -> Iterator[None]:
    """Programs started meanwhile have no cloud credentials or proxy, and must not contact their stand-in metadata service."""
    before = dict(os.environ)
    with socket.create_server(("127.0.0.1", 0)) as metadata:
        for name in [name for name in before if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
            del os.environ[name]
        for name in "AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL":
            os.environ[name] = f"http://127.0.0.1:{metadata.getsockname()[1]}"
        os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET)
        try:
            yield
        finally:
            os.environ.clear()
            os.environ.update(before)
        metadata.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            raise RuntimeError(f"{metadata.accept()[1]} has contacted the metadata service")


def url_at(port: int) -> str:
    return f"s3://{BUCKET}/flumen?endpoint=http://127.0.0.1:{port}"


class Seaweed:
    def __init__(self, program: str, directory: str) -> None:
        ports, config = free_ports(len(PORTS)), Path(directory) / "s3.json"
        user = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin", "Read", "Write", "List"]}
        # Tests inspect the bucket without a signature.
        config.write_text(json.dumps({"identities": [user, {"name": "anonymous", "actions": ["Read", "List"]}]}))
        self.port: int = ports[0]
        self.directory = directory
        self.command = [program, "server", f"-dir={directory}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]
        self.command += ["-master.volumeSizeLimitMB=1024", "-volume.max=32", "-s3", "-s3.port.iceberg=0", f"-s3.config={config}"]
        self.command += [f"-{name}={port}" for name, port in zip(PORTS, ports, strict=True)]

    def put(self, path: str, body: str) -> bool:
        signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY}:{SECRET}", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        request = ["-X", "PUT", "-H", "content-type: text/plain", "-d", body]
        command = ["curl", "-sfm", "10", *signed, *request, f"http://127.0.0.1:{self.port}/{path}"]
        return subprocess.call(command, stdout=subprocess.DEVNULL) == 0

    def start(self) -> None:
        log, deadline = Path(self.directory) / "log", time.monotonic() + 120
        with log.open("w") as output:
            self.process = subprocess.Popen(self.command, cwd=self.directory, stdout=output, stderr=output)
        # The first write succeeds at once, and the next waits until all volumes exist.
        while not all(self.put(f"{BUCKET}/ready-{number}", "ready") for number in range(3)):
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"SeaweedFS did not start: {log.read_text()[-2000:]}")
            self.put(BUCKET, "")
            time.sleep(0.5)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


@contextlib.contextmanager
def seaweed(parent: str | None = None) -> Iterator[Seaweed]:
    program = installed()
    with tempfile.TemporaryDirectory(prefix="seaweed-", dir=parent) as directory, isolated_environment():
        store = Seaweed(program, directory)
        try:
            store.start()
            yield store
        finally:
            store.process.kill()
            store.process.wait()


if __name__ == "__main__":
    with seaweed() as running, contextlib.suppress(KeyboardInterrupt):
        print(f"Start the nodes with AWS_ACCESS_KEY_ID={KEY} AWS_SECRET_ACCESS_KEY={SECRET}, and run:")
        print(f"flumen tiering set '{url_at(running.port)}'", flush=True)
        signal.pause()
