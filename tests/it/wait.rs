//! Waiting on real threads.
//!
//! A test runs until a count or an event, never for a time. A deadline of the product is tested in virtual time.

use std::time::{Duration, Instant};

/// Ends a test that hangs. No test may rely on this value: a slow and busy machine stays far below it.
pub(crate) const HANG: Duration = Duration::from_secs(120);

/// A detector timeout that suspects no running node. It is below [`HANG`], because a node that stops while it
/// connects cannot say so.
pub(crate) const SILENCE: Duration = Duration::from_secs(40);

/// Calls `look` until it returns `Ok`, and returns that value. `Err` describes the present state.
///
/// # Panics
/// After [`HANG`], with `what` and the last state.
#[track_caller]
pub(crate) fn until<T>(what: &str, mut look: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match look() {
            Ok(found) => return found,
            Err(state) => assert!(begun.elapsed() < HANG, "waited {HANG:?} in vain: {what}\nlast state: {state}"),
        }
        // A short wait ends promptly, and a long wait leaves the processor to the nodes.
        std::thread::sleep((begun.elapsed() / 10).clamp(Duration::from_millis(2), Duration::from_millis(100)));
    }
}

/// As [`until`]: reads a state until `holds` accepts it, and returns that state.
#[track_caller]
pub(crate) fn state<S: std::fmt::Debug>(what: &str, mut read: impl FnMut() -> S, holds: impl Fn(&S) -> bool) -> S {
    until(what, || {
        let state = read();
        if holds(&state) { Ok(state) } else { Err(format!("{state:?}")) }
    })
}

/// As [`until`], for a condition that has no state to show.
#[track_caller]
pub(crate) fn eventually(what: &str, holds: impl FnMut() -> bool) {
    state(what, holds, |holds| *holds);
}
