//! Counts the load of a process's servers, and what they have refused for it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long the server counts as overloaded after a refusal. Also the minimum time between two warnings in the log.
const SHOWN_FOR: Duration = Duration::from_secs(60);

/// The gauges and counters of the load. Several ports may share one meter.
#[derive(Default, Debug)]
pub struct LoadMeter {
    counts: [AtomicU64; 5],
    /// The times of the last refusal, and of the last line in the log.
    overload: Mutex<Option<(Instant, Instant)>>,
}

/// What a [`LoadMeter`] counts.
#[derive(Clone, Copy)]
pub(crate) enum Load {
    /// Open connections, with those of watches.
    Connections,
    Watches,
    /// Requests that wait for their turn.
    Waiting,
    /// All requests so far that were refused for lack of room.
    Refused,
    /// All connections so far that had to make room for others.
    Displaced,
}

/// Adds one to a gauge for as long as it lives.
pub(super) struct Counted(Arc<LoadMeter>, Load);

impl LoadMeter {
    pub(crate) fn get(&self, load: Load) -> u64 {
        self.counts[load as usize].load(Relaxed)
    }

    /// Returns whether anything was refused or displaced within the last minute.
    pub(crate) fn is_overloaded(&self) -> bool {
        let overload = self.overload.lock().unwrap_or_else(PoisonError::into_inner);
        overload.is_some_and(|(last, _)| last.elapsed() < SHOWN_FOR)
    }

    pub(super) fn count(self: &Arc<Self>, load: Load) -> Counted {
        self.counts[load as usize].fetch_add(1, Relaxed);
        Counted(self.clone(), load)
    }

    /// Counts one [`Load::Refused`] or [`Load::Displaced`].
    pub(crate) fn record(&self, load: Load) {
        self.counts[load as usize].fetch_add(1, Relaxed);
        let (mut overload, now) = (self.overload.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let logged = overload.map(|(_, logged)| logged).filter(|logged| now - *logged < SHOWN_FOR);
        *overload = Some((now, logged.unwrap_or(now)));
        drop(overload);
        if logged.is_none() {
            let [open, refused, displaced] = [Load::Connections, Load::Refused, Load::Displaced].map(|it| self.get(it));
            log::warn!(
                target: "nodewright::http",
                "overloaded, with {open} connections open. Since the start, requests refused: {refused}, connections closed \
                 for others: {displaced}. Spread the clients over more servers, or raise the limits"
            );
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.counts[self.1 as usize].fetch_sub(1, Relaxed);
    }
}
