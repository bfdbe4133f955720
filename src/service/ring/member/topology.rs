//! The ring's order, its members and their states.
//!
//! The order is stored in one versioned map entry, `ring/topology`: the membership record. A starting node inserts
//! itself at the position of its address, or keeps the position that `NODE NEXT` gave it. This moves no data, because
//! each file stores its own placement. Node states are a local view, based on the failure detector and on the results
//! of this node's requests.

use super::component::{Cx, RingMember};
use super::metadata_client::{MetadataCaller, MetadataReply};
use crate::component::Members;
use crate::id::{Incarnation, NodeId};
use crate::protocol::replicated_map::{Condition, Transaction};
use crate::service::ring::manifest::{FileManifest, whole};
use crate::service::ring::netmap::{Netmap, NodeStatus, place_of};
use crate::time::Time;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The map key of the membership record.
pub(super) const TOPOLOGY: &[u8] = b"ring/topology";
/// A node that is suspected for this time is reported as `Dead`.
const DEAD_AFTER: Duration = Duration::from_secs(3);
/// How long a node that did not answer is reported as `Suspect`.
const DOUBT_LASTS: Duration = Duration::from_secs(2);
/// How long a node with a full disk is reported as `Full`.
const FULL_LASTS: Duration = Duration::from_secs(30);
/// Interval between this node's attempts to add itself to the record.
const ENTER_EVERY: Duration = Duration::from_millis(500);

/// A node of the ring.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct RingNode {
    pub(super) node: NodeId,
    pub(super) address: String,
    /// The node has left by drain or forget, and no longer counts as a replica node.
    pub(super) left: bool,
}

/// The membership record that is stored in the map.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct RingMembership {
    /// All current and former members, in ring order.
    pub(super) members: Vec<RingNode>,
}

/// This node's latest copy of the membership record.
#[derive(Default)]
pub(super) struct Topology {
    record: RingMembership,
    /// The record's version in the map; 0 until the record exists.
    version: u64,
    /// Whether the record, or its absence, was read from the map.
    known: bool,
    /// The map has a newer record that this program cannot decode.
    unreadable: bool,
    entering: bool,
    enter_at: Time,
    /// Clients that wait for a change of the record: see [`commands`](super::commands).
    pub(super) changing: Vec<super::ClientId>,
}

/// This node's view of the other nodes' states.
#[derive(Default)]
pub(super) struct NodeHealth {
    suspected: BTreeMap<NodeId, Time>,
    doubted: BTreeMap<NodeId, Time>,
    full: BTreeMap<NodeId, Time>,
}

impl NodeHealth {
    /// Forgets the suspicion of a node that has a new incarnation.
    pub(super) fn restarted(&mut self, node: NodeId) {
        self.suspected.remove(&node);
    }

    pub(super) fn suspicion(&mut self, incarnation: Incarnation, suspected: bool, now: Time) {
        if suspected {
            self.suspected.entry(incarnation.node).or_insert(now);
        } else {
            self.suspected.remove(&incarnation.node);
            self.doubted.remove(&incarnation.node);
        }
    }

    /// Records that `node` did not answer a request.
    pub(super) fn doubt(&mut self, node: NodeId, now: Time) {
        self.doubted.insert(node, now);
    }

    pub(super) fn full(&mut self, node: NodeId, now: Time) {
        self.full.insert(node, now);
    }

    pub(super) fn status(&self, node: NodeId, me: NodeId, now: Time, members: &Members) -> NodeStatus {
        let since = |times: &BTreeMap<NodeId, Time>| times.get(&node).map(|at| now.since(*at));
        let full = since(&self.full).is_some_and(|age| age < FULL_LASTS);
        match since(&self.suspected) {
            _ if node == me => {}
            _ if members.get(node).is_none() => return NodeStatus::Dead,
            Some(age) if age >= DEAD_AFTER => return NodeStatus::Dead,
            Some(_) => return NodeStatus::Suspect,
            None if since(&self.doubted).is_some_and(|age| age < DOUBT_LASTS) => return NodeStatus::Suspect,
            None => {}
        }
        if full { NodeStatus::Full } else { NodeStatus::Alive }
    }

    /// Returns whether new files may be placed on `node`.
    pub(super) fn takes(&self, node: NodeId, me: NodeId, now: Time, members: &Members) -> bool {
        self.status(node, me, now, members) == NodeStatus::Alive
    }
}

impl Topology {
    /// The nodes of the ring, in order.
    pub(super) fn ring(&self) -> Vec<NodeId> {
        self.present().map(|member| member.node).collect()
    }

    /// Returns the number of current and former members.
    pub(super) fn len(&self) -> usize {
        self.record.members.len()
    }

    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        self.present().map(|member| member.node).collect()
    }

    pub(super) fn present(&self) -> impl Iterator<Item = &RingNode> + Clone {
        self.record.members.iter().filter(|member| !member.left)
    }

    /// The nodes that have left.
    pub(super) fn former(&self) -> impl Iterator<Item = &RingNode> + Clone {
        self.record.members.iter().filter(|member| member.left)
    }

    /// Returns the node's name in netmaps: its port, or its full address if several members use that port.
    pub(super) fn port(&self, node: NodeId) -> String {
        let Some(member) = self.record.members.iter().find(|member| member.node == node) else {
            return node.to_string();
        };
        let port = port_of(&member.address);
        let twice = self.present().filter(|other| port_of(&other.address) == port).count() > 1;
        if twice { member.address.clone() } else { port.to_owned() }
    }

    /// Returns the member with this address or port.
    pub(super) fn named(&self, text: &str) -> Option<NodeId> {
        named(text, self.present())
    }

    /// Returns why `text` names no node of the ring.
    pub(super) fn unnamed(&self, text: &str) -> String {
        let fitting: Vec<&str> =
            self.present().map(|it| it.address.as_str()).filter(|it| port_of(it) == text).collect();
        match fitting.len() {
            0 => format!("no node of the ring is at {text}"),
            _ => format!("{text} fits {} (nothing was changed): write HOST:PORT", fitting.join(" and ")),
        }
    }

    /// Returns the node with this address or port that has left the ring.
    pub(super) fn left(&self, text: &str) -> Option<NodeId> {
        named(text, self.former()).filter(|_| self.present().all(|member| port_of(&member.address) != text))
    }

    /// Returns the address of the node's successor in the ring.
    pub(super) fn next(&self, node: NodeId) -> Option<&str> {
        let ring: Vec<&RingNode> = self.present().collect();
        let at = ring.iter().position(|member| member.node == node)?;
        let next = ring[(at + 1) % ring.len()];
        (next.node != node).then_some(next.address.as_str())
    }

    pub(super) fn text(&self) -> String {
        let members: Vec<String> = self.present().map(|member| member.address.clone()).collect();
        format!("{} (version {})", members.join(" "), self.version)
    }

    pub(super) fn is_unreadable(&self) -> bool {
        self.unreadable
    }

    /// The record's version in the map; 0 before there is one.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Adds a condition to `transaction`: the membership record must still have the version that this node knows.
    pub(super) fn unchanged(&self, transaction: Transaction) -> Transaction {
        let key = Bytes::from_static(TOPOLOGY);
        transaction.when(match self.version {
            0 => Condition::Absent(key),
            version => Condition::Version(key, version),
        })
    }

    /// Returns a transaction that applies `change` to the record.
    pub(super) fn change(&self, change: impl FnOnce(&mut RingMembership)) -> Transaction {
        let mut record = self.record.clone();
        change(&mut record);
        // Encoding plain values into memory cannot fail.
        self.unchanged(Transaction::default()).put(TOPOLOGY, postcard::to_stdvec(&record).unwrap_or_default())
    }

    /// Updates the record from the map's entry. Returns whether the members changed.
    pub(super) fn seen(&mut self, value: Option<&Bytes>, version: u64) -> bool {
        if self.known && version <= self.version {
            return false;
        }
        let before = self.members();
        self.known = true;
        let read = value.map(|value| whole(value));
        self.unreadable = read.as_ref().map_or(self.unreadable, Result::is_err);
        if let Some(Ok(record)) = read {
            self.record = record;
            self.version = version;
        }
        before != self.members()
    }
}

/// Returns the member with this address or id, or else the only member with this port.
fn named<'a>(text: &str, members: impl Iterator<Item = &'a RingNode> + Clone) -> Option<NodeId> {
    let whole = members.clone().find(|member| member.address == text || member.node.to_string() == text);
    let mut by_port = members.filter(|member| port_of(&member.address) == text);
    whole.or_else(|| by_port.next().filter(|_| by_port.next().is_none())).map(|member| member.node)
}

fn port_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(_, port)| port)
}

impl RingMember {
    /// Returns the address at which clients reach this node.
    pub(super) fn own_address(&self) -> String {
        self.config.address.get().cloned().unwrap_or_else(|| self.name.to_string())
    }

    /// Returns the nodes that may store parts of the file.
    pub(super) fn holding(&self, manifest: &FileManifest) -> BTreeSet<NodeId> {
        if self.topology.version == 0 {
            return manifest.placement.iter().copied().collect();
        }
        self.topology.members()
    }

    pub(super) fn netmap(&self, cx: Cx<'_, '_>) -> Netmap {
        let (me, now) = (cx.me().node, cx.now());
        let state = |node| self.health.status(node, me, now, cx.members());
        let ring = self.topology.ring();
        Netmap(ring.into_iter().map(|node| (self.topology.port(node), state(node))).collect())
    }

    /// Adds this node to the record if its entry is missing or outdated. Otherwise follows the [roster](super::roster).
    pub(super) fn topology_tick(&mut self, cx: Cx<'_, '_>) {
        let (me, address) = (cx.me().node, self.own_address());
        let topology = &mut self.topology;
        if !topology.known || topology.unreadable || topology.entering || cx.now() < topology.enter_at {
            return;
        }
        let own = topology.record.members.iter().find(|member| member.node == me);
        let is_current = |own: &RingNode| match own.left {
            true => !self.roster.precedes_join(topology.version),
            false => own.address == address,
        };
        let has_left = |node| topology.record.members.iter().find(|it| it.node == node).map(|it| it.left);
        let change = if !own.is_some_and(is_current) {
            topology.change(|record| {
                record.members.retain(|member| member.node != me);
                let behind = |member: &RingNode| place_of(&member.address) > place_of(&address);
                let at = record.members.iter().position(behind).unwrap_or(record.members.len());
                record.members.insert(at, RingNode { node: me, address: address.clone(), left: false });
            })
        } else if let Some((node, left)) = self.roster.next(self.expiry.leads, has_left) {
            topology
                .change(|record| record.members.iter_mut().filter(|it| it.node == node).for_each(|it| it.left = left))
        } else {
            return;
        };
        topology.entering = true;
        topology.enter_at = cx.now() + ENTER_EVERY;
        self.transact(MetadataCaller::Topology, change, cx);
    }

    /// Ends an attempt to enter the record. The reply is ignored, because the watch delivers the current record.
    pub(super) fn topology_told(&mut self, _: MetadataReply, _: Cx<'_, '_>) {
        self.topology.entering = false;
    }

    /// A planted bug: who holds what is computed from today's ring.
    #[cfg(feature = "lab")]
    pub(super) fn planted_slots(&self, manifest: &mut FileManifest) {
        if planted!(self.config.mutant, TodaysRing) {
            let ring = self.topology.ring();
            if ring.len() >= manifest.placement.len() {
                let parts = manifest.placement.len();
                manifest.placement = ring.into_iter().take(parts).collect();
            }
        }
    }
}

#[cfg(test)]
crate::codec::pinned::pinned!(ring_topology: RingMembership);
