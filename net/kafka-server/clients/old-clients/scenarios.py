"""Old releases of three clients, and each old request version, encoded by the schemas in the jar of Kafka 3.9.

Each client produces a record, prints the offset of its group's next record, and commits it."""

import json
import os
import socket
import ssl
import struct
import subprocess
import sys
from contextlib import ExitStack
from io import BytesIO
from pathlib import Path

from lines import PATIENCE_SECONDS
from node import HOST, Node
from security.secured import Secured, SecurityFiles

from .schemas import SCHEMAS, decode, encode, versions

CLIENTS = Path(os.environ["CLIENTS"])
JARS = CLIENTS / "java-0.11.0.3"
PYTHON = ["env", f"PYTHONPATH={CLIENTS}/kafka-python-1.4", sys.executable, "-Wignore", Path(__file__).with_name("old_python.py")]
# Message formats 0 and 1, and requests between brokers.
NOT_SERVED = {"Fetch": [0, 1, 2, 3], "AddPartitionsToTxn": [4, 5], "WriteTxnMarkers": [0]}


def old_clients_commit_their_offsets(_, node):
    clients = {"sarama": [CLIENTS / "oldsarama"], "python": PYTHON, "java": ["java", "-cp", f"{JARS}:{JARS}/*", "OldJava"]}
    for name, command in clients.items():
        offsets = [int(subprocess.check_output([*command, node.kafka, name], timeout=PATIENCE_SECONDS)) for _ in range(2)]
        assert offsets == [0, 1], f"{name}: {offsets}"


def the_status_names_a_client_with_an_old_message_format(_, node):
    assert subprocess.run([*PYTHON, node.kafka, "billing", "0", "10"], capture_output=True, check=False).returncode
    [warning] = json.loads(node.flumen("cluster", "check", "--json"))["warnings"]
    assert '"billing"' in warning and "1.0.0 or later" in warning, warning


def connect_as_admin(stack):
    files = SecurityFiles()
    secured = Secured(files, Node(f"{HOST}:0", files.setting))
    stack.callback(lambda: secured.servers.stop())
    folder = secured.add_certificate("old")
    secured.flumen("user", "promote", "CN=old")
    secured.flumen("produce", "old", given="a\nb\n")
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    stream = stack.enter_context(context.wrap_socket(socket.create_connection(secured.kafka.split(":")), server_hostname=HOST))
    responses = stack.enter_context(stream.makefile("rb"))

    def call(api, version, **fields):
        request = SCHEMAS[f"{api}Request"]
        frame = struct.pack(">hhih", request["apiKey"], version, 7, 0) + encode(request, version, fields)
        stream.sendall(len(frame).to_bytes(4) + frame)
        body = BytesIO(responses.read(int.from_bytes(responses.read(4))))
        assert int.from_bytes(body.read(4)) == 7, f"{api} {version} has no response"
        response = decode(SCHEMAS[f"{api}Response"], version, body)
        assert not body.read(), f"{api} {version} has trailing bytes"
        return response

    return call


def check_offsets(call):
    def of_partition(api, version, partition, **fields):
        topic = {"Name": "old", "Topic": "old", "Partitions": [partition], "PartitionIndexes": [0]}
        return call(api, version, Topics=[topic], GroupId="old", **fields)["Topics"][0]["Partitions"][0]

    for time, offsets in (-2, [0]), (-1, [2]), (1 << 60, []):
        assert of_partition("ListOffsets", 0, {"Timestamp": time, "MaxNumOffsets": 1})["OldStyleOffsets"] == offsets
    for version in 0, 1:
        commit = {"CommittedOffset": version + 1, "CommittedMetadata": "note"}
        of_partition("OffsetCommit", version, commit, GenerationIdOrMemberEpoch=-1)
        fetched = of_partition("OffsetFetch", 0, {})
        assert (fetched["CommittedOffset"], fetched["Metadata"]) == (version + 1, "note")
        epoch = of_partition("Metadata", 7, {})["LeaderEpoch"]
        assert of_partition("OffsetForLeaderEpoch", version, {"LeaderEpoch": epoch})["EndOffset"] == 2


def check_topics(call):
    topic = {"Name": "new", "NumPartitions": 2, "ReplicationFactor": 1, "Configs": [{"Name": "retention.ms", "Value": "5000"}]}
    for version in 0, 1:
        call("CreateTopics", version, Topics=[topic], timeoutMs=9000)
        resource = {"ResourceType": 2, "ResourceName": "new", "ConfigurationKeys": ["retention.ms", "retention.bytes"]}
        settings = call("DescribeConfigs", 0, Resources=[resource])["Results"][0]["Configs"]
        assert {one["Value"]: one["IsDefault"] for one in settings} == {"5000": False, "-1": True}
        assert call("DescribeLogDirs", 0, Topics=[{"Topic": "new", "Partitions": [1]}])["Results"][0]["Topics"]
        assert call("DeleteTopics", 0, TopicNames=["new"], TimeoutMs=9000)["Responses"][0]["Name"] == "new"


def check_acls(call):
    acl = {"ResourceType": 2, "ResourceName": "t", "Principal": "User:a", "Host": "*", "Operation": 3, "PermissionType": 3}
    selection = acl | {f"{key}Filter": value for key, value in acl.items()}
    call("CreateAcls", 0, Creations=[acl])
    call("CreateAcls", 1, Creations=[acl | {"ResourcePatternType": 4}])
    [found] = call("DescribeAcls", 0, **selection)["Resources"]
    [deleted] = call("DeleteAcls", 0, Filters=[selection])["FilterResults"][0]["MatchingAcls"]
    assert acl.items() <= (found | found["Acls"][0]).items() & deleted.items()


def the_versions_of_kafka_3_are_advertised_and_served(*_):
    with ExitStack() as stack:
        call = connect_as_admin(stack)
        ours = {one["ApiKey"]: range(one["MinVersion"], one["MaxVersion"] + 1) for one in call("ApiVersions", 0)["ApiKeys"]}
        for name, schema in SCHEMAS.items():
            if name.endswith("Request") and schema["apiKey"] in ours:
                stable = versions(schema["validVersions"])[: -1 if schema.get("latestVersionUnstable") else None]
                missing = [version for version in stable if version not in ours[schema["apiKey"]]]
                assert missing == NOT_SERVED.get(name.removesuffix("Request"), []), f"{name} lacks {missing}"
        for check in check_offsets, check_topics, check_acls:
            check(call)


SCENARIOS = [
    old_clients_commit_their_offsets,
    the_status_names_a_client_with_an_old_message_format,
    the_versions_of_kafka_3_are_advertised_and_served,
]
