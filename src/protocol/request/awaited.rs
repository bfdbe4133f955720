//! Requests that wait for their receiver to connect for the first time.

use super::{Addressee, PatientRequest};
use crate::base::id::NodeId;
use crate::component::{Members, PeerRole, Reply, StartInfo};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A request with its caller.
pub(super) type Waiting = (PatientRequest, Reply<PatientRequest>);

/// Where a request can go now.
pub(super) enum Whereabouts {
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

    pub(super) fn find(&self, to: &Addressee, members: &Members) -> Whereabouts {
        let me = self.me.iter().map(|(node, name)| (*node, name));
        let connected = members.with_clients().map(|peer| (peer.incarnation.node, &peer.name));
        let mut known = me.chain(connected).chain(self.met.iter().map(|(node, name)| (*node, name)));
        let found = known.find(|(node, name)| match to {
            Addressee::Id(wanted) => wanted == node,
            Addressee::Name(wanted) => wanted == *name,
        });
        match found {
            Some((node, _)) => Whereabouts::At(node),
            None if self.met.len() < self.expected => Whereabouts::Awaited,
            None => Whereabouts::Unknown,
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
