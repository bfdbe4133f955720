//! Notices that the node has stood still while a client was connected, as in a paused container.
//!
//! A request waits in its socket meanwhile, and the client may give up. A late write could then undo the client's newer
//! writes. So the waiting time counts towards the request's timeout.

use crate::id::Incarnation;
use crate::stalls::Stalls;
use crate::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest time between two calls of [`ClientStalls::look`] while the node runs.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// For this time after a stall, the node may still be reading requests that have waited through it.
const BACKLOG_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct ClientStalls {
    /// For each connected client, the start of the last stall during its connection.
    clients: BTreeMap<Incarnation, Option<Time>>,
    stalls: Stalls,
    /// The running time for which the node may still be reading requests that have waited through a stall.
    backlog_left: Duration,
}

impl ClientStalls {
    /// Adds a client. Its handshake proves that it has sent no request before an earlier stall.
    pub(super) fn add(&mut self, client: Incarnation, now: Time) {
        self.look(now);
        self.clients.insert(client, None);
    }

    pub(super) fn remove(&mut self, client: Incarnation) {
        self.clients.remove(&client);
    }

    /// Notes that the node runs.
    pub(super) fn look(&mut self, now: Time) {
        // The node may not have read all requests between two stalls.
        let has_backlog: bool = !self.backlog_left.is_zero();
        // A node that wakes slowly has not run in the time by which a look is late.
        let running_time: Duration = now.since(self.stalls.looked_at()).min(LOOK_EVERY);
        self.backlog_left = self.backlog_left.saturating_sub(running_time);
        if let Some(before) = self.stalls.look(now) {
            for began in self.clients.values_mut() {
                *began = Some(began.filter(|_| has_backlog).unwrap_or(before));
            }
            self.backlog_left = BACKLOG_TIME;
        }
    }

    /// Returns when [`Self::look`] must be called again.
    pub(super) fn next_look(&self) -> Option<Time> {
        (!self.clients.is_empty()).then(|| self.stalls.looked_at() + LOOK_EVERY)
    }

    /// Returns the longest possible waiting time of a client's request. Returns `None` for members, and without a recent
    /// stall.
    pub(super) fn waited(&mut self, from: Incarnation, now: Time) -> Option<Duration> {
        self.look(now);
        let began: Time = (*self.clients.get(&from)?)?;
        (!self.backlog_left.is_zero()).then(|| now.since(began))
    }
}
