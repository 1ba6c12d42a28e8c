"""Three secured nodes with a keytab, and with one listener for each of Kafka's four protocols."""

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

from kerberos.realm import HOME, Realm
from node import FLUMEN, Cluster, Node, free_addresses, soon
from security.secured import Secured, SecurityFiles, read_properties

CLIENTS = Path(os.environ["CLIENTS"])
PROTOCOLS = ["SASL_SSL", "SSL", "SASL_PLAINTEXT", "PLAINTEXT"]
SERVICE, APP = f"kafka/localhost@{HOME}", f"app@{HOME}"


class Nodes(Cluster):
    def __init__(self, *settings):
        addresses = iter(free_addresses(18))
        self.peers = [next(addresses) for _ in range(3)]
        members = ",".join(f"{number}={peer}" for number, peer in enumerate(self.peers, 1))
        self.ports = [[next(addresses).split(":")[1] for _ in PROTOCOLS] for _ in self.peers]
        settings += (f"initial_cluster={members}", f"kafka_security={','.join(PROTOCOLS)}")
        settings += (f"kafka_advertised={','.join('localhost' for _ in PROTOCOLS)}",)
        self.nodes = [
            Node(",".join(f"127.0.0.1:{port}" for port in ports), f"peer={peer}", *settings, native=next(addresses), waits=False)
            for peer, ports in zip(self.peers, self.ports)
        ]
        for node in self.nodes:
            node.wait_ready()
        self.native = ",".join(node.native for node in self.nodes)
        self.kafka = self.servers("PLAINTEXT")

    def servers(self, protocol):
        return ",".join(f"localhost:{ports[PROTOCOLS.index(protocol)]}" for ports in self.ports)


class Company(ExitStack):
    def start(self, *settings):
        self.realm = Realm()
        self.callback(self.realm.close)
        self.files, self.keytab = SecurityFiles(), self.realm.keytab(SERVICE)
        self.nodes = Nodes(self.files.setting, f"kerberos_keytab={self.keytab}", *settings)
        self.callback(self.nodes.stop)
        self.secured = Secured(self.files, self.nodes)
        self.flumen = self.secured.flumen
        assert soon(lambda: self.check().returncode == 0)
        self.secured.add_topic("load", "app")
        self.realm.log_in(APP)

    def check(self):
        command = [FLUMEN, "cluster", "check", "--json", "--server", self.nodes.native, "--credentials", self.files.admin]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def records(self, topic="load"):
        return self.flumen("consume", topic, "--from", "start", "--to-end").split()

    def kcat(self, protocol, topic, *settings, listener=None, seconds=30):
        """Produces the protocol's name, and returns the errors if that fails. SASL means the cached Kerberos tickets."""
        settings += (f"security.protocol={protocol}", f"ssl.ca.location={self.files.admin}/ca.pem")
        settings += ("sasl.kerberos.min.time.before.relogin=0", f"message.timeout.ms={seconds}000")
        command = ["kcat", "-P", "-E", "-b", self.nodes.servers(listener or protocol), "-t", topic, *(f"-X{one}" for one in settings)]
        done = subprocess.run(command, input=f"{protocol}\n", capture_output=True, text=True, check=False)
        return done.stderr if done.returncode else None

    def java_settings(self, protocol):
        trust = {key: value for key, value in read_properties(self.files.admin / "java.properties").items() if "trust" in key}
        login = f'useKeyTab=true storeKey=true keyTab="{self.realm.keytab(APP)}" principal="{APP}";'
        return trust | {
            "security.protocol": protocol,
            "sasl.kerberos.service.name": "kafka",
            "sasl.jaas.config": f"com.sun.security.auth.module.Krb5LoginModule required {login}",
        }

    def franz_go(self):
        return [CLIENTS / "kerberized", self.nodes.servers("SASL_PLAINTEXT"), self.realm.keytab(APP), APP]
