//! Python environments for tests that need packages from PyPI.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the interpreter of the virtual environment `name`, which has `packages`, such as `mongomock==4.3.0`.
/// Later runs reuse the environment. Panics if the packages cannot be installed.
pub fn python(name: &str, packages: &[&str]) -> PathBuf {
    assert!(
        packages.iter().all(|package| package.contains("==")),
        "pin each version, so that runs can be repeated: {packages:?}"
    );
    let parent = Path::new(env!("CARGO_TARGET_TMPDIR")).join("venvs");
    fs::create_dir_all(&parent).expect("the target folder is writable");
    // Tests run in parallel, and may share an environment.
    let lock = File::create(parent.join(format!("{name}.lock"))).expect("the target folder is writable");
    lock.lock().expect("the target folder is writable");

    let dir = parent.join(name);
    let (python, installed, wanted) = (dir.join("bin/python"), dir.join("installed.txt"), packages.join("\n"));
    if !python.exists() || fs::read_to_string(&installed).ok().as_ref() != Some(&wanted) {
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&dir), "install Python 3 with the module venv");
        let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"];
        run(Command::new(&python).args(install).args(packages), "check that pip can reach a package index");
        fs::write(installed, wanted).expect("the target folder is writable");
    }
    python
}

fn run(command: &mut Command, advice: &str) {
    let failure = match command.output() {
        Ok(output) if output.status.success() => return,
        Ok(output) => String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        Err(error) => error.to_string(),
    };
    panic!("the test did not run, because its Python packages are missing: {advice}\n{command:?}: {failure}");
}
