"""Runs PostgreSQL servers on loopback, from the programs of Debian's package or those on the PATH."""

import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

PASSWORD = "p@ss/word"
DEADLINE = 180
# PostgreSQL refuses to run as root.
USER = "nobody" if os.geteuid() == 0 else None


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def until(what: str, look: Callable[[], T]) -> T:
    """Returns the first result that is true."""
    deadline = time.monotonic() + DEADLINE
    while not (found := look()):
        assert time.monotonic() < deadline, f"waited {DEADLINE} s in vain: {what}"
        time.sleep(0.1)
    return found


def program(name: str) -> str:
    debian = sorted(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"))
    found = str(debian[-1]) if debian else shutil.which(name)
    assert found, f"{name} is missing: install PostgreSQL"
    return found


def url(*servers: "Server", database: str = "shop", password: str = PASSWORD, options: str = "") -> str:
    hosts = ",".join(f"127.0.0.1:{server.port}" for server in servers)
    return f"postgres://shop:{password.replace('@', '%40').replace('/', '%2F')}@{hosts}/{database}{options}"


class Server:
    """A server with the user and the database `shop`. With a `primary`, it is that server's synchronous standby."""

    def __init__(self, folder: Path, primary: "Server | None" = None) -> None:
        self.folder, self.port = folder, free_port()
        folder.mkdir(mode=0o700)
        if USER:
            shutil.chown(folder, USER)
        if primary:
            self.run("pg_basebackup", "-D", ".", "-R", "-c", "fast", *primary.login())
        else:
            self.run("initdb", "-D", ".", "-U", "admin", "--auth-local=trust", "--auth-host=scram-sha-256", "-N")
        self.start()
        if primary:
            primary.set("synchronous_standby_names", "*")
        else:
            self.sql(f"CREATE USER shop PASSWORD '{PASSWORD}'", "postgres")
            self.sql("CREATE DATABASE shop OWNER shop", "postgres")

    def run(self, name: str, *words: str) -> str:
        command = [program(name), *words]
        done = subprocess.run(command, cwd=self.folder, user=USER, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def login(self) -> list[str]:
        return ["-h", str(self.folder), "-p", str(self.port), "-U", "admin"]

    def sql(self, statement: str, database: str = "shop") -> str:
        return self.run("psql", *self.login(), "-XAt", "-d", database, "-c", statement)

    def set(self, name: str, value: str) -> None:
        self.sql(f"ALTER SYSTEM SET {name} = '{value}'", "postgres")
        self.sql("SELECT pg_reload_conf()", "postgres")

    def start(self) -> None:
        options = f"-p {self.port} -k {self.folder} -c listen_addresses=127.0.0.1"
        self.run("pg_ctl", "-D", ".", "-l", "server.log", "-o", options, "-t", str(DEADLINE), "start")

    def crash(self) -> None:
        if (self.folder / "postmaster.pid").exists():
            self.send(signal.SIGCONT)
            self.run("pg_ctl", "-D", ".", "-m", "immediate", "stop")

    def send(self, number: int) -> None:
        """Sends a signal to the server and to each of its processes."""
        pid = (self.folder / "postmaster.pid").read_text().split()[0]
        os.kill(int(pid), number)
        subprocess.run(["pkill", f"-{int(number)}", "-P", pid], check=False)

    def promote(self) -> None:
        self.run("pg_ctl", "-D", ".", "promote")
