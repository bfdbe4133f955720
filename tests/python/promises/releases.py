"""Builds released programs from the git history."""

import os
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
GOLDEN = ROOT / "tests/golden"
TODAY = TARGET / "debug/nodewright"
RELEASES = ["4a6ecef", "c7e58cf", "ec0bfb9", "44fe79b2"]
FIRST, SECOND, PREVIOUS = RELEASES[0], RELEASES[1], RELEASES[-1]

USER_MAIN = """
fn main() -> Result<(), Box<dyn Error>> {
    let user = USER::start(Path::new("."), std::env::args().nth(1).unwrap_or_default().parse()?)?;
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
    # Two releases have the version 0.1.0. Only newer files keep cargo from taking one for the other.
    subprocess.run(["tar", "-xm"], input=archive, cwd=folder, check=True)
    manifest = folder / "Cargo.toml"
    if "[workspace]" not in manifest.read_text():
        manifest.write_text(manifest.read_text() + "\n[workspace]\n")
    return folder


def cargo(folder: Path, command: str, *arguments: str, **variables: str) -> str:
    """Runs cargo in `folder` with today's target folder, so that dependencies are compiled once."""
    line = ["cargo", command, "--locked", "--target-dir", str(TARGET), *arguments]
    return subprocess.check_output(line, cwd=folder, env=os.environ | variables, text=True)


def user_source(commit: str, name: str) -> str:
    text = (ROOT / f"tests/it/promises/{name}_user.rs").read_text() + USER_MAIN.replace("USER", f"{name.title()}User")
    for today, then in MAP_IN_FIRST.items() if commit == FIRST else ():
        text = text.replace(today, then)
    return text


def program(commit: str, name: str = "nodewright") -> Path:
    """Returns the command of a release, or a program such as `map`, which uses the release as a library."""
    file = TARGET / "releases" / commit / name
    if not file.exists():
        # Under its own name, the command would replace today's command in the target folder.
        tree, binary = sources(commit), f"{name}-{commit}"
        source = (tree / "src/main.rs").read_text() if name == "nodewright" else user_source(commit, name)
        (tree / "src/bin").mkdir()
        (tree / f"src/bin/{binary}.rs").write_text(source)
        no_debug = "--config=profile.dev.package.nodewright.debug=false"
        cargo(tree, "build", no_debug, f"--bin={binary}", CARGO_INCREMENTAL="0")
        shutil.move(TARGET / "debug" / binary, file)
    return file
