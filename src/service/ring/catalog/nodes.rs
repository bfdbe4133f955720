//! The order and the states of the ring's nodes. No change here moves a chunk: each extent names its own holders.

use super::command::{NodeChange, Refusal};
use super::query::{NodeState, RingNode};
use crate::base::id::NodeId;
use crate::service::ring::netmap::place_of;
use serde::{Deserialize, Serialize};

/// Maximum number of present and former nodes.
const NODES_MAX: usize = 4096;
/// Maximum length of an address, in bytes.
const ADDRESS_BYTES_MAX: usize = 300;

/// All present and former nodes, in the order of the ring.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Nodes(Vec<RingNode>);

impl From<Vec<RingNode>> for Nodes {
    fn from(nodes: Vec<RingNode>) -> Self {
        Nodes(nodes)
    }
}

impl Nodes {
    pub(super) fn all(&self) -> &[RingNode] {
        &self.0
    }

    pub(super) fn has_left(&self, node: NodeId) -> bool {
        self.0.iter().any(|it| it.node == node && it.state == NodeState::Left)
    }

    /// Returns the position of a node that has not left.
    fn position(&self, node: NodeId) -> Result<usize, Refusal> {
        self.0.iter().position(|it| it.node == node && it.state != NodeState::Left).ok_or(Refusal::NoMember(node))
    }

    /// Checks that none of these nodes has left. Such a node must get no chunks, because its operator may switch it off
    /// at any time.
    pub(super) fn check_present(&self, mut nodes: impl Iterator<Item = NodeId>) -> Result<(), Refusal> {
        nodes.try_for_each(|node| self.position(node).map(drop))
    }

    /// Applies `change` to a node. `parts` is the number of parts that the node holds or receives.
    pub(super) fn change(&mut self, node: NodeId, change: NodeChange, parts: u64) -> Result<(), Refusal> {
        let has_left = self.has_left(node);
        let at = match (self.position(node), &change) {
            (_, NodeChange::Enter(address)) if address.len() > ADDRESS_BYTES_MAX => return Err(Refusal::Invalid),
            (Err(_), NodeChange::Enter(address)) => return self.add(node, address, has_left),
            (Err(_), NodeChange::Drain | NodeChange::Drained | NodeChange::Forget) if has_left => return Ok(()),
            (at, _) => at?,
        };
        let present = &mut self.0[at];
        match (change, present.state) {
            (NodeChange::Enter(address), _) => present.address = address,
            (NodeChange::Away, NodeState::Member) => present.state = NodeState::Away,
            (NodeChange::Back, NodeState::Away) | (NodeChange::Stay, NodeState::Draining) => {
                present.state = NodeState::Member
            }
            (NodeChange::Away | NodeChange::Back | NodeChange::Stay, _) => {}
            (NodeChange::Drain, _) => present.state = NodeState::Draining,
            (NodeChange::Drained, NodeState::Draining) if parts > 0 => return Err(Refusal::HoldsParts(parts)),
            (NodeChange::Drained, NodeState::Draining) | (NodeChange::Forget, _) => present.state = NodeState::Left,
            (NodeChange::Drained, _) => return Err(Refusal::Outdated),
            (NodeChange::Precede(next), _) => {
                let (place, moved) = (self.position(next)?, self.0.remove(at));
                self.0.insert(place - usize::from(at < place), moved);
            }
        }
        Ok(())
    }

    fn add(&mut self, node: NodeId, address: &str, has_left: bool) -> Result<(), Refusal> {
        if !has_left && self.0.len() >= NODES_MAX {
            return Err(Refusal::TooManyNodes);
        }
        self.0.retain(|it| it.node != node);
        let at = self.0.iter().position(|it| place_of(&it.address) > place_of(address)).unwrap_or(self.0.len());
        self.0.insert(at, RingNode { node, address: address.into(), state: NodeState::Member });
        Ok(())
    }
}
