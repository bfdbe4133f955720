"""Runs `examples/shop.rs` as processes, with a stand-in for its payment provider."""

import http.client
import json
import os
import subprocess
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from server import free_port, until

TYPES = ("order", "stock", "account")


class Provider(ThreadingHTTPServer):
    """Declines each tenth order, and loses its first answer for each seventh."""

    request_queue_size = 1024

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Charge)
        self.keys: dict[int, set[str]] = defaultdict(set)
        self.requests = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """A node that is killed resets its connections."""


class Charge(BaseHTTPRequestHandler):
    server: Provider

    def do_POST(self) -> None:
        target = urlsplit(self.path)
        order = int(parse_qs(target.query)["order"][0])
        is_first = order not in self.server.keys
        self.server.keys[order].add(target.path)
        self.server.requests += 1
        if not (is_first and order % 7 == 6):
            self.send_response(402 if order % 10 == 9 else 200)
            self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Each request would print a line."""


class Shop:
    """The nodes n0, n1 and so on, in a folder. `programs` has the command, and the example in `examples`."""

    def __init__(self, programs: Path, folder: Path, provider: Provider, size: int) -> None:
        self.programs, self.folder, self.provider = programs, folder, provider
        self.links = [f"127.0.0.1:{free_port()}" for _ in range(size)]
        self.fronts = [f"127.0.0.1:{free_port()}" for _ in range(size)]
        self.processes: dict[int, subprocess.Popen] = {}
        folder.mkdir()

    def start(self, node: int, database: str | None) -> None:
        self.kill(node)
        variables = {
            "SHOP_NAME": f"n{node}",
            "SHOP_LISTEN": self.links[node],
            "SHOP_PEERS": ",".join(self.links),
            "SHOP_HTTP": self.fronts[node],
            "SHOP_PROVIDER": f"127.0.0.1:{self.provider.server_port}",
        }
        variables |= {"PATH": os.environ["PATH"]} | ({"DATABASE_URL": database} if database else {})
        program = self.programs / "examples/shop"
        self.processes[node] = subprocess.Popen(program, cwd=self.folder, env=variables, stdout=subprocess.DEVNULL)

    def kill(self, node: int) -> None:
        if process := self.processes.pop(node, None):
            process.kill()
            process.wait()

    def stop(self) -> None:
        for node in list(self.processes):
            self.kill(node)

    def request(self, node: int, method: str, path: str) -> tuple[int, str]:
        """Returns the status 0 without an answer."""
        connection = http.client.HTTPConnection(self.fronts[node], timeout=15)
        try:
            connection.request(method, path)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)
        finally:
            connection.close()

    def read(self, path: str) -> object:
        """Returns a state, or None."""
        status, body = until(path, lambda: (answer := self.request(0, "GET", path))[0] in (200, 404) and answer)
        return json.loads(body) if status == 200 else None

    def command(self, *words: str) -> tuple[int, str]:
        """Runs the command. Unless it gets a folder, it asks any node."""
        at = [] if "--dir" in words else ["--at", ",".join(self.links)]
        line = [self.programs / "nodewright", *words, *at]
        done = subprocess.run(line, cwd=self.folder, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    def await_command(self, status: int, text: str, *words: str) -> str:
        last = []

        def fits() -> bool:
            last[:] = self.command(*words)
            return last[0] == status and text in last[1]

        try:
            until(f"{words}: {text}", fits)
        except AssertionError as error:
            raise AssertionError(last) from error
        return last[1]

    def await_shipped(self) -> None:
        for name in TYPES:
            self.await_command(0, "go to the database. The log holds 0 states", "actors", "store", name)
