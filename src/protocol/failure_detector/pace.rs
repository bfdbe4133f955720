//! The rate of heartbeats between two nodes.
//!
//! In a [large cluster](crate::component::Crowd), heartbeats between all pairs would be most of the idle traffic. So
//! two members without a vote agree on a slow rate, while the voters watch both at the full rate.
//!
//! At the slow rate, a node never suspects its peer. If a slow heartbeat is late, or a voter reports the peer as
//! silent, the node returns to the full rate, and the estimator then judges as usual. So a voter's report can cause
//! more heartbeats, but no suspicion.

use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::SLOW_HEARTBEAT;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Heartbeats can be lost, so a node keeps the full rate for this long after both sides have agreed on the slow rate,
/// and withholds its offer for this long after a doubt. A slow heartbeat may also be this late.
const GRACE: Duration = Duration::from_secs(1);

/// The body of a heartbeat. A note with default values is sent as an empty body. Earlier releases ignore the body, and
/// so keep the full pace.
#[derive(Serialize, Deserialize, Default, PartialEq)]
pub(super) struct Note {
    /// The sender offers the slow rate. It applies once both sides offer it.
    pub(super) offers: bool,
    /// The sender is a voter, and misses the heartbeats of these nodes.
    pub(super) missed: Vec<NodeId>,
}

/// The rate of the heartbeats that this node exchanges with one peer.
#[derive(Default)]
pub(super) struct Pace {
    offers: bool,
    peer_offers: bool,
    slow_since: Option<Time>,
    doubted_until: Time,
    sent_at: Time,
}

impl Pace {
    pub(super) fn is_slow(&self) -> bool {
        self.slow_since.is_some()
    }

    pub(super) fn offers(&self) -> bool {
        self.offers
    }

    pub(super) fn heard(&mut self, note: &Note) {
        self.peer_offers = note.offers;
    }

    /// Withdraws this node's offer of the slow rate for `GRACE`, because the peer may have failed.
    pub(super) fn doubt(&mut self, now: Time) {
        self.doubted_until = now + GRACE;
    }

    /// Decides the pace. Returns whether a slow pace has ended.
    pub(super) fn review(&mut self, may_be_slow: bool, silence: Duration, now: Time) -> bool {
        let was_slow = self.is_slow();
        if was_slow && silence > SLOW_HEARTBEAT + GRACE {
            self.doubt(now);
        }
        self.offers = may_be_slow && now >= self.doubted_until;
        // Forget the peer's offer when this node withdraws its own. Only a running peer can offer again, so the full
        // rate lasts until the estimator suspects a dead one.
        self.peer_offers &= self.offers;
        self.slow_since = self.peer_offers.then(|| self.slow_since.unwrap_or(now));
        was_slow && !self.is_slow()
    }

    /// Returns whether a heartbeat is due, and counts it as sent.
    pub(super) fn beats(&mut self, now: Time) -> bool {
        let rests = self.slow_since.is_some_and(|since| now.since(since) > GRACE);
        let is_due = !rests || now.since(self.sent_at) >= SLOW_HEARTBEAT;
        if is_due {
            self.sent_at = now;
        }
        is_due
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(heartbeat_note: Note);
