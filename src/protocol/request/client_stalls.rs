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
/// The running time in which the node reads what has waited in one socket, once it has begun with that.
const BACKLOG_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct ClientStalls {
    /// For each connected client, the last stall during its connection.
    clients: BTreeMap<Incarnation, Option<Stall>>,
    stalls: Stalls,
    /// The time for which the node has run, without the time by which its looks were late.
    running_time: Duration,
    /// Until this running time, the node counts as waking. A further stall then continues the last one.
    wakes_until: Duration,
}

#[derive(Clone, Copy)]
struct Stall {
    began: Time,
    /// Of the longest stall whose requests may be unread.
    length: Duration,
    /// The running time at which these are read. A node that wakes slowly can read the first one at any time.
    is_read_at: Option<Duration>,
}

impl Stall {
    fn may_have_requests(&self, running_time: Duration) -> bool {
        self.is_read_at.is_none_or(|at| running_time < at)
    }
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
        let is_waking: bool = self.running_time < self.wakes_until;
        self.running_time += now.since(self.stalls.looked_at()).min(LOOK_EVERY);
        let Some(before) = self.stalls.look(now) else { return };
        for stall in self.clients.values_mut() {
            let began: Time = stall.filter(|_| is_waking).map_or(before, |earlier| earlier.began);
            let unread: Option<Stall> = stall.filter(|earlier| earlier.may_have_requests(self.running_time));
            let length: Duration = now.since(began).max(unread.map_or(Duration::ZERO, |earlier| earlier.length));
            *stall = Some(Stall { began, length, is_read_at: None });
        }
        self.wakes_until = self.running_time + BACKLOG_TIME;
    }

    /// Returns when [`Self::look`] must be called again.
    pub(super) fn next_look(&self) -> Option<Time> {
        (!self.clients.is_empty()).then(|| self.stalls.looked_at() + LOOK_EVERY)
    }

    /// Returns the time for which a client's request may have waited. Returns `None` for members, and if it cannot have met a
    /// stall.
    pub(super) fn waited(&mut self, from: Incarnation, now: Time) -> Option<Duration> {
        self.look(now);
        let stall: &mut Stall = self.clients.get_mut(&from)?.as_mut()?;
        stall.is_read_at.get_or_insert(self.running_time + BACKLOG_TIME);
        // Later, the request is probably new. Then the time since the stall would refuse an idle client for no reason.
        let waking: Duration =
            if self.running_time < self.wakes_until { now.since(stall.began) } else { Duration::ZERO };
        stall.may_have_requests(self.running_time).then_some(stall.length.max(waking))
    }
}
