//! The threads of a node's links, and the one signal that stops them.

use super::LinkStartError;
use super::peer::lock;

use std::cell::Cell;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Counts the running threads. Uses a lock and a condition variable, because stopping must wait for all threads and
/// interrupt their pauses.
#[derive(Debug, Default)]
pub(super) struct ThreadGroup {
    state: Mutex<ThreadGroupState>,
    change: Condvar,
}

thread_local! {
    /// Whether the current thread belongs to a `ThreadGroup`.
    static IN_GROUP: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug, Default)]
struct ThreadGroupState {
    running: usize,
    stopped: bool,
}

impl ThreadGroup {
    /// Starts a thread that calls `run` with `shared`, the state that owns this group.
    pub(super) fn spawn<S: AsRef<ThreadGroup> + Send + Sync + 'static>(
        &self,
        shared: &Arc<S>,
        name: &str,
        run: impl FnOnce(&Arc<S>) + Send + 'static,
    ) -> Result<(), LinkStartError> {
        let shared = shared.clone();
        lock(&self.state).running += 1;
        let spawned = std::thread::Builder::new().name(name.to_string()).spawn(move || {
            let leaving = ThreadExit(S::as_ref(&shared));
            IN_GROUP.set(true);
            run(&shared);
            drop(leaving);
        });
        if let Err(error) = spawned {
            lock(&self.state).running -= 1;
            return Err(LinkStartError::Thread(error));
        }
        Ok(())
    }

    pub(super) fn stopped(&self) -> bool {
        lock(&self.state).stopped
    }

    /// Sleeps for `pause`. Returns false as soon as the group is stopped.
    pub(super) fn pause(&self, pause: Duration) -> bool {
        let deadline = Instant::now() + pause;
        let mut state = lock(&self.state);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if state.stopped || left.is_zero() {
                return !state.stopped;
            }
            state = self.change.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Signals all threads to stop.
    pub(super) fn stop(&self) {
        lock(&self.state).stopped = true;
        self.change.notify_all();
    }

    /// Waits up to `timeout` for all threads to end, and returns the number still running. Returns 0 immediately
    /// on a link thread, which may drop the last handle and must not wait for itself.
    pub(super) fn ended(&self, timeout: Duration) -> usize {
        if IN_GROUP.get() {
            return 0;
        }
        let deadline = Instant::now() + timeout;
        let mut state = lock(&self.state);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if state.running == 0 || left.is_zero() {
                return state.running;
            }
            state = self.change.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

struct ThreadExit<'a>(&'a ThreadGroup);

impl Drop for ThreadExit<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).running -= 1;
        self.0.change.notify_all();
    }
}
