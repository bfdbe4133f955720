//! Requests that wait: for their answer, in the order of their deadlines ([`PendingRequests`]), or for their receiver
//! to connect for the first time ([`AwaitedPeers`]).

use super::{Addressee, OutgoingRequest, PatientRequest};
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::base::time::Time;
use crate::component::{Lane, Members, PeerRole, Reply, StartInfo};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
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
    /// For each handler of a peer, the id of the newest request on the bulk lane. Later requests to that handler use
    /// the same lane, so that they cannot overtake it. The entry stays until the reply arrives, because a request that
    /// has timed out may still be on the link.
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

/// A request with its caller.
pub(super) type Waiting = (PatientRequest, Reply<PatientRequest>);

/// Where a request can go now.
pub(super) enum Destination {
    /// To the named node, connected or not.
    At(NodeId),
    /// Nowhere yet, but a configured voter has not connected, and may be the receiver.
    Awaited,
    /// Nowhere.
    Unknown,
}

/// The voters that this incarnation has met, and the requests that wait for the others.
#[derive(Default)]
pub(super) struct AwaitedPeers {
    me: Option<(NodeId, Arc<str>)>,
    /// Number of configured voters besides this node.
    expected: usize,
    /// At most `expected` voters.
    met: BTreeMap<NodeId, Arc<str>>,
    /// In the order of the calls. The component limits their number and their bytes.
    waiting: VecDeque<Waiting>,
    bytes: u64,
}

impl AwaitedPeers {
    pub(super) fn started(&mut self, start: &StartInfo) {
        self.me = Some((start.me.node, start.name.clone()));
        self.expected = start.voters.saturating_sub(usize::from(start.voter));
    }

    pub(super) fn meet(&mut self, node: NodeId, name: &Arc<str>, role: PeerRole) {
        if role == PeerRole::Voter && self.met.len() < self.expected {
            self.met.insert(node, name.clone());
        }
    }

    pub(super) fn find(&self, to: &Addressee, members: &Members) -> Destination {
        let me = self.me.iter().map(|(node, name)| (*node, name));
        let connected = members.with_clients().map(|peer| (peer.incarnation.node, &peer.name));
        let mut known = me.chain(connected).chain(self.met.iter().map(|(node, name)| (*node, name)));
        let found = known.find(|(node, name)| match to {
            Addressee::Id(wanted) => wanted == node,
            Addressee::Name(wanted) => wanted == *name,
        });
        match found {
            Some((node, _)) => Destination::At(node),
            None if self.met.len() < self.expected => Destination::Awaited,
            None => Destination::Unknown,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Bytes of the waiting bodies.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn add(&mut self, waiting: Waiting) {
        self.bytes += waiting.0.body.len() as u64;
        self.waiting.push_back(waiting);
    }

    /// Removes all requests and returns them, oldest first.
    pub(super) fn take_all(&mut self) -> VecDeque<Waiting> {
        self.bytes = 0;
        std::mem::take(&mut self.waiting)
    }
}
