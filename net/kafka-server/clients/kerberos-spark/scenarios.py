"""Spark with a Kerberos login."""

import json
import time

from kerberos.company import SERVICE, Company
from node import soon
from security.scenarios import HERE, started
from spark.scenarios import HOME, PATIENCE_SECONDS, SETTINGS


def spark_copies_a_stream_through_a_new_key_and_a_killed_leader(*_):
    with Company() as site:
        site.start()
        site.secured.add_topic("copy", "app")
        settings = site.realm.path / "java.json"
        settings.write_text(json.dumps(site.java_settings("SASL_PLAINTEXT")))
        command = [HOME / "bin/spark-submit", *SETTINGS, f"--conf=spark.jars.ivySettings={HERE / 'ivysettings.xml'}"]
        command += [f"--driver-java-options=-Djava.security.krb5.conf={site.realm.config}", HERE / "spark_copy.py"]
        command += [site.nodes.servers("SASL_PLAINTEXT"), settings, "load", "copy", site.realm.path / "checkpoints"]
        spark = site.enter_context(started(command))

        def is_copied(record):
            assert spark.poll() is None, "Spark failed"
            time.sleep(1)
            return record in site.records("copy")

        def copy(record):
            site.flumen("produce", "load", given=record)
            assert soon(lambda: is_copied(record), PATIENCE_SECONDS), f"{record} is missing"

        copy("before")
        site.realm.rotate(SERVICE, site.keytab)
        site.secured.leader("load").restart(lambda: copy("after"))


SCENARIOS = [spark_copies_a_stream_through_a_new_key_and_a_killed_leader]
