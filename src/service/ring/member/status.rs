//! The calls that report the members and the progress of the repair, and that mark a node.

use super::component::{Cx, RingMember};
use crate::component::{Answers, Call, Reply};
use crate::error::CallError;
use crate::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Reads the state of the local member. The call needs no majority.
pub struct ReadMemberStatus;

/// The state of a ring member.
pub struct MemberStatus {
    /// The nodes of the ring. Empty until the membership record is known.
    pub members: BTreeSet<NodeId>,
    /// The addresses of these nodes, and of those that have left.
    pub addresses: BTreeMap<NodeId, String>,
    /// Number of parts that this node still has to fetch.
    pub missing: u64,
    /// Number of parts that the running repair has fetched.
    pub repaired: u64,
    /// Duration of the running repair.
    pub repairing_for: Duration,
}

impl Call for ReadMemberStatus {
    type To = RingMember;
    type Reply = MemberStatus;
    type Error = CallError;
}

impl Answers<ReadMemberStatus> for RingMember {
    fn answer(&mut self, _: ReadMemberStatus, reply: Reply<ReadMemberStatus>, cx: Cx<'_, '_>) {
        let (idle_at, fetched_before) = self.refills.last_idle;
        let status = MemberStatus {
            members: self.topology.members(),
            addresses: self
                .topology
                .present()
                .chain(self.topology.former())
                .map(|it| (it.node, it.address.clone()))
                .collect(),
            missing: self.refills.needed(|push| self.is_current(push)) as u64,
            repaired: self.refills.fetched - fetched_before,
            repairing_for: cx.now().since(idle_at),
        };
        reply.send(Ok(status), cx);
    }
}

/// Asks that a node of the record leaves the ring at once, or returns to it. [`ReadMemberStatus`] shows the result.
pub struct MarkNode {
    /// The node.
    pub node: NodeId,
    /// Whether it has left.
    pub has_left: bool,
}

impl Call for MarkNode {
    type To = RingMember;
    type Reply = ();
    type Error = CallError;
}

impl Answers<MarkNode> for RingMember {
    fn answer(&mut self, MarkNode { node, has_left }: MarkNode, reply: Reply<MarkNode>, cx: Cx<'_, '_>) {
        self.roster.order(node, has_left);
        reply.send(Ok(()), cx);
    }
}
