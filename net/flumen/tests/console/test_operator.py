"""What an operator sees. The tests share one cluster, and the last ones enlarge and break it."""

import json
import os
import pty
import re
import signal
import subprocess
import termios
import time
from pathlib import Path
from urllib.error import HTTPError

import pytest
from playwright.sync_api import expect

RATE = r"[\d.]+ [KM]iB/s"
PAGES = {
    "topics": rf"orders\s+6\s+{RATE}",
    "topic?name=orders": r"5\s+healthy\s+[123]\s+\d, \d, \d\s+1, 2, 3\s+0\s+[1-9]",
    "records?name=orders": r'c\d+\s+▸ \{"id": \d+',
    "groups": r"archive\s+telemetry\s+0\s+[1-9]",
    "group?name=archive": r"Lag over time\s+● Records [1-9]",
    "nodes": r"Node 1\s+active\s+hall-1\s+127[\d.]+:9091\s+127[\d.]+:9641[\s\S]*Node 1\s+/\S+/1\s+healthy\s+0, 1\s+[\d.]+ [GT]iB",
    "transactions": "No transaction",
    "access": "runs without security",
    "mirrors": "There are no mirrors",
    "queues": r"jobs\s+2\s+0\s+0\s+0\s+0\s+[\d.]+ (s|min)\s+0\s+0\s+1 record",
    "clients": rf"checkout\s+User:ANONYMOUS\s+127[\d.]+\s+librdkafka [\d.]+\s+orders\s+{RATE}",
    "latency": r"Node 1(\s+[\d.]+ [µm]?s){5}\s+(Leader's disk|Followers|Queueing)",
    "settings": r"log_level\s+error",
    "overview": rf"Node 1\s.*{RATE}.*[\d.]+ [GT]iB",
}
MARKUP = "<img src=x onerror=console.log(1)>'&?#\x1b[2J\u202e"
SHOWN = MARKUP.replace("\x1b", r"\u001b").replace("\u202e", r"\u202e")


def shows(page, pattern):
    expect(page.locator("main")).to_contain_text(re.compile(pattern), use_inner_text=True)


def test_every_page_answers_its_question(page, screenshot):
    for address, pattern in PAGES.items():
        page.goto(f"#{address}")
        shows(page, pattern)
        screenshot(address.partition("?")[0])


def test_one_command_answers_each_question(cluster):
    top = json.loads(cluster.run("--json top"))
    assert {topic["name"] for topic in top["topics"] if topic["growth_bytes_per_second"] > 0} == {"orders", "telemetry"}
    assert all(0 < node["disk"]["free_bytes"] < node["disk"]["total_bytes"] and node["latency"]["slowest"] for node in top["nodes"])
    (client,) = json.loads(cluster.run("--json client list --topic telemetry"))["clients"]
    assert (client["client_id"], client["produces"]) == ("flumen-cli", ["telemetry"])


@pytest.mark.parametrize("code", [0, -signal.SIGINT])
def test_top_ends_at_q_or_a_signal_and_restores_the_terminal(cluster, code):
    terminal, its_end = pty.openpty()
    modes = termios.tcgetattr(terminal)
    live, screens = cluster.spawn(*cluster.command("top --interval 500ms"), stdin=its_end, stdout=its_end), b""
    os.close(its_end)
    while screens.count(b"\x1b[J") < 3:
        screens += os.read(terminal, 4096)
    if code:
        live.send_signal(-code)
    else:
        os.write(terminal, b"q")
    assert (live.wait(60), termios.tcgetattr(terminal)) == (code, modes)
    assert b"checkout" in screens and b"FOLLOWERS" in screens


def test_the_keyboard_reaches_records_and_a_refresh_keeps_the_focus(page):
    page.goto("/")
    shows(page, "Busiest topics")
    page.keyboard.press("2")
    shows(page, "Partitions")
    page.keyboard.type("/tele")
    page.wait_for_event("requestfinished")
    page.keyboard.type("metry", delay=50)
    expect(page.get_by_label("Filter")).to_have_value("telemetry")
    for link in "telemetry", "Browse records →":
        shows(page, link)
        assert any(page.keyboard.press("Tab") or page.locator(":focus").inner_text() == link for _ in range(12))
        page.keyboard.press("Enter")
    shows(page, "Scanned")
    page.keyboard.press("t")
    page.reload()
    expect(page.locator("html")).to_have_css("color-scheme", "dark")


def test_records_are_found_and_tailed_and_all_text_stays_text(page, cluster, screenshot):
    cluster.run("topic create notes")
    cluster.run("produce notes --key-separator |", feed=f'a|{{"n": 9007199254740993}}\n{MARKUP}|{MARKUP}\n'.encode() + b"b|\xff\x00\n")
    cluster.kcat(MARKUP, "-X auto.offset.reset=earliest -G", MARKUP, "notes")
    page.goto("#records?name=notes")
    shows(page, r"hex ff00[\s\S]*9007199254740993")
    page.get_by_label("Key").fill("a")
    page.keyboard.press("Enter")
    expect(page.locator("tbody tr")).to_have_count(1)
    page.get_by_label("Key").fill("")
    page.get_by_text("Live tail").click()
    page.get_by_role("button", name=SHOWN).click()
    cluster.run("produce notes", feed=b"later\n")
    expect(page.locator("tbody tr")).to_have_count(4)
    shows(page, "flumen consume --partition 0 --from 1 --count 1 notes")
    screenshot("tail")
    page.goto("#clients")
    expect(page.locator("main")).to_contain_text(SHOWN)
    page.goto("#groups")
    page.get_by_role("link", name=SHOWN).click()
    shows(page, "--dry-run NAME")
    assert "\x1b" not in cluster.run("client list")


def test_a_node_has_plots_at_the_first_visit(cluster):
    visit_ms = time.time() * 1000
    assert json.loads(cluster.get("/console/api/cluster", 2))["history"][0]["time_ms"] < visit_ms


def test_other_hosts_and_sites_get_no_console(cluster):
    for headers, status in ({"Host": "other.example"}, "421"), ({"Sec-Fetch-Site": "cross-site"}, "403"):
        with pytest.raises(HTTPError, match=status):
            cluster.get("/console/api/topics", **headers)
        assert "flumen_topics" in cluster.get("/metrics", **headers)


def test_promtool_accepts_the_metrics_the_alerts_and_the_dashboard(cluster, tmp_path):
    scrapes = [cluster.get("/metrics", node) for node in cluster.nodes]
    for text in [*scrapes, Path("net/flumen/http/src/metrics/golden.txt").read_text()]:
        subprocess.run(["promtool", "check", "metrics"], input=text, text=True, check=True)
    for series in 'group_topic_lag_records{group="archive",topic="telemetry"}', 'queue_dead_letter_records{queue="jobs"}':
        assert len(re.findall(re.escape(series) + " [1-9]", "".join(scrapes))) == 1
    panels = json.loads(Path("systemd/grafana-dashboard.json").read_text().replace("$__rate_interval", "1m"))["panels"]
    rules = [{"record": f"panel{one['id']}{query['refId']}", "expr": query["expr"]} for one in panels for query in one["targets"]]
    (tmp_path / "panels.yml").write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    subprocess.run(["promtool", "check", "rules", tmp_path / "panels.yml"], check=True)
    subprocess.run(["promtool", "test", "rules", "systemd/prometheus-alerts.test.yml"], check=True)


def test_a_tiered_topic_shows_its_tiers_and_a_failed_read(page, cluster, screenshot, tmp_path):
    (store := tmp_path / "store").mkdir()
    cluster.run(f"tiering set file://{store}")
    cluster.run("topic create history --partitions 1 --set remote.storage.enable=true --set local.retention.ms=0")
    cluster.run("produce history", feed=b"archived\n")
    page.goto("#topic?name=history")
    shows(page, r"Local\s+0 B[\s\S]*Remote\s+76 B")
    screenshot("tiered")
    assert 'flumen_tiering_remote_bytes{topic="history"} 76' in "".join(cluster.get("/metrics", node) for node in cluster.nodes)
    unmounted = store.rename(tmp_path / "unmounted")
    page.goto("#records?name=history")
    shows(page, "failed to read")
    unmounted.rename(store)
    cluster.run("consume history --from start --to-end")
    page.reload()
    shows(page, "archived")
    cluster.run("topic delete history")


def test_ten_thousand_partitions_are_paged(page, cluster):
    cluster.run("topic create wide --partitions 10000 --replicas 1")
    page.goto("#topics")
    shows(page, r"wide\s+10,000.*healthy")
    began = time.monotonic()
    page.goto("#topic?name=wide")
    page.get_by_text("Page 1 of 100").wait_for()
    print(f"loaded 10,000 partitions in {time.monotonic() - began:.2f} s")
    page.get_by_label("Filter").fill("9999")
    expect(page.locator("tbody").first.locator("tr")).to_have_count(1)
    cluster.run("produce wide --partition 9999", feed=b"the last one\n")
    page.goto("#records?name=wide&text=last")
    shows(page, r"9,999\s+0\s[\s\S]*the last one")


@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL])
def test_every_page_answers_while_a_node_hangs_or_is_dead(page, cluster, screenshot, fault):
    cluster.nodes[3].send_signal(fault)
    page.goto("#overview")
    shows(page, r"node 3 is offline[\s\S]*stops [\d,]+ partitions")
    screenshot("degraded")
    degraded = {
        "topic?name=wide": r"No data from node 3[\s\S]*unavailable",
        "topic?name=orders": r"5\s+under-replicated\s+[12]\s.*3 offline.*\s1, 2\s+0\s+[1-9]",
        "topics": rf"orders\s+6\s+{RATE}.*6 under-replicated",
        "overview": r"partitions: wide/\d[\s\S]*wide\s+[\d,]+ unavailable[\s\S]*replication factor of 1: wide",
    }
    for address, pattern in (PAGES | degraded).items():
        page.goto(f"#{address}")
        shows(page, pattern)
    assert json.loads(cluster.run("--json client list"))["nodes_missing"] == [3]


def test_a_page_names_a_lost_majority_and_says_when_it_is_out_of_date(page, cluster):
    cluster.nodes[2].kill()
    page.goto("#overview")
    shows(page, "no controller is known")
    page.goto("#groups")
    shows(page, "a majority of the voting nodes must run")
    cluster.nodes[1].kill()
    shows(page, "out of date")
