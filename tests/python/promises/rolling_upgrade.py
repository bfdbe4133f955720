"""Upgrades a cloud of the previous release node by node, under load. Needs today's debug build.

Usage: rolling_upgrade.py [LEVEL...]    the cluster levels at which the release begins; by default 3, 2 and 1

At level 3, the release founds a new cloud. At the levels 2 and 1, it continues the stored folders of an older release.
A ring leaves level 1 at its first start with the release, so that level has a document store in place of a cloud.
Today's program must raise these to level 3 by itself, but only when all members are up and no budget is in doubt.
No write may be lost, and a node can go back until the level is higher than the release knows.
"""

import contextlib
import fcntl
import functools
import itertools
import json
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import cloud
import releases
from cloud import SECRET, Addresses, own_host
from programs import TOKEN, UNANSWERED, Folder, exchange, request, until
from releases import GOLDEN, PREVIOUS, TODAY

PICTURE, VIEWS = "counted.png", 20
LOGIN = f"AUTH {TOKEN}\n"
CREDENTIALS = [*SECRET, "--token-file", "client.token"]
ARCHIVES = {2: "ec0bfb9-cloud-3-killed-snapshot", 1: "c7e58cf-docs-3-killed-snapshot"}


def level_at(folder: Folder, link: str) -> int:
    limits = ["limits", "--json", "--at", link, *SECRET]
    return until("the level", lambda: (it := folder.run(*limits))["status"] == 0 and it["lines"][0]["level"])


def documents_at(address: str, collection: str) -> dict[str, Any]:
    found, query = {}, {"limit": 1000}
    while True:
        page = until("a page", lambda: request(address, "POST", f"/v1/collections/{collection}/find", query))
        found |= {it["id"]: it["document"] for it in page["body"]["documents"]}
        if not page["body"]["cursor"]:
            return found
        query["cursor"] = page["body"]["cursor"]


@contextlib.contextmanager
def release_on(archive: str | None, count: int = 3) -> Iterator[tuple[Folder, Addresses]]:
    """Yields a folder for the previous release: an empty one, or one with the content of an archive."""
    with tempfile.TemporaryDirectory() as path, Folder(Path(path), releases.program(PREVIOUS)) as folder:
        host = own_host()
        if archive:
            subprocess.run(["tar", "-xJf", GOLDEN / f"folders/{archive}.tar.xz"], cwd=path, check=True)
            host = json.loads(Path(path, "steps.json").read_text())["host"]
        # Stored folders remember their addresses, and `tests/it/promises` may use the same archive just now.
        with open(Path(tempfile.gettempdir(), f"nodewright-{host}.lock"), "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield folder, Addresses(host, count)


class Load:
    """Writes documents and files through each node, and remembers what was acknowledged."""

    def __init__(self, nodes: Addresses, has_files: bool) -> None:
        self.nodes, self.stop = nodes, threading.Event()
        self.documents: list[list[str]] = [[] for _ in nodes.names]
        self.files: list[list[str]] = [[] for _ in nodes.names if has_files]
        self.pool = ThreadPoolExecutor(2 * len(nodes.names))
        writes = [(self.add_document, self.documents, 0.05), (self.push_file, self.files, 0.5)][: 1 + has_files]
        self.writers = [self.pool.submit(self.repeat, node, *it) for node in range(len(nodes.names)) for it in writes]

    def repeat(self, node: int, write: Callable[[int, str], bool], done: list[list[str]], pause: float) -> None:
        for number in itertools.count():
            if self.stop.wait(pause):
                return
            # A write fails while its node restarts.
            with contextlib.suppress(*UNANSWERED):
                if write(node, name := f"{node}-{number}"):
                    done[node].append(name)

    def add_document(self, node: int, name: str) -> bool:
        return request(self.nodes.https[node], "POST", "/v1/collections/load/documents", {"_id": name})["status"] == 201

    def push_file(self, node: int, name: str) -> bool:
        reply = exchange(self.nodes.links[node], f"{LOGIN}FILE PUSH {len(name) * 100} {name}\n{name * 100}")
        return "\nSTORED " in reply

    def wait_for_each_node(self) -> None:
        """Waits for new acknowledged writes of both kinds through each node."""
        for what, lists in {"documents": self.documents, "files": self.files}.items():
            for name, done in zip(self.nodes.names, lists, strict=False):
                wanted = len(done) + 2
                until(f"{name} takes {what}", lambda done=done, wanted=wanted: len(done) >= wanted)

    def end(self) -> None:
        self.stop.set()
        for writer in self.writers:
            writer.result()

    def check(self, all_files: bool = False) -> tuple[int, int]:
        """Each node must have all acknowledged documents, and serve the first and the newest files."""
        documents, files = {*itertools.chain(*self.documents)}, [*itertools.chain(*self.files)]
        some_files = [name for done in self.files for name in (done[0], done[-1])]
        for node, (name, link) in enumerate(zip(self.nodes.names, self.nodes.links, strict=True)):
            lost = documents - documents_at(self.nodes.https[node], "load").keys()
            assert not lost, f"{name} has lost acknowledged documents: {sorted(lost)}"
            for file in some_files + (files[node :: len(self.nodes.names)] if all_files else []):
                reply = until(file, functools.partial(exchange, link, f"{LOGIN}FILE PULL {file}\n"))
                assert reply == f"OK\n{file * 100}", f"{name} has lost the acknowledged file {file}: {reply[:200]}"
        return len(documents), len(files)


class Upgrade:
    def __init__(self, folder: Folder, nodes: Addresses, first_level: int) -> None:
        self.folder, self.nodes, self.first_level, self.began = folder, nodes, first_level, time.monotonic()
        self.old_level, self.new_level = self.level_max(folder.program), self.level_max(TODAY)
        self.is_cloud = first_level > 1
        self.servers = nodes.cloud() if self.is_cloud else nodes.serve("docs", *CREDENTIALS)
        self.people = cloud.PEOPLE if self.is_cloud else {}
        if self.is_cloud:
            self.start_cloud()
        else:
            self.start_store()
        stored = until("a list", lambda: request(nodes.https[0], "GET", "/v1/collections"))["body"]["collections"]
        self.stored = {it["name"]: documents_at(nodes.https[0], it["name"]) for it in stored}
        assert any(self.stored.values()) == (first_level in ARCHIVES), "only an archive has documents"
        self.used = 0
        until("a collection", lambda: request(nodes.https[0], "PUT", "/v1/collections/load", {}))
        self.load = Load(nodes, has_files=self.is_cloud)

    def start_cloud(self) -> None:
        # The people of an archive are in another circle.
        for name in self.people:
            shutil.rmtree(self.folder.path / name, ignore_errors=True)
        cloud.found_cloud(self.folder, self.nodes)
        cloud.share(self.folder, "kept.png", 4, 2)
        cloud.share(self.folder, PICTURE, VIEWS, 0)

    def start_store(self) -> None:
        cloud.write_credentials(self.folder)
        for name, arguments in self.servers.items():
            self.folder.start(name, arguments)

    def level_max(self, program: Path) -> int:
        version = self.folder.do("--version", program=program)
        levels = re.search(r"cluster levels \d+ to (\d+)", version)
        assert levels, f"'{version}' names no cluster levels"
        return int(levels[1])

    def serves(self, step: str) -> None:
        """Each node takes writes and has all earlier ones, and the cloud counts a look once."""
        self.load.wait_for_each_node()
        documents, files = self.load.check()
        if self.is_cloud:
            self.used += 1
            assert cloud.look(self.folder, PICTURE)["view"] == self.used, "a look was lost, or counted twice"
        print(f"{time.monotonic() - self.began:4.0f} s  {step}: {documents} documents, {files} files", flush=True)

    def restart(self, name: str, program: Path, kill: bool = False) -> None:
        self.folder.end(name, kill=kill)
        self.folder.start(name, self.servers[name], program)

    def take_snapshot(self, name: str) -> None:
        """The release must also read a snapshot that today's program has written."""
        snapshots, path = self.folder.path / name / "replicated_log/snapshot", "/v1/collections/load/documents/pad"
        before = {*snapshots.glob("0*")}
        while {*snapshots.glob("0*")} <= before:
            until("padding", lambda: request(self.nodes.https[0], "PUT", path, {"pad": "x" * 900_000}))
        until("no padding", lambda: request(self.nodes.https[0], "DELETE", path))

    def raise_level(self) -> dict[str, Any]:
        return self.folder.run("upgrade", "--json", "--at", self.nodes.links[0], *SECRET, program=TODAY)

    def check_level(self, wanted: int) -> None:
        raised = until("the upgrade", lambda: (it := self.raise_level())["status"] == 0 and it)
        assert raised["lines"][0]["level"] == wanted, raised

    def upgrade_beside_a_stopped_member(self) -> None:
        """The first new node names the member that keeps the level down, and raises it when that member is back."""
        self.folder.end("n3", kill=False)
        self.restart("n1", TODAY)
        status = ["status", "--at", self.nodes.links[0], *SECRET]
        until("n3 is named", lambda: "but n3 does not answer" in str(self.folder.run(*status, program=TODAY)))
        assert level_at(self.folder, self.nodes.links[1]) == self.first_level, "the level has risen without n3"
        assert documents_at(self.nodes.https[0], "load"), "n1 must serve reads while its writes wait"
        self.folder.start("n3", self.servers["n3"])
        until("the level rises by itself", lambda: level_at(self.folder, self.nodes.links[2]) == self.old_level)

    def check_refusal(self, name: str) -> None:
        """The release must refuse the folder, and leave its log alone."""

        def log() -> dict[Path, bytes]:
            return {it: it.read_bytes() for it in (self.folder.path / name).glob("replicated_log/**/*") if it.is_file()}

        def refusal() -> bool:
            return "use a newer program" in (self.folder.path / "refusing.log").read_text()

        self.folder.end(name, kill=False)
        before = log()
        self.folder.start("refusing", self.servers[name])
        until("the release refuses the folder", refusal)
        with contextlib.suppress(*UNANSWERED):
            assert not self.load.add_document(self.nodes.names.index(name), "refused"), "the release still writes"
        self.folder.end("refusing", kill=True)
        assert log() == before, "the release has changed the log that it refuses"
        self.folder.start(name, self.servers[name], TODAY)

    def run(self) -> None:
        self.serves(f"all nodes run the release at level {self.first_level}")
        assert level_at(self.folder, self.nodes.links[0]) == self.first_level
        if self.first_level < self.old_level:
            self.upgrade_beside_a_stopped_member()
        else:
            self.restart("n1", TODAY)
        self.serves("n1 is upgraded")
        self.restart("n2", TODAY, kill=True)
        self.serves("n2 is killed and upgraded")
        if self.new_level > self.old_level:
            refused = self.raise_level()
            assert refused["status"] == 1 and "n3" in refused["errors"], f"n3 must keep the level down: {refused}"
        else:
            self.check_level(self.old_level)
        self.take_snapshot("n2")
        self.restart("n2", self.folder.program)
        self.restart("n1", self.folder.program)
        self.serves("both have gone back, n2 with a snapshot of today's program")
        for name in ["n3", "n1", "n2"]:
            self.restart(name, TODAY)
            self.serves(f"{name} is upgraded")
        self.check_level(self.new_level)
        self.serves(f"the level is {self.new_level}, and all nodes are upgraded")
        if self.new_level > self.old_level:
            self.check_refusal("n3")
            self.serves("the release has refused the folder of n3")
        else:
            self.restart("n3", self.folder.program, kill=True)
            self.serves("n3 is killed, and has gone back after the upgrade of all")

        self.load.end()
        self.folder.end(kill=True)
        self.folder.program = TODAY
        for name, arguments in (self.servers | self.people).items():
            self.folder.start(name, arguments)
        documents, files = self.load.check(all_files=True)
        for name, stored in self.stored.items():
            assert documents_at(self.nodes.https[2], name) == stored, f"the archive's collection {name} has changed"
        for name in self.people:
            listed = until(
                "a list", lambda name=name: (it := cloud.peer(self.folder, name, "list"))["connected"] and it
            )
            counts = sorted((grant["views"], grant["used"]) for grant in listed["grants"])
            assert counts == [(4, 2), (VIEWS, self.used)], f"{name} has other counts: {counts}"
        assert not self.is_cloud or cloud.look(self.folder, "kept.png")["view"] == 3
        print(f"after a crash of all: {documents} documents and {files} files are there")


def budget_in_doubt() -> None:
    """The release has replayed a log of level 1 with too small a budget. A raise would make the loss final."""
    with release_on("c7e58cf-docs-1-killed", count=1) as (folder, nodes):
        cloud.write_credentials(folder)
        arguments, address = nodes.serve("docs", *CREDENTIALS)["n1"], nodes.https[0]
        # What a first start with a tiny budget records. No setting can be so small, but this archive has few documents.
        (folder.path / "n1/replicated_log/LIMITS").write_text("documents.bytes_max = 500\nreplay_from = 1\n")
        folder.start("n1", arguments)
        assert level_at(folder, nodes.links[0]) == 1
        folder.end(kill=False)
        folder.start("n1", arguments, TODAY)
        add = [
            "docs",
            "add",
            "new",
            "{}",
            "--create",
            "--timeout",
            "2s",
            "--at",
            address,
            "--token-file",
            "client.token",
        ]
        until("a write names the remedy", lambda: "--accept-limits" in folder.run(*add, program=TODAY)["errors"])
        assert level_at(folder, nodes.links[0]) == 1, "the level has risen although the budget is in doubt"
        print("a budget in doubt is named, and keeps level 1")


def main(levels: list[int]) -> None:
    for level in levels:
        with release_on(ARCHIVES.get(level)) as (folder, nodes):
            upgrade = Upgrade(folder, nodes, level)
            try:
                upgrade.run()
            finally:
                upgrade.load.stop.set()
    if 1 in levels:
        budget_in_doubt()


if __name__ == "__main__":
    main([int(it) for it in sys.argv[1:]] or [3, 2, 1])
