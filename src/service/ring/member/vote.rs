//! The last step of `NODE DRAIN` and `NODE FORGET`: the node also leaves the replicated log.
//!
//! The ring and the log each have a list of members. A node that is switched off with its vote counts as crashed, so
//! a few retired nodes would take away the majority.
//!
//! The vote goes last, because the node's parts must be elsewhere first. Each step can be repeated: the same request
//! finishes the work after a crash, and after a release that left the vote. A node keeps its vote if other services
//! [share the log](super::Config::shares_log), because they may stay on the node.

use super::ClientId;
use super::cluster_commands::ClusterCommand;
use super::component::{Cx, RingMember, Signal};
use super::metadata_client::TIMEOUT;
use crate::error::CallError;
use crate::id::NodeId;
use crate::protocol::replicated_log::{REMOVED, ReadStatus, RemoveMember, ReplicaDisabled, ReplicaStatus};
use crate::service::ring::netmap::NodeStatus;
use crate::service::ring::text::reply::{self, RingReply};

impl RingMember {
    /// Removes the vote of `node`, which has left the ring, and answers the client.
    pub(super) fn remove_vote(&mut self, id: ClientId, node: NodeId, cx: Cx<'_, '_>) {
        self.chores.insert(id, ClusterCommand::Vote(node));
        let deadline = cx.now() + TIMEOUT;
        if self.config.shares_log {
            cx.call(ReadStatus, deadline, move |status| Signal::Vote(id, kept(node, status)));
        } else {
            let answer = |done: Result<(), CallError>| done.map_or_else(|_| reply::vote_unknown().into(), |()| ok());
            cx.call(RemoveMember { node }, deadline, move |done| Signal::Vote(id, answer(done)));
        }
    }

    pub(super) fn vote_told(&mut self, id: ClientId, answer: RingReply, cx: Cx<'_, '_>) {
        if matches!(self.chores.get(&id), Some(ClusterCommand::Vote(_))) {
            self.chores.remove(&id);
            self.answer(id, answer, cx);
        }
    }

    /// A replica that applies its own removal answers no call any more. Only this event shows the success.
    pub(super) fn replica_disabled(&mut self, event: &ReplicaDisabled, cx: Cx<'_, '_>) {
        self.is_removed = event.why == REMOVED;
        let me = cx.me().node;
        let is_done = |chore: &ClusterCommand| matches!(chore, ClusterCommand::Vote(node) if *node == me);
        let done = self.chores.iter().filter(|(_, chore)| self.is_removed && is_done(chore));
        for id in done.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.vote_told(id, ok(), cx);
        }
    }

    /// Returns whether this node refuses all clients, so that they choose another node. After a restart, a replica may
    /// not know of its removal: it only finds no leader.
    pub(super) fn is_retired(&self, me: NodeId) -> bool {
        self.is_removed || !self.knows_leader && self.topology.former().any(|member| member.node == me)
    }

    /// Warns of each node that has left the ring, but has a vote and does not answer.
    pub(super) fn vote_tick(&mut self, cx: Cx<'_, '_>) {
        let (me, now) = (cx.me().node, cx.now());
        if !self.expiry.leads || self.config.shares_log {
            return;
        }
        for member in self.topology.former() {
            let is_dead = self.health.status(member.node, me, now, cx.members()) == NodeStatus::Dead;
            if is_dead && self.unreported_voters.remove(&member.node) {
                log::warn!(
                    target: "nodewright::ring",
                    "{0} has left the ring but still votes, so the ring survives fewer crashes: unless its removal is \
                     still running, run `nodewright ring forget {0}`",
                    member.address
                );
            }
        }
    }
}

fn ok() -> RingReply {
    "OK\n".into()
}

fn kept(node: NodeId, status: Result<ReplicaStatus, CallError>) -> RingReply {
    let is_member = |status: &ReplicaStatus| status.voters.iter().chain(&status.learners).any(|it| it.node == node);
    match status {
        Ok(status) if status.group != 0 && !is_member(&status) => ok(),
        _ => reply::still_votes(node).into(),
    }
}
