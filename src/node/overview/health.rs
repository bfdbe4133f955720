//! Decides whether this node can serve its clients now.
//!
//! A rolling update stops the next node as soon as this one is ready. So a node that has returned with an empty disk is
//! ready only when it counts again: when it has its vote, and its copies of the ring's files.

use super::host::disk_shortage;
use crate::node::AddedParts;
use crate::protocol::overview::{ReadOverview, ReadOwnFailure, Shortage, Situation};
use crate::runtime::Handle;
use std::time::Duration;

const CHECK_THE_OTHERS: &str = "check that the other nodes run, and that all have the same secret and list of peers";

/// Returns why the node cannot serve, with the next step. Blocks for up to `timeout`.
#[cfg_attr(not(feature = "replicated_log"), expect(unused_variables, reason = "only a node with a log asks its parts"))]
pub(in crate::node) fn readiness_problem(node: &Handle, parts: &AddedParts, timeout: Duration) -> Option<String> {
    if disk_shortage(node) == Some(Shortage::DiskFull) {
        return Some("its disk is out of space, inodes or quota, so it stores nothing new: make room".into());
    }
    if let Ok(Some(failure)) = node.call(ReadOwnFailure, timeout) {
        return Some(failure);
    }
    #[cfg(feature = "replicated_log")]
    if has_log(node) {
        return log_problem(node, parts, timeout);
    }
    // A node with neither a log nor the overview has nothing more to check, so it counts as ready if this call fails.
    let overview = node.call(ReadOverview, timeout).ok()?;
    let (own, others): (Vec<_>, Vec<_>) = overview.nodes.iter().partition(|it| it.name == overview.seen_from);
    let has_peers = overview.voters > 1 || own.iter().any(|it| !it.votes);
    if overview.verdict.situation == Situation::MajorityLost {
        Some(format!("it reaches no majority of the voters, so uniform broadcasts wait: {}", why_alone(node)))
    } else if has_peers && others.iter().all(|it| it.health == crate::protocol::overview::Health::Down) {
        Some(format!("it reaches none of its peers: {}", why_alone(node)))
    } else {
        None
    }
}

/// Returns whether clients get answers here. A full disk is no obstacle: it still allows reads, and the deletions that
/// make room.
#[cfg(feature = "pages")]
pub(in crate::node) fn answers_clients(node: &Handle, parts: &AddedParts, timeout: Duration) -> bool {
    #[cfg(feature = "replicated_log")]
    if has_log(node) {
        return log_problem(node, parts, timeout).is_none();
    }
    readiness_problem(node, parts, timeout).is_none()
}

#[cfg(feature = "replicated_log")]
pub(in crate::node) fn has_log(node: &Handle) -> bool {
    node.mailboxes().iter().any(|(name, ..)| *name == crate::protocol::replicated_log::NAME)
}

fn why_alone(node: &Handle) -> String {
    let refusals = node.links().map(|links| links.refusals()).unwrap_or_default();
    refusals.into_iter().chain([CHECK_THE_OTHERS.into()]).collect::<Vec<String>>().join("; ")
}

/// Returns why the node's log cannot serve. It tests this with a linearizable read, as a client would send it. The read
/// succeeds only if a leader has a majority and this replica has caught up.
#[cfg(feature = "replicated_log")]
fn log_problem(node: &Handle, parts: &AddedParts, timeout: Duration) -> Option<String> {
    use crate::protocol::replicated_log::{Consistency, LevelRequest, ReadStatus};
    use crate::protocol::replicated_map::Get;
    let read = node.call(Get { keys: Vec::new(), level: Consistency::Linearizable }, timeout);
    let mut peers = node.call(LevelRequest::Read, timeout / 4).unwrap_or_default();
    if read.is_ok() {
        // Reads work, but the node may still see a split brain, or refuse writes until all members are upgraded. A rolling
        // update must stop then.
        let stated = peers.rival.or(peers.writes_wait);
        let of_parts = || parts.iter().find_map(|part| part.readiness_problem(node, timeout / 4));
        return stated.or_else(|| missing_vote(node, timeout / 4)).or_else(of_parts);
    }
    Some(match node.call(ReadStatus, timeout / 4) {
        Ok(status) => match (status.unusable, status.leader) {
            (Some(why), _) => format!("its replica is disabled: {why}"),
            (None, None) => {
                let cause = peers.conflicts.pop().unwrap_or_else(|| why_alone(node));
                format!("it reaches no majority of the voters, so reads and writes fail: {cause}")
            }
            (None, Some(_)) => "a read has not ended in time, because the node is catching up or has just lost the \
                                majority: see `nodewright status`"
                .into(),
        },
        Err(_) => "it is still reading its log: wait".into(),
    })
}

/// Returns why the replica does not count as a member yet.
#[cfg(feature = "replicated_log")]
fn missing_vote(node: &Handle, timeout: Duration) -> Option<String> {
    let status = node.call(crate::protocol::replicated_log::ReadStatus, timeout);
    let why = "it has no vote yet, because it is new or has a new disk: wait, and stop no other node";
    (!status.is_ok_and(|log| is_full_member(&log, node.incarnation().node))).then(|| why.into())
}

/// Returns whether the replica of the node `me` is a voter, or a learner of a log that has no room for further voters.
#[cfg(feature = "replicated_log")]
pub(in crate::node) fn is_full_member(
    log: &crate::protocol::replicated_log::ReplicaStatus,
    me: crate::base::id::NodeId,
) -> bool {
    let learners = log.learners.iter().filter(|_| log.voters.len() >= crate::protocol::replicated_log::VOTERS_MAX);
    // A node with a new disk is listed twice for a while: its old replica as a voter, and its new one as a learner.
    // Voters are searched first, so such a node does not count yet.
    log.voters.iter().chain(learners).find(|it| it.node == me).is_some_and(|it| it.replica == log.replica)
}
