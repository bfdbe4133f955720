"""Builds released programs from the git history."""

import os
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
GOLDEN = ROOT / "tests/golden"
TODAY = TARGET / "debug/nodewright"
FIRST = "4a6ecef"
PREVIOUS = "c7e58cf"

MAP_MAIN = """
fn main() -> Result<(), Box<dyn Error>> {
    let user = MapUser::start(Path::new("."), std::env::args().nth(1).unwrap_or_default().parse()?)?;
    for order in std::io::stdin().lines() {
        println!("{}", user.obey(&order?)?);
    }
    Ok(())
}
"""
MAP_IN_FIRST = {
    "nodewright::map::{Condition, Consistency, Transaction}": """nodewright::protocol::{
        delivery::Delivery, replicated_log::Level as Consistency, replicated_map::{Condition, Transaction}}""",
    "nodewright::{Delivery, ": "nodewright::node::{",
    ".take()": "",
    "commit_with_key": "commit_once",
}


def sources(commit: str) -> Path:
    """Unpacks a commit into the target folder."""
    folder = TARGET / "releases" / commit / "sources"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    # Both releases have the version 0.1.0. Only newer files keep cargo from taking one for the other.
    subprocess.run(["tar", "-xm"], input=archive, cwd=folder, check=True)
    manifest = folder / "Cargo.toml"
    if "[workspace]" not in manifest.read_text():
        manifest.write_text(manifest.read_text() + "\n[workspace]\n")
    return folder


def cargo(folder: Path, command: str, *arguments: str, **variables: str) -> str:
    """Runs cargo in `folder` with today's target folder, so that dependencies are compiled once."""
    line = ["cargo", command, "--locked", "--target-dir", str(TARGET), *arguments]
    return subprocess.check_output(line, cwd=folder, env=os.environ | variables, text=True)


def map_source(commit: str) -> str:
    text = (ROOT / "tests/it/promises/map_user.rs").read_text() + MAP_MAIN
    for today, then in MAP_IN_FIRST.items() if commit == FIRST else ():
        text = text.replace(today, then)
    return text


def program(commit: str, with_map: bool = False) -> Path:
    """Returns the command of a release. `with_map` also builds `map`, which uses the release as a library."""
    folder = TARGET / "releases" / commit
    names = ["nodewright", "map"] if with_map else ["nodewright"]
    if not all((folder / name).exists() for name in names):
        tree = sources(commit)
        # Under its own name, the command would replace today's command in the target folder.
        (tree / "src/bin").mkdir()
        shutil.copy(tree / "src/main.rs", tree / f"src/bin/nodewright-{commit}.rs")
        if with_map:
            (tree / f"src/bin/map-{commit}.rs").write_text(map_source(commit))
        binaries = [f"--bin={name}-{commit}" for name in names]
        cargo(tree, "build", "--config=profile.dev.package.nodewright.debug=false", *binaries, CARGO_INCREMENTAL="0")
        for name in names:
            shutil.move(TARGET / f"debug/{name}-{commit}", folder / name)
    return folder / "nodewright"
