//! Tracks the outcomes of this node's tells, whose callers do not wait for them, and reports failures to `flush`.

use nodewright::CallError;
use nodewright::event::Event;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Maximum number of flushes that wait.
const FLUSHES_MAX: usize = 1024;
const RESTARTED: &str =
    "this node has restarted, so its earlier tells may be lost: ask the actors what they have handled";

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

/// Serial numbers of tells. They outlive a restart of the node within its process, so that a later flush can report the
/// tells that the restart has lost.
#[derive(Clone, Default)]
pub(super) struct Unflushed(Arc<Marks>);

#[derive(Default)]
struct Marks {
    begun: AtomicU64,
    /// The highest serial number of a tell that may be open or may have failed.
    doubtful: AtomicU64,
    /// The caller of a flush has got an error for the tells up to this one.
    reported: AtomicU64,
}

/// The failures of one thread's blocking tells, one for each node and type. A flush of another thread does not clear them.
#[derive(Clone, Default)]
pub(super) struct ThreadFailures(Arc<Mutex<Vec<OwnFailure>>>);

type OwnFailure = (Weak<Marks>, CallError);

impl ThreadFailures {
    /// Returns the failures of the current thread, or `None` while its thread-locals are being destroyed.
    pub(super) fn of_this_thread() -> Option<Self> {
        thread_local!(static OWN: ThreadFailures = ThreadFailures::default());
        OWN.try_with(ThreadFailures::clone).ok()
    }

    fn add(&self, of: &Unflushed, error: &CallError) {
        let first = self.take(of).unwrap_or_else(|| error.clone());
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((Arc::downgrade(&of.0), first));
    }

    fn take(&self, of: &Unflushed) -> Option<CallError> {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|(marks, _)| marks.strong_count() > 0);
        let at = failures.iter().position(|(marks, _)| marks.as_ptr() == Arc::as_ptr(&of.0))?;
        Some(failures.swap_remove(at).1)
    }
}

/// A tell without an outcome.
pub(super) struct OpenTell {
    serial: u64,
    /// The key of its thread in [`Tells::threads`]. Cloning the `Arc` instead would make two threads contend for its
    /// counter at each tell.
    thread: Option<usize>,
}

/// The result of a flush. Its failure counts as reported only after [`Report::deliver`], because the caller may have
/// timed out.
pub(super) struct Report {
    failure: Option<CallError>,
    last: u64,
    unflushed: Unflushed,
}

impl Report {
    /// `thread` is the thread of a blocking flush.
    pub(super) fn deliver(self, thread: Option<ThreadFailures>) -> Result<(), CallError> {
        let Report { failure, last, unflushed } = self;
        if failure.is_some() {
            unflushed.0.reported.fetch_max(last, Ordering::Relaxed);
        }
        // The thread's own failure comes first. That of another thread may say "not done", although this thread's tell
        // may be done.
        thread.and_then(|thread| thread.take(&unflushed)).or(failure).map_or(Ok(()), Err)
    }
}

/// Counts open tells for the flushes `W` that wait for them.
pub(super) struct Tells<W> {
    begun: u64,
    open: u64,
    /// At most two failures, by rising serial number: the first, and that of the latest tell.
    failures: Vec<(u64, CallError)>,
    flushes: Vec<Flush<W>>,
    /// By address, the threads that have open tells, and how many.
    threads: BTreeMap<usize, (ThreadFailures, u64)>,
    unflushed: Unflushed,
}

/// If a restart of the node drops open tells, their threads learn that.
impl<W> Drop for Tells<W> {
    fn drop(&mut self) {
        for (thread, _) in self.threads.values() {
            thread.add(&self.unflushed, &CallError::PeerGone(RESTARTED.into()));
        }
    }
}

struct Flush<W> {
    waiter: W,
    last: u64,
    open: u64,
    failure: Option<CallError>,
}

impl<W> Tells<W> {
    pub(super) fn new(unflushed: Unflushed) -> Self {
        let failures = vec![(unflushed.0.doubtful.load(Ordering::Relaxed), CallError::PeerGone(RESTARTED.into()))];
        let begun: u64 = unflushed.0.begun.load(Ordering::Relaxed);
        Tells { begun, open: 0, failures, flushes: Vec::new(), threads: BTreeMap::new(), unflushed }
    }

    pub(super) fn begin(&mut self, thread: Option<ThreadFailures>) -> OpenTell {
        self.open += 1;
        self.begun += 1;
        self.unflushed.0.begun.store(self.begun, Ordering::Relaxed);
        self.unflushed.0.doubtful.store(self.begun, Ordering::Relaxed);
        let thread: Option<usize> = thread.map(|thread| {
            let address: usize = Arc::as_ptr(&thread.0).addr();
            self.threads.entry(address).or_insert((thread, 0)).1 += 1;
            address
        });
        OpenTell { serial: self.begun, thread }
    }

    pub(super) fn end(&mut self, OpenTell { serial, thread }: OpenTell, failure: Option<&CallError>) {
        if let Some(Entry::Occupied(mut entry)) = thread.map(|address| self.threads.entry(address)) {
            let (thread, open) = entry.get_mut();
            failure.into_iter().for_each(|error| thread.add(&self.unflushed, error));
            *open -= 1;
            if *open == 0 {
                entry.remove();
            }
        }
        self.open -= 1;
        for flush in self.flushes.iter_mut().filter(|flush| serial <= flush.last) {
            flush.open -= 1;
            flush.failure = flush.failure.take().or(failure.cloned());
        }
        if let Some(failure) = failure.filter(|_| self.failures.last().is_none_or(|latest| latest.0 < serial)) {
            self.drop_reported();
            self.failures.truncate(1);
            self.failures.push((serial, failure.clone()));
        }
    }

    fn drop_reported(&mut self) {
        let reported = self.unflushed.0.reported.load(Ordering::Relaxed);
        self.failures.retain(|(serial, _)| *serial > reported);
    }

    /// Adds a flush, or returns it if too many wait.
    pub(super) fn flush(&mut self, waiter: W) -> Result<(), W> {
        if self.flushes.len() >= FLUSHES_MAX {
            return Err(waiter);
        }
        self.drop_reported();
        let failure = self.failures.first().map(|(_, error)| error.clone());
        self.flushes.push(Flush { waiter, last: self.begun, open: self.open, failure });
        Ok(())
    }

    /// Removes the flushes that are complete, and drops those that `is_gone`.
    pub(super) fn complete(&mut self, is_gone: impl Fn(&W) -> bool) -> Vec<(W, Report)> {
        if self.open == 0 {
            self.unflushed.0.doubtful.store(self.failures.last().map_or(0, |latest| latest.0), Ordering::Relaxed);
        }
        // The fast path: this method runs after each tell.
        if self.flushes.is_empty() {
            return Vec::new();
        }
        self.flushes.retain(|flush| !is_gone(&flush.waiter));
        let report = |failure, last| Report { failure, last, unflushed: self.unflushed.clone() };
        let complete = self.flushes.extract_if(.., |flush| flush.open == 0);
        complete.map(|flush| (flush.waiter, report(flush.failure, flush.last))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_thread_learns_of_the_tells_that_a_restart_has_dropped() {
        let (unflushed, [loser, other]) = (Unflushed::default(), [(); 2].map(|()| ThreadFailures::default()));
        let mut before = Tells::<()>::new(unflushed.clone());
        let (lost, done) = (before.begin(Some(loser.clone())), before.begin(Some(other.clone())));
        before.end(done, None);
        drop((lost, before));
        let mut tells = Tells::new(unflushed);
        let mut is_well = |thread: &ThreadFailures| {
            tells.flush(()).expect("room");
            tells.complete(|()| false).remove(0).1.deliver(Some(thread.clone())).is_ok()
        };
        assert_eq!([&other, &other, &loser, &loser].map(&mut is_well), [false, true, false, true]);
    }

    #[test]
    fn a_thread_gets_the_failure_of_its_own_tell_and_not_an_earlier_one() {
        let (mut tells, threads) = (Tells::new(Unflushed::default()), [(); 2].map(|()| ThreadFailures::default()));
        let failures = [CallError::Refused("no".into()), CallError::PeerGone("perhaps".into())];
        for (thread, failure) in threads.iter().zip(&failures) {
            let tell = tells.begin(Some(thread.clone()));
            tells.end(tell, Some(failure));
        }
        for (thread, failure) in threads.into_iter().zip(failures).rev() {
            tells.flush(()).expect("room");
            assert_eq!(tells.complete(|()| false).remove(0).1.deliver(Some(thread)), Err(failure));
        }
    }
}
