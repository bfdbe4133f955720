"""Clients of a cloud that use only TLS, and remember what was acknowledged."""

import http.client
import itertools
import json
import socket
import ssl
import threading
from collections.abc import Callable
from pathlib import Path

TIMEOUT = 3
FAILURES = (OSError, http.client.HTTPException)


def content(name: str) -> bytes:
    return name.encode() * 500


class Clients:
    """Writes documents and files to the nodes in `hosts`, in turn, until `stop`."""

    def __init__(self, folder: Path, hosts: list[str], key_file: str) -> None:
        self.folder = folder
        self.key_file = key_file
        self.hosts = hosts
        self.tls = ssl.create_default_context(cafile=folder / "ca.crt")
        self.documents: set[str] = set()
        self.files: set[str] = set()
        self.numbers = itertools.count()
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []

    def token(self) -> str:
        return (self.folder / self.key_file).read_text().strip()

    def add_document(self, host: str) -> bool:
        name = f"d{next(self.numbers)}"
        connection = http.client.HTTPSConnection(host, 8443, timeout=TIMEOUT, context=self.tls)
        headers = {"Authorization": f"Bearer {self.token()}", "Content-Type": "application/json"}
        try:
            connection.request("POST", "/v1/collections/notes/documents", json.dumps({"_id": name}), headers)
            is_done = connection.getresponse().status == 201
        except FAILURES:
            return False
        finally:
            connection.close()
        if is_done:
            self.documents.add(name)
        return is_done

    def talk(self, host: str, request: bytes, end: bytes | None) -> bytes:
        """Returns the answer of the ring after the line for the token, up to `end` or to the end of the connection."""
        answer = b""
        try:
            plain = socket.create_connection((host, 7400), TIMEOUT)
            with self.tls.wrap_socket(plain, server_hostname=host) as stream:
                stream.sendall(f"AUTH {self.token()}\n".encode() + request)
                while b"ERR" not in answer and not (end and end in answer) and (more := stream.recv(65536)):
                    answer += more
        except FAILURES:
            return b""
        return answer.partition(b"\n")[2]

    def add_file(self, host: str) -> bool:
        name = f"f{next(self.numbers)}"
        request = f"FILE PUSH {len(content(name))} {name}\n".encode() + content(name)
        is_done = b"STORED" in self.talk(host, request, b"STORED")
        if is_done:
            self.files.add(name)
        return is_done

    def has_file(self, host: str, name: str) -> bool:
        return self.talk(host, f"FILE PULL {name}\n".encode(), None) == content(name)

    def start(self) -> None:
        def load(write: Callable[[str], bool], pause: float) -> None:
            for turn in itertools.count():
                if self.stopping.wait(pause):
                    return
                hosts = self.hosts
                write(hosts[turn % len(hosts)])

        self.stopping.clear()
        work = [(self.add_document, 0.05), (self.add_file, 0.5)]
        self.threads = [threading.Thread(target=load, args=arguments, daemon=True) for arguments in work]
        for thread in self.threads:
            thread.start()

    def stop(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()
