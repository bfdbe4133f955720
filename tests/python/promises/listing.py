"""The lists in `tests/golden` of the names that a release has documented."""

import difflib
import re
import sys
from pathlib import Path

import breaks


def store(file: Path, lines: set[str]) -> None:
    file.parent.mkdir(exist_ok=True)
    with open(file, "x") as out:  # the list of a release is never replaced
        out.writelines(f"{line}\n" for line in sorted(lines))


def released(folder: Path) -> set[str]:
    """Returns the stored lines, except those that `breaks.toml` gives up."""
    lines = {line for file in folder.iterdir() for line in file.read_text().splitlines()}
    assert lines, f"{folder} has no lines"
    for pattern in breaks.of(folder.name):
        given_up = {line for line in lines if re.search(pattern, line)}
        assert given_up, f"'{pattern}' of breaks.toml matches no line of {folder}"
        lines -= given_up
    return lines


def check(folder: Path, today: set[str], advice: str) -> None:
    """Ends the process if `today` lacks a released line."""
    stored = released(folder)
    missing, new = sorted(stored - today), today - stored
    for line in missing[:200]:
        print(f"released: {line}")
        print(*(f"   today: {it}" for it in difflib.get_close_matches(line, new, n=1)), end="\n")
    if missing:
        sys.exit(f"{len(missing)} lines of {folder} no longer hold. {advice} {breaks.ADVICE}")
    print(f"{folder.name}: all {len(stored)} released lines hold, and {len(new)} lines are new")
