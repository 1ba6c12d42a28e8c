"""A Kafka with TLS, client certificates, logins and ACLs as the source of a secured node."""

import os
import shutil
import subprocess
import time
from unittest.mock import patch

from applications import scratch_directory
from confluent_kafka import admin
from mirror.sites import Clients, brokers, done, kafka, mirror, stopping, wait_until_promotable
from node import FLUMEN, HOST, Node
from programs import becomes, records

SETTINGS = """
listeners=SASL_SSL://127.0.0.1:{{port}},SSL://127.0.0.1:{{internal}},SASL_PLAINTEXT://{open},CONTROLLER://127.0.0.1:{{controller}}
listener.security.protocol.map=SASL_SSL:SASL_SSL,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SSL
inter.broker.listener.name=SSL
ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^.*$/node/
ssl.keystore.type=PEM
ssl.keystore.location={files}/keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location={files}/ca.pem
listener.name.sasl_ssl.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={security}.scram.ScramLoginModule required;
listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config={security}.plain.PlainLoginModule required user_mirror="secret";
connections.max.reauth.ms=15000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node
"""
LOGIN = 'username = "mirror"\npassword_file = "password"\n'
PROFILES = {
    "scram": f'{LOGIN}mechanism = "SCRAM-SHA-512"',
    "plain": f'{LOGIN}mechanism = "PLAIN"\ntls = false',
    "certificate": 'certificate = "cert.pem"\nkey = "key.pem"',
    "wrong-mechanism": LOGIN,
    "wrong-ca": f'{LOGIN}ca = "/etc/ssl/certs/ca-certificates.crt"',
}


def allow(source, topic, operation):
    resource = admin.ResourceType.TOPIC, topic, admin.ResourcePatternType.LITERAL
    done(source.admin.create_acls([admin.AclBinding(*resource, "User:mirror", "*", operation, admin.AclPermissionType.ALLOW)]))


def check(broker, open_address, own, node):
    tls = {"ssl.ca.location": "ca.pem", "ssl.certificate.location": "cert.pem", "ssl.key.location": "key.pem"}
    source = Clients(broker.internal_address, {"security.protocol": "SSL"} | {key: str(own / name) for key, name in tls.items()})
    scram = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
    done(source.admin.alter_user_scram_credentials([admin.UserScramCredentialUpsertion("mirror", scram, b"secret")]))
    addresses = {"scram": broker.address, "plain": open_address, "certificate": broker.internal_address}
    for name, address in addresses.items():
        source.create(name)
        allow(source, name, admin.AclOperation.READ)
        source.write(name, [name])
        create = ["create", name, "--from", address, "--topics", name, "--groups", ".*", "--source-credentials", name]
        assert ("DescribeConfigs" in str(mirror(node, *create, "--dry-run")["problems"])) == (name != "certificate")
        allow(source, name, admin.AclOperation.DESCRIBE_CONFIGS)
        mirror(node, *create)
    for name, cause in ("wrong-mechanism", "SCRAM-SHA-512"), ("wrong-ca", "certificate"), ("", "--source-credentials"):
        error = mirror(node, "create", "x", "--from", broker.address, "--topics", "x", "--source-credentials", name, fails=True)
        assert cause in error, error
    assert "Describe on the cluster" in mirror(node, "acls", "scram", fails=True)
    assert [len(mirror(node, "acls", "certificate", *flags)["acls"]) for flags in (["--dry-run"], [], [])] == [2, 2, 0]
    for name in addresses:
        source.write(name, ["later"])
        wait_until_promotable(node, name)
        becomes([name, "later"], lambda name=name: records(node, name))
    # A connection that does not log in again is closed when its session ends.
    for _ in range(80):
        assert not any(one["blockers"] for one in mirror(node, "list")["mirrors"])
        time.sleep(0.2)


def a_secured_kafka_is_copied_with_narrow_rights(*_):
    with scratch_directory() as directory:
        files, open_address = directory / "security", f"127.0.0.1:{brokers.free_ports(1)[0]}"
        subprocess.run([FLUMEN, "security", "init", files, "--hosts", f"127.0.0.1,{HOST}"], check=True, capture_output=True)
        own = files / "127.0.0.1"
        (files / "keystore.pem").write_text((own / "key.pem").read_text() + (own / "cert.pem").read_text())
        for name, text in PROFILES.items():
            folder = shutil.copytree(own, directory / name)
            (folder / "client.toml").write_text(text)
            (folder / "password").write_text("secret\r\n")
        settings = SETTINGS.format(files=files, open=open_address, security="org.apache.kafka.common.security").splitlines()
        with (
            kafka(settings=settings) as broker,
            stopping(Node(f"{HOST}:0", f"security={files / HOST}", f"mirror_credentials={directory}")) as node,
            patch.dict(os.environ, FLUMEN_CREDENTIALS=str(files / "admin")),
        ):
            check(broker, open_address, own, node)
