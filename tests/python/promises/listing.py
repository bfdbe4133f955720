"""Lists in `tests/golden` that may only grow."""

import difflib
import sys
from pathlib import Path


def store(file: Path, lines: set[str]) -> None:
    file.parent.mkdir(exist_ok=True)
    with open(file, "x") as out:  # the list of a release is never replaced
        out.writelines(f"{line}\n" for line in sorted(lines))


def released(folder: Path) -> set[str]:
    lines = {line for file in folder.iterdir() for line in file.read_text().splitlines()}
    assert lines, f"{folder} has no lines"
    return lines


def check(folder: Path, today: set[str], advice: str) -> None:
    """Ends the process if `today` lacks a line of any release."""
    stored = released(folder)
    missing, new = sorted(stored - today), today - stored
    for line in missing[:40]:
        print(f"released: {line}")
        print(*(f"   today: {it}" for it in difflib.get_close_matches(line, new, n=1)), end="\n")
    if missing:
        sys.exit(f"{len(missing)} lines of {folder} no longer hold. Change the program, never the list. {advice}")
    print(f"{folder.name}: all {len(stored)} released lines hold, and {len(new)} lines are new")
