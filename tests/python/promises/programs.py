"""Runs a version of the command in a folder, and talks to its nodes."""

import http.client
import json
import os
import socket
import struct
import subprocess
import time
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self, TypeVar

T = TypeVar("T")
DEADLINE = 180
TOKEN = "0123456789abcdef"
# A node rejects variables that it does not know.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("NODEWRIGHT_")}


class NotYet(Exception):
    """The request may succeed later."""


UNANSWERED = (NotYet, OSError, http.client.HTTPException)


def until(what: str, attempt: Callable[[], T]) -> T:
    """Repeats `attempt` until it returns a true value."""
    deadline, last = time.monotonic() + DEADLINE, None
    while time.monotonic() < deadline:
        try:
            if last := attempt():
                return last
        except UNANSWERED as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"not within {DEADLINE} s: {what}: {last!r}")


def parsed(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return text


def request(address: str, method: str, path: str, body: Any = None, key: str | None = None) -> dict[str, Any]:
    """Sends an HTTP request with the token, and with `key` as its idempotency key. `body` is bytes or JSON."""
    connection = http.client.HTTPConnection(address, timeout=DEADLINE)
    try:
        headers = {"authorization": f"Bearer {TOKEN}"} | ({"idempotency-key": key} if key else {})
        connection.request(method, path, body if isinstance(body, bytes | None) else json.dumps(body), headers)
        response = connection.getresponse()
        answer = {"status": response.status, "body": parsed(response.read().decode(errors="replace"))}
    finally:
        connection.close()
    if response.status in (503, 504):
        raise NotYet(answer)
    return answer


def exchange(address: str, text: str) -> str:
    """Sends `text` over TCP, and returns all that arrives. Each character is one byte."""
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), DEADLINE) as connection:
        connection.sendall(text.encode("latin-1"))
        connection.shutdown(socket.SHUT_WR)
        answer = connection.makefile("rb").read().decode("latin-1")
    if not answer or "ERR UNAVAILABLE" in answer or "ERR UNKNOWN" in answer:
        raise NotYet(answer)
    return answer


def ask_for_task(address: str, message: Any) -> Any:
    """Sends a message of the JSON protocol for image tasks, and returns the reply."""
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), DEADLINE) as connection, connection.makefile("rb") as replies:
        body = json.dumps(message).encode()
        connection.sendall(struct.pack(">I", len(body)) + body)
        if len(head := replies.read(4)) < 4:
            raise NotYet("closed")
        return json.loads(replies.read(*struct.unpack(">I", head)))


def picture(shade: int, side: int = 16) -> bytes:
    """Returns a PNG file."""

    def chunk(data: bytes) -> bytes:
        return struct.pack(">I", len(data) - 4) + data + struct.pack(">I", zlib.crc32(data))

    rows = b"".join(b"\0" + bytes([shade, row % 256, 90]) * side for row in range(side))
    head = struct.pack(">IIBBBBB", side, side, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR" + head) + chunk(b"IDAT" + zlib.compress(rows)) + chunk(b"IEND")


class Folder:
    """A working directory, and the processes in it. None of them survives the `with` block."""

    def __init__(self, path: Path, program: Path) -> None:
        self.path, self.program = path, program
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self.end(kill=True)
        for log in sorted(self.path.glob("*.log")) if error else ():
            print(f"--- {log.name}", *log.read_text().splitlines()[-20:], sep="\n")

    def start(self, name: str, arguments: list[str], program: Path | None = None) -> None:
        with open(self.path / f"{name}.log", "ab") as log:
            command = [program or self.program, *arguments]
            self.processes[name] = subprocess.Popen(
                command, cwd=self.path, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def end(self, *names: str, kill: bool) -> None:
        """Kills or stops these processes, or all."""
        ending = {name: self.processes.pop(name) for name in names or list(self.processes)}
        for process in ending.values():
            process.kill() if kill else process.terminate()
        for name, process in ending.items():
            assert process.wait(DEADLINE) == 0 or kill, f"{name} ended with status {process.returncode}"

    def run(self, *arguments: str, program: Path | None = None) -> dict[str, Any]:
        """Runs a command once. Returns its exit status, the lines of its output, and its errors."""
        command = [program or self.program, *arguments]
        done = subprocess.run(
            command,
            cwd=self.path,
            env=ENVIRONMENT,
            input="",
            capture_output=True,
            text=True,
            timeout=DEADLINE,
            check=False,
        )
        return {"status": done.returncode, "lines": [*map(parsed, done.stdout.splitlines())], "errors": done.stderr}

    def answer(self, *arguments: str, program: Path | None = None) -> dict[str, Any]:
        """Repeats a command until it is done or refused."""

        def attempt() -> dict[str, Any]:
            answer = self.run(*arguments, program=program)
            if answer["status"] in (3, 4):
                raise NotYet(answer)
            return answer

        return until(" ".join(arguments), attempt)

    def do(self, *arguments: str, program: Path | None = None) -> Any:
        """Runs a command that must succeed, and returns its last line."""
        answer = self.answer(*arguments, program=program)
        assert answer["status"] == 0, (arguments, answer)
        return answer["lines"][-1] if answer["lines"] else None
