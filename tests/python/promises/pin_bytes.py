"""Stores the examples of `src/base/codec/pinned.rs` that `tests/golden/bytes` lacks. Never changes a stored example.

Usage: pin_bytes.py           the examples of today's types; run this for a new type, and before each release
       pin_bytes.py COMMIT    the examples that the types of a release give, from ec0bfb9 on
"""

import re
import sys
import tomllib

import releases
from releases import GOLDEN, ROOT

TESTS = ["test", "--lib", "--", "--nocapture", "the_bytes_are_pinned"]


def main(commit: str | None = None) -> None:
    tree = releases.sources(commit) if commit else ROOT
    output = releases.cargo(tree, *TESTS, PRINT_PINNED="1")
    folder = GOLDEN / "bytes"
    folder.mkdir(exist_ok=True)
    stored = {line.rsplit(" ", 1)[0] for file in folder.iterdir() for line in file.read_text().splitlines()}
    lines = sorted(re.findall(r"^pinned (.*)", output, re.MULTILINE))
    new = [f"{line}\n" for line in lines if line.rsplit(" ", 1)[0] not in stored]
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
    with open(folder / f"{commit or version}.txt", "a") as file:
        file.writelines(new)
    print(f"{len(new)} examples added to {file.name}")


if __name__ == "__main__":
    main(*sys.argv[1:])
