//! Follows the tells of this node, whose callers do not wait for them.

use nodewright::CallError;
use nodewright::event::Event;

/// Maximum number of flushes that wait.
const FLUSHES_MAX: usize = 1024;

/// An event: a message of [`ActorHandle::tell`](super::ActorHandle::tell) from this node has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TellFailed {
    /// The [name](super::Actor::NAME) of the actor's type.
    pub actor: &'static str,
    /// The actor's key.
    pub key: String,
    /// The cause. Its [`effect`](CallError::effect) says whether the message may have been handled.
    pub error: CallError,
}

impl Event for TellFailed {
    const NAME: &'static str = "tell_failed";
}

/// Counts open tells for the flushes `W` that wait for them.
pub(super) struct Tells<W> {
    begun: u64,
    open: u64,
    /// The first failure that no flush has reported.
    failure: Option<CallError>,
    flushes: Vec<Flush<W>>,
}

struct Flush<W> {
    waiter: W,
    last: u64,
    open: u64,
    failure: Option<CallError>,
}

impl<W> Tells<W> {
    pub(super) fn new() -> Self {
        Tells { begun: 0, open: 0, failure: None, flushes: Vec::new() }
    }

    /// Returns the serial number of a new tell.
    pub(super) fn begin(&mut self) -> u64 {
        self.open += 1;
        self.begun += 1;
        self.begun
    }

    pub(super) fn end(&mut self, serial: u64, failure: Option<&CallError>) {
        self.open -= 1;
        let mut is_reported = false;
        for flush in self.flushes.iter_mut().filter(|flush| serial <= flush.last) {
            flush.open -= 1;
            flush.failure = flush.failure.take().or(failure.cloned());
            is_reported = true;
        }
        if !is_reported && self.failure.is_none() {
            self.failure = failure.cloned();
        }
    }

    /// Adds a flush, or returns it if too many wait.
    pub(super) fn flush(&mut self, waiter: W) -> Result<(), W> {
        if self.flushes.len() >= FLUSHES_MAX {
            return Err(waiter);
        }
        self.flushes.push(Flush { waiter, last: self.begun, open: self.open, failure: self.failure.take() });
        Ok(())
    }

    /// Removes the flushes that are complete. The failures of those that `is_gone` stay for the next flush.
    pub(super) fn complete(&mut self, is_gone: impl Fn(&W) -> bool) -> Vec<(W, Result<(), CallError>)> {
        for flush in self.flushes.extract_if(.., |flush| is_gone(&flush.waiter)) {
            self.failure = self.failure.take().or(flush.failure);
        }
        let complete = self.flushes.extract_if(.., |flush| flush.open == 0);
        complete.map(|flush| (flush.waiter, flush.failure.map_or(Ok(()), Err))).collect()
    }
}
