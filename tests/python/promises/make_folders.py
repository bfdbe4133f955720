"""Lets the releases write the archives in `tests/golden/folders`, and records their answers.

Usage: make_folders.py [NAME...]

Makes the archives that are missing. An archive stands for what users have stored, so never replace one.
"""

import shutil
import sys
import tempfile
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import cloud
import documents
import level_2
import level_3
import machines
import releases
from cloud import PEOPLE, SECRET, Addresses
from documents import Collection
from programs import TOKEN, NotYet, exchange, picture, request, until
from recording import Recording, without
from releases import FIRST, SECOND


def rounds(
    case: Recording,
    processes: dict[str, list[str]],
    ask: Callable[[], None],
    write: Callable[[str], None],
    *secret: str,
) -> None:
    """The steps of every store: read and write, before and after the level rises, with a crash after each write."""
    case.start_all(processes)
    ask()
    write("before")
    case.kill_all()
    case.start_all(processes)
    ask()
    case.upgrade("--at", case.nodes.links[0], *secret)
    write("after")
    case.kill_all()
    case.start_all(processes)
    ask()


def ask_state_hash(case: Recording, processes: dict[str, list[str]]) -> None:
    """One node of three gets no new entries. So its hash is the hash after a fixed log."""
    if len(case.nodes.names) > 1 and case.commit != FIRST:
        case.start_all({"n1": processes["n1"]})

        def replayed() -> Any:
            log = request(case.nodes.https[0], "GET", "/v1/status")["body"]["log"]
            return log["applied"] == log["commit"] > 1 and {"applied": log["applied"], "hash": log["hash"]}

        question = [case.nodes.https[0], "GET", "/v1/status", None, None]
        case.expect({"http": question}, {"body": {"log": until("the replay", replayed)}}, eventually=True)
        case.kill_all()


def document_rounds(case: Recording, also: Callable[[], None] = lambda: None) -> None:
    processes = case.nodes.serve("docs")
    case.freeze()
    ask_state_hash(case, processes)
    nodes = iter(list(range(len(processes))) * 3)

    def write(name: str) -> None:
        documents.write_new(case, name)
        also()

    rounds(case, processes, lambda: documents.ask_everything(case, next(nodes)), write)


def docs(case: Recording) -> None:
    case.start_all(case.nodes.serve("docs"))
    if case.snapshot:
        documents.write_where_rules_changed(case, "early_")
        documents.pad_until_snapshot(case)
    documents.write_where_rules_changed(case, "")
    document_rounds(case)


def docs_at_level_2(case: Recording) -> None:
    limits, repeated = ["limits", "--json", "--at", case.nodes.links[0]], []
    case.start_all(case.nodes.serve("docs"))
    for prefix in ["early_", ""] if case.snapshot else [""]:
        documents.write_where_rules_changed(case, prefix)
        repeated += documents.write_at_level_2(case, f"{prefix}numbered", client=len(repeated))
        if prefix or not case.snapshot:
            case.do(*limits, "--set", "documents.bytes_max=123MiB")
        if prefix:
            documents.pad_until_snapshot(case)

    def also() -> None:
        case.command(limits, lambda lines: [{"limits": lines[0]["limits"]}])
        for it in repeated:
            case.http(0, *it)

    document_rounds(case, also)


def large_index(case: Recording) -> None:
    case.start_all(case.nodes.serve("docs"))
    documents.write_large_index(case)
    document_rounds(case)


def keys(case: Recording) -> None:
    case.start_all(case.nodes.serve("docs"))
    it = documents.write_many_keys(case)
    if case.snapshot:
        documents.pad_until_snapshot(case)
    documents.repeat_keys(it)
    repeated = [0, "PATCH", f"{it.path}/documents/others", {"$inc": {"n": 1}}, without("receipt"), documents.key(4101)]
    document_rounds(case, lambda: case.http(*repeated))


def refused(case: Recording) -> None:
    """c7e58cf opens this folder of 4a6ecef, but shows the refused document."""
    case.start_all(case.nodes.serve("docs"))
    documents.write_refused_then_accepted(case, "refused")
    document_rounds(case)


def continued(case: Recording) -> None:
    """Users have seen the result of c7e58cf, so that result stays."""
    case.start_all(case.nodes.serve("docs"))
    documents.write_by_id(case, "by_id")
    if case.snapshot:
        documents.pad_until_snapshot(case)
    documents.write_refused_then_accepted(case, "refused")
    case.end(kill=False)
    case.program = releases.program(SECOND)
    case.start_all(case.nodes.serve("docs"))
    shown = Collection(case, "later", {"_id": "by c7e58cf"})
    shown.path = "/v1/collections/refused"
    assert "acked" not in shown.send("GET", "/documents/b")["body"]["document"]
    document_rounds(case)


def special_key(case: Recording) -> None:
    """c7e58cf cannot read these documents, and the last one crashes it. So the answers are the documents as sent."""
    nested = "1"
    for _ in range(150):
        inner = nested.replace("\\", r"\u005c").replace('"', r"\u0022")
        nested = "[" * 120 + f'{{"{documents.SPECIAL_KEY}":"{inner}"}}' + "]" * 120
    sent = [{"_id": name, "a": {"z": 1, documents.SPECIAL_KEY: text}} for name, text in [("a", "x"), ("b", nested)]]
    processes, address = case.nodes.serve("docs"), case.nodes.https[0]
    case.start_all(processes)
    it = Collection(case, "special", {"_id": "0", "a": 1}, sent[0])
    it.write("PUT", "/indexes/a", {"fields": ["a"]})
    try:
        print("the last document:", request(address, "POST", f"{it.path}/documents", sent[1]))
    except (OSError, NotYet):
        print("the last document ended the node with status", case.processes["n1"].wait())
    case.freeze()

    def ask() -> None:
        found = [{"document": document} for document in [{"_id": "0", "a": 1}, *sent]]
        case.expect({"http": [address, "POST", f"{it.path}/find", {}, None]}, {"body": {"documents": found}})

    def write(name: str) -> None:
        case.expect({"http": [address, "PUT", f"/v1/collections/{name}", {}, None]}, {"status": 201})

    rounds(case, processes, ask, write)


def backup(case: Recording) -> None:
    """The answers are those of the store that the backup was made of."""
    case.start_all(case.nodes.serve("docs"))
    documents.write_where_rules_changed(case, "")
    case.do("docs", "backup", "store.backup", "--at", case.nodes.https[0])
    case.steps.clear()
    documents.ask_everything(case, revisions=False)
    answers = case.steps.copy()
    answers[0]["eventually"] = True  # the indexes are built after the restore
    case.end(kill=False)
    shutil.rmtree(case.path / "n1")
    case.freeze()
    case.expect({"run": ["docs", "restore", "store.backup", "--dir", "n1"]}, {"status": 0})
    case.steps += [{"start": case.nodes.serve("docs")}, *answers]


class Files:
    """The files of a ring."""

    def __init__(self, case: Recording, login: str = "") -> None:
        self.case, self.login, self.names = case, login, {}

    def push(self, name: str, content: str) -> None:
        self.names[name] = None
        lines = 1 + bool(self.login)
        text = f"{self.login}FILE PUSH {len(content)} {name}\n{content}"
        reply = self.case.text(0, text, lambda it: "".join(it.splitlines(True)[:lines]))
        assert reply.splitlines()[-1].startswith("OK"), reply

    def write(self, prefix: str) -> None:
        self.push(f"{prefix}tiny", "ab")
        self.push(f"{prefix}folder/with space.txt", "".join(f"line {number % 97}\n" for number in range(9000)))
        self.push(f"{prefix}bytes", "".join(map(chr, range(256))))
        for name, verbs in {"replaced": [], "deleted": ["DELETE"], "restored": ["DELETE", "UNDO"]}.items():
            self.push(prefix + name, "first")
            self.push(prefix + name, f"second {name}")
            for verb in verbs:
                assert "ERR" not in exchange(self.case.nodes.links[0], f"{self.login}FILE {verb} {prefix}{name}\n")

    def ask(self) -> None:
        for at, name in enumerate(self.names):
            self.case.text(at % len(self.case.nodes.links), f"{self.login}FILE PULL {name}\n")


def ring(case: Recording) -> None:
    processes, files = case.nodes.serve("ring"), Files(case)
    case.start_all(processes)
    files.write("")
    case.freeze()
    rounds(case, processes, files.ask, lambda name: files.push(name, f"written {name} the upgrade"))


def ring_packs(case: Recording) -> None:
    """A full pack with its index, an open pack, and a chunk with a file of its own."""
    processes, files = case.nodes.serve("ring"), Files(case)
    case.start_all(processes)
    files.write("early/")
    files.push("large", "a chunk of more than 64 KiB\n" * 3000)
    filling = Files(case)
    while not any(case.path.glob("n1/ring/packs/*.index")):
        filling.push(f"filling/{len(filling.names)}", "x" * 60_000)
    files.names["filling/100"] = None
    files.write("")
    assert any(case.path.glob("n1/ring/chunks/*/*")), "no chunk has a file of its own"
    case.freeze()
    rounds(case, processes, files.ask, lambda name: files.push(name, f"written {name} the upgrade"))


def ring_and_docs(case: Recording) -> None:
    """Only documents fill a log quickly enough for a snapshot."""
    settings = {"name": "n1", "listen": case.nodes.links[0], "has_http": case.nodes.https[0]}
    settings |= {"has_documents": "n1", "has_ring_store": "n1"}
    (case.path / "n1.toml").write_text("".join(f'{name} = "{value}"\n' for name, value in settings.items()))
    processes, files = {"n1": ["node", "--config", "n1.toml"]}, Files(case)
    case.start_all(processes)
    files.write("early/")
    documents.pad_until_snapshot(case)
    files.write("")
    case.freeze()
    rounds(case, processes, files.ask, lambda name: files.push(name, f"written {name} the upgrade"))


def level_2_faults(case: Recording) -> None:
    processes, files = {name: ["node", "--config", f"{name}.toml"] for name in case.nodes.names}, Files(case)
    for name, link, http in zip(processes, case.nodes.links, case.nodes.https, strict=True):
        settings = {"name": name, "listen": link, "has_peers": case.nodes.links, "has_http": http}
        settings |= {"has_documents": name, "has_ring_store": name, "ring_undo": "0s" if name == "n3" else "10m"}
        (case.path / f"{name}.toml").write_text("".join(f"{key} = {value!r}\n" for key, value in settings.items()))
    case.start_all(processes)
    level_2.write_misread_paths(case)
    files.names = dict.fromkeys(level_2.write_undos(case))
    # A node stores its commit index with a later entry, and the hash must cover all faults.
    documents.write_by_id(case, "by_id")
    case.freeze()

    def ask() -> None:
        documents.ask_everything(case)
        files.ask()

    ask_state_hash(case, processes)
    rounds(case, processes, ask, lambda name: documents.write_new(case, name))


def image_tasks(case: Recording) -> None:
    servers = list(enumerate(case.nodes.links, 1))
    for number, address in servers:
        others = ", ".join(f'{{ id = {other}, address = "{at}" }}' for other, at in servers if other != number)
        election = "heartbeat_interval_secs = 1\nelection_timeout_secs = 1\nfailure_timeout_secs = 3\n"
        text = f'[server]\nid = {number}\naddress = "{address}"\n[peers]\npeers = [{others}]\n'
        (case.path / f"n{number}.toml").write_text(f"{text}[election]\n{election}monitor_interval_secs = 1\n")
    processes = {name: ["stego", "serve", "--config", f"{name}.toml", "--dir", name] for name in case.nodes.names}
    # The leader gives the tasks of a restarted server to any server.
    keep, clients = without("assigned_server_id", "assigned_server_address"), []

    def assign(client: str) -> None:
        clients.append(client)
        case.task(0, {"TaskAssignmentRequest": {"client_name": client, "request_id": len(clients)}}, keep)

    def ask() -> None:
        for number, client in enumerate(clients, 1):
            case.task(0, {"TaskStatusQuery": {"client_name": client, "request_id": number}}, keep)

    case.start_all(processes)
    assign("open")
    case.freeze()
    rounds(case, processes, ask, assign)


def log_and_map(case: Recording) -> None:
    def orders(prefix: str) -> list[str]:
        text = """put @a 1, put @b 1, delete @b, create @c 1, create @c 2, swap @a 1 2, swap @a 1 3,
            put-once @d 1 #, put @d 2, put-once @d 1 #, broadcast @one, broadcast @two"""
        return [it.strip().replace("@", prefix).replace("#", str(len(prefix))) for it in text.split(",")]

    padding = [*orders("old-early-"), *["pad"] * 36, "delete pad"] if case.snapshot else []
    case.map(padding + orders("old-") + ["list"], case.kill)
    case.freeze()
    # A replica delivers again from its newest snapshot on. So only the first start must deliver all old messages.
    case.map(["list", "broadcast-and-show three", "put before 1", "put-once old-d 1 4"])
    case.map(["list", "upgrade", "put after 1", "broadcast four"])
    case.map(["list", "put-once old-d 1 4", "list"])


def write_grants(case: Recording, prefix: str) -> None:
    (case.path / "cover.png").write_bytes(picture(200, 64))
    cloud.share(case, f"{prefix}half.png", 4, 2)
    cloud.share(case, f"{prefix}hidden.png", 1, 0, "--cover", "cover.png")
    cloud.share(case, f"{prefix}revoked.png", 2, 1)
    cloud.peer(case, "alpha", "revoke", f"{prefix}revoked.png", "beta")


def ask_grants(case: Recording) -> None:
    keep = without("version", "as_of", "since", "last_look", "devices", "deleted_on")
    for arguments in PEOPLE.values():
        until("a current list", lambda it=arguments: case.do(*it, "--json", "list")["connected"])
        case.command([*arguments, "--json", "list"], keep)
        case.steps[-1]["eventually"] = True


def look(case: Recording, name: str) -> None:
    view = [*PEOPLE["beta"], "--json", "view"]
    for title in ["half.png"] + (["hidden.png"] if name == "after" else []):
        case.command([*view, title, "--out", f"{name}-{title}"], without())
        case.same_files(title, f"{name}-{title}")
    for title in ["revoked.png"] + (["half.png"] if name == "after" else []):
        case.command([*view, title, "--out", "refused.png"], without("error"), status=1)


def whole_cloud(case: Recording, from_backup: bool = False) -> None:
    cloud.found_cloud(case, case.nodes)
    files = Files(case, f"AUTH {TOKEN}\n")
    for prefix in ["early_", ""] if case.snapshot else [""]:
        documents.write_by_id(case, f"{prefix}by_id")
        files.write(prefix)
        write_grants(case, prefix)
        if prefix:
            documents.pad_until_snapshot(case)
    if from_backup:
        case.end(*PEOPLE, kill=False)
        case.do("cluster", "backup", "cluster.nwc", "--at", case.nodes.links[0], *SECRET)
        case.end(kill=False)
        shutil.rmtree(case.path / "n1")
    case.freeze()
    if from_backup:
        case.restore("cluster.nwc")

    def ask() -> None:
        documents.ask_everything(case)
        files.ask()
        ask_grants(case)

    def write(name: str) -> None:
        documents.write_new(case, name)
        files.push(name, f"written {name} the upgrade")
        look(case, name)

    ask_state_hash(case, case.nodes.cloud())
    rounds(case, case.nodes.cloud() | PEOPLE, ask, write, *SECRET)


def profiles(case: Recording) -> None:
    """Alpha's peer runs its own cluster, inside its profile."""
    processes = PEOPLE | {"alpha": [*PEOPLE["alpha"], "--listen", case.nodes.links[0]]}
    case.start("alpha", processes["alpha"])
    cloud.join(case, "beta", cloud.peer(case, "alpha", "invite")["invitation"])
    write_grants(case, "")
    case.freeze()
    for name in ["before", "after"]:
        case.start_all(processes)
        ask_grants(case)
        look(case, name)
        case.kill_all()
        if name == "before":
            case.upgrade("--dir", "alpha/cluster")


def records_and_trace(case: Recording) -> None:
    faults = ["--kill", "2@1s", "--restart", "2@2s"]
    case.do("mesh", "--nodes", "3", "--for", "4s", "--rate", "3", *faults, "--dir", "run", "--trace", "run.trace")
    case.freeze()
    counts = ["verdict", "nodes", "broadcasts", "deliveries", "lost", "duplicated", "records", "violated"]
    for arguments in [["verdict", "run", "--json"], ["check", "run.trace", "--json"]]:
        last = case.do(*arguments)
        case.expect({"run": arguments}, {"status": 0, "last": {name: last[name] for name in counts if name in last}})
    case.expect({"run": ["trace", "run.trace", "--html", "run.html"]}, {"status": 0})


# A name tells the number of nodes, how they ended, and whether they had taken a snapshot.
BOTH: dict[str, Callable[[Recording], None]] = {
    "docs-1-killed": docs,
    "docs-3-stopped": docs,
    "docs-3-killed-snapshot": docs,
    "large_index-1-stopped": large_index,
    "keys-1-killed": keys,
    "keys-1-stopped-snapshot": keys,
    "backup-1-stopped": backup,
    "ring-1-stopped": ring,
    "ring-3-killed": ring,
    "image_tasks-1-stopped": image_tasks,
    "image_tasks-3-killed": image_tasks,
    "map-3-killed": log_and_map,
    "map-1-stopped-snapshot": log_and_map,
    "records_and_trace-3-stopped": records_and_trace,
}
CASES = {
    FIRST: BOTH
    | {
        "refused-1-stopped": refused,
        "continued-1-killed": continued,
        "continued-3-stopped-snapshot": continued,
        "ring_and_docs-1-killed-snapshot": ring_and_docs,
    },
    SECOND: BOTH
    | {
        "special_key-1-killed": special_key,
        "cloud-1-stopped": whole_cloud,
        "cloud-3-killed-snapshot": whole_cloud,
        "profiles-1-killed": profiles,
    },
    # From here on, a release has archives only for the formats that it has changed.
    "ec0bfb9": {
        "docs-3-killed": docs_at_level_2,
        "docs-1-stopped-snapshot": docs_at_level_2,
        "cloud-3-killed-snapshot": whole_cloud,
        "cloud_backup-1-stopped": lambda case: whole_cloud(case, from_backup=True),
        "profiles-1-killed": profiles,
        "ring-3-killed": ring,
        "ring_packs-1-stopped": ring_packs,
        "machines-3-killed": machines.machines,
        "machines-1-killed-snapshot": machines.machines,
        "machines_backup-1-killed": machines.machines_backup,
        "actor_keys-1-stopped": machines.actor_keys,
        "actor_keys-1-killed-snapshot": machines.actor_keys,
        "faults-3-killed": level_2_faults,
        "machine_faults-3-killed": machines.level_2_faults,
    },
    "44fe79b2": {
        "docs-3-killed": docs_at_level_2,
        "docs-1-stopped-snapshot": docs_at_level_2,
        "backup-1-stopped": backup,
        "cloud-3-killed-snapshot": whole_cloud,
        "cloud_backup-1-stopped": lambda case: whole_cloud(case, from_backup=True),
        "profiles-1-killed": profiles,
        "ring-3-killed": ring,
        "map-3-killed": log_and_map,
        "image_tasks-1-stopped": image_tasks,
        "records_and_trace-3-stopped": records_and_trace,
        "machines-3-killed": machines.machines,
        "machines-1-killed-snapshot": machines.machines,
        "actor_keys-1-stopped": machines.actor_keys,
        "actor_keys-1-killed-snapshot": machines.actor_keys,
        "stored_messages-3-killed": level_3.stored_messages,
        "stored_messages-1-killed-snapshot": level_3.stored_messages,
        "keys_and_objects-3-killed": level_3.keys_and_objects,
        "keys_and_objects-1-stopped-snapshot": level_3.keys_and_objects,
        "keys_and_objects_backup-1-stopped": lambda case: level_3.keys_and_objects(case, from_backup=True),
    },
}


def main(wanted: list[str]) -> None:
    for commit, cases in CASES.items():
        for name, make in cases.items():
            file = releases.GOLDEN / f"folders/{commit}-{name}.tar.xz"
            if file.exists() or (wanted and not any(part in file.name for part in wanted)):
                continue
            print(file.name, flush=True)
            _, count, *how = name.split("-")
            host = "127.77.{}.{}".format(*divmod(zlib.crc32(file.name.encode()) % 65536, 256))
            program, nodes = releases.program(commit), Addresses(host, int(count))
            with tempfile.TemporaryDirectory() as parent:
                (path := Path(parent, "case")).mkdir()
                with Recording(path, program, nodes, "killed" in how, "snapshot" in how) as case:
                    make(case)
                    file.parent.mkdir(exist_ok=True)
                    case.save(file)


if __name__ == "__main__":
    main(sys.argv[1:])
