//! Decides which nodes may get the chunks of a push, and whether they are enough.

use super::env::{Env, unavailable};
use super::signal::Host;
use crate::base::id::NodeId;
use crate::service::ring::netmap::NodeStatus;
use crate::service::ring::text::reply::RequestError;
use std::collections::BTreeSet;

/// Returns the fewest copies with which a push is acknowledged. The leader adds the others later.
fn copies_min(env: &Env<'_, '_, impl Host>) -> usize {
    let wanted = if is_founding(env) { env.it.config.copies.into() } else { env.wanted_copies() };
    if env.it.config.allows_one_copy { 1 } else { wanted.clamp(1, 2) }
}

fn is_founding(env: &Env<'_, '_, impl Host>) -> bool {
    env.it.topology.overview().nodes.len() == 1 && env.it.expects_founders
}

/// Returns the nodes that may get chunks, in the order of the ring from this node on.
fn candidates(avoided: &BTreeSet<NodeId>, env: &Env<'_, '_, impl Host>) -> Vec<NodeId> {
    let mut ring = env.it.topology.ring();
    let own = ring.iter().position(|node| *node == env.me()).unwrap_or(0);
    ring.rotate_left(own);
    ring.retain(|node| !avoided.contains(node));
    // A disk that was full a moment ago may have room now. It is tried before a file goes without a copy.
    let tries_full = ring.iter().filter(|node| env.takes(**node)).count() < env.wanted_copies().min(2);
    ring.retain(|node| env.takes(*node) || tries_full && env.status(*node) == NodeStatus::Full);
    // A large push cannot begin anew when a sync fails at its end.
    let is_sound = |node: &NodeId| !env.it.topology.is_failing(*node, env.now());
    if ring.iter().filter(|node| is_sound(node)).count() >= env.wanted_copies().clamp(1, 2) {
        ring.retain(is_sound);
    }
    ring
}

/// Returns whether a push lacks a node that may be there in a moment.
pub(super) fn is_worth_waiting(avoided: &BTreeSet<NodeId>, env: &Env<'_, '_, impl Host>) -> bool {
    let is_silent = |node| matches!(env.status(node), NodeStatus::Suspect | NodeStatus::Dead);
    let may_return = env.it.topology.present().any(|it| is_silent(it.node) && !avoided.contains(&it.node));
    (may_return || is_founding(env)) && candidates(avoided, env).len() < copies_min(env)
}

/// Returns the nodes for a push. `last_error` says why the last of the `avoided` nodes has failed.
///
/// # Errors
/// The file would get too few copies.
pub(super) fn choose(
    avoided: &BTreeSet<NodeId>,
    last_error: Option<RequestError>,
    env: &Env<'_, '_, impl Host>,
) -> Result<Vec<NodeId>, RequestError> {
    let nodes = candidates(avoided, env);
    if nodes.len() >= copies_min(env) {
        return Ok(nodes);
    }
    if nodes.is_empty() {
        return Err(last_error.unwrap_or_else(|| unavailable("no node that accepts files is known yet")));
    }
    let mut why = last_error.unwrap_or_else(|| unavailable("only one node of the ring answers: nothing was stored"));
    why.text += &format!(
        ". The file could get at most 1 of {} copies. Free space, start or add a node, remove lost nodes, \
         or set ring.allow_one_copy",
        env.it.config.copies
    );
    Err(why)
}
