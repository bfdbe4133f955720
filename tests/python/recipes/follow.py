"""Follows the operator's recipes word for word, on a cloud under load whose machines are network namespaces.

Usage, as root, with iproute2 and OpenSSL 3: follow.py PROGRAM
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from clients import Clients
from machines import Machines

GUIDE = (Path(__file__).resolve().parents[3] / "src/guide/recipes.md").read_text()
DEADLINE = 120


def until(what: str, holds: Callable[[], bool]) -> None:
    end = time.monotonic() + DEADLINE
    while not holds():
        assert time.monotonic() < end, f"not in time: {what}"
        time.sleep(0.3)


def run(line: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(line.split(), capture_output=True, text=True, check=False, timeout=DEADLINE)


class Operator:
    """Reads the guide, and knows which machine has which name."""

    def __init__(self, machines: Machines) -> None:
        self.machines = machines
        sections = (section.partition("\n") for section in GUIDE.split("\n## ")[1:])
        self.blocks = {title: re.findall(r"```sh\n(.*?)```", text, re.DOTALL) for title, _, text in sections}
        (self.functions,) = self.blocks.pop("Functions for all recipes")
        self.unused = {block for blocks in self.blocks.values() for block in blocks}
        self.nodes: dict[str, str] = {}
        self.began = time.monotonic()
        Path("nodewright.service").write_text(re.findall(r"```ini\n(.*?)```", GUIDE, re.DOTALL)[0])
        self.found({"alpha": "10.0.0.1", "beta": "10.0.0.2", "gamma": "10.0.0.3"}, "Three hosts")
        self.follow("Give an application its key", KEY="first")
        self.clients = Clients(Path.cwd(), self.hosts(), "first.key")

    def hosts(self) -> list[str]:
        return list(self.nodes.values())

    def follow(self, title: str, block: int = 0, **variables: str) -> None:
        print(f"{time.monotonic() - self.began:4.0f} s  {title} {' '.join(variables.values())}", flush=True)
        variables |= {"NODES": ",".join(f"{host}:7400" for host in self.hosts()), "NAMES": " ".join(self.nodes)}
        script = self.blocks[title][block]
        self.unused.discard(script)
        command = ["timeout", str(2 * DEADLINE), "sh", "-eu", "-c", self.functions + script]
        done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{title}: status {done.returncode}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"

    def found(self, nodes: dict[str, str], title: str, **variables: str) -> None:
        self.nodes = nodes
        for host in self.hosts():
            self.machines.buy(host)
        self.follow(title, **variables)

    def add(self, name: str, address: str) -> None:
        self.machines.buy(address)
        self.follow("Add a machine", NAME=name, ADDRESS=address)
        self.nodes[name] = address

    def client(self, command: str, port: int) -> subprocess.CompletedProcess[str]:
        return run(f"nodewright {command} --at {self.hosts()[0]}:{port} --token-file client.token --tls-ca ca.crt")

    def agree(self, *, serves: bool = True, is_well: bool = True) -> None:
        """Waits until `health` of each node, `status` and a client all see the expected state at once."""
        self.clients.hosts = self.hosts()
        secret, status = "--secret-file cluster.secret", ""

        def holds() -> bool:
            nonlocal status
            asked = run(f"nodewright status --at {self.hosts()[0]}:7400 {secret}")
            status = asked.stdout + asked.stderr
            health = [run(f"nodewright health --addr {host}:7400 {secret}").returncode == 0 for host in self.hosts()]
            if (asked.returncode == 0) != is_well or set(health) != {serves}:
                return False
            # Once both commands say so, it must be true. A lost machine may still cost a push its time.
            writes = [self.clients.add_document(host) for host in self.hosts()]
            writes += [self.clients.add_file(host) for host in self.hosts() if is_well or not serves]
            assert set(writes) == {serves}, f"health says {health}, but writes gave {writes}\n{status}"
            return True

        try:
            until(f"serves={serves}, is_well={is_well}", holds)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{status}") from None

    def documents(self) -> set[str]:
        exported = self.client("docs export notes", 8443)
        assert exported.returncode == 0, exported.stderr
        return {json.loads(line)["_id"] for line in exported.stdout.splitlines()}

    def has(self, documents: set[str], files: set[str]) -> None:
        assert documents and files, "the clients have written nothing"
        assert not documents - self.documents(), "acknowledged documents are lost"
        for at, name in enumerate(sorted(files)):
            host = self.hosts()[at % len(self.nodes)]
            until(f"the file {name}", lambda host=host, name=name: self.clients.has_file(host, name))
        print(f"        {len(documents)} documents and {len(files)} files are there", flush=True)


def years_of_change(operator: Operator) -> None:
    machines, clients = operator.machines, operator.clients
    for old, new, address in (
        ("alpha", "delta", "10.0.0.4"),
        ("beta", "epsilon", "10.0.0.5"),
        ("gamma", "zeta", "10.0.0.6"),
    ):
        is_dead = old == "beta"
        if is_dead:
            machines.destroy(operator.nodes.pop(old))
            operator.agree(is_well=False)
        operator.add(new, address)
        operator.follow("Remove or replace a machine", OLD=old)
        if not is_dead:
            machines.destroy(operator.nodes.pop(old))
        operator.agree()

    operator.follow("Change all addresses")
    for name, host in operator.nodes.items():
        operator.nodes[name] = host.replace("10.0.0.", "10.0.1.")
        machines.move(host, operator.nodes[name])
    operator.follow("Change all addresses", 1)
    operator.agree()
    operator.follow("Give an application its key", KEY="second")
    clients.key_file = "second.key"
    operator.follow("Give an application its key", 1, KEY="first")
    for title in ("Rotate the secret", "Rotate the token", "Rotate the certificates"):
        operator.follow(title)
        operator.agree()
    operator.has(set(clients.documents), set(clients.files))


def disaster(operator: Operator) -> None:
    machines, clients = operator.machines, operator.clients
    name, *lost = operator.nodes
    for other in lost:
        machines.destroy(operator.nodes.pop(other))
    operator.agree(serves=False, is_well=False)
    clients.stop()
    survivor = {"NAME": name, "ADDRESS": operator.nodes[name]}
    operator.follow("Recover from one folder", **survivor)
    said = json.loads(run(f"ssh {operator.nodes[name]} nodewright cluster recover --dir data --dry-run --json").stdout)
    operator.follow("Recover from one folder", 1, LOST=" ".join(lost), **survivor)

    documents, host = operator.documents(), operator.nodes[name]
    assert said["collections"] == {"notes": len(documents)}, (said, len(documents))
    listed = {json.loads(line)["name"] for line in operator.client("ring list --json", 7400).stdout.splitlines()}
    whole = listed - set(said["partial_files"])
    # The ring takes back the copies that had moved away, a moment after their holders are removed.
    until("the whole files", lambda: all(clients.has_file(host, file) for file in whole))
    readable = {file for file in listed if clients.has_file(host, file)}
    unexpected = (listed - readable) ^ set(said["partial_files"])
    assert not unexpected and len(readable) == said["whole_files"], (said, len(readable), unexpected)
    print(f"        as the dry run said; {len(clients.documents - documents)} acknowledged documents are missing")
    for file in said["partial_files"]:
        assert operator.client(f"ring rm {file}", 7400).returncode == 0
    operator.add("eta", "10.0.2.1")
    operator.add("theta", "10.0.2.2")
    operator.agree()
    operator.has(documents, readable)


def story(machines: Machines) -> None:
    operator = Operator(machines)
    clients = operator.clients
    assert operator.client("docs create notes", 8443).returncode == 0
    clients.start()
    operator.agree()
    years_of_change(operator)
    backed_up = set(clients.documents), set(clients.files)
    operator.follow("Back up", BACKUP="monday.nwc")
    disaster(operator)
    machines.destroy_all()
    operator.found({"iota": "10.0.3.1", "kappa": "10.0.3.2", "lambda": "10.0.3.3"}, "Restore", BACKUP="monday.nwc")
    operator.agree()
    machines.destroy(operator.nodes.pop("iota"))
    operator.agree(is_well=False)
    operator.has(*backed_up)
    assert not operator.unused, f"recipes that no step follows: {operator.unused}"


def main() -> None:
    program = Path(sys.argv[1]).resolve()
    if sys.argv[2:] != ["inside"]:
        # The operator's machine is a namespace too, so no packet leaves the test.
        os.execvp("unshare", ["unshare", "--net", sys.executable, __file__, str(program), "inside"])
    # A time limit must end the nodes, too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as root:
        machines = Machines(Path(root), program)
        os.chdir(root)
        try:
            story(machines)
        except BaseException:
            for log in sorted(Path(root).glob("homes/*/log")):
                print(f"--- {log.parent.name}", *log.read_text().splitlines()[-12:], sep="\n")
            raise
        finally:
            machines.destroy_all()


if __name__ == "__main__":
    main()
