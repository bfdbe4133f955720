"""Stores the examples of `src/codec/pinned.rs` that `tests/golden/bytes` lacks. Never changes a stored example.

Usage: pin_bytes.py           the examples of today's types; run this for a new type, and before each release
       pin_bytes.py COMMIT    the examples that the types of a release give
"""

import re
import shutil
import sys
import tomllib
from pathlib import Path

import releases
from releases import GOLDEN, ROOT

TESTS = ["test", "--lib", "--", "--nocapture", "the_bytes_are_pinned"]


def release_with_pins(commit: str) -> Path:
    """Unpacks a release, which gets today's `pinned!` lines instead of its unit tests if it has no such lines."""
    tree = releases.sources(commit)
    if (tree / "src/codec/pinned.rs").exists():
        return tree
    for file in tree.glob("src/**/*.rs"):
        text = re.sub(r"(#\[cfg\(.*)\btest\b", r"\1any()", file.read_text())
        if (today := ROOT / file.relative_to(tree)).exists():
            text += "".join(re.findall(r"^crate::codec::pinned::pinned!.*\n", today.read_text(), re.MULTILINE))
        file.write_text(text + "pub(crate) mod pinned;\n" * (file == tree / "src/codec.rs"))
    shutil.copytree(ROOT / "src/codec", tree / "src/codec")
    manifest = tree / "Cargo.toml"
    manifest.write_text(re.sub(r"^nodewright-lab = .*", "", manifest.read_text(), flags=re.MULTILINE))
    lock = tree / "Cargo.lock"
    lock.write_text(lock.read_text().replace(' "nodewright-lab",\n', ""))
    return tree


def main(commit: str | None = None) -> None:
    tree = release_with_pins(commit) if commit else ROOT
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
