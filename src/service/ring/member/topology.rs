//! The ring's nodes: their order and states from the catalog, and whether they answer this node.

use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::Members;
use crate::service::ring::catalog::{NodeState, Overview, RingNode};
use crate::service::ring::netmap::NodeStatus;
use std::collections::BTreeMap;
use std::time::Duration;

/// A node that is suspected for this time is reported as `Dead`.
const DEAD_AFTER: Duration = Duration::from_secs(3);

/// How long a node that did not answer is reported as `Suspect`.
const UNRESPONSIVE_LASTS: Duration = Duration::from_secs(2);

/// How long a node with a full disk is reported as `Full`.
const FULL_LASTS: Duration = Duration::from_secs(30);

/// How long pushes prefer other nodes to one whose disk has failed or hung.
const FAILING_LASTS: Duration = Duration::from_secs(300);

/// The newest overview of the catalog, and this node's own observations of the other nodes.
#[derive(Default)]
pub(in crate::service::ring) struct Topology {
    overview: Overview,
    /// The index of the overview; 0 until it is known.
    applied: u64,
    suspected: BTreeMap<NodeId, Time>,
    unresponsive: BTreeMap<NodeId, Time>,
    full: BTreeMap<NodeId, Time>,
    failing: BTreeMap<NodeId, Time>,
}

impl Topology {
    pub(super) fn update(&mut self, overview: &Overview, applied: u64) {
        if applied > self.applied {
            (self.overview, self.applied) = (overview.clone(), applied);
        }
    }

    pub(in crate::service::ring) fn overview(&self) -> &Overview {
        &self.overview
    }

    pub(in crate::service::ring) fn applied(&self) -> u64 {
        self.applied
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&RingNode> {
        self.overview.nodes.iter().find(|it| it.node == node)
    }

    pub(super) fn state(&self, node: NodeId) -> NodeState {
        self.get(node).map_or(NodeState::Left, |it| it.state)
    }

    /// Returns whether the node has left the ring. Unlike `state`, this does not count a node as left merely because
    /// the overview is too old to list it.
    pub(super) fn has_left(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(|it| it.state == NodeState::Left)
    }

    /// Returns how many chunks the node holds.
    pub(super) fn chunks(&self, node: NodeId) -> u64 {
        self.overview.chunks.get(&node).map_or(0, |held| held.count)
    }

    /// The nodes that are neither draining nor have left, in the order of the ring.
    pub(super) fn present(&self) -> impl Iterator<Item = &RingNode> + Clone {
        self.overview.nodes.iter().filter(|it| matches!(it.state, NodeState::Member | NodeState::Away))
    }

    pub(super) fn former(&self) -> impl Iterator<Item = &RingNode> + Clone {
        self.overview.nodes.iter().filter(|it| matches!(it.state, NodeState::Draining | NodeState::Left))
    }

    pub(super) fn ring(&self) -> Vec<NodeId> {
        self.present().map(|it| it.node).collect()
    }

    /// Returns the node's name in netmaps: its port, or its full address if several members use that port.
    pub(super) fn port(&self, node: NodeId) -> String {
        let Some(member) = self.get(node) else { return node.to_string() };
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
        let fitting = Vec::from_iter(self.present().map(|it| it.address.as_str()).filter(|it| port_of(it) == text));
        match fitting.len() {
            0 => format!("no node of the ring is at {text}"),
            _ => format!("{text} fits {} (nothing was changed): write HOST:PORT", fitting.join(" and ")),
        }
    }

    /// Returns the node with this address or port that is draining or has left.
    pub(super) fn left(&self, text: &str) -> Option<NodeId> {
        named(text, self.former()).filter(|_| self.present().all(|member| port_of(&member.address) != text))
    }

    /// Returns the address of the node's successor in the ring.
    pub(super) fn next(&self, node: NodeId) -> Option<&str> {
        self.present().find(|it| it.node == node)?;
        let next = self.present().cycle().skip_while(|it| it.node != node).nth(1)?;
        (next.node != node).then_some(next.address.as_str())
    }

    // --- this node's own observations ---

    /// Records that the detector suspects the node since this time, or trusts it.
    pub(super) fn suspect(&mut self, node: NodeId, since: Option<Time>) {
        match since {
            // If the whole node is down or restarting, its disk was not the cause of the timeouts.
            Some(now) => _ = (self.suspected.entry(node).or_insert(now), self.failing.remove(&node)),
            None => _ = (self.suspected.remove(&node), self.unresponsive.remove(&node)),
        }
    }

    pub(super) fn is_suspected(&self, node: NodeId) -> bool {
        self.suspected.contains_key(&node)
    }

    /// Records that `node` did not answer a request.
    pub(super) fn mark_unresponsive(&mut self, node: NodeId, now: Time) {
        self.unresponsive.insert(node, now);
    }

    /// Records that `node` has refused a chunk because its disk is full.
    pub(super) fn mark_full(&mut self, node: NodeId, now: Time) {
        self.full.insert(node, now);
    }

    /// Records that `node` could not store a part, or was silent for a whole timeout although it runs.
    pub(super) fn mark_failing(&mut self, node: NodeId, now: Time) {
        if !self.is_suspected(node) {
            self.failing.insert(node, now);
        }
    }

    pub(super) fn is_failing(&self, node: NodeId, now: Time) -> bool {
        self.failing.get(&node).is_some_and(|at| now.since(*at) < FAILING_LASTS)
    }

    pub(super) fn status(&self, node: NodeId, me: NodeId, now: Time, members: &Members) -> NodeStatus {
        let since = |times: &BTreeMap<NodeId, Time>| times.get(&node).map(|at| now.since(*at));
        match since(&self.suspected) {
            _ if node == me => {}
            _ if members.get(node).is_none() => return NodeStatus::Dead,
            Some(age) if age >= DEAD_AFTER => return NodeStatus::Dead,
            Some(_) => return NodeStatus::Suspect,
            None if since(&self.unresponsive).is_some_and(|age| age < UNRESPONSIVE_LASTS) => {
                return NodeStatus::Suspect;
            }
            None => {}
        }
        if since(&self.full).is_some_and(|age| age < FULL_LASTS) { NodeStatus::Full } else { NodeStatus::Alive }
    }
}

/// Returns the member with this address or id, or else the only member with this port.
fn named<'a>(text: &str, members: impl Iterator<Item = &'a RingNode> + Clone) -> Option<NodeId> {
    let whole = members.clone().find(|member| member.address == text || member.node.to_string() == text);
    let mut by_port = members.filter(|member| port_of(&member.address) == text);
    whole.or_else(|| by_port.next().filter(|_| by_port.next().is_none())).map(|member| member.node)
}

fn port_of(address: &str) -> &str {
    crate::base::address::split(address).1.unwrap_or(address)
}
