//! Requests that wait for an answer, in the order of their deadlines.

use super::OutgoingRequest;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{Lane, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A request that waits for its reply.
pub(super) struct PendingRequest {
    pub(super) to: Incarnation,
    pub(super) name: Arc<str>,
    pub(super) reply: Reply<OutgoingRequest>,
    pub(super) timeout: Duration,
}

/// All pending requests. Ids are unique within an incarnation, so a late reply cannot match another request.
#[derive(Default)]
pub(super) struct PendingRequests {
    pending: BTreeMap<u64, PendingRequest>,
    deadlines: BTreeSet<(Time, u64)>,
    last_id: u64,
    /// For each handler of a peer, the id of the newest request on the bulk lane, until its reply. A request that has timed
    /// out may still be on the link.
    bulky: BTreeMap<(Incarnation, Kind), u64>,
}

impl PendingRequests {
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Adds a request and returns its id.
    pub(super) fn add(&mut self, pending: PendingRequest) -> u64 {
        self.last_id += 1;
        self.deadlines.insert((pending.reply.deadline(), self.last_id));
        self.pending.insert(self.last_id, pending);
        self.last_id
    }

    /// Returns the lane for the request `id`. It must not overtake an earlier request to the same handler.
    pub(super) fn lane(&mut self, id: u64, handler: (Incarnation, Kind), wanted: Lane) -> Lane {
        if wanted == Lane::Bulk || self.bulky.contains_key(&handler) {
            self.bulky.insert(handler, id);
            return Lane::Bulk;
        }
        wanted
    }

    /// Removes the request `id` if it was sent to `from`.
    pub(super) fn take(&mut self, id: u64, from: Incarnation) -> Option<PendingRequest> {
        self.bulky.retain(|(peer, _), newest| (*peer, *newest) != (from, id));
        self.pending.get(&id).filter(|pending| pending.to == from)?;
        let pending = self.pending.remove(&id)?;
        self.deadlines.remove(&(pending.reply.deadline(), id));
        Some(pending)
    }

    /// Removes and returns the expired request with the earliest deadline.
    pub(super) fn take_overdue(&mut self, now: Time) -> Option<PendingRequest> {
        let (deadline, id) = *self.deadlines.first()?;
        if deadline > now {
            return None;
        }
        self.deadlines.pop_first();
        self.pending.remove(&id)
    }

    /// Removes all requests to `incarnation` and returns them, oldest first.
    pub(super) fn take_all(&mut self, incarnation: Incarnation) -> Vec<PendingRequest> {
        self.bulky.retain(|(peer, _), _| *peer != incarnation);
        let ids: Vec<u64> =
            self.pending.iter().filter(|(_, pending)| pending.to == incarnation).map(|(id, _)| *id).collect();
        ids.into_iter().filter_map(|id| self.take(id, incarnation)).collect()
    }

    /// The earliest deadline.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }
}
