"""Checks that the unchanged examples of releases compile and run with today's library.

Usage: released_examples.py          the examples of the previous release
       released_examples.py --all    each distinct example from c7e58cf on

CI runs each example that is still the same, so this script takes only the others.
"""

import argparse
import json
import subprocess
import tempfile
from pathlib import Path

import releases
from releases import PREVIOUS, RELEASES, ROOT

ADVICE = "Users have copied these examples. Change the library until they work again."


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
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--all", action="store_true", help=f"take all releases from {RELEASES[1]} on")
    commits = RELEASES[1:] if parser.parse_args().all else [PREVIOUS]
    released = {
        file.read_bytes(): (file.name, commit)
        for commit in commits
        for file in sorted(releases.sources(commit).glob("examples/*.rs"))
    }
    today = {file.read_bytes() for file in ROOT.glob("examples/*.rs")}
    changed = {text: origin for text, origin in released.items() if text not in today}
    options = libraries() if changed else []
    for text, (name, commit) in changed.items():
        print(f"--- {name} of {commit}", flush=True)
        with tempfile.TemporaryDirectory() as folder:
            source = Path(folder, name)
            source.write_bytes(text)
            rustc = ["rustc", "--edition=2024", "--cap-lints=allow", "--out-dir", folder, *options, source]
            for command in [rustc, ["timeout", "120", source.with_suffix("")]]:
                assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0, f"{name} fails. {ADVICE}"
    print(f"{len(released)} examples of {', '.join(commits)}: {len(changed)} were run here, the rest is in examples/")


if __name__ == "__main__":
    main()
