"""The record pages of a node that has a schema registry."""

import json
import re
import subprocess
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from conftest import FLUMEN, HOST
from playwright.sync_api import Browser, Page, expect
from test_operator import shows

SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}, {"name": "note", "type": "string"}]}
NOTE = "<img src=x onerror=alert(1)><b>bold</b>"


class Registry(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_known = self.path.partition("?")[0] == "/schemas/ids/7"
        body = json.dumps({"schema": json.dumps(SCHEMA)} if is_known else {"error_code": 40403, "message": "unknown"}).encode()
        self.send_response(200 if is_known else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *arguments: object) -> None:
        pass


def order(schema: int, encoded_id: bytes, note: str) -> bytes:
    return b"\0" + schema.to_bytes(4, "big") + encoded_id + bytes([2 * len(note)]) + note.encode()


@pytest.fixture
def node(tmp_path: Path) -> Iterator[None]:
    with HTTPServer((HOST, 0), Registry) as registry:
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        flags = f"--native {HOST}:9648 --kafka {HOST}:9098 --http {HOST}:9658 --shards 1 --set journal_bytes=64MiB"
        flags += f" --set limits.disk_reserve_bytes=16MiB --set schema_registry=http://{HOST}:{registry.server_port}"
        with subprocess.Popen([FLUMEN, "start", "--data", tmp_path, "--log-level=error", *flags.split()], stdout=subprocess.PIPE) as node:
            try:
                assert node.stdout.readline().startswith(b"ready")
                # The first id is 2^63 - 1 as a zigzag varint.
                records = [order(7, b"\xfe" + b"\xff" * 8 + b"\1", NOTE), order(7, b"\2", "ordinary"), order(99, b"\4", "lost")]
                for command, lines in ("topic create orders", []), ("produce orders --raw", records):
                    subprocess.check_output([FLUMEN, "--server", f"{HOST}:9648", *command.split()], input=b"\n".join(lines))
                yield
            finally:
                node.kill()
                registry.shutdown()


@pytest.fixture
def page(browser: Browser, node: None) -> Iterator[Page]:
    page, faults = browser.new_page(base_url=f"http://{HOST}:9658/console/", viewport={"width": 1360, "height": 940}), []
    page.on("pageerror", lambda error: faults.append(error))
    page.on("console", lambda message: "Failed to load resource" in message.text or faults.append(message.text))
    yield page
    page.close()
    assert faults == []


def test_a_decoded_record_is_exact_text_and_can_be_searched(page: Page, screenshot: Callable[[str], None]) -> None:
    page.goto("#records?name=orders")
    shows(page, re.escape(f'schema 7 {{"id":{2**63 - 1},"note":"{NOTE}"}}'))
    shows(page, r"A value with schema 99: the registry has no such schema[\s\S]*not decoded")
    page.get_by_role("button", name="bold").click()
    expect(page.locator("pre.payload")).to_be_visible()
    assert page.inner_text("pre.payload") == json.dumps({"id": 2**63 - 1, "note": NOTE}, indent=2)
    expect(page.locator("main img, main b:text-is('bold')")).to_have_count(0)
    screenshot("decoded")

    # Only the decoded record has these digits.
    page.get_by_label("Search").fill(str(2**63 - 1))
    page.keyboard.press("Enter")
    expect(page.locator("tbody tr")).to_have_count(1)
    expect(page.locator("tbody tr")).to_contain_text(NOTE)
