//! Batches the renewals of a [large cluster](Crowd) on one voter, because each log entry is sent to all members.
//!
//! ```text
//!   holder -- Renew(time, ids) --> voter: waits for more, and proposes all ids together
//!          <-- Renewed(time, ids) --
//! ```
//!
//! The voter proposes the entry after the holder has sent its request. So the holder may count the lease's validity
//! from the time of that request, as it would from a proposal of its own. Both messages may be lost. The holder then
//! proposes the renewal itself.

use super::lease_signal::{ATTEMPT_TIMEOUT, Host, LeaseSignal, Proposed, propose, renewed_ids};
use super::lease_table::{LEASES_MAX, LeaseCommand};
use crate::base::codec::put_head;
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{Context, Crowd, Lane, To};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The voter waits for more requests for the shortest time to live divided by this, and at most for `WAIT_MAX`.
const WAIT_PART: u32 = 20;
const WAIT_MAX: Duration = Duration::from_millis(250);
/// The holder waits for the answer for the shortest time to live divided by this.
const PATIENCE_PART: u32 = 8;
/// Shorter leases are renewed directly, because they have no time to spare for a lost request.
const TTL_MIN: Duration = Duration::from_secs(3);
/// The holder skips a silent voter for this time.
const SKIP_TIME: Duration = Duration::from_secs(60);

/// The body of the map's messages. `asked_at` is a time of the holder, and names the request.
#[derive(Serialize, Deserialize)]
pub(super) enum RelayMessage {
    Renew { asked_at: u64, wait_ms: u32, ids: Vec<u64> },
    Renewed { asked_at: u64, ids: Vec<u64> },
}

fn send(to: Incarnation, message: &RelayMessage, cx: &mut Context<'_, impl Host>) {
    let mut body = Vec::new();
    put_head(&mut body, message);
    cx.send_with(To::Incarnation(to), Lane::Probe, &(), &body);
}

/// The holder's side.
#[derive(Default)]
pub(super) struct RelayClient {
    crowd: Crowd,
    open: Option<OpenRequest>,
    /// The voters that have not answered, and until when they are skipped.
    skipped: BTreeMap<NodeId, Time>,
}

struct OpenRequest {
    voter: NodeId,
    asked_at: Time,
    until: Time,
}

impl RelayClient {
    pub(super) fn set_crowd(&mut self, crowd: &Crowd) {
        self.crowd.clone_from(crowd);
    }

    /// Asks a voter to renew `ids`, or keeps waiting for it. Returns false if the caller must propose them itself.
    pub(super) fn relays(&mut self, ids: &[u64], shortest_ttl: Duration, cx: &mut Context<'_, impl Host>) -> bool {
        let now = cx.now();
        if let Some(late) = self.open.take_if(|open| open.until <= now) {
            self.skipped.insert(late.voter, now + SKIP_TIME);
            return false;
        }
        if self.open.is_some() {
            return true;
        }
        if shortest_ttl < TTL_MIN {
            return false;
        }
        self.skipped.retain(|_, until| now < *until);
        // All holders choose the same voter, so that they share its entries. That voter renews by itself.
        let before_me = self.crowd.voters().iter().take_while(|voter| **voter != cx.me().node);
        let usable = before_me.filter(|voter| !self.skipped.contains_key(voter));
        let Some(voter) = usable.filter_map(|it| cx.members().get(*it)).find(|it| it.connected) else { return false };
        let wait_ms = (shortest_ttl / WAIT_PART).min(WAIT_MAX).as_millis() as u32;
        send(voter.incarnation, &RelayMessage::Renew { asked_at: now.0, wait_ms, ids: ids.to_vec() }, cx);
        let until = now + (shortest_ttl / PATIENCE_PART).min(ATTEMPT_TIMEOUT / 2);
        self.open = Some(OpenRequest { voter: voter.incarnation.node, asked_at: now, until });
        true
    }

    /// Ends the open request if an answer names it, and returns its time.
    pub(super) fn answered(&mut self, asked_at: u64) -> Option<Time> {
        self.open.take_if(|open| open.asked_at.0 == asked_at).map(|open| open.asked_at)
    }
}

/// The request of each holder: its time, and its ids.
type Requests = BTreeMap<Incarnation, (u64, Vec<u64>)>;

/// The voter's side.
#[derive(Default)]
pub(super) struct RelayServer {
    waiting: Requests,
    waiting_ids: usize,
    due: Option<Time>,
    proposed: Requests,
}

impl RelayServer {
    pub(super) fn is_idle(&self) -> bool {
        self.due.is_none()
    }

    pub(super) fn take(&mut self, holder: Incarnation, asked_at: u64, ids: Vec<u64>, due: Time) {
        if !ids.is_empty() && self.waiting_ids + ids.len() <= LEASES_MAX {
            self.waiting_ids += ids.len();
            self.waiting.insert(holder, (asked_at, ids));
            self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_, impl Host>) {
        let now = cx.now();
        if self.proposed.is_empty() && self.due.take_if(|due| *due <= now).is_some() {
            (self.proposed, self.waiting_ids) = (std::mem::take(&mut self.waiting), 0);
            let ids = self.proposed.values().flat_map(|(_, ids)| ids).copied().collect();
            propose(&LeaseCommand::Renew(ids), now + ATTEMPT_TIMEOUT, LeaseSignal::Relayed, cx);
        }
    }

    /// Answers the holders of the last proposal. After an error they get no answer, time out, and propose their
    /// renewals themselves.
    pub(super) fn committed(&mut self, outcome: Proposed, cx: &mut Context<'_, impl Host>) {
        let requests = std::mem::take(&mut self.proposed);
        let Some(renewed) = renewed_ids(outcome).map(BTreeSet::from_iter) else { return };
        for (holder, (asked_at, mut ids)) in requests {
            ids.retain(|id| renewed.contains(id));
            send(holder, &RelayMessage::Renewed { asked_at, ids }, cx);
        }
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(map_lease_relay: RelayMessage);
