"""Checks that the examples of the previous release compile and run with today's library.

An example is changed only by the upgrade steps in `breaks.toml`. CI runs each example that is still the same, so this
script takes only the others.
"""

import json
import subprocess
import tempfile
from pathlib import Path

import breaks
import releases
from releases import PREVIOUS, ROOT

ADVICE = f"Users have copied these examples. Change the library until they work again. {breaks.ADVICE}"


def libraries() -> list[str]:
    """Returns the options of rustc for the crates that an example can use."""
    package = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=ROOT))
    names = {it["name"].replace("-", "_") for each in package["packages"] for it in each["dependencies"]}
    found = {}
    folders: set[Path] = set()
    for line in releases.cargo(ROOT, "build", "--examples", "--message-format=json").splitlines():
        built = json.loads(line)
        folders.update(Path(file).parent for file in built.get("filenames", []))
        files = [file for file in built.get("filenames", []) if file.endswith(".rlib")]
        # Build scripts have their own copies of some crates, and come first.
        if files and built["target"]["name"] in names:
            found[built["target"]["name"]] = files[0]
    paths = [f"-Ldependency={folder}" for folder in sorted(folders)]
    return [*paths, *(f"--extern={name}={file}" for name, file in found.items())]


def main() -> None:
    released = {file.name: file.read_text() for file in sorted(releases.sources(PREVIOUS).glob("examples/*.rs"))}
    for name, old, new in breaks.of("examples"):
        assert old in released[name], f"breaks.toml: {name} of {PREVIOUS} has no '{old}'"
        released[name] = released[name].replace(old, new)
    today = {file.read_text() for file in ROOT.glob("examples/*.rs")}
    changed = {name: text for name, text in released.items() if text not in today}
    options = libraries() if changed else []
    for name, text in changed.items():
        print(f"--- {name} of {PREVIOUS}", flush=True)
        with tempfile.TemporaryDirectory() as folder:
            source = Path(folder, name)
            source.write_text(text)
            rustc = ["rustc", "--edition=2024", "--cap-lints=allow", "--out-dir", folder, *options, source]
            for command in [rustc, ["timeout", "120", source.with_suffix("")]]:
                assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0, f"{name} fails. {ADVICE}"
    print(f"{len(released)} examples of {PREVIOUS}: {len(changed)} were run here, the rest is in examples/")


if __name__ == "__main__":
    main()
