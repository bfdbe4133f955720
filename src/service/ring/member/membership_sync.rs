//! Keeps the catalog's nodes in line with the log's members, and advances the catalog's clock. Each node enters itself;
//! the log's leader does the rest.
//!
//! - A node that leaves the log leaves the ring, whoever has removed it. A node that joins the log with a new directory
//!   enters the ring, even if an earlier node with its name has left.
//! - A node that stays dead is marked *away*, so that other nodes get its chunks. A new leader starts to measure that
//!   time anew.
//! - A dead member is removed from the log only when it holds no chunk any more. Until then, it may return and make
//!   files readable again.
//! - An upload whose S3 bucket is gone is aborted.

use super::env::{Env, TIMEOUT};
use super::signal::{Host, ProposalResult, Requester};
use crate::base::id::{Incarnation, NodeId};
use crate::base::lifetime::{Measured, Stopwatch};
use crate::base::time::Time;
use crate::protocol::replicated_log::{Consistency, LogMembers, RemoveMember};
use crate::service::ring::catalog::{Command, NodeChange, NodeState, Query, RingNode};
use crate::service::ring::netmap::NodeStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pushes of an entry node end when it has been dead for this time.
const ORPHANED_AFTER: Duration = Duration::from_secs(15);

/// Interval between two entries that advance the catalog's clock.
const CLOCK_EVERY: Duration = Duration::from_millis(800);

/// What this node knows about the log's members, and the changes that it still has to propose.
#[derive(Default)]
pub(super) struct MembershipSync {
    is_proposing: bool,
    members: BTreeSet<NodeId>,
    /// Nodes that were members of the log during this incarnation, and are no more.
    gone: BTreeSet<NodeId>,
    /// The index at which this incarnation has joined the log as a new replica, until it is a member of the ring.
    joined_at: Option<u64>,
    has_entered: bool,
    /// The pending requests of an operator: `true` if the node is to leave the ring, `false` if it is to return.
    ordered: BTreeMap<NodeId, bool>,
    /// The members that have been dead for so long that the log wants to remove them.
    overdue: BTreeSet<NodeId>,
    dead_since: BTreeMap<NodeId, Time>,
    /// The voters of the log that `warn_of_votes` has not warned about yet. It is refilled when the voters change.
    unreported_voters: BTreeSet<NodeId>,
    stopwatch: Stopwatch,
    measured: Option<Measured>,
    next_pass: Time,
}

impl MembershipSync {
    pub(super) fn follow(&mut self, log: &LogMembers) {
        self.gone.extend(std::mem::replace(&mut self.members, log.nodes.clone()));
        self.gone.retain(|node| !log.nodes.contains(node));
        self.joined_at = log.joined_at;
    }

    pub(super) fn follow_voters(&mut self, voters: impl Iterator<Item = NodeId>) {
        self.unreported_voters = voters.collect();
    }

    pub(super) fn order(&mut self, node: NodeId, has_left: bool) {
        self.ordered.insert(node, has_left);
    }

    pub(super) fn overdue(&mut self, nodes: &BTreeSet<NodeId>, env: &mut Env<'_, '_, impl Host>) {
        let topology = &env.shared.topology;
        let is_empty = |node: &&NodeId| topology.state(**node) != NodeState::Member && topology.chunks(**node) == 0;
        match nodes.iter().find(is_empty).filter(|_| topology.overview().is_open) {
            // The next event names the member again if the removal fails.
            Some(&node) => env.cx.call_and_forget(RemoveMember { node }, env.cx.now() + TIMEOUT),
            None if !nodes.is_subset(&self.overdue) => {
                let why = "their files have copies elsewhere: start them, or see `nodewright cluster remove --force`";
                log::warn!(target: "nodewright::ring", "the members that are down are not forgotten until {why}");
            }
            None => {}
        }
        self.overdue.extend(nodes);
    }

    /// Takes the outcome of a command. The next command waits for the overview that shows it.
    pub(super) fn on_outcome(env: &mut Env<'_, '_, impl Host>) {
        env.query(Query::Overview, Consistency::Stale, Requester::MembershipSync);
    }

    pub(super) fn on_query_result(&mut self) {
        self.is_proposing = false;
    }

    pub(super) fn passed(&mut self, decided: &ProposalResult) {
        match self.measured.take().filter(|_| decided.is_ok()) {
            Some(measured) => self.stopwatch.counted(measured),
            None => self.stopwatch.restart(),
        }
    }

    /// Proposes the next change. The replica must be current, because a replay of the log shows outdated states.
    pub(super) fn advance(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let is_dead = |node: &NodeId| env.shared.leads && env.status(*node) == NodeStatus::Dead;
        let dead = Vec::from_iter(env.shared.topology.overview().nodes.iter().map(|it| it.node).filter(is_dead));
        self.dead_since =
            dead.into_iter().map(|node| (node, self.dead_since.get(&node).copied().unwrap_or(env.now()))).collect();
        self.overdue.retain(|node| self.dead_since.contains_key(node));
        self.warn_of_votes(env);
        self.advance_clock(env);
        if !self.is_proposing
            && let Some(command) =
                self.own_change(env).or_else(|| self.ordered_change(env)).or_else(|| self.leader_change(env))
        {
            self.is_proposing = true;
            env.propose(&command, Requester::MembershipSync);
        }
    }

    fn own_change(&mut self, env: &Env<'_, '_, impl Host>) -> Option<Command> {
        let enters = match env.shared.topology.get(env.me()) {
            Some(own) if own.state == NodeState::Left => self.joined_at.is_some() && !self.has_entered,
            Some(own) => {
                // Count as entered only once the replica has applied its own join. Before that, the catalog's row may
                // belong to an earlier node of this name, which the leader has yet to mark as left.
                self.has_entered |= self.joined_at.is_some_and(|index| env.shared.topology.applied() >= index);
                own.address != env.shared.address
            }
            None => true,
        };
        enters.then(|| Command::SetNode(env.me(), NodeChange::Enter(env.shared.address.clone())))
    }

    fn ordered_change(&mut self, env: &Env<'_, '_, impl Host>) -> Option<Command> {
        let topology = &env.shared.topology;
        let done = |has_left| if has_left { [NodeState::Left; 2] } else { [NodeState::Member, NodeState::Away] };
        self.ordered
            .retain(|node, has_left| topology.get(*node).is_some_and(|it| !done(*has_left).contains(&it.state)));
        let (node, has_left) = self.ordered.first_key_value()?;
        let RingNode { address, state, .. } = topology.get(*node)?;
        let change = match (has_left, state) {
            (true, _) => NodeChange::Forget,
            (false, NodeState::Draining) => NodeChange::Stay,
            (false, _) => NodeChange::Enter(address.clone()),
        };
        Some(Command::SetNode(*node, change))
    }

    fn leader_change(&mut self, env: &Env<'_, '_, impl Host>) -> Option<Command> {
        let topology = &env.shared.topology;
        self.gone.retain(|node| topology.state(*node) != NodeState::Left);
        let is_dead_for = |node, time| self.dead_since.get(&node).is_some_and(|since| env.now().since(*since) >= time);
        let change = |RingNode { node, state, .. }: &RingNode| {
            let is_overdue = self.overdue.contains(node)
                || env.shared.config.repair_after.is_some_and(|time| is_dead_for(*node, time));
            let change = match state {
                _ if self.gone.contains(node) => NodeChange::Forget,
                NodeState::Member if is_overdue => NodeChange::Away,
                NodeState::Away if env.status(*node).plain() == NodeStatus::Alive && !topology.is_suspected(*node) => {
                    NodeChange::Back
                }
                _ => return None,
            };
            Some(Command::SetNode(*node, change))
        };
        let is_orphaned = |entry: &&Incarnation| {
            let present = if entry.node == env.me() {
                Some(env.cx.me())
            } else {
                env.cx.members().get(entry.node).map(|it| it.incarnation)
            };
            present.is_some_and(|it| it.number > entry.number) || is_dead_for(entry.node, ORPHANED_AFTER)
        };
        let revoke = || topology.overview().entries.iter().find(is_orphaned).map(|entry| Command::Revoke(*entry));
        let abort = || topology.overview().orphan.map(Command::AbortUpload);
        env.shared.leads.then(|| topology.overview().nodes.iter().find_map(change).or_else(revoke).or_else(abort))?
    }

    fn advance_clock(&mut self, env: &mut Env<'_, '_, impl Host>) {
        match env.shared.topology.overview().clock.filter(|_| env.shared.leads) {
            _ if self.measured.is_some() => {}
            None => self.stopwatch.restart(),
            Some(clock) if env.now() >= self.next_pass => {
                let Measured { clock, passed, .. } = *self.measured.insert(self.stopwatch.measure(clock, env.now()));
                self.next_pass = env.now() + CLOCK_EVERY;
                env.propose(&Command::Pass { clock, passed }, Requester::Clock);
            }
            Some(_) => {}
        }
    }

    /// Warns of each node that has left the ring, but has a vote and does not answer.
    fn warn_of_votes(&mut self, env: &Env<'_, '_, impl Host>) {
        for RingNode { node, address, .. } in env.shared.topology.former().filter(|_| !env.shared.config.shares_log) {
            if self.dead_since.contains_key(node) && self.unreported_voters.remove(node) {
                log::warn!(
                    target: "nodewright::ring",
                    "{address} has left the ring but still votes, so the ring survives fewer crashes: unless its removal is \
                     still running, run `nodewright ring forget {address}`"
                );
            }
        }
    }
}
