"""A ring of three processes behind an S3 front, and clients of it."""

import http.client
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from subprocess import PIPE
from typing import Any, Self, TypeVar
from urllib.parse import urlsplit

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

T = TypeVar("T")
Key = tuple[str, str]

DEADLINE = 180
MIB = 1 << 20
# A supervised process dies with the thread that has started it.
PARENT = ThreadPoolExecutor(1)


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


def run(*words: str | Path, env: dict[str, str] | None = None, cwd: Path | None = None) -> str:
    """Runs a program that must succeed, and returns its output."""
    done = subprocess.run(words, env=env, cwd=cwd, capture_output=True, text=True, check=False, timeout=900)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def code(call: Callable[..., Any], **arguments: Any) -> str:
    """Returns the code of the call's error, or `ok`."""
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


def client(url: str, key: Key, verify: Path | None = None, attempts: int = 10, **settings: Any) -> Any:
    config = Config(retries={"mode": "standard", "total_max_attempts": attempts}, max_pool_connections=32, **settings)
    session = boto3.session.Session(*key, region_name="us-east-1")
    return session.client("s3", endpoint_url=url, verify=verify and str(verify), config=config)


def send(method: str, url: str, body: bytes = b"", headers: dict[str, str] | None = None) -> http.client.HTTPResponse:
    """Sends a request exactly as it is given."""
    target = urlsplit(url)
    connection = http.client.HTTPConnection(target.netloc, timeout=DEADLINE)
    connection.request(method, url.split(target.netloc, 1)[1], body, headers or {})
    return connection.getresponse()


def signed(method: str, url: str, key: Key, body: bytes = b"", headers: dict[str, str] | None = None) -> dict[str, str]:
    """Returns the headers with a signature."""
    request = AWSRequest(method, url, headers, body)
    S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
    return dict(request.headers)


class Ring:
    """The nodes n0 to n2, and two fronts: `url` without TLS, and `tls_url` with it."""

    def __init__(self, program: Path, folder: Path, size: int = 3, options: tuple[str, ...] = ()) -> None:
        self.program, self.folder, self.options = program, folder, options
        self.nodes = [f"127.0.0.1:{free_port()}" for _ in range(size)]
        self.processes: dict[object, subprocess.Popen] = {}
        self.certificate = folder / "front.crt"
        folder.mkdir(exist_ok=True)
        (folder / "ring.token").write_text(os.urandom(16).hex())
        self.run("keygen", "--secret", "cluster.secret")
        subject = ["-subj", "/CN=front", "-addext", "subjectAltName=IP:127.0.0.1"]
        subject += ["-addext", "basicConstraints=critical,CA:FALSE"]
        key = ["-newkey", "rsa:2048", "-nodes", "-keyout", "front.key"]
        run("openssl", "req", "-x509", *key, "-out", self.certificate, "-days", "2", *subject, cwd=folder)

    def __enter__(self) -> Self:
        try:
            for node in range(len(self.nodes)):
                self.start(node)
            self.gateway, address = self.start_front()
            self.url = f"http://{address}"
            self.tls_url = f"https://{self.start_front('--tls-cert', 'front.crt', '--tls-key', 'front.key')[1]}"
            self.ring("list")
            self.key = self.add_key(f"all-{os.urandom(4).hex()}", "write")
        except BaseException:
            self.__exit__()
            raise
        self.s3 = client(self.url, self.key)
        return self

    def __exit__(self, *_: object) -> None:
        for name in list(self.processes):
            self.kill(name)

    def spawn(self, name: object, *words: str) -> dict[str, Any]:
        line = [self.program, "ring", *words, "--json", "--supervised", "--token-file", "ring.token"]
        process = PARENT.submit(subprocess.Popen, line, cwd=self.folder, stdin=PIPE, stdout=PIPE).result()
        self.processes[name] = process
        return json.loads(process.stdout.readline())

    def start(self, node: int) -> None:
        place = ["--name", f"n{node}", "--dir", f"n{node}", "--listen", self.nodes[node], *self.options]
        self.spawn(node, "serve", *place, "--peers", ",".join(self.nodes), "--secret-file", "cluster.secret")

    def start_front(self, *more: str) -> tuple[str, str]:
        """Returns the address of the gateway, and that for S3."""
        ports = ["--listen", "127.0.0.1:0", "--s3-listen", "127.0.0.1:0"]
        up = self.spawn(("front", *more), "gateway", *ports, "--nodes", ",".join(self.nodes), *more)
        return up["listen"], up["s3_listen"]

    def kill(self, name: object) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.communicate()

    def run(self, *words: str | Path) -> str:
        return run(self.program, *words, cwd=self.folder)

    def ring(self, *words: str | Path) -> str:
        return self.run("ring", *words, "--at", ",".join(self.nodes), "--token-file", "ring.token")

    def cluster(self, *words: str) -> Any:
        at = ["--at", ",".join(self.nodes), "--secret-file", "cluster.secret", "--json"]
        return json.loads(self.run("cluster", *words, *at))

    def add_key(self, name: str, right: str, *prefixes: str) -> Key:
        places = [f"--prefix={prefix}" for prefix in prefixes]
        return name, self.cluster("keys", "add", name, "--right", right, *places)["key"]

    def leader(self) -> int:
        def look() -> list[str]:
            return [member["name"] for member in self.cluster("members")["members"] if member["role"] == "leads"]

        return int(until("a leader", look)[0][1:])

    def say(self, line: str, token: str | None = None) -> str:
        """Returns the reply of a node to one line of the text protocol."""
        host, port = self.nodes[0].split(":")
        with socket.create_connection((host, int(port)), timeout=DEADLINE) as connection:
            connection.sendall(f"AUTH {token or (self.folder / 'ring.token').read_text()}\n{line}\n".encode())
            connection.shutdown(socket.SHUT_WR)
            return connection.makefile().read().removeprefix("OK\n")
