"""Records what a release answers about its own folders. `tests/it/promises/replay.rs` replays the steps."""

import contextlib
import json
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import releases
from cloud import Addresses
from programs import ENVIRONMENT, Folder, ask_for_task, exchange, request, until

Keep = Callable[[Any], Any]


def without(*names: str) -> Keep:
    """Drops the keys that differ from run to run, but never a field of a document."""

    def keep(value: Any) -> Any:
        if isinstance(value, list):
            return [keep(it) for it in value]
        if isinstance(value, dict):
            return {name: it if name == "document" else keep(it) for name, it in value.items() if name not in names}
        return value

    return keep


class Recording(Folder):
    """First a release writes. Then `freeze` keeps the folder, and the steps after it are recorded."""

    def __init__(self, path: Path, program: Path, nodes: Addresses, kill: bool, snapshot: bool) -> None:
        super().__init__(path, program)
        self.nodes, self.kill, self.snapshot = nodes, kill, snapshot
        self.archive = path.with_suffix(".tar")
        self.steps: list[dict[str, Any]] = []

    @property
    def commit(self) -> str:
        """The release that runs now."""
        return self.program.parent.name

    def freeze(self) -> None:
        self.end(kill=self.kill)
        # Each log begins with one snapshot, which holds no data.
        for log in self.path.glob("**/replicated_log"):
            assert self.has_snapshot(log) == self.snapshot, f"{log} should have a snapshot: {self.snapshot}"
        logs = [f"--exclude=./{log.name}" for log in self.path.glob("*.log")]
        plain = ["--sparse", "--hole-detection=raw", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]
        subprocess.run(["tar", "-cf", self.archive, "--anchored", *logs, *plain, "."], cwd=self.path, check=True)
        self.steps.clear()

    @staticmethod
    def has_snapshot(log: Path) -> bool:
        return len([file for file in log.glob("snap*/*") if file.suffix != ".tmp"]) > 1

    def has_snapshots(self) -> bool:
        return all(map(self.has_snapshot, self.path.glob("**/replicated_log")))

    def save(self, file: Path) -> None:
        steps = ",\n".join(map(json.dumps, self.steps))
        (self.path / "steps.json").write_text(f'{{"host": "{self.nodes.host}", "steps": [\n{steps}\n]}}\n')
        subprocess.run(["tar", "-rf", self.archive, "--owner=0", "--group=0", "steps.json"], cwd=self.path, check=True)
        file.write_bytes(subprocess.check_output(["xz", "--stdout", self.archive]))

    def start_all(self, processes: dict[str, list[str]]) -> None:
        self.steps.append({"start": processes})
        for name, arguments in processes.items():
            self.start(name, arguments)

    def kill_all(self) -> None:
        self.steps.append({"kill": True})
        self.end(kill=True)

    def upgrade(self, *arguments: str) -> None:
        """Records that today's program raises the level here. The release just goes on."""
        self.expect({"run": ["upgrade", "--json", *arguments]}, {"status": 0}, eventually=True)

    def expect(self, question: dict[str, Any], answer: Any, eventually: bool = False) -> Any:
        """With `eventually`, other answers may come first."""
        self.steps.append({"ask": question, "answer": answer, "eventually": eventually})
        return answer

    def http(self, node: int, method: str, path: str, body: Any, keep: Keep, key: str | None = None) -> Any:
        question = [self.nodes.https[node], method, path, body, key]
        return self.expect({"http": question}, keep(until(path, lambda: request(*question))))

    def text(self, node: int, text: str, keep: Keep = str) -> str:
        """The answer must begin with what `keep` leaves, and be equal if that is all."""
        answer = until(text[:60], lambda: exchange(self.nodes.links[node], text))
        self.expect({"text": [self.nodes.links[node], text]}, {"text" if keep is str else "begins": keep(answer)})
        return answer

    def described(self, node: int, text: str, keep: Keep) -> None:
        """The answer ends with `OK` and JSON, which may gain keys."""
        answer = until(text, lambda: exchange(self.nodes.links[node], text))
        self.expect({"text": [self.nodes.links[node], text]}, {"json": keep(json.loads(answer.partition("OK ")[2]))})

    def task(self, node: int, message: Any, keep: Keep) -> Any:
        address = self.nodes.links[node]
        return self.expect(
            {"task": [address, message]}, keep(until(str(message), lambda: ask_for_task(address, message)))
        )

    def command(self, arguments: list[str], keep: Keep, status: int = 0) -> Any:
        answer = self.answer(*arguments)
        assert answer["status"] == status, (arguments, answer)
        return self.expect({"run": arguments}, {"status": status, "lines": keep(answer["lines"])})["lines"]

    def restore(self, backup: str) -> None:
        """Makes the folder of n1 from a backup of a cluster."""
        self.command(["cluster", "restore", backup, "--dir", "n1", "--name", "n1", "--json"], without())

    def same_files(self, one: str, other: str) -> None:
        assert (self.path / one).read_bytes() == (self.path / other).read_bytes()
        self.expect({"same": [one, other]}, True)

    def map(self, orders: list[str], kill: bool = False) -> None:
        """Starts the program of `map_user.rs`, gives it these orders, and ends it."""
        with self.library_user("map", kill) as obey:
            obey(orders)

    @contextlib.contextmanager
    def library_user(
        self, name: str, kill: bool = False, alone: bool = False, **variables: str
    ) -> Iterator[Callable[[list[str]], None]]:
        """Runs the program of `NAME_user.rs`, and yields a function for orders. `ORDER -> ANSWER` checks the answer.

        With `alone`, only the first node starts.
        """
        count = 1 if alone else len(self.nodes.names)
        command = [releases.program(self.commit, name), str(count)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        orders, answers = [], []

        def obey(lines: list[str]) -> None:
            for order, _, wanted in (line.partition(" -> ") for line in lines):
                if order != "upgrade":
                    print(order, file=user.stdin, flush=True)
                answer = "\n" if order == "upgrade" else user.stdout.readline()
                assert answer, f"the program ended at '{order}'"
                assert answer == f"{wanted}\n" if wanted else answer != "refused\n", f"'{order}' gives {answer}"
                orders.append(order)
                answers.append(answer[:-1])

        with subprocess.Popen(command, cwd=self.path, env=ENVIRONMENT | variables, text=True, **pipes) as user:
            yield obey
            if kill:
                user.kill()
        self.expect({name: [count, orders]}, answers)
