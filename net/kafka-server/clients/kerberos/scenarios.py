"""Kerberos logins, and listeners with different protocols side by side."""

import subprocess
import time

from kerberos.company import APP, CLIENTS, SERVICE, Company
from kerberos.realm import FOREIGN, HOME
from lines import PATIENCE_SECONDS
from node import soon
from security.secured import read_properties


def login_of(folder):
    return [f"{key}={value}" for key, value in read_properties(folder / "librdkafka.properties").items()]


def acls_apply_on_all_four_protocols_through_a_killed_leader(*_):
    with Company() as site:
        site.start()
        password, certificate = login_of(site.secured.add_user("password")), login_of(site.secured.add_certificate("signed"))
        for user in "password", "CN=signed", "ANONYMOUS":
            site.flumen("acl", "add", "--user", user, "--produce", "load")
        site.flumen("topic", "create", "denied")
        logins = {"SASL_SSL": password, "SSL": certificate, "SASL_PLAINTEXT": password, "PLAINTEXT": []}

        def produce():
            for protocol, login in logins.items():
                assert (errors := site.kcat(protocol, "load", *login)) is None, errors
                assert "authorization failed" in site.kcat(protocol, "denied", *login)

        produce()
        assert "Unsupported SASL" in site.kcat("SASL_PLAINTEXT", "load", *password, "sasl.mechanisms=PLAIN", seconds=3)
        for protocol, listener in ("SSL", "SASL_SSL"), ("SASL_SSL", "SSL"), ("PLAINTEXT", "SASL_PLAINTEXT"), ("PLAINTEXT", "SSL"):
            assert site.kcat(protocol, "load", *logins[protocol], listener=listener, seconds=1)
        assert "anonymous" not in site.check().stdout
        site.flumen("acl", "add", "--user", "*", "--produce", "other")
        assert "the ACLs for User:* cover them" in site.check().stdout
        leader = site.secured.leader("load")
        leader.settings += ["--set", "kafka_security=SASL_SSL,SSL,SASL_PLAINTEXT,auto"]
        leader.restart(produce)
        assert site.records() == 2 * list(logins)
        assert soon(lambda: "kafka_security differs" in site.check().stdout)
        assert soon(lambda: "Kafka listener 4 is" in site.check().stdout) and site.check().returncode


def java_kcat_and_franz_go_continue_through_a_new_key_and_a_killed_leader(*_):
    with Company() as site:
        site.start("session_lifetime_ms=3s")
        settings, jars = site.realm.path / "java.properties", CLIENTS / "java-4.4.0"
        pairs = site.java_settings("SASL_SSL").items()
        settings.write_text("\n".join(f"{key}={value}".replace("\n", "\\n") for key, value in pairs))
        java = ["java", "-XX:TieredStopAtLevel=1", f"-Djava.security.krb5.conf={site.realm.config}", "-cp", f"{jars}:{jars}/*"]
        senders = []

        def connect_all():
            for command in [*java, "Sender", site.nodes.servers("SASL_SSL"), settings], site.franz_go():
                senders.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
                site.callback(senders[-1].kill)
                assert senders[-1].stdout.readline() == "connected\n"
            site.realm.log_in(APP)
            assert (errors := site.kcat("SASL_PLAINTEXT", "load")) is None, errors

        connect_all()
        site.realm.rotate(SERVICE, site.keytab)
        site.secured.leader("load").restart(connect_all)
        time.sleep(4)
        counts = [sender.communicate("\n", PATIENCE_SECONDS)[0].split() for sender in senders]
        assert all(failed == "0" for _, failed in counts), counts
        site.realm.kdc.kill()
        assert site.kcat("SASL_SSL", "load") is None, "a node needs no KDC"
        assert len(site.records()) == 3 + sum(int(acked) for acked, _ in counts)


def a_ticket_gives_only_the_user_that_the_rules_name(*_):
    with Company() as site:
        rules = r"RULE:[1:$1@$0](App@B\.TEST)s/@.*///L,DEFAULT"
        site.start(f"kerberos_principal_rules={rules}", f"kerberos_super_users=admin/ops@{HOME}")
        for principal, error in [
            (f"App@{FOREIGN}", None),
            (f"admin/ops@{HOME}", None),
            (f"app@{FOREIGN}", "no rule maps"),
            (f"admin/laptop@{HOME}", "kerberos_super_users"),
        ]:
            site.realm.log_in(principal)
            errors = site.kcat("SASL_PLAINTEXT", "load", seconds=6 if error else 30)
            assert error in errors if error else errors is None, f"{principal}: {errors}"
        site.realm.keytab(f"host/localhost@{HOME}")
        site.realm.rotate(f"host/localhost@{HOME}", site.keytab)
        site.realm.log_in(APP)
        assert "the ticket is for" in site.kcat("SASL_PLAINTEXT", "load", "sasl.kerberos.service.name=host", seconds=6)
        assert "keytab" not in site.check().stdout
        site.realm.rotate(SERVICE, site.realm.path / "elsewhere")
        site.realm.log_in(APP)
        assert site.kcat("SASL_PLAINTEXT", "load", seconds=3) and soon(lambda: "has refused a ticket" in site.check().stdout)
        site.realm.keytab(f"kafka/other@{HOME}").replace(site.keytab)
        assert soon(lambda: "no key for kafka/localhost" in site.check().stdout)
        site.keytab.write_bytes(site.keytab.read_bytes()[:40])
        assert soon(lambda: "accepts no Kerberos login" in site.check().stdout)


def the_check_finds_a_wrong_realm_and_a_missing_replay_cache_before_a_login(*_):
    with Company() as site:
        site.start()
        site.realm.keytab(f"kafka/localhost@{FOREIGN}").replace(site.keytab)
        assert soon(lambda: f"no key of {HOME}" in site.check().stdout)
        site.realm.replays.rmdir()
        assert soon(lambda: "for the replay cache" in site.check().stdout) and site.check().returncode


SCENARIOS = [
    acls_apply_on_all_four_protocols_through_a_killed_leader,
    java_kcat_and_franz_go_continue_through_a_new_key_and_a_killed_leader,
    a_ticket_gives_only_the_user_that_the_rules_name,
    the_check_finds_a_wrong_realm_and_a_missing_replay_cache_before_a_login,
]
