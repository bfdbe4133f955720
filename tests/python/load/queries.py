#!/usr/bin/env python3
"""Small writes beside costly patterns and abandoned scans; peak memory; the restart with indexes.

NW_BIN=path/to/nodewright python3 queries.py     three real nodes on loopback, under 90 s with an optimised build
NW_PORT (23400): first of 6 ports. NW_DOCUMENTS (100000). NW_SECONDS (6): length of each phase.
Exit status 1 if there is an election, a failed write, or a p99 above 5 times the quiet one.
"""

import http.client
import json
import multiprocessing
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter

NW = os.path.abspath(os.environ["NW_BIN"])
PORT, COUNT, SECONDS = (
    int(os.environ.get(k, d)) for k, d in (("NW_PORT", 23400), ("NW_DOCUMENTS", 100000), ("NW_SECONDS", 6))
)
ENV = {k: v for k, v in os.environ.items() if not k.startswith("NODEWRIGHT_")}
TOKEN = "a-token-for-tests-only"
SCAN = {
    "filter": {"$or": [{"text": {"$regex": f"[a-f]{{3}}.*[0-9]{{{n}}}z"}} for n in (7, 8, 9)]},
    "max_examined": COUNT,
}


def connect(web, patience=70):
    return http.client.HTTPConnection("127.0.0.1", web, timeout=patience)


def ask(connection, method, path, body=None, within=10):
    try:
        connection.request(
            method,
            f"{path}?within={within}s",
            None if body is None else json.dumps(body),
            {"Authorization": f"Bearer {TOKEN}"},
        )
        answer = connection.getresponse()
        return answer.status, answer.read()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return 0, repr(error).encode()


def until(test, what, seconds=60):
    end = time.monotonic() + seconds
    while not (result := test()):
        if time.monotonic() > end:
            sys.exit(f"the set-up failed: {what}")
        time.sleep(0.05)
    return result


class Node:
    def __init__(self, top, number):
        self.top, self.name, self.at, self.web, self.process = (
            top,
            "abc"[number],
            PORT + 2 * number,
            PORT + 2 * number + 1,
            None,
        )

    def start(self):
        peers = ",".join(f"127.0.0.1:{PORT + 2 * n}" for n in range(3))
        with open(f"{self.top}/{self.name}.log", "ab") as log:
            self.process = subprocess.Popen(
                [
                    NW,
                    "docs",
                    "serve",
                    "--name",
                    self.name,
                    "--dir",
                    self.name,
                    "--listen",
                    f"127.0.0.1:{self.at}",
                    "--http",
                    f"127.0.0.1:{self.web}",
                    "--secret-file",
                    "secret",
                    "--token-file",
                    "token",
                    "--peers",
                    peers,
                ],
                cwd=self.top,
                env=ENV,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def ask(self, method, path, body=None, within=10):
        connection = connect(self.web)
        status, text = ask(connection, method, path, body, within)
        connection.close()
        return status, text

    def log(self):
        status, text = self.ask("GET", "/v1/status")
        return (json.loads(text).get("log") or {}) if status == 200 else {}

    def cpu(self):
        return sum(
            map(int, open(f"/proc/{self.process.pid}/stat").read().rpartition(")")[2].split()[11:13])
        ) / os.sysconf("SC_CLK_TCK")

    def mib(self, name):
        return int(re.search(rf"{name}:\s*(\d+)", open(f"/proc/{self.process.pid}/status").read())[1]) >> 10


def named(pattern):
    return {"filter": {"name": {"$regex": pattern}}}


def same_pattern(connection, client, number):
    status = ask(connection, "POST", "/v1/collections/names/find", named(r"^\p{L}{1,255}$"))[0]
    time.sleep(0.05)  # otherwise this phase measures the processor time of the clients
    return status


def new_patterns(connection, client, number):
    return ask(connection, "POST", "/v1/collections/names/find", named(rf"^\p{{L}}{{1,255}}$|{client}x{number}"))[0]


def pattern_writes(connection, client, number):
    body = named(rf"^\p{{L}}{{1,255}}$|{client}w{number}") | {"patch": {"$inc": {"n": 1}}}
    return ask(connection, "POST", f"/v1/collections/own{client}/patch", body)[0]


def timed_out_scans(connection, client, number):
    return ask(connection, "POST", "/v1/collections/big/count", SCAN, within=1)[0]


def closed_scans(connection, client, number):
    return ask(connect(connection.port, 0.5), "POST", "/v1/collections/big/count", SCAN, within=60)[0]


def load(web, work, clients, results):
    """Runs in a process of its own, so that its threads do not delay the writer."""
    end, seen = time.monotonic() + SECONDS, []

    def run(client):
        connection, number = connect(web), 0
        time.sleep(client / clients * 0.5)
        while time.monotonic() < end:
            seen.append(work(connection, client, number := number + 1))

    threads = [threading.Thread(target=run, args=(client,)) for client in range(clients)]
    [thread.start() for thread in threads]
    [thread.join() for thread in threads]
    results.put(dict(Counter(seen)))


def phase(nodes, work=None, clients=0):
    """The load goes to the leader, the small writes to another node. Returns their p99, and the number of faults."""
    leader = until(lambda: [it for it in nodes if it.log().get("leads")], "no leader")[0]
    term, results = leader.log()["term"], multiprocessing.Queue()
    crowd = multiprocessing.Process(target=load, args=(leader.web, work, clients, results))
    crowd.start()
    writer, searcher = connect(next(it for it in nodes if it is not leader).web), connect(leader.web)
    end, times, searches, failed = time.monotonic() + SECONDS, [], [], 0
    while (began := time.monotonic()) < end:
        failed += ask(writer, "PUT", "/v1/collections/small/documents/x", {"n": len(times)})[0] not in (200, 201)
        times.append(time.monotonic() - began)
        if len(times) % 20 == 1:
            began = time.monotonic()
            failed += (
                ask(
                    searcher,
                    "POST",
                    "/v1/collections/small/patch",
                    {"filter": {"_id": "x"}, "patch": {"$inc": {"n": 1}}},
                )[0]
                != 200
            )
            searches.append(time.monotonic() - began)
        time.sleep(0.003)
    statuses = results.get()
    crowd.join()
    time.sleep(0.2)
    began = leader.cpu()
    time.sleep(0.5)
    after, elections, p99 = (
        leader.cpu() - began,
        until(leader.log, "no status")["term"] - term,
        sorted(times)[len(times) * 99 // 100],
    )
    print(
        f"{work.__name__ if work else 'quiet':16} {len(times):5} writes, median {sorted(times)[len(times) // 2] * 1e3:6.1f} ms, p99 {p99 * 1e3:7.1f} ms, "
        f"{failed} failed; longest patch by filter {max(searches) * 1e3:6.1f} ms; {elections} elections; load {statuses}; "
        f"{after:.2f} processor s in the 0.5 s after it; peak MiB {[it.mib('VmHWM') for it in nodes]}",
        flush=True,
    )
    return p99, failed + elections


def restart(nodes, what):
    """Restarts a follower from a fresh snapshot, and counts its processor time until it answers a linearizable read."""
    compact = subprocess.run(
        [NW, "cluster", "compact", "--at", f"127.0.0.1:{PORT}", "--secret-file", "secret"],
        cwd=nodes[0].top,
        env=ENV,
        capture_output=True,
        check=False,
    )
    node = next(it for it in nodes if not it.log().get("leads"))
    node.kill()
    began = time.monotonic()
    node.start()
    until(lambda: node.ask("GET", "/v1/collections/big/documents/d0")[0] == 200, "no restart")
    print(
        f"restart with {COUNT} documents and {what}: {node.cpu():.2f} processor s, {time.monotonic() - began:.1f} s, peak {node.mib('VmHWM')} MiB"
        + (f" (compaction failed: {compact.stderr.decode().strip()})" if compact.returncode else ""),
        flush=True,
    )


def main(top, nodes):
    subprocess.run([NW, "keygen", "--secret", "secret"], cwd=top, env=ENV, check=True, capture_output=True)
    with open(os.open(f"{top}/token", os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
        file.write(TOKEN)
    [node.start() for node in nodes]
    first = nodes[0]
    for name in ["big", "small", "names", "own0", "own1", "own2", "own3"]:
        until(lambda name=name: first.ask("PUT", f"/v1/collections/{name}")[0] in (200, 201), "no cluster")
        if name not in ("big", "small"):
            first.ask("POST", f"/v1/collections/{name}/documents", [{"_id": f"d{n}", "name": "Ada"} for n in range(10)])
    for at in range(0, COUNT, 2000):
        batch = [
            {
                "_id": f"d{n}",
                "a": n * 7919 % 100003,
                "b": os.urandom(6).hex(),
                "c": n % 50,
                "text": os.urandom(100).hex(),
            }
            for n in range(at, at + 2000)
        ]
        until(
            lambda batch=batch: first.ask("POST", "/v1/collections/big/documents", batch, 60)[0] in (201, 409),
            "no documents",
        )
    time.sleep(1)
    print("MiB with the documents:", [it.mib("VmRSS") for it in nodes])
    quiet, faults = phase(nodes)
    ratios = {}
    for work, clients in [
        (same_pattern, 16),
        (new_patterns, 16),
        (pattern_writes, 4),
        (timed_out_scans, 60),
        (closed_scans, 60),
    ]:
        p99, more = phase(nodes, work, clients)
        ratios[work.__name__], faults = round(p99 / quiet, 1), faults + more
    print("p99 over the quiet p99:", ratios)
    restart(nodes, "no index")
    for name, fields in {"a": ["a"], "b": ["b"], "c": ["c"], "ca": ["c", "a"]}.items():
        first.ask("PUT", f"/v1/collections/big/indexes/{name}", {"fields": fields}, 60)
    until(
        lambda: first.ask("GET", "/v1/collections/big/indexes")[1].lower().count(b'"ready"') >= 4,
        "the indexes are not built",
    )
    restart(nodes, "4 indexes")
    return 1 if faults or max(ratios.values()) > 5 else 0


if __name__ == "__main__":
    top = tempfile.mkdtemp(prefix="load-queries-")
    nodes = [Node(top, number) for number in range(3)]
    try:
        sys.exit(main(top, nodes))
    finally:
        [node.kill() for node in nodes]
        shutil.rmtree(top)
