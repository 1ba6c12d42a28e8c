"""What a developer sees of a consumer or a record, on a node with security."""

import re
import subprocess

import pytest
from conftest import FLUMEN, HOST
from playwright.sync_api import expect
from test_operator import MARKUP, SHOWN, shows


class Node:
    def __init__(self, folder):
        self.security, self.processes = folder / "security", []
        subprocess.run([FLUMEN, "security", "init", self.security, "--hosts", HOST], check=True, capture_output=True)
        flags = f"--native {HOST}:9649 --kafka {HOST}:9099 --http {HOST}:9659 --shards 1 --set journal_bytes=64MiB"
        flags += f" --log-level error --data {folder}/data --security {self.security}/{HOST} --set topic.retention.ms=3d"
        assert self.spawn(FLUMEN, "start", *flags.split()).stdout.readline().startswith(b"ready")

    def spawn(self, *command):
        self.processes.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))
        return self.processes[-1]

    def command(self, line):
        return [FLUMEN, "--server", f"{HOST}:9649", "--credentials", self.security / "admin", *line.split()]

    def run(self, line, feed=b""):
        return subprocess.check_output(self.command(line), input=feed)

    def kcat(self, line, *more):
        return self.spawn("kcat", "-q", "-F", self.security / "admin/librdkafka.properties", "-b", f"{HOST}:9099", *more, *line.split())

    def password(self, user):
        return re.search(r"sasl.password=(.*)", (self.security / user / "librdkafka.properties").read_text())[1]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("secured"))
    try:
        for topic in "orders --partitions 4 --set segment.ms=1h", "secret", "values", "large":
            node.run(f"topic create {topic}")
        node.run("user add app --consume orders --group billing")
        node.run("produce secret", b"hidden\n")
        node.kcat("-G billing orders", "-X", f"client.id={MARKUP}", "-X", "group.instance.id=pod-1")
        node.spawn(*node.command("consume orders secret --group audit"))
        node.kcat("-P -t secret -X transactional.id=payments -X transaction.timeout.ms=900000").stdin.write(b"open\n" * 2000)
        yield node
    finally:
        for process in reversed(node.processes):
            with process:
                process.kill()


@pytest.fixture
def page(browser, node, request):
    user, faults = getattr(request, "param", "admin"), []
    login = {"username": user, "password": node.password(user)}
    page = browser.new_page(
        base_url=f"https://{HOST}:9659/console/", http_credentials=login, ignore_https_errors=True, viewport={"width": 1360, "height": 940}
    )
    page.on("pageerror", lambda error: faults.append(error))
    page.on("console", lambda message: "Failed to load resource" in message.text or faults.append(message.text))
    yield page
    page.close()
    assert faults == []


def test_members_settings_transactions_and_acls_are_shown(page, screenshot):
    pages = {
        "groups": r"audit\s+orders, secret[\s\S]*billing\s+orders",
        "group?name=audit": r"Stable\s+consumer protocol[\s\S]*orders 0-3\s+secret 0",
        "group?name=billing": rf"Stable\s+classic protocol, range[\s\S]*{re.escape(SHOWN)}.*pod-1\s+orders 0-3"
        r"[\s\S]*\d UTC[\s\S]*End offset\s+Lag\s+Owner\s+orders\s+0\s+\S\s+0\s+0\s+pod-1@127",
        "topic?name=orders": r"billing\s+1\s+0[\s\S]*segment.ms\s+3600000 1 h\s+Set for the topic[\s\S]*3 d\s+This node",
        "transactions": r"payments\s+Ongoing\s+[\d.]+ \w+\s+15 min\s+secret\s+1",
        "access": r"User:app\s+allow\s+Read\s+Topic\s+orders[\s\S]*User:admin\s+SCRAM.*super user",
        "nodes": r"active.*:9099.*:9649[\s\S]*/data\s+healthy",
    }
    for address, pattern in pages.items():
        page.goto(f"#{address}")
        shows(page, pattern)
        screenshot(f"secured-{address.partition('?')[0]}")


@pytest.mark.parametrize("page", ["app"], indirect=True)
def test_a_user_sees_only_what_its_acls_allow(page):
    for address, pattern in {"group?name=billing": "orders 0-3", "topic?name=orders": "billing", "transactions": "No trans"}.items():
        page.goto(f"#{address}")
        shows(page, pattern)
        assert not re.search("secret|audit|payments", page.inner_text("main"))
    for path in "access", "nodes", "group?name=audit", "value?name=secret&partition=0&offset=0", "records?name=secret&from=0":
        assert page.evaluate("async (path) => (await fetch(`api/${path}`)).status", path) == 403


def test_blocked_and_scheduled_jobs_are_shown_and_are_not_ready(page, node):
    node.run("topic create jobs --queue --set queue.order=key --set queue.schedule.enable=true")
    node.run("produce jobs -K : --delay 1h", b"a:later\nb:later\nc:later\n")
    node.run("produce jobs -K :", b"a:blocked\nb:blocked\nd:ready\n")
    page.goto("#queues")
    shows(page, r"Ready\s+Acquired\s+Waiting\s+Blocked\s+Scheduled[\s\S]*jobs\s+1\s+0\s+0\s+2\s+3\s")
    page.get_by_role("link", name="List").click()
    shows(page, r"0\s+2\s+scheduled\s+0\s+\S+Z\s+c\s+0\s+3\s+blocked\s+0\s+\S\s+a\s")


def test_a_value_is_indented_dumped_and_downloaded_exactly(page, node, screenshot):
    document = b'{"id":9007199254740993,"price":1.10,"note":"a, \\"{b}\\": <b>","tags":[],"pad":"%b","last":[1e400]}' % (b"x" * 9000)
    framed = b"\0\0\0\0\x2a\x08caf\xe9 <script>"
    node.run("produce values --raw", document + b"\n" + framed + b"\n")
    page.goto("#records?name=values")
    indented = '{\n  "id": 9007199254740993,\n  "price": 1.10,\n  "note": "a, \\"{b}\\": <b>",\n  "tags": [],'
    views = {"9007": (document, re.escape(indented) + r"[\s\S]*    1e400"), "schema 42": (framed, r"00 2a 08 63.*  \.{4}\*\.caf\. <scri")}
    for name, (value, pattern) in views.items():
        page.get_by_role("button", name=name).click()
        shows(page, pattern)
        screenshot(f"value-{name[:4]}")
        with page.expect_download() as download:
            page.get_by_text("Download").click()
        assert download.value.path().read_bytes() == value


def test_a_length_prefix_is_no_schema_id_and_framed_json_is_text(page, node):
    node.run("topic create frames")
    node.run("produce frames --raw", b'\0\0\0\5alice\n\0\0\0\5alice\0\1\n\0\0\0\0\4grpc\n\0\0\0\0\7{"a":1}\n')
    page.goto("#records?name=frames")
    shows(page, r'schema 7 \{"a":1\}')
    assert page.locator("td .badge").all_inner_texts() == ["schema 7"]


def test_the_placeholders_fit_their_fields(page):
    page.goto("#records?name=values")
    shows(page, "Scanned")
    for field in page.locator("form input").all():
        field.fill(field.get_attribute("placeholder"))
        assert field.evaluate("(input) => input.scrollWidth <= input.clientWidth")


@pytest.mark.parametrize("partitions", [3, 600])
def test_paging_shows_each_match_once_and_keeps_the_order_in_both_directions(page, node, partitions):
    topic = f"pages-{partitions}"
    node.run(f"topic create {topic} --partitions {partitions}")
    for header in "trace=Wanted", "trace=other":
        node.run(f"produce {topic} -K : -H {header}", b"".join(b"%d:%d\n" % (number, number) for number in range(120)))
    page.goto(f"#records?name={topic}")
    shows(page, "Scanned")
    page.get_by_label("Search").fill("wanted")
    page.keyboard.press("Enter")
    for direction in "Older", "Newer":
        keys, button = [], page.get_by_role("button", name=direction)
        while True:
            expect(button).to_be_visible()
            keys += page.locator("td > code").all_inner_texts()
            rows = [row.split("\t") for row in page.locator("tbody tr").all_inner_texts()]
            offsets = [int(row[2]) for row in rows if row[1] == rows[0][1]]
            assert offsets == sorted(offsets, reverse=True)
            if button.is_disabled():
                break
            button.click()
        assert sorted(map(int, keys)) == list(range(120))


def test_a_long_search_shows_its_progress_and_can_be_stopped_and_continued(page, node, screenshot):
    node.run("produce large -z lz4", b"a needle\n" + (b"hay " * 25_000 + b"\n") * 2000)
    held = []
    page.route(re.compile("api/records.*before="), lambda route: held.append(route), times=1)
    page.goto("#records?name=large&text=needle")
    expect(page.get_by_role("progressbar")).to_be_visible()
    screenshot("search")
    page.get_by_text("Stop").click()
    held[0].continue_()
    shows(page, "Press Older to continue[\\s\\S]*of at most 1 GiB")
    page.get_by_role("button", name="Older").click()
    # An unoptimized build searches only a few megabytes a second on a busy machine.
    expect(page.locator("main")).to_contain_text("a needle", timeout=240_000)
