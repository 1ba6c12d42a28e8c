"""A Kerberos realm on loopback, and a foreign realm that it trusts. `unpack-kdc` provides the programs."""

import os
import subprocess
import tempfile
from pathlib import Path

from node import free_addresses, soon

PROGRAMS = Path(os.environ["CLIENTS"]) / "kdc/usr"
HOME, FOREIGN = "A.TEST", "B.TEST"


class Realm:
    """It points the environment of this process, and so the nodes and clients, at its own configuration."""

    def __init__(self) -> None:
        self._directory = tempfile.TemporaryDirectory(prefix="flumen-kerberos-")
        self.path = Path(self._directory.name)
        libraries = next(PROGRAMS.glob("lib/*/sasl2")).parent
        self.config = self.path / "krb5.conf"
        self.replays = self.path / "replays"
        self.replays.mkdir()
        self._configure(libraries, free_addresses(1)[0])
        self._variables = {"KRB5_CONFIG": self.config, "KRB5_KDC_PROFILE": self.path / "kdc.conf", "KRB5RCACHEDIR": self.replays}
        self._variables |= {"KRB5CCNAME": self.path / "tickets", "SASL_PATH": libraries / "sasl2"}
        os.environ.update({name: str(value) for name, value in self._variables.items()})
        self._environment = os.environ | {"LD_LIBRARY_PATH": str(libraries)}
        for realm in HOME, FOREIGN:
            self._run("sbin/kdb5_util", "-r", realm, "create", "-s", "-P", "only-for-this-test").check_returncode()
            self._admin(realm, "addprinc", "-pw", "only-for-this-test", f"krbtgt/{HOME}@{FOREIGN}")
        command = [f"{PROGRAMS}/sbin/krb5kdc", "-n", "-r", HOME, "-r", FOREIGN]
        self.kdc = subprocess.Popen(command, env=self._environment, stderr=subprocess.DEVNULL)

    def _configure(self, libraries: Path, address: str) -> None:
        def section(name: str, lines: list[str]) -> str:
            body = "\n".join(lines)
            return f"[{name}]\n" + "".join(f"{realm} = {{\n{body.replace('%', realm)}\n}}\n" for realm in (HOME, FOREIGN))

        off = "".join(f"{key} = false\n" for key in ["dns_lookup_kdc", "dns_lookup_realm", "dns_canonicalize_hostname", "rdns"])
        self.config.write_text(
            f'[libdefaults]\ndefault_realm = {HOME}\nqualify_shortname = ""\nudp_preference_limit = 1\n{off}'
            f"[domain_realm]\nlocalhost = {HOME}\n" + section("realms", [f"kdc = {address}"])
        )
        (self.path / "kdc.conf").write_text(
            f"[kdcdefaults]\nkdc_listen = {address}\nkdc_tcp_listen = {address}\n[logging]\ndefault = FILE:{self.path}/log\n"
            f"[dbmodules]\ndb_module_dir = {libraries}/krb5/plugins/kdb\n"
            + section("realms", [f"database_name = {self.path}/%", f"key_stash_file = {self.path}/%.key"])
        )

    def _run(self, program: str, *words: str | Path) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run([PROGRAMS / program, *words], env=self._environment, stdout=subprocess.DEVNULL, check=False)

    def _admin(self, realm: str, *words: str | Path) -> None:
        self._run("sbin/kadmin.local", "-r", realm, *words).check_returncode()

    def keytab(self, principal: str) -> Path:
        """Creates the principal at the first call."""
        path = self.path / f"{principal.replace('/', '_')}.keytab"
        if not path.exists():
            self._admin(principal.split("@")[1], "addprinc", "-randkey", principal)
            self.rotate(principal, path)
        return path

    def rotate(self, principal: str, keytab: Path) -> None:
        """Gives a principal a new key, and adds that to a keytab."""
        self._admin(principal.split("@")[1], "ktadd", "-k", keytab, principal)

    def log_in(self, principal: str) -> None:
        """Replaces the cached tickets."""
        assert soon(lambda: self._run("bin/kinit", "-k", "-t", self.keytab(principal), principal).returncode == 0)

    def close(self) -> None:
        self.kdc.kill()
        self.kdc.wait()
        for name in self._variables:
            del os.environ[name]
        self._directory.cleanup()
