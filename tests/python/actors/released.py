"""Moves the actors that ec0bfb9 has stored to PostgreSQL and back, twice, under load.

Usage: released.py FOLDER_OF_PROGRAMS

Each move is killed and begun again with twice the time, until it ends. So the kills fall into its different steps.
After each kill, all states must be those of the release, with each acknowledged word once and in order.
"""

import json
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from pathlib import Path

from server import DEADLINE, Server, url

ARCHIVE = Path(__file__).parents[2] / "golden/folders/ec0bfb9-machines-3-killed.tar.xz"
TYPES = ("compact", "self-describing")
FIRST_WAIT = 0.02


class Cluster:
    def __init__(self, program: Path, folder: Path) -> None:
        self.program, self.folder, self.runs = program, folder, 0
        self.words: dict[str, dict[str, list[str]]] = {name: defaultdict(list) for name in TYPES}
        self.homes: dict[str, str] = {}
        self.killed_in: Counter[str] = Counter()

    def compare(self, name: str, states: dict[str, list[str]]) -> None:
        known = self.words[name]
        # The archive has an overdue timer, which adds the second word in one of the first runs.
        due = states.pop(f"{name}-2-due")
        assert due == ["a", "rung"] or (due == ["a"] and self.runs == 1), due
        assert states.pop(f"{name}-2-distant", []) == [] and not states.get(f"{name}-2-forgotten")
        assert not states.get(f"{name}-2-cancelled")
        unanswered = 0
        for key in {*known, *states}:
            found = states.get(key, [])
            assert found[: len(known[key])] == known[key], (name, key, found, known[key])
            unanswered += len(found) - len(known[key])
            known[key] = found
        assert unanswered <= 1, "only one call of a type was open at the kill"

    def take(self, line: str) -> None:
        said = json.loads(line)
        assert "error" not in said, said
        if "states" in said:
            self.compare(said["type"], said["states"])
        else:
            self.words[said["type"]][said["key"]].append(said["word"])
            self.homes[said["type"]] = said["home"]

    def run(self, seconds: float, *options: str) -> None:
        """Kills all nodes so long after both types have answered."""
        self.runs, self.homes = self.runs + 1, {}
        command = [self.program, "notes", self.folder, str(self.runs), *options]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                end = None
                for line in process.stdout:
                    self.take(line)
                    end = end or (len(self.homes) == len(TYPES) and time.monotonic() + seconds)
                    if end and time.monotonic() > end:
                        process.kill()
                assert end, "the nodes have ended by themselves"
            finally:
                process.kill()
        self.killed_in.update(self.homes.values())

    def move(self, home: str, has_arrived: Callable[[], bool], *options: str) -> None:
        seconds = FIRST_WAIT
        while True:
            self.run(seconds, *options)
            if set(self.homes.values()) == {home} and has_arrived():
                return
            seconds *= 2
            assert seconds < DEADLINE, f"the states do not reach the {home}: {self.homes}"


def main(programs: str) -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        (folder / "data").mkdir()
        subprocess.run(["tar", "xf", ARCHIVE, "-C", folder / "data"], check=True)
        cluster = Cluster(Path(programs).resolve() / "examples/nodewright-lab", folder / "data")
        server = Server(folder / "server")

        def rows(pattern: str) -> int:
            if server.sql("SELECT to_regclass('nodewright_states')") == "":
                return 0
            return int(server.sql(f"SELECT count(*) FROM nodewright_states WHERE key LIKE '{pattern}'"))

        try:
            cluster.run(5)
            for _ in range(2):
                cluster.move("Database", lambda: rows("%-due") == len(TYPES), "--database", url(server))
                cluster.run(3, "--database", url(server))
                cluster.move("Log", lambda: rows("_%") == 0, "--database", url(server), "--to-log")
        finally:
            server.crash()
        cluster.run(0)
        words = sum(len(words) for states in cluster.words.values() for words in states.values())
        print(f"{cluster.runs} kills, {words} words; the types were killed in {dict(cluster.killed_in)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
