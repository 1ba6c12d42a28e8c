"""A temporary PostgreSQL server with logical replication, on loopback."""

import os
import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from applications import scratch_directory
from lines import PATIENCE_SECONDS
from node import free_addresses, soon

USER = "debezium"


def program(name: str) -> str:
    """Debian keeps the server's programs outside the PATH."""
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return str(Path(initdb).resolve().with_name(name))


class Postgres:
    def __init__(self) -> None:
        self.host, self.port = free_addresses(1)[0].split(":")
        self.password = secrets.token_hex(16)

    def run(self, statements: str) -> list[str]:
        """The rows that the statements return, with `|` between columns."""
        command = [program("psql"), "-XqAt", "-v", "ON_ERROR_STOP=1", "-h", self.host, "-p", self.port, "postgres", USER]
        environment = os.environ | {"PGPASSWORD": self.password}
        return subprocess.check_output(command, input=statements, text=True, env=environment).splitlines()


@contextmanager
def running_postgres() -> Iterator[Postgres]:
    server = Postgres()
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with scratch_directory() as directory:
        data, password = directory / "data", directory / "password"
        password.write_text(server.password)
        if user:
            for path in directory, password:
                shutil.chown(path, user)
        initdb = [program("initdb"), f"--username={USER}", f"--pwfile={password}", "--auth=scram-sha-256", "--no-sync"]
        initdb += ["--no-locale", "--encoding=UTF8", str(data)]
        subprocess.run(initdb, user=user, cwd=directory, check=True, stdout=subprocess.DEVNULL)
        command = [program("postgres"), "-D", str(data), "-h", server.host, "-p", server.port, "--unix_socket_directories="]
        command += ["--wal_level=logical", "--fsync=off", "--log_min_messages=panic"]
        process = subprocess.Popen(command, user=user, cwd=directory)
        try:
            is_ready = [program("pg_isready"), "--quiet", "-h", server.host, "-p", server.port]
            assert soon(lambda: subprocess.call(is_ready) == 0), "failed to start PostgreSQL"
            yield server
        finally:
            # An immediate shutdown, which does not wait for replication clients.
            process.send_signal(signal.SIGQUIT)
            process.wait(PATIENCE_SECONDS)
