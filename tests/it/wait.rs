//! Waiting on real threads.
//!
//! A test runs until a count or an event, never for a time. A deadline of the product is tested in virtual time.

use rustix::process::{Pid, Signal, kill_process};
use std::process::{Child, Output};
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

/// Repeats `start` while its port is in use, for a listener that this process has just closed.
///
/// A process that another test is starting holds copies of all sockets for a moment, also of a closed listener.
#[track_caller]
pub(crate) fn for_port<T, E: std::fmt::Display>(mut start: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    until("a free port", || match start() {
        Err(error) if error.to_string().contains("already in use") => Err(error.to_string()),
        result => Ok(result),
    })
}

/// Waits for the end of a process, and returns what it has written to its pipes.
///
/// # Panics
/// After twice [`HANG`], with `what` and the output so far. Some commands would wait for an hour.
#[track_caller]
pub(crate) fn output(what: &str, child: Child) -> Output {
    let (pid, (sender, ended)) = (Pid::from_child(&child), flume::bounded(1));
    std::thread::spawn(move || _ = sender.send(child.wait_with_output().expect("a child of this process")));
    let Ok(output) = ended.recv_timeout(2 * HANG) else {
        let _ = kill_process(pid, Signal::KILL); // it may have ended just now
        panic!("no end: {what}\noutput: {:?}", ended.recv_timeout(HANG));
    };
    output
}
