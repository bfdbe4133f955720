"""Pastes the blocks of a page into one shell, without any added wait, and compares the output with the page.

Usage: first_steps.py readme FOLDER     the README's section on the command; FOLDER has the program `nodewright`
       first_steps.py tutorial          builds the tutorial's project, which takes some minutes
"""

import os
import re
import shlex
import signal
import struct
import subprocess
import sys
import tempfile
import zlib
from contextlib import suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
DEADLINE = 1000


def commands(page: str) -> list[tuple[str, str]]:
    """Returns each command with its printed output. A block of Rust is appended to the project's program."""
    found = []
    for kind, block in re.findall(r"^```(sh|console|rust)\S*\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        if kind == "rust":
            found.append((f"printf %s {shlex.quote(block)} {'>' if 'fn main' in block else '>>'} src/main.rs", ""))
        elif kind == "sh":
            found += [(line, "") for line in block.splitlines()]
        else:
            found += re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", block, re.MULTILINE)
    return found


def paste(steps: list[tuple[str, str]], folder: Path, varying: str) -> None:
    """Runs the commands. In their outputs, `...` stands for any text, and the pattern `varying` for any number."""
    script = ["set -e"]
    for number, (command, printed) in enumerate(steps):
        # `wait` gives the status of a killed process.
        command += " || true" if "; wait " in command else ""
        script.append(f"{{ {command}\n}} >{folder}/{number}.out 2>&1" if printed else command)
    shell = subprocess.Popen(["bash", "-xc", "\n".join(script)], cwd=folder, start_new_session=True)
    try:
        status = shell.wait(DEADLINE)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    if status != 0:
        # The folder is deleted afterwards.
        for log in sorted(folder.glob("nodes/*.log")):
            print(f"--- {log.name}\n{log.read_text()[-2000:]}", file=sys.stderr)
    outputs = [(step, path) for number, step in enumerate(steps) if (path := folder / f"{number}.out").exists()]
    for (command, printed), path in outputs:
        # The shell adds its trace, and its notices of killed jobs.
        output = re.sub(r"(?m)^(\+|.*: line \d+: +\d+ Killed ).*\n", "", path.read_text())
        pattern = re.sub(varying, lambda _: r"\d+", re.escape(printed.strip())).replace(r"\.\.\.", ".*")
        assert re.fullmatch(pattern, output.strip(), re.DOTALL), f"{command}\nprinted:\n{printed}\nseen:\n{output}"
    assert status == 0, f"the last command above has ended with {status}"
    assert outputs, "the page shows no output"
    print(f"{len(steps)} commands work, and {len(outputs)} outputs are as printed")


def noise_as_png(width: int, height: int) -> bytes:
    def chunk(content: bytes) -> bytes:
        return struct.pack(">I", len(content) - 4) + content + struct.pack(">I", zlib.crc32(content))

    rows = b"".join(b"\0" + os.urandom(3 * width) for _ in range(height))
    head = b"IHDR" + struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(head) + chunk(b"IDAT" + zlib.compress(rows)) + chunk(b"IEND")


def readme(folder: Path, programs: Path) -> None:
    os.environ["PATH"] = f"{programs.resolve()}:{os.environ['PATH']}"
    (folder / "photo.png").write_bytes(noise_as_png(400, 300))
    (folder / "photo.jpg").write_bytes(os.urandom(3 << 20))  # the ring takes any bytes
    section = (ROOT / "README.md").read_text().split("\n## The command\n")[1].split("\n## ")[0]
    ending = [("cmp photo.jpg copy.jpg", ""), ("kill $(jobs -p); wait", "")]
    paste(commands(section) + ending, folder, r"\d+(?=\\ (messages|received|bytes))|(?<=index\\ )\d+")


def tutorial(folder: Path) -> None:
    (folder / "nodewright").symlink_to(ROOT)
    os.environ.pop("CARGO_TARGET_DIR", None)
    planted = "sed -i 's/^    guests:/    #[serde(skip)] guests:/' src/main.rs"
    ending = [("cargo test", "...1 passed..."), (planted, ""), ("! cargo test", "...snapshots...1 failed...")]
    paste(commands((ROOT / "src/guide/tutorial.md").read_text()) + ending, folder, r"(?!)")


def main() -> None:
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        match sys.argv[1:]:
            case ["readme", programs]:
                readme(Path(folder), Path(programs))
            case ["tutorial"]:
                tutorial(Path(folder))
            case _:
                sys.exit(__doc__)


if __name__ == "__main__":
    main()
