"""Upgrades a cloud of a release node by node, under load. Needs today's debug build.

Usage: rolling_upgrade.py           from the previous release
       rolling_upgrade.py COMMIT    from an older one

The ring of c7e58cf is converted, so its files may pause while the nodes run different programs. Nothing else may.
If today's program knows a higher cluster level, the release must refuse a folder once that level is raised.
Otherwise, the way back stays open.
"""

import argparse
import contextlib
import functools
import itertools
import re
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import cloud
import releases
from cloud import SECRET, Addresses, own_host
from programs import TOKEN, UNANSWERED, Folder, NotYet, exchange, request, until
from releases import TODAY

PICTURE, VIEWS = "counted.png", 20
LOGIN = f"AUTH {TOKEN}\n"


class Load:
    """Writes documents and files through each node, and remembers what was acknowledged."""

    def __init__(self, nodes: Addresses) -> None:
        self.nodes, self.stop = nodes, threading.Event()
        self.documents: list[list[str]] = [[] for _ in nodes.names]
        self.files: list[list[str]] = [[] for _ in nodes.names]
        self.pool = ThreadPoolExecutor(2 * len(nodes.names))
        writes = [(self.add_document, self.documents, 0.05), (self.push_file, self.files, 0.5)]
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

    def wait_for_each_node(self, files_pause: bool) -> None:
        """Waits for new acknowledged writes of both kinds through each node."""
        for what, lists in ({"documents": self.documents} | ({} if files_pause else {"files": self.files})).items():
            for name, done in zip(self.nodes.names, lists, strict=True):
                wanted = len(done) + 2
                until(f"{name} takes {what}", lambda done=done, wanted=wanted: len(done) >= wanted)

    def end(self) -> None:
        self.stop.set()
        for writer in self.writers:
            writer.result()

    def check(self, all_files: bool = False, files_pause: bool = False) -> tuple[int, int]:
        """Each node must have all acknowledged documents, and serve the first and the newest files."""
        documents, files = {*itertools.chain(*self.documents)}, [*itertools.chain(*self.files)]
        some_files = [name for done in self.files for name in (done[0], done[-1]) if not files_pause]
        for node, (name, link) in enumerate(zip(self.nodes.names, self.nodes.links, strict=True)):
            lost = documents - self.stored_documents(node)
            assert not lost, f"{name} has lost acknowledged documents: {sorted(lost)}"
            for file in some_files + (files[node :: len(self.files)] if all_files else []):
                reply = until(file, functools.partial(exchange, link, f"{LOGIN}FILE PULL {file}\n"))
                assert reply == f"OK\n{file * 100}", f"{name} has lost the acknowledged file {file}: {reply[:200]}"
        return len(documents), len(files)

    def stored_documents(self, node: int) -> set[str]:
        found, query = set(), {"limit": 1000}
        while True:
            page = until("a page", lambda: request(self.nodes.https[node], "POST", "/v1/collections/load/find", query))
            found |= {it["id"] for it in page["body"]["documents"]}
            if not page["body"]["cursor"]:
                return found
            query["cursor"] = page["body"]["cursor"]


class Upgrade:
    def __init__(self, folder: Folder, nodes: Addresses, converts_ring: bool) -> None:
        self.folder, self.nodes, self.began = folder, nodes, time.monotonic()
        self.converts_ring = converts_ring
        self.old_level, self.new_level = self.level_max(folder.program), self.level_max(TODAY)
        cloud.found_cloud(folder, nodes)
        cloud.share(folder, "kept.png", 4, 2)
        cloud.share(folder, PICTURE, VIEWS, 0)
        self.used = 0
        until("a collection", lambda: request(nodes.https[0], "PUT", "/v1/collections/load", {}))
        self.load = Load(nodes)

    def level_max(self, program: Path) -> int:
        version = self.folder.do("--version", program=program)
        if version == "nodewright 0.1.0":
            return 1
        levels = re.search(r"cluster levels \d+ to (\d+)", version)
        assert levels, f"'{version}' names no cluster levels"
        return int(levels[1])

    def serves(self, step: str, is_mixed: bool = False) -> None:
        """Each node takes writes and has all earlier ones, and the cloud counts a look once."""
        files_pause = is_mixed and self.converts_ring
        self.load.wait_for_each_node(files_pause)
        documents, files = self.load.check(files_pause=files_pause)
        self.used += 1
        assert cloud.look(self.folder, PICTURE)["view"] == self.used, "a look was lost, or counted twice"
        print(f"{time.monotonic() - self.began:4.0f} s  {step}: {documents} documents, {files} files", flush=True)

    def restart(self, name: str, program: Path, kill: bool = False) -> None:
        self.folder.end(name, kill=kill)
        self.folder.start(name, self.nodes.cloud()[name], program)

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

    def check_pause(self) -> None:
        """A client and `status` learn why files pause, and which node is left."""
        link = self.nodes.links[0]

        def stat() -> str:
            try:
                return exchange(link, f"{LOGIN}FILE STAT a\n")
            except NotYet as refusal:
                return str(refusal)

        until("the pause is explained", lambda: "start n3 with this version" in stat())
        until(
            "the status tells the pause",
            lambda: "Files pause" in str(self.folder.run("status", "--json", "--at", link, *SECRET, program=TODAY)),
        )

    def check_refusal(self, name: str) -> None:
        """The release must refuse the folder, and leave its log alone."""

        def log() -> dict[Path, bytes]:
            return {it: it.read_bytes() for it in (self.folder.path / name).glob("replicated_log/**/*") if it.is_file()}

        def refusal() -> bool:
            return "use a newer program" in (self.folder.path / "refusing.log").read_text()

        self.folder.end(name, kill=False)
        before = log()
        self.folder.start("refusing", self.nodes.cloud()[name])
        until("the release refuses the folder", refusal)
        with contextlib.suppress(*UNANSWERED):
            assert not self.load.add_document(self.nodes.names.index(name), "refused"), "the release still writes"
        self.folder.end("refusing", kill=True)
        assert log() == before, "the release has changed the log that it refuses"
        self.folder.start(name, self.nodes.cloud()[name], TODAY)

    def run(self) -> None:
        self.serves("all nodes run the release")
        self.restart("n1", TODAY)
        self.serves("n1 is upgraded", is_mixed=True)
        self.restart("n2", TODAY, kill=True)
        self.serves("n2 is killed and upgraded", is_mixed=True)
        if self.converts_ring:
            self.check_pause()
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
            self.serves(f"{name} is upgraded", is_mixed=name != "n2")
        self.check_level(self.new_level)
        self.serves(f"the level is {self.new_level}, and the peers still run the release")
        if self.new_level > self.old_level:
            self.check_refusal("n3")
            self.serves("the release has refused the folder of n3")
        else:
            self.restart("n3", self.folder.program, kill=True)
            self.serves("n3 is killed, and has gone back after the upgrade of all")

        self.load.end()
        self.folder.end(kill=True)
        self.folder.program = TODAY
        for name, arguments in (self.nodes.cloud() | cloud.PEOPLE).items():
            self.folder.start(name, arguments)
        documents, files = self.load.check(all_files=True)
        for name in cloud.PEOPLE:
            listed = until(
                "a list", lambda name=name: (it := cloud.peer(self.folder, name, "list"))["connected"] and it
            )
            counts = sorted((grant["views"], grant["used"]) for grant in listed["grants"])
            assert counts == [(4, 2), (VIEWS, self.used)], f"{name} has other counts: {counts}"
        assert cloud.look(self.folder, "kept.png")["view"] == 3
        print(f"after a crash of all: {documents} documents, {files} files and the half-used grant are there")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("commit", nargs="?", choices=releases.RELEASES[1:], default=releases.PREVIOUS)
    commit = parser.parse_args().commit
    release, nodes = releases.program(commit), Addresses(own_host(), 3)
    with tempfile.TemporaryDirectory() as path, Folder(Path(path), release) as folder:
        upgrade = Upgrade(folder, nodes, converts_ring=commit == releases.SECOND)
        try:
            upgrade.run()
        finally:
            upgrade.load.stop.set()


if __name__ == "__main__":
    main()
