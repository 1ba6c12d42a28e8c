"""Kafka's own tools at their usual jobs, started as its shell scripts do."""

import json
import os
import subprocess

from node import Cluster, Node, free_addresses, soon
from programs import own_file

TOOLS = "org.apache.kafka.tools"


def tool(node, name, *arguments, given=""):
    """What the tool prints."""
    jars = f"{os.environ['CLIENTS']}/kafka-tools/*"
    command = ["java", "-XX:TieredStopAtLevel=1", "-Xmx256m", "-cp", jars, name, "--bootstrap-server", node.kafka]
    done = subprocess.run([*command, *arguments], input=given, text=True, stdout=subprocess.PIPE, timeout=60)
    assert done.returncode == 0, done.stdout
    return done.stdout


def topics(node, *arguments):
    return tool(node, f"{TOOLS}.TopicCommand", *arguments)


def offsets(node, topic, time):
    """The offset of each partition at a time, -1 for the end and -2 for the start."""
    lines = tool(node, f"{TOOLS}.GetOffsetShell", "--topic", topic, "--time", str(time)).split()
    return [int(line.split(":")[2]) for line in lines]


def consumed(node, *arguments):
    return tool(node, f"{TOOLS}.consumer.ConsoleConsumer", "--topic", "lines", *arguments).splitlines()


def a_topic_is_made_described_widened_and_deleted(client, node):
    topics(node, "--create", "--topic", "orders", "--partitions", "2", "--config", "retention.ms=60000")
    described = topics(node, "--describe", "--topic", "orders")
    assert "PartitionCount: 2" in described and "retention.ms=60000" in described, described
    topics(node, "--alter", "--topic", "orders", "--partitions", "5")
    assert "PartitionCount: 5" in topics(node, "--describe", "--topic", "orders")
    assert "orders" in topics(node, "--list").split()
    topics(node, "--delete", "--topic", "orders")
    assert "orders" not in topics(node, "--list").split()


def a_configuration_is_altered_and_shown(client, node):
    client.create("tuned", 1)
    configs = ["org.apache.kafka.tools.ConfigCommand", "--entity-type", "topics", "--entity-name", "tuned"]
    tool(node, *configs, "--alter", "--add-config", "max.message.bytes=4096")
    assert "max.message.bytes=4096" in tool(node, *configs, "--describe")
    tool(node, *configs, "--alter", "--delete-config", "max.message.bytes")
    assert "max.message.bytes=" not in tool(node, *configs, "--describe")


def lines_go_through_the_consoles_and_groups_are_reset(client, node):
    client.create("lines", 1)
    lines = [f"line {number}" for number in range(100)]
    tool(node, f"{TOOLS}.ConsoleProducer", "--topic", "lines", given="".join(f"{line}\n" for line in lines))
    assert offsets(node, "lines", -1) == [100]
    once = ["--group", "readers", "--from-beginning", "--max-messages", "60"]
    assert consumed(node, *once) == lines[:60]

    groups = [f"{TOOLS}.consumer.group.ConsumerGroupCommand"]
    assert "readers" in tool(node, *groups, "--list").split()
    # Group, topic, partition, committed offset, end of the log, lag.
    assert ["readers", "lines", "0", "60", "100", "40"] in fields(tool(node, *groups, "--describe", "--group", "readers"))
    reset = ["--reset-offsets", "--group", "readers", "--topic", "lines", "--to-offset", "90", "--execute"]
    tool(node, *groups, *reset)
    assert consumed(node, "--group", "readers", "--max-messages", "10") == lines[90:]
    tool(node, *groups, "--delete", "--group", "readers")
    assert "readers" not in tool(node, *groups, "--list").split()


def a_share_group_is_set_up_read_reset_and_deleted(client, node):
    configs = ["org.apache.kafka.tools.ConfigCommand", "--entity-type", "groups", "--entity-name", "crew"]
    tool(node, *configs, "--alter", "--add-config", "share.auto.offset.reset=earliest")
    assert "share.auto.offset.reset=earliest" in tool(node, *configs, "--describe")
    take = [f"{TOOLS}.consumer.ConsoleShareConsumer", "--topic", "lines", "--group", "crew", "--max-messages", "100"]
    assert len(tool(node, *take).splitlines()) == 100
    groups = f"{TOOLS}.consumer.group.ShareGroupCommand"
    crew = [groups, "--group", "crew"]
    assert tool(node, groups, "--list").split() == ["crew"]
    assert "Empty" in tool(node, *crew, "--describe", "--state")
    # Group, topic, partition, start offset, lag.
    assert ["crew", "lines", "0", "100", "0"] in fields(tool(node, *crew, "--describe"))
    tool(node, *crew, "--reset-offsets", "--topic", "lines", "--to-earliest", "--execute")
    assert ["crew", "lines", "0", "0", "100"] in fields(tool(node, *crew, "--describe"))
    tool(node, *crew, "--delete-offsets", "--topic", "lines")
    assert "lines" not in tool(node, *crew, "--describe")
    tool(node, *crew, "--delete")
    assert tool(node, groups, "--list").split() == []


def fields(table):
    return [line.split()[:6] for line in table.splitlines()]


def records_are_deleted_up_to_an_offset(client, node):
    wanted = {"version": 1, "partitions": [{"topic": "lines", "partition": 0, "offset": 30}]}
    file = own_file(node, "/delete.json")
    file.write_text(json.dumps(wanted))
    tool(node, f"{TOOLS}.DeleteRecordsCommand", "--offset-json-file", str(file))
    assert offsets(node, "lines", -2) == [30]


def the_log_directory_is_described(client, node):
    described = tool(node, f"{TOOLS}.LogDirsCommand", "--describe", "--topic-list", "lines")
    found = json.loads(described.splitlines()[-1])["brokers"][0]["logDirs"][0]["partitions"]
    assert [one["partition"] for one in found] == ["lines-0"] and found[0]["size"] > 0, found


def the_performance_tests_run(client, node):
    client.create("fast", 4)
    load = ["--topic", "fast", "--num-records", "100000", "--record-size", "100", "--throughput", "-1"]
    assert "100000 records sent" in tool(node, f"{TOOLS}.ProducerPerformance", *load)
    read = tool(node, f"{TOOLS}.ConsumerPerformance", "--topic", "fast", "--num-records", "100000")
    assert "100000" in read, read


def partitions_are_reassigned_to_a_new_broker_and_leaders_elected(client, node):
    cluster = Cluster("auto_balance=false")
    try:
        cluster.flumen("topic", "create", "lines", "--partitions", "4")
        lines = [f"line {number}" for number in range(100)]
        cluster.flumen("produce", "lines", given="".join(f"{line}\n" for line in lines))
        kafka, peer = free_addresses(2)
        cluster.nodes.append(Node(kafka, f"peer={peer}", f"join={cluster.peers[0]}"))
        assert soon(lambda: "offline" not in cluster.flumen("cluster", "status"))
        reassign, file = f"{TOOLS}.reassign.ReassignPartitionsCommand", own_file(node, "/moves.json")
        file.write_text(json.dumps({"version": 1, "topics": [{"topic": "lines"}]}))
        plan = tool(cluster, reassign, "--generate", "--topics-to-move-json-file", str(file), "--broker-list", "2,3,4")
        file.write_text(plan.splitlines()[-1])
        planned = [reassign, "--reassignment-json-file", str(file)]
        assert "Successfully started" in tool(cluster, *planned, "--execute", "--throttle", "10000000")
        assert soon(lambda: "No partition reassignments" in tool(cluster, reassign, "--list"))
        verified = tool(cluster, *planned, "--verify")
        assert verified.count("is completed") == 4 and "Clearing broker-level throttles" in verified, verified
        tool(cluster, f"{TOOLS}.LeaderElectionCommand", "--election-type", "preferred", "--all-topic-partitions")
        described = topics(cluster, "--describe", "--topic", "lines")
        for one in json.loads(file.read_text())["partitions"]:
            replicas = ",".join(map(str, one["replicas"]))
            assert f"Partition: {one['partition']}\tLeader: {replicas[0]}\tReplicas: {replicas}" in described, described
        in_a_rack = ["--command-property", "client.rack=east", "--from-beginning", "--max-messages", "100"]
        assert sorted(consumed(cluster, *in_a_rack)) == sorted(lines)
    finally:
        cluster.stop()


SCENARIOS = [
    a_topic_is_made_described_widened_and_deleted,
    a_configuration_is_altered_and_shown,
    lines_go_through_the_consoles_and_groups_are_reset,
    a_share_group_is_set_up_read_reset_and_deleted,
    records_are_deleted_up_to_an_offset,
    the_log_directory_is_described,
    the_performance_tests_run,
    partitions_are_reassigned_to_a_new_broker_and_leaders_elected,
]
