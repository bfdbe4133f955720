//! The facts that nodes exchange. Messages contain ages instead of times, because the clocks of nodes differ.

use super::gauges::{GAUGES_MAX, Gauges};
use super::values::{CollectionOverview, MachineUsage, RepairProgress, TaskCounts, values};
use crate::base::id::{Incarnation, NodeId};
use crate::component::Proof;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a part of a file: the incarnation and the number of the push, and the number of the part.
pub type PartKey = (Incarnation, u64, u16);
/// The intact parts of one node, each with the time of its last check.
pub type Inventory = Vec<(PartKey, Option<u64>)>;

values! {
    /// The description of a node by itself.
    pub struct NodeReport {
        pub name: String,
        pub incarnation: u64,
        pub up_for_ms: u64,
        /// Time since the last change of the set of peers whose messages arrive.
        pub steady_ms: u64,
        pub is_configured_voter: bool,
        pub configured_voters: u16,
        pub has_won_election: bool,
        pub contacts: BTreeMap<NodeId, Contact>,
        pub machine: MachineUsage,
        pub disk_is_low: bool,
        pub disk_full_in_ms: Option<u64>,
        /// The log index that the node had applied at least a second ago. Healthy replicas have reached this index.
        pub settled_index: u64,
        pub services: ServiceFacts,
        /// Sent in the body of the message, like all skipped fields of this struct, because older versions could not
        /// decode the struct with more fields.
        #[serde(skip)]
        pub shortage: Option<Shortage>,
        /// Travels in the body, too.
        #[serde(skip)]
        pub certificate_warning: Option<String>,
        /// Follows in the body.
        #[serde(skip)]
        pub gauges: Vec<super::gauges::Gauges>,
        /// Follows in the body.
        #[serde(skip)]
        pub peer_limit_warning: Option<String>,
        /// The health reports of the node's services, sent in the body. `None` if the body cannot be decoded.
        #[serde(skip)]
        pub proofs: Option<Vec<Proof>>,
        #[serde(skip)]
        pub links: LinkFacts,
        #[serde(skip)]
        pub zone: Option<String>,
    }

    /// What the handshakes of a node have shown.
    pub struct LinkFacts {
        /// The last refusal for each address.
        pub refusals: Vec<String>,
        /// Why a connected voter would be refused after a restart of this node.
        pub moved_voter: Option<String>,
        /// Why the node does not follow the file of its secret.
        pub secret_warning: Option<String>,
        pub has_two_secrets: bool,
    }

    /// A node's view of one peer.
    pub struct Contact {
        pub name: String,
        pub is_configured_voter: bool,
        pub is_heard: bool,
        /// The messages stopped while the connection was open. A process that ends closes its connections.
        pub fell_silent: bool,
        pub silent_ms: u64,
        pub round_trip_ms: Option<f64>,
    }

    /// The answers of a node's services.
    pub struct ServiceFacts {
        /// Number of services that have not answered.
        pub missing: usize,
        pub log: Option<LogFacts>,
        pub ring: Option<RingFacts>,
        pub tasks: Option<TaskCounts>,
        /// Each collection with the index of its last change. Only the local node needs the list.
        #[serde(skip)]
        pub collections: Option<Vec<(CollectionOverview, u64)>>,
        /// Why the replica does not work with some peers. In the body, because older versions decode this struct.
        #[serde(skip)]
        pub conflicts: Vec<String>,
        /// Why the replica may lack old writes. In the body.
        #[serde(skip)]
        pub doubt: Option<String>,
        /// How far the node's wall clock is off. In the body.
        #[serde(skip)]
        pub wrong_clock: Option<String>,
        /// Why writes wait for a higher cluster level. Not sent.
        #[serde(skip)]
        pub writes_wait: Option<String>,
        /// Why files pause. Not sent.
        #[serde(skip)]
        pub ring_pause: Option<String>,
        /// The faults of the ring's disk, its refusals, and the space of uploads and undo. They travel with the other gauges.
        #[serde(skip)]
        pub ring_gauges: Vec<super::gauges::Gauges>,
        /// Not sent either.
        #[serde(skip)]
        pub budget: BudgetUse,
        /// The names that the replica remembers, also of members that are down. Not sent either.
        #[serde(skip)]
        pub names: BTreeMap<NodeId, String>,
    }

    /// How much of their memory budget the documents use.
    pub struct BudgetUse {
        pub bytes: u64,
        pub bytes_max: u64,
    }

    /// The state of a replica.
    pub struct LogFacts {
        pub replica: u64,
        pub leader: Option<NodeId>,
        pub term: u64,
        pub applied: u64,
        /// The voters with their replicas. A node that has lost its disk has a new replica, without a vote.
        pub voters: Vec<(NodeId, u64)>,
        pub disabled: Option<String>,
        /// The members without a vote. Not sent.
        #[serde(skip)]
        pub learners: Vec<NodeId>,
    }

    /// The state of a ring member.
    pub struct RingFacts {
        pub members: BTreeSet<NodeId>,
        pub repair: Option<RepairProgress>,
    }
}

impl NodeReport {
    /// Encodes the fields that older versions lack. Each version reads as many as it knows.
    pub(super) fn body(&self) -> Vec<u8> {
        let ServiceFacts { wrong_clock, conflicts, doubt, .. } = &self.services;
        let of_level_2 = (self.shortage, &self.certificate_warning, &self.gauges, &self.peer_limit_warning);
        let of_level_3 = (wrong_clock, conflicts.first(), doubt, &self.proofs, &self.links, &self.zone);
        postcard::to_vec(&(of_level_2, of_level_3)).unwrap_or_default()
    }

    pub(super) fn read_body(&mut self, mut rest: &[u8]) {
        let (gauges, conflict): (Vec<Gauges>, Option<String>);
        ((self.shortage, self.certificate_warning), rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        (gauges, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        (self.peer_limit_warning, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        (self.services.wrong_clock, conflict, self.services.doubt, self.proofs, self.links, self.zone) =
            postcard::from_bytes(rest).unwrap_or_default();
        self.gauges = gauges.iter().take(GAUGES_MAX).map(Gauges::limited).collect();
        self.services.conflicts = Vec::from_iter(conflict);
    }
}

/// A resource that runs out, although the free space of the disk may not show it.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Shortage {
    /// The disk takes no more data, for lack of space, inodes or quota.
    DiskFull,
    Inodes {
        free: u64,
        all: u64,
    },
    Descriptors {
        open: u64,
        limit: u64,
    },
}

/// The answer of one local service.
pub enum Fact {
    Log(LogFacts),
    /// Numbers of writes since the last answer, by their duration in microseconds.
    WriteTimes(BTreeMap<u64, u64>),
    Rules {
        conflicts: Vec<String>,
        doubt: Option<String>,
        wrong_clock: Option<String>,
        writes_wait: Option<String>,
    },
    /// With the reason why files pause, and the ring's gauges.
    Ring(RingFacts, Option<String>, Vec<super::gauges::Gauges>),
    Tasks(TaskCounts),
    Collections(Vec<(CollectionOverview, u64)>, BudgetUse),
    Names(BTreeMap<NodeId, String>),
}

/// The way to a node. A third node forwards messages if the direct link fails.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Route {
    pub node: NodeId,
    pub through: Option<NodeId>,
}

impl Route {
    pub fn direct(node: NodeId) -> Self {
        Route { node, through: None }
    }
}

/// The parts of some pushes.
pub struct InventoryPage {
    pub parts: Inventory,
    /// The push after which the next page begins, unless this page is the last.
    pub next: Option<(Incarnation, u64)>,
}

/// Identifies the receiver of an inventory.
#[derive(Copy, Clone)]
pub struct InventoryRequest {
    pub(super) asker: Route,
    pub(super) census: u64,
}

/// A message with its first sender and its last receiver.
#[derive(Serialize, Deserialize)]
pub struct Message {
    pub from: NodeId,
    pub to: NodeId,
    pub content: Content,
}

#[derive(Serialize, Deserialize)]
pub enum Content {
    Ping(crate::base::time::Time),
    Pong(crate::base::time::Time),
    AskReport { round: u64 },
    Report { round: u64, report: Box<NodeReport> },
    AskInventory { census: u64 },
    Inventory { census: u64, parts: Inventory, more: bool },
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(overview: Message);
