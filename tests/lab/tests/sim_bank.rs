//! `machine::check`: a correct machine passes, and the report of a wrong one names seed and cause.
//! `mutants.rs` lists the planted bugs that the check must find.

use nodewright::machine::{self, Applied, StateMachine};
use nodewright::sim::{FaultClasses, Setup};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

#[test]
fn the_bank_holds() {
    crate::sim_delivery::holds("sim_bank::the_bank_holds", "bank", 40);
}

/// A sum with its own snapshot format, which keeps `BYTES` bytes.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const BYTES: usize>(u64);

impl<const BYTES: usize> StateMachine for Sum<BYTES> {
    const NAME: &'static str = "sum";
    type Command = u8;
    type Output = u64;

    fn apply(&mut self, _: Applied, more: u8) -> u64 {
        self.0 += u64::from(more);
        self.0
    }

    fn snapshot(&self, out: &mut dyn io::Write) -> io::Result<()> {
        out.write_all(&self.0.to_le_bytes()[..BYTES])
    }

    fn restore(snapshot: &mut dyn io::Read) -> io::Result<Self> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes[..BYTES])?;
        Ok(Sum(u64::from_le_bytes(bytes)))
    }
}

#[test]
fn a_machine_with_its_own_snapshot_format_passes() {
    let counts = machine::check(Sum::<8>::default, |rng| rng.u8(..)).run(0..10);
    assert!(counts["crashes"] > 0 && counts["commands acknowledged"] > 400, "{counts:?}");
}

#[test]
fn a_report_names_seed_cause_and_the_command_that_repeats_it() {
    let failed = std::panic::catch_unwind(|| machine::check(Sum::<1>::default, |_| 200).run(3..10));
    let report = *failed.expect_err("a byte is too little").downcast::<String>().expect("a text");
    let replay = "NODEWRIGHT_SEED=3 cargo test sim_bank::a_report_names";
    for part in ["'sum'", "seed 3: snapshots", "command 1 200 leaves the states 400 and 144", replay] {
        assert!(report.contains(part), "'{part}' is missing in\n{report}");
    }
}

/// Is deterministic only while indexes have no gaps. So only a real log shows its fault, in the output or in the state.
#[derive(Default, Serialize, Deserialize)]
struct Moody {
    last_index: u64,
    mood: u64,
}

impl StateMachine for Moody {
    const NAME: &'static str = "moody";
    type Command = bool;
    type Output = u64;

    fn apply(&mut self, at: Applied, in_output: bool) -> u64 {
        static MOODS: AtomicU64 = AtomicU64::new(1);
        let has_gap = at.index != std::mem::replace(&mut self.last_index, at.index) + 1;
        let mood = if has_gap { MOODS.fetch_add(1, Ordering::Relaxed) } else { 0 };
        if in_output {
            return mood;
        }
        self.mood += mood;
        0
    }
}

#[test]
fn the_cluster_finds_what_the_rehearsal_misses() {
    for (in_output, nodes, property, cause) in [
        (true, 3, "linearizability", "a single machine returns"),
        (false, 1, "linearizability", "a single machine has"),
        (false, 3, "no stop", "the replicas have different states"),
    ] {
        let setup = Setup { nodes, faults: FaultClasses::none(), ..Setup::default() };
        let found = machine::check(Moody::default, move |_| in_output).run_one(&setup).result.expect_err(cause);
        assert!(found.property == property && found.what.contains(cause), "{found}");
    }
}
