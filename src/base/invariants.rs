//! Conditions that components check on their own state in simulated worlds. Only the laboratory has this module.
//!
//! An owner states an invariant with `invariant!`. The condition is evaluated only inside [`watch`], so nodes on threads
//! and benchmarks do not pay for it. A broken invariant is recorded, and the world goes on, so that its trace is complete.

use std::cell::RefCell;

/// The log sends no vote and no acknowledgement before its sync.
pub const PROMISES_ARE_DURABLE: &str = "promises are durable";
/// A leader of the log sends nothing before its term is synced, so it never leads one term twice.
pub const LEADER_TERM_IS_DURABLE: &str = "a leader's term is durable";
/// The log applies each entry right after the one before.
pub const NO_GAP: &str = "entries apply without a gap";
/// The delivered prefix of an origin only grows, and lies between the released and the stored prefix.
pub const WATERMARKS_RISE: &str = "watermarks never fall";
/// Each leased key exists, and so does its lease.
pub const KEYS_HAVE_LEASES: &str = "leased keys have leases";
/// No actor has two turns at once.
pub const ONE_TURN: &str = "one turn for each actor";
/// Sums, hashes and indexes that are updated step by step equal those that are built from the data.
pub const EQUALS_RECOUNT: &str = "totals equal a recount";
/// Each entry in the index of a chunk store has its record in a pack.
pub const ENTRIES_HAVE_RECORDS: &str = "index entries have records";

/// The names of broken invariants, each with the details of its first violation, in the order of time.
pub type Broken = Vec<(&'static str, String)>;

thread_local! {
    /// `None` outside of [`watch`]. A simulated world runs on one thread.
    static BROKEN: RefCell<Option<Broken>> = const { RefCell::new(None) };
}

/// Checks the invariants of all components that `run` drives or drops on this thread. `run` must catch its panics.
pub fn watch<R>(run: impl FnOnce() -> R) -> (R, Broken) {
    let outer = BROKEN.replace(Some(Vec::new()));
    let result = run();
    (result, BROKEN.replace(outer).unwrap_or_default())
}

pub(crate) fn are_watched() -> bool {
    BROKEN.try_with(|broken| broken.borrow().is_some()).unwrap_or(false)
}

pub(crate) fn report(name: &'static str, details: String) {
    BROKEN.with_borrow_mut(|broken| {
        if let Some(broken) = broken.as_mut().filter(|broken| broken.iter().all(|(known, _)| *known != name)) {
            broken.push((name, details));
        }
    });
}
