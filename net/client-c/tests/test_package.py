"""Tests of the packaged library. An example writes to a small pipe, so it is still at work when its leader is killed."""

import json
import os
import re
import select
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

COUNT = 3000
TICKS = [f"tick {number}" for number in range(COUNT)]


def output_through_a_kill(cluster, *programs, meanwhile=lambda: None):
    assert select.select([program.stdout for program in programs], [], [], 60)[0]
    with cluster.leader_killed("t"), ThreadPoolExecutor() as pool:
        assert all(program.poll() is None for program in programs)
        outputs = pool.map(lambda program: program.communicate(timeout=120)[0], programs)
        meanwhile()
        lines = b"".join(outputs).decode().splitlines()
    assert not any(program.returncode for program in programs)
    return lines


def test_c_sends_and_reads_each_record_once_with_memory_acks(usr, cluster):
    cluster.run("topic create t --partitions 1 --set durability=replicated-memory")
    assert output_through_a_kill(cluster, cluster.spawn(usr / "build/event_loop", "t", COUNT, *cluster.settings)) == TICKS


def test_two_cpp_sequencers_know_the_winner_of_each_offset(usr, cluster):
    cluster.run("topic create t --partitions 1")
    writers = [cluster.spawn(usr / "build/sequencer", "t", 1500, name, *cluster.settings) for name in ("first", "second")]
    won = output_through_a_kill(cluster, *writers)
    log = cluster.run("consume t --from start --to-end").split()
    assert sorted(won) == sorted(f"{offset} {name}" for offset, name in enumerate(log)) and len(log) == 1500


def test_a_cpp_worker_does_every_job(usr, cluster):
    jobs = [*TICKS[:1000], "stop"]
    cluster.run("topic create t --queue --partitions 1")
    cluster.run("produce t", "\n".join(jobs))
    assert set(output_through_a_kill(cluster, cluster.spawn(usr / "build/worker", "t", *cluster.settings))) == set(jobs)
    [queue] = json.loads(cluster.run("queue stats t --json"))["queues"]
    assert queue["ready"] + queue["acquired"] + queue["waiting"] == 0


def test_a_python_group_member_reads_each_record_once_and_commits(usr, cluster):
    cluster.run("topic create t --partitions 1")
    cluster.run("produce t", "\n".join(TICKS[:1000]))
    asan = subprocess.check_output(["cc", "-print-file-name=libasan.so"], text=True).strip()
    # The interpreter does not free its own memory.
    environment = os.environ | {"LD_PRELOAD": asan, "ASAN_OPTIONS": "detect_leaks=0"}
    example = usr / "share/flumen/examples/consume.py"
    member = cluster.spawn(sys.executable, example, "t", COUNT, "group.id", "g", *cluster.settings, env=environment)
    assert output_through_a_kill(cluster, member, meanwhile=lambda: cluster.run("produce t", "\n".join(TICKS[1000:]))) == TICKS
    group = json.loads(cluster.run("group describe g --json"))
    assert (group["members"], group["offsets"][0]["offset"]) == ([], COUNT)


def test_a_password_logs_in_and_a_wrong_one_is_reported(usr, cluster):
    cluster.run("topic create t")
    admin = Path(cluster.data, "security/admin")
    command = [usr / "build/sequencer", "t", "1", "only", "bootstrap.servers", cluster.servers]
    command += ["ssl.ca.location", admin / "ca.pem", "sasl.username", "admin", "sasl.password"]
    refused = subprocess.run([*command, "hunter2"], capture_output=True, text=True, timeout=60, check=False)
    assert refused.returncode == 1 and "password" in refused.stderr and "hunter2" not in refused.stderr
    assert subprocess.check_output([*command, (admin / "password").read_text().strip()], timeout=60) == b"0 only\n"
    padded = subprocess.run([*command, "hunter2 "], capture_output=True, text=True, timeout=60, check=False)
    assert "ends with a space" in padded.stderr and "space" not in refused.stderr
    command = [usr / "build/sequencer", "t", "2", "next", *cluster.settings, "ssl.ca.location", admin / "ca.pem"]
    assert subprocess.check_output([*command, "security.protocol", "SASL_SSL"], timeout=60) == b"1 next\n"


@pytest.mark.parametrize(("case", "flags"), [
    ("arguments", ""), ("contents", ""), ("resources", ""), ("fork", ""), ("group", "--partitions 2"), ("outage", ""),
    ("offsets", ""), ("assignment", ""), ("wake", "--queue"),
    ("descriptors", ""), ("stack", ""), ("allocations", "--partitions 20"), ("worker-allocations", "--queue --partitions 20"),
])
def test_api(usr, node, case, flags):
    node.run(f"topic create {case} {flags}")
    try:
        subprocess.run([usr / "build/api", case, node.servers, str(node.nodes[1].pid)], check=True, timeout=180)
    finally:
        if case == "outage":
            node.nodes[1].kill()
            node.nodes[1].wait()
            node.start(1)


def test_the_libraries_export_only_the_header(usr):
    declared = set(re.findall(r"\b(flumen_\w+)\(", (usr / "include/flumen.h").read_text()))
    for library in ["libflumen.a"], ["--dynamic", "libflumen.so"]:
        symbols = subprocess.check_output(["nm", "--extern-only", "--defined-only", *library], cwd=usr / "lib", text=True)
        assert set(re.findall(r" \w (\S+)", symbols)) == declared


def test_the_manual_has_every_setting_and_its_program_runs(usr, node):
    manual = (Path(__file__).parent / "../../../docs/reference/c-client.md").read_text()
    keys = re.findall(r'^ {12}"([a-z.]+)" =>', (Path(__file__).parent / "../src/config.rs").read_text(), re.MULTILINE)
    assert keys and [key for key in keys if f"`{key}`" not in manual] == []
    node.run("topic create ticks --partitions 1")
    program = manual.split("```cpp")[1].split("```")[0].replace("127.0.0.1:9644", node.servers)
    script = "c++ -std=c++17 -x c++ - $(pkg-config --cflags --libs flumen) -o hello && ./hello"
    assert subprocess.check_output(["sh", "-c", script], input=program, text=True, cwd=usr, timeout=120) == "at offset 0\n42.17\n"
