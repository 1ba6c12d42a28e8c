"""Three nodes on a private loopback address with Kafka and native clients, and a browser that can reach nothing else."""

import contextlib
import itertools
import json
import math
import os
import shutil
import subprocess
import tempfile
import threading
import time
import urllib.request

import pytest
from playwright.sync_api import expect, sync_playwright

FLUMEN = os.environ["FLUMEN"]
HOST = f"127.78.{os.getpid() >> 8 & 255}.{os.getpid() & 127 | 1}"


def pytest_addoption(parser):
    parser.addoption("--screenshots", metavar="DIR", help="save every page there, in both themes")


class Cluster:
    url = f"http://{HOST}:9651"

    def __init__(self, stack):
        self.stack, data = stack, stack.enter_context(tempfile.TemporaryDirectory())
        members = ",".join(f"{n}={HOST}:930{n}" for n in (1, 2, 3))
        self.nodes = {}
        for n in 1, 2, 3:
            flags = f"--native {HOST}:964{n} --kafka {HOST}:909{n} --peer {HOST}:930{n} --http {HOST}:965{n} --shards 2"
            flags += f" --initial-cluster {members} --log-level error --set journal_bytes=64MiB --set spin_us=0"
            flags += " --set limits.disk_reserve_bytes=16MiB"
            flags += f" --set rack=hall-{n}"
            self.nodes[n] = self.spawn(FLUMEN, "start", "--data", f"{data}/{n}", *flags.split(), stdout=subprocess.PIPE)
        assert all(node.stdout.readline().startswith(b"ready") for node in self.nodes.values())

    def spawn(self, *command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL):
        process = subprocess.Popen(command, stdin=stdin, stdout=stdout, bufsize=0)
        self.stack.callback(self.stack.enter_context(process).kill)
        return process

    def command(self, line):
        return [FLUMEN, "--server", f"{HOST}:9641", *line.split()]

    def run(self, line, *more, feed=b""):
        return subprocess.check_output([*self.command(line), *more], input=feed).decode()

    def kcat(self, client, line, *more):
        return self.spawn("kcat", "-q", "-b", f"{HOST}:9091", "-X", f"client.id={client}", *line.split(), *more)

    def get(self, path, node=1, **headers):
        request = urllib.request.Request(f"http://{HOST}:965{node}{path}", headers=headers)
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).read().decode()


def feed(producer, rate):
    with contextlib.suppress(OSError, ValueError):
        for tick in itertools.count():
            count = round(rate / 20 * (1 + math.sin(tick / 150 + rate) / 3))
            lines = (f"c{n}|{json.dumps({'id': tick * rate + n, 'items': ['tea'] * 60})}\n" for n in range(count))
            producer.stdin.write("".join(lines).encode())
            time.sleep(0.05)


@pytest.fixture(scope="session")
def cluster():
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack)
        for topic in "orders --partitions 6", "telemetry --partitions 3", "jobs --queue --set queue.deliveries.max=1":
            cluster.run(f"topic create {topic}")
        cluster.run("group reset archive --to start --topic telemetry")
        cluster.run("produce jobs", feed=b"broken\nsecond\nthird\n")
        subprocess.run(cluster.command("queue consume jobs --count 1 --exec false"), check=False)
        cluster.kcat("billing", "-G billing orders")
        producers = {1500: cluster.kcat("checkout", "-P -t orders -K |"), 500: cluster.spawn(*cluster.command("produce telemetry"))}
        for rate, producer in producers.items():
            threading.Thread(target=feed, args=(producer, rate), daemon=True).start()
        yield cluster


@pytest.fixture(scope="session")
def browser():
    expect.set_options(timeout=60_000)
    with sync_playwright() as playwright:
        flags = ["--no-proxy-server", f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {HOST}"]
        # A download does not follow its page's ignore_https_errors, and the secured node has its own CA.
        flags.append("--ignore-certificate-errors")
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), args=flags)


@pytest.fixture
def page(browser, cluster):
    page, faults = browser.new_page(base_url=f"{cluster.url}/console/", viewport={"width": 1360, "height": 940}), []
    page.on("pageerror", lambda error: faults.append(error))
    page.on("request", lambda request: request.url.startswith(cluster.url) or faults.append(request.url))
    page.on("console", lambda message: "Failed to load resource" in message.text or faults.append(message.text))
    yield page
    page.close()
    assert faults == []


@pytest.fixture
def screenshot(page, request):
    def save(name):
        if directory := request.config.getoption("screenshots"):
            for theme in "dark", "light":
                page.emulate_media(color_scheme=theme)
                page.screenshot(path=f"{directory}/{name}-{theme}.png", caret="initial")

    return save
