"""Recreates the containers of docker/cloud.sh with new addresses, and rotates its secret and a key, under load.

Usage, with a container engine, after ./Build.sh: containers.py
"""

import http.client
import itertools
import json
import os
import subprocess
import tempfile
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PROGRAM = str(ROOT / "target/image/nodewright")
PROJECT = "nodewright-cloud-test"
NODES = (1, 2, 3)
DEADLINE = 120


def run(*words: str) -> str:
    done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=3 * DEADLINE)
    assert done.returncode == 0, f"{words}: status {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout.strip()


def cloud(*words: str) -> str:
    return run(str(ROOT / "docker/cloud.sh"), *words)


def cluster(*words: str) -> str:
    return run(PROGRAM, "cluster", *words, "--at", "127.0.0.1:7401", "--secret-file", "cluster.secret")


def ask(node: int, method: str, path: str, key: str = "") -> int:
    """Returns the status of the answer, or 0 without one."""
    connection = http.client.HTTPConnection("127.0.0.1", 8080 + node, timeout=15)
    try:
        connection.request(method, path, "{}" if method == "PUT" else None, {"Authorization": f"Bearer {key}"})
        return connection.getresponse().status
    except (OSError, http.client.HTTPException):
        return 0
    finally:
        connection.close()


def await_status(status: int, method: str, path: str, key: str = "") -> None:
    end = time.monotonic() + DEADLINE
    while (seen := [ask(node, method, path, key) for node in NODES]) != [status] * len(NODES):
        assert time.monotonic() < end, f"{path} answers {seen}, not {status}"
        time.sleep(0.1)


class Writer:
    """Writes to the nodes in turn, and remembers what was acknowledged."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.acknowledged: set[str] = set()
        self.failures = 0
        self.longest = 0.0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def write(self) -> None:
        for number in itertools.takewhile(lambda _: not self.stopping.wait(0.01), itertools.count()):
            began = time.monotonic()
            if ask(NODES[number % len(NODES)], "PUT", f"/v1/collections/notes/documents/{number}", self.key) == 201:
                self.acknowledged.add(str(number))
            else:
                self.failures += 1
            self.longest = max(self.longest, time.monotonic() - began)


def address(node: int) -> str:
    container = cloud("compose", "ps", "-q", f"n{node}")
    return run("docker", "inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", container)


def recreate(node: int, blockers: list[str]) -> None:
    before = address(node)
    cloud("compose", "rm", "--stop", "--force", f"n{node}")
    # The engine would give the old address out again. Its new owner is a node on loopback, which answers nobody.
    network = f"{PROJECT}_default"
    blockers.append(run("docker", "run", "--detach", "--network", network, "nodewright", "node", "--name", "other"))
    cloud("compose", "up", "--detach", "--no-deps", f"n{node}")
    await_status(200, "GET", "/readyz")
    assert address(node) != before, f"n{node} has kept its address"
    print(f"n{node} has moved from {before} to {address(node)}", flush=True)


def rotate_secret() -> None:
    run(PROGRAM, "keygen", "--secret", "new.secret")
    old, new = Path("cluster.secret").read_text(), Path("new.secret").read_text()
    for secrets in (old + new, new + old, new):
        Path("next.secret").write_text(secrets)
        Path("next.secret").replace("cluster.secret")
        time.sleep(3)


def story(blockers: list[str]) -> None:
    cloud("up")
    first, second = (cluster("keys", "add", name, "--right", "write") for name in ("first", "second"))
    await_status(200, "PUT", "/v1/collections/notes", first)
    writer = Writer(first)
    rotate_secret()
    writer.key = second
    cluster("keys", "remove", "first")
    await_status(401, "GET", "/v1/collections", first)
    assert writer.failures == 0, f"{writer.failures} writes have failed during the rotations"
    print(f"during the rotations, the longest of {len(writer.acknowledged)} writes took {writer.longest:.2f} s")
    for node in NODES:
        recreate(node, blockers)
    writer.stopping.set()
    writer.thread.join()
    for node in NODES:
        at = f"127.0.0.1:{8080 + node}"
        lines = run(PROGRAM, "docs", "export", "notes", "--at", at, "--token-file", "client.token").splitlines()
        assert not writer.acknowledged - {json.loads(line)["_id"] for line in lines}, f"n{node} has lost writes"
    cloud("run", "cluster", "compact", "--at", "n1:7400", "--secret-file", "/secrets/cluster.secret")
    print(f"all {len(writer.acknowledged)} acknowledged writes are on each node")


def main() -> None:
    blockers: list[str] = []
    with tempfile.TemporaryDirectory() as secrets:
        os.chdir(secrets)
        os.environ.update(NODEWRIGHT_SECRETS=secrets, COMPOSE_PROJECT_NAME=PROJECT)
        try:
            story(blockers)
        finally:
            for blocker in blockers:
                run("docker", "rm", "--force", blocker)
            cloud("destroy")


if __name__ == "__main__":
    main()
