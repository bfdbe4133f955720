#!/usr/bin/env python3
"""NW_BIN=path/to/nodewright python3 http_clients.py [SECONDS=4] [CLIENTS=2000] [WATCHES=1000]

Three nodes on loopback. Measures the rate of successful writes with 64 and with CLIENTS connections at one node, asks /livez
meanwhile, lets WATCHES watches follow NW_CHANGES (200) changes, and prints the nodes' peak memory. Exits with 1 if a target is missed.
A shared machine's speed drifts by a quarter within a minute, and the log's first writes differ from later ones. So the two loads
take turns for SECONDS each, in an order that favours neither, and the ratio is that of their sums.
The load comes from one epoll loop without a parser; its share of a core is printed, so that a limit of the generator shows."""

import collections
import http.client
import json
import os
import re
import resource
import select
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

NW = os.path.abspath(os.environ.get("NW_BIN") or sys.exit("set NW_BIN"))
SECONDS, CLIENTS, WATCHES = [int(it) for it in sys.argv[1:] + ["4", "2000", "1000"][len(sys.argv) - 1 :]]
PORT, TOKEN, CHANGES = (
    int(os.environ.get("NW_PORT", "23400")),
    "a-token-for-load-tests",
    int(os.environ.get("NW_CHANGES", "200")),
)
WEB = ("127.0.0.1", PORT + 10)
ENV = {k: v for k, v in os.environ.items() if not k.startswith("NODEWRIGHT_")}
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


def request(line, body=""):
    return f"{line} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {TOKEN}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()


def ask(method, path, body=None):
    connection = http.client.HTTPConnection(*WEB, timeout=15)
    try:
        connection.request(method, path, body, {"authorization": f"Bearer {TOKEN}"})
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


def connect_all(count):
    poller, sockets = select.epoll(), {}
    for _ in range(count):
        it = socket.create_connection(WEB, 30)
        it.settimeout(None)
        sockets[it.fileno()] = it
        poller.register(it, select.EPOLLIN)
    return poller, sockets


def receive(it):
    try:
        return it.recv(1 << 16)
    except OSError:
        return b""


def writes(count):
    """Returns the successful writes a second, and whether no connection broke and /livez always answered."""
    poller, sockets = connect_all(count)
    body = json.dumps({"text": "x" * 240})
    requests = {fd: request(f"PUT /v1/collections/c/documents/d{fd}", body) for fd in sockets}
    seen, live, unread, done = collections.Counter(), collections.Counter(), dict.fromkeys(sockets, b""), 0
    began, cpu = time.monotonic(), time.process_time()
    counts_from, end = began + 1, began + 1 + SECONDS

    def probe():
        while time.monotonic() < end:
            live[ask("GET", "/livez")[0]] += 1
            time.sleep(0.1)

    prober = threading.Thread(target=probe)
    prober.start()
    for fd, it in sockets.items():
        it.sendall(requests[fd])
    while sockets and (now := time.monotonic()) < end + 20:
        for fd, _ in poller.poll(0.2):
            data = receive(sockets[fd])
            all = unread[fd] + data
            if data and not (all.endswith(b"}") and b"\r\n\r\n" in all):
                unread[fd] = all
                continue
            status, unread[fd] = all[9:12].decode() if data else "broken", b""
            seen[status] += 1
            done += status[0] == "2" and counts_from <= now < end
            if data and now < end and b"connection: close" not in all:
                sockets[fd].sendall(requests[fd])
            else:
                poller.unregister(fd)
                sockets.pop(fd).close()
    seen["broken"] += len(sockets)
    share = (time.process_time() - cpu) / (time.monotonic() - began)
    prober.join()
    print(
        f"{count} clients: {done / SECONDS:.0f} writes/s; {dict(seen)}; /livez {dict(live)}; generator {share:.0%} of a core; {memory()}"
    )
    return done / SECONDS, seen["broken"] == 0 and set(live) == {200}


def watches():
    poller, sockets = connect_all(WATCHES)
    got = {fd: bytearray() for fd in sockets}

    def read_until(mark):
        open, end = {fd for fd in sockets if mark not in got[fd]}, time.monotonic() + 30
        while open and time.monotonic() < end:
            for fd, _ in poller.poll(0.2):
                got[fd] += (data := receive(sockets[fd]))
                end = time.monotonic() + 30 if b"event: change" in data else end
                if not data:
                    poller.unregister(fd)
                if not data or mark in got[fd][-len(data) - len(mark) :]:
                    open.discard(fd)

    for it in sockets.values():
        it.sendall(request("GET /v1/collections/c/watch"))
    read_until(b"\r\n\r\n")
    began = time.monotonic()
    writer = threading.Thread(
        target=lambda: [ask("PUT", "/v1/collections/c/documents/w", json.dumps({"n": n})) for n in range(CHANGES)]
    )
    writer.start()
    read_until(b'"n":%d' % (CHANGES - 1))
    writer.join()
    whole = sum([int(n) for n in re.findall(rb'"n":(\d+)', it)] == list(range(CHANGES)) for it in got.values())
    print(
        f"{whole} of {WATCHES} watches got each of {CHANGES} changes once and in order, in {time.monotonic() - began:.1f} s; {memory()}"
    )
    for it in sockets.values():
        it.close()
    return whole == WATCHES


def memory():
    peak = lambda node: int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]) >> 10
    return f"peak MiB {[peak(node) for node in nodes]}"


folder, nodes = tempfile.mkdtemp(prefix="load-http-"), []
try:
    subprocess.run([NW, "keygen", "--secret", "secret"], cwd=folder, env=ENV, check=True, capture_output=True)
    with open(os.open(folder + "/token", os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
        file.write(TOKEN)
    peers = ",".join(f"127.0.0.1:{PORT + n}" for n in range(3))
    for n in range(3):
        line = (
            f"docs serve --name n{n} --dir n{n} --listen 127.0.0.1:{PORT + n} --http 127.0.0.1:{PORT + 10 + n} --peers {peers} "
            "--secret-file secret --token-file token"
        )
        nodes.append(
            subprocess.Popen(
                [NW, *line.split()], cwd=folder, env=ENV, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL
            )
        )
    end = time.monotonic() + 60
    while ask("PUT", "/v1/collections/c")[0] != 200:
        assert time.monotonic() < end, "no cluster"
        time.sleep(0.3)
    view = lambda: {key: json.loads(ask("GET", "/v1/status")[1])["log"][key] for key in ("leads", "term")}
    print(f"the loaded node: {view()}; {memory()}")
    rounds = [(count, *writes(count)) for count in [64, CLIENTS, CLIENTS, 64, CLIENTS, 64, 64, CLIENTS]]
    few, many = (sum(rate for count, rate, _ in rounds if count == clients) for clients in (64, CLIENTS))
    print(f"ratio {many / few:.2f} (target 0.8)")
    all_watched = watches()
    time.sleep(1)
    print(view(), *re.findall(r"^nodewright_http_.*", ask("GET", "/metrics")[1], re.MULTILINE), sep="\n")
    holds = many >= 0.8 * few and all(is_whole for _, _, is_whole in rounds) and all_watched
    print("holds" if holds else "MISSED")
finally:
    for node in nodes:
        node.kill()
        node.wait()
    shutil.rmtree(folder)
sys.exit(not holds)
