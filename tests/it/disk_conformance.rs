//! Checks that the simulated disk and real files give the same results for the same operations.
//!
//! Fixed cases define the correct results, and random operation sequences look for further differences.
//! **Crashes of a real disk cannot be tested here**, because killing a process loses no file data.
//! The simulated disk's crash model is tested in `src/sim/disk/tests`.
//! Likewise, I/O errors (EIO, ENOSPC) can be injected only into the simulated disk.

mod cases;
mod clerk;
mod random;

use clerk::{Answer, Clerk, Do, Step};
use nodewright::component::{ComponentStack, Factory};
use nodewright::runtime::{self, RuntimeOptions};
use nodewright::sim::World;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);

fn stack() -> ComponentStack {
    ComponentStack { factories: vec![Factory::new(Clerk::default)] }
}

/// Runs the steps on the simulated disk.
fn simulated(steps: Vec<Step>) -> Vec<Answer> {
    let mut world = World::new(steps.len() as u64);
    let node = world.add_node("alpha", stack());
    world.call(node, Do(steps), DEADLINE).expect("a clerk answers within a virtual minute")
}

/// A directory of its own, removed afterwards.
struct Directory(PathBuf);

impl Directory {
    fn new() -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("nodewright-conformance-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a temporary directory");
        Directory(dir)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Runs the steps on real files.
fn real(steps: Vec<Step>) -> Vec<Answer> {
    let dir = Directory::new();
    let node = runtime::start(stack(), RuntimeOptions { dir: Some(dir.0.clone()), ..RuntimeOptions::new("alpha") })
        .expect("starts");
    let answers = node.call(Do(steps), DEADLINE).expect("answers");
    node.stop();
    answers
}

/// Both must give these answers.
#[track_caller]
fn check(name: &str, case: Vec<(Step, Answer)>) {
    let (steps, expected): (Vec<Step>, Vec<Answer>) = case.into_iter().unzip();
    for (disk, answers) in [("simulated", simulated(steps.clone())), ("real", real(steps.clone()))] {
        assert_eq!(answers.len(), expected.len(), "{name}: the {disk} disk");
        for ((step, answer), expected) in steps.iter().zip(answers).zip(&expected) {
            assert_eq!(answer, *expected, "{name}: the {disk} disk at {step:?}");
        }
    }
}
