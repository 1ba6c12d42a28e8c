"""Kafka and Flumen with SASL_SSL and ACLs, for `run --security`.

Both get their certificates from `flumen security init`. The load logs in as a user who is not a super user.
It uses PLAIN, because Kafka 4 refuses the SCRAM nonce of librdkafka before 2.6.1; logins are not measured."""

import os
import secrets
import subprocess
from collections.abc import Sequence
from pathlib import Path

from brokers import HERE, Flumen, Kafka, kafka_jars

HOST, USER = "127.0.0.1", "peers"

CERTIFICATES = """
ssl.keystore.type=PEM
ssl.keystore.location={files}/keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location={files}/ca.pem
"""

# These lines override those of the plaintext broker. The node's certificate is the super user.
KAFKA = """
listeners=SASL_SSL://127.0.0.1:{port},SSL://127.0.0.1:{internal},CONTROLLER://127.0.0.1:{controller}
listener.security.protocol.map=SASL_SSL:SASL_SSL,SSL:SSL,CONTROLLER:SSL
inter.broker.listener.name=SSL
ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^.*$/node/
sasl.enabled.mechanisms=PLAIN
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node
"""
JAVA = """
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location={files}/ca.pem
sasl.mechanism=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="{user}" password="{password}";
"""
KAFKA_USERS = "listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required"


def init(flumen: str, directory: str) -> Path:
    """Creates a CA and a node's certificate, and returns their folder."""
    os.makedirs(directory, mode=0o700)
    files = Path(directory) / "security"
    subprocess.run([flumen, "security", "init", files, "--hosts", HOST], check=True, stdout=subprocess.DEVNULL)
    return files


def write_private(file: Path, text: str) -> Path:
    file.touch(mode=0o600)
    file.write_text(text)
    return file


def add_user(address: str, admin_settings: Path, files: Path, password: str) -> dict[str, str]:
    """Creates the load's user and ACLs through Kafka's admin API, and returns the environment for the loads."""
    java = ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{kafka_jars()}/*"]
    subprocess.run([*java, f"{HERE}/AddUser.java", address, admin_settings, USER], input=password, text=True, check=True)
    settings = {"security.protocol": "SASL_SSL", "ssl.ca.location": files / "ca.pem", "sasl.mechanism": "PLAIN"}
    settings |= {"sasl.username": USER, "sasl.password": password}
    # Over TLS librdkafka writes a request in several pieces, and with Nagle's algorithm each request then takes 40 ms.
    settings |= {"socket.nagle.disable": "true"}
    text = "".join(f"{name}={value}\n" for name, value in settings.items())
    return {
        "LOAD_SETTINGS": str(write_private(files / "load.properties", text)),
        "JAVA_SETTINGS": str(write_private(files / "java.properties", JAVA.format(files=files, user=USER, password=password))),
    }


class SecuredKafka(Kafka):
    def __init__(self, flumen: str) -> None:
        super().__init__()
        self.flumen = flumen

    def start(self, jars: str, directory: str, nodes: int, settings: Sequence[str] = ()) -> None:
        files = init(self.flumen, directory)
        write_private(files / "keystore.pem", "".join((files / HOST / name).read_text() for name in ("key.pem", "cert.pem")))
        certificates, password = CERTIFICATES.format(files=files), secrets.token_hex(16)
        settings = [*settings, *(KAFKA + certificates).splitlines(), f'{KAFKA_USERS} user_{USER}="{password}";']
        super().start(jars, directory, nodes, settings)
        admin = write_private(files / "admin.properties", f"security.protocol=SSL{certificates}")
        self.load_environment = add_user(self.internal_address, admin, files, password)


class SecuredFlumen(Flumen):
    def start(self, binary: str, directory: str, nodes: int, settings: Sequence[str] = (), flags: Sequence[str] = ()) -> None:
        files = init(binary, directory)
        super().start(binary, directory, nodes, settings, [*flags, "--security", str(files / HOST)])
        self.load_environment = add_user(self.address, files / "admin" / "java.properties", files, secrets.token_hex(16))
