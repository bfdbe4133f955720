"""Checks that the PostgreSQL table of a release opens whole.

Usage: stored_table.py FOLDER_OF_PROGRAMS            opens each archive in tests/golden/tables
       stored_table.py --record COMMIT LABORATORY    lets the program `nodewright-lab` of that release write an archive

An archive has the folders of three killed nodes, the dump of their database, and all states. Some of these states are
only in the table, and the newest are only in the log.
An archive stands for what users have stored, so never replace one.
"""

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from server import Server, url

ARCHIVES = Path(__file__).parents[2] / "golden/tables"
TYPES = 2
WORDS = 600

# The words of each actor, by its type and its key.
States = dict[str, dict[str, list[str]]]


@contextmanager
def database() -> Iterator[tuple[Path, Server]]:
    """Yields an empty folder, and a server with an empty database."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        (folder := Path(name, "data")).mkdir()
        server = Server(Path(name, "server"))
        try:
            yield folder, server
        finally:
            server.crash()


def run(laboratory: Path, folder: Path, server: Server, words: int, *options: str) -> tuple[States, States]:
    """Kills the nodes when so many words were added with the table in use. Returns the states before and after."""
    before: States = {}
    after: States = {}
    command = [laboratory, "notes", folder, "1", "--database", url(server), *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            for said in map(json.loads, process.stdout):
                assert "error" not in said, said
                if "states" in said:
                    before[said["type"]] = said["states"]
                    after[said["type"]] = {key: list(state) for key, state in said["states"].items()}
                else:
                    after[said["type"]].setdefault(said["key"], []).append(said["word"])
                    words -= said["home"] == "Database"
                if words <= 0 and len(before) == TYPES:
                    process.kill()
        finally:
            process.kill()
    assert words <= 0 and len(before) == TYPES, "the nodes have ended by themselves"
    return before, after


def record(commit: str, laboratory: str) -> None:
    with database() as (folder, server):
        _, states = run(Path(laboratory), folder, server, WORDS)
        assert int(server.sql("SELECT count(*) FROM nodewright_states WHERE key > ''")) > WORDS / 10
        (folder / "states.json").write_text(json.dumps(states))
        (folder / "dump.sql").write_text(server.run("pg_dump", *server.login(), "shop"))
        ARCHIVES.mkdir(exist_ok=True)
        with open(ARCHIVES / f"{commit}.tar.xz", "xb") as archive:
            plain = ["--sparse", "--hole-detection=raw", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]
            subprocess.run(["tar", "-cJ", *plain, "."], cwd=folder, stdout=archive, check=True)


def check(laboratory: Path, archive: Path) -> None:
    with database() as (folder, server):
        subprocess.run(["tar", "xf", archive, "-C", folder], check=True)
        folder.chmod(0o755)
        server.run("psql", *server.login(), "-X1", "-v", "ON_ERROR_STOP=1", "-d", "shop", "-f", f"{folder}/dump.sql")
        acknowledged = json.loads((folder / "states.json").read_text())
        for options in (["--adopt"], []):
            found, after = run(laboratory, folder, server, WORDS // 10, *options)
            for name, states in acknowledged.items():
                lost = {key: it for key, it in states.items() if found[name].get(key, [])[: len(it)] != it}
                assert not lost, f"{archive.name}: these states of '{name}' are lost or changed: {lost}"
                unanswered = sum(map(len, found[name].values())) - sum(map(len, states.values()))
                assert unanswered <= 1, "only one call of a type was open at the kill"
            acknowledged = after
    print(f"ok: the table of {archive.name}")


if __name__ == "__main__":
    if sys.argv[1] == "--record":
        record(*sys.argv[2:])
    else:
        archives = sorted(ARCHIVES.iterdir())
        assert archives, f"{ARCHIVES} is empty"
        for each in archives:
            check(Path(sys.argv[1]).resolve() / "examples/nodewright-lab", each)
