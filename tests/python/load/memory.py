#!/usr/bin/env python3
"""The memory of connections, watches and patterns, each on a new lone node on loopback. Prints the figures of sizing.md.

NW_BIN=path/to/nodewright python3 memory.py [connections] [patterns]
NW_PORT (23400): first of 2 ports. NW_CLIENTS (300): connections of each kind. NW_PATTERNS (12).
"""

import contextlib
import http.client
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

NW = os.path.abspath(os.environ["NW_BIN"])
PORT, CLIENTS, PATTERNS = (
    int(os.environ.get(k, d)) for k, d in (("NW_PORT", 23400), ("NW_CLIENTS", 300), ("NW_PATTERNS", 12))
)
ENV = {k: v for k, v in os.environ.items() if not k.startswith("NODEWRIGHT_")}
TOKEN, WEB, C = "a-token-for-tests-only", ("127.0.0.1", PORT + 1), "/v1/collections/c"


def ask(method, path, body=None):
    with contextlib.closing(http.client.HTTPConnection(*WEB, timeout=120)) as connection:
        try:
            connection.request(method, f"{path}?within=100s", body, {"authorization": f"Bearer {TOKEN}"})
            return connection.getresponse().status
        except OSError:
            return 0


@contextlib.contextmanager
def node():
    """Yields a function that returns a figure of the node's process, in KiB."""
    with tempfile.TemporaryDirectory(prefix="load-memory-") as folder:
        with open(os.open(f"{folder}/token", os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
            file.write(TOKEN)
        line = f"docs serve --dir store --listen 127.0.0.1:{PORT} --http 127.0.0.1:{WEB[1]} --token-file token"
        quiet = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.DEVNULL)
        process = subprocess.Popen([NW, *line.split()], cwd=folder, env=ENV, **quiet)
        try:
            end = time.monotonic() + 60
            while ask("PUT", C) not in (200, 201):
                assert time.monotonic() < end, "the node does not start"
                time.sleep(0.1)
            ask("PUT", f"{C}/documents/small", json.dumps({"name": "Ada"}))
            ask("PUT", f"{C}/documents/page", json.dumps({"text": "x" * 15000}))
            yield lambda name: int(re.search(rf"{name}:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1])
        finally:
            process.kill()
            process.wait()


def head(line, more=""):
    return f"{line} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {TOKEN}\r\n{more}\r\n".encode()


def connections():
    padding = "".join(f"x-{n}: {'x' * 1000}\r\n" for n in range(60))
    body = b'{"text":"' + b"x" * 65000
    # Each kind has its request, and the number of changes that follow. No client reads anything.
    kinds = {
        "an idle connection": (head(f"GET {C}/documents/small"), 0),
        "a watch": (head(f"GET {C}/watch"), 0),
        "a watch that does not read": (head(f"GET {C}/watch"), 60),
        "a client that reads no responses": (head(f"GET {C}/documents/page") * 60, 0),
        "a stalled request with the longest head and unbudgeted body": (
            head(f"PUT {C}/documents/a", f"{padding}content-length: 65536\r\n") + body,
            0,
        ),
    }
    for name, (request, changes) in kinds.items():
        with node() as kib, contextlib.ExitStack() as sockets:
            before = kib("RssAnon")
            for _ in range(CLIENTS):
                client = sockets.enter_context(socket.socket())
                client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                client.connect(WEB)
                client.sendall(request)
            time.sleep(1)
            for number in range(changes):
                ask("PUT", f"{C}/documents/page", json.dumps({"n": number, "text": "x" * 15000}))
            time.sleep(3)
            print(f"{name}: {(kib('RssAnon') - before) // CLIENTS} KiB", flush=True)


def patterns():
    with node() as kib:
        before = kib("VmRSS")
        for number in range(PATTERNS):
            find = {"filter": {"name": {"$regex": rf"^\p{{L}}{{1,255}}$|{number}"}}}
            assert ask("POST", f"{C}/find", json.dumps(find)) == 200
            now, peak = ((kib(name) - before) >> 10 for name in ("VmRSS", "VmHWM"))
            print(f"{number + 1} large patterns: {now} MiB more, at the peak {peak} MiB", flush=True)


if __name__ == "__main__":
    for measure in (connections, patterns):
        if measure.__name__ in sys.argv[1:] or not sys.argv[1:]:
            measure()
