"""Checks that the unchanged examples of the previous release compile and run with today's library.

Usage: released_examples.py

CI runs each example that is still the same, so this script takes only the others.
"""

import json
import subprocess
import tempfile
from pathlib import Path

import releases
from releases import PREVIOUS, ROOT

ADVICE = "Users have copied these examples. Change the library until they work again."


def libraries() -> list[str]:
    """Returns the options of rustc for the crates that an example can use."""
    package = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=ROOT))
    names = {it["name"].replace("-", "_") for each in package["packages"] for it in each["dependencies"]}
    found = {}
    for line in releases.cargo(ROOT, "build", "--examples", "--message-format=json").splitlines():
        built = json.loads(line)
        files = [file for file in built.get("filenames", []) if file.endswith(".rlib")]
        # Build scripts have their own copies of some crates, and come first.
        if files and built["target"]["name"] in names:
            found[built["target"]["name"]] = files[0]
    return [f"-Ldependency={releases.TARGET}/debug/deps", *(f"--extern={name}={file}" for name, file in found.items())]


def main() -> None:
    released = {f"examples/{it.name}": it.read_bytes() for it in releases.sources(PREVIOUS).glob("examples/*.rs")}
    changed = [
        name for name, text in released.items() if not (ROOT / name).exists() or (ROOT / name).read_bytes() != text
    ]
    options = libraries() if changed else []
    for name in changed:
        print(f"--- {name} of {PREVIOUS}", flush=True)
        with tempfile.TemporaryDirectory() as folder:
            source = Path(folder, Path(name).name)
            source.write_bytes(released[name])
            rustc = ["rustc", "--edition=2024", "--cap-lints=allow", "--out-dir", folder, *options, source]
            for command in [rustc, ["timeout", "120", source.with_suffix("")]]:
                assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0, f"{name} fails. {ADVICE}"
    print(f"{len(released)} examples of {PREVIOUS}: {len(changed)} were run here, the others are still in examples/")


if __name__ == "__main__":
    main()
