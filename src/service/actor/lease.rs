//! This node's leases: its membership among the hosts of a type, and its right to run each shard.
//!
//! A host holds a lock with a unique name in the replicated map, and joins the placement under that lock's fence. The
//! hosts form a ring, in which each also waits for the lock of the next. A host that gets this lock knows that the
//! other's lease has expired, and reports its departure to the registry.
//!
//! When the last host fails, no host is left to report it. So the nodes that do not host also wait for a lock, while no
//! host seems to be alive.

use super::LOG;
use super::placement::{Ability, Host, HostId, Placement};
use super::registry::Command;
use super::settings::Limits;
use nodewright::component::Time;
use nodewright::id::Incarnation;
use nodewright::map::calls::HeldLease;
use nodewright::{CallError, NodeHandle};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long the first hosts wait for the other voters before they share the shards among themselves.
const GATHER_TIME: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// What the component must do for the host lease.
pub(super) enum Step {
    /// Take this lock. The outcome goes to [`HostLease::locked`].
    Lock(String),
    /// Propose under the fence of the lease. The outcome goes to [`HostLease::committed`].
    Propose(Command, HeldLease),
}

/// Acquires the lock of a host, joins the placement, and keeps the placement informed about this node.
pub(super) struct HostLease {
    name: &'static str,
    limits: Limits,
    voters: u16,
    ability: Ability,
    is_cut_off: bool,
    attempts: u64,
    holding: Option<Holding>,
    /// The earliest time for the next lock request or proposal. `None` while one is in flight.
    free_at: Option<Time>,
    /// The node does not want to be a host, or may not.
    is_retiring: bool,
    watched: BTreeSet<HostId>,
    last_error: Option<String>,
}

struct Holding {
    id: HostId,
    lease: HeldLease,
    /// The log index and the time of the join.
    joined: Option<(u64, Time)>,
}

impl HostLease {
    pub(super) fn new(name: &'static str, limits: Limits) -> Self {
        HostLease {
            name,
            limits,
            voters: 0,
            ability: Ability::default(),
            is_cut_off: false,
            attempts: 0,
            holding: None,
            free_at: Some(Time::ZERO),
            is_retiring: !limits.hosts,
            watched: BTreeSet::new(),
            last_error: None,
        }
    }

    pub(super) fn expect(&mut self, voters: usize) {
        self.voters = u16::try_from(voters).unwrap_or(u16::MAX);
    }

    /// Notes what this node can do, and whether its database fails. A later `step` proposes this if the placement
    /// differs.
    pub(super) fn declare(&mut self, ability: Ability, is_cut_off: bool) {
        (self.ability, self.is_cut_off) = (ability, is_cut_off);
    }

    /// Returns this node's id and lease, once it has joined.
    pub(super) fn joined(&self) -> Option<(HostId, &HeldLease)> {
        self.holding.as_ref().filter(|it| it.joined.is_some()).map(|it| (it.id, &it.lease))
    }

    /// Returns whether the log may already know this node as `id`, although the join has no outcome yet.
    pub(super) fn is_joining_as(&self, id: HostId) -> bool {
        self.holding.as_ref().is_some_and(|it| it.id == id && it.joined.is_none())
    }

    pub(super) fn retire(&mut self) {
        self.is_retiring = true;
    }

    pub(super) fn is_released(&self) -> bool {
        self.holding.is_none()
    }

    /// Describes why the node is no host, if that is due to an error.
    pub(super) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Drops the lease if it has expired, or if the placement has removed this host. Returns whether that has happened.
    pub(super) fn check(&mut self, placement: &Placement, now: Time) -> bool {
        let Some(Holding { id, lease, joined }) = &self.holding else { return false };
        let is_removed = joined.is_some_and(|it| it.0 <= placement.version()) && !placement.hosts().contains_key(id);
        if !is_removed && lease.is_valid(now) {
            return false;
        }
        if !self.is_retiring {
            log::warn!(target: LOG, "this node has lost its lease for the actors '{}', and joins again", self.name);
        }
        self.holding = None;
        true
    }

    /// Returns the host to watch, and the name of its lock. Call [`HostLease::watched`] when the wait for that lock has
    /// ended or, if it has succeeded, when the host's departure has been proposed.
    pub(super) fn watch(
        &mut self,
        placement: &Placement,
        is_alive: impl Fn(Incarnation) -> bool,
    ) -> Option<(HostId, String)> {
        let hosts = placement.hosts();
        let (next, host) = match self.joined() {
            _ if planted!(self.limits.mutant, NobodyWatches) => None,
            Some((id, _)) => hosts.range(id + 1..).chain(hosts.range(..id)).next(),
            None if self.is_retiring && !hosts.values().any(|host| is_alive(host.incarnation)) => {
                hosts.first_key_value()
            }
            None => None,
        }?;
        self.watched.insert(*next).then(|| (*next, host.lock.clone()))
    }

    /// Returns the next step. `closed` lists the epochs that this node has ended, but that the placement still gives to
    /// it.
    pub(super) fn step(
        &mut self,
        me: Incarnation,
        placement: &Placement,
        closed: &[(u16, u64)],
        now: Time,
    ) -> Option<Step> {
        self.free_at.filter(|at| *at <= now)?;
        let step = match &self.holding {
            None if self.is_retiring => return None,
            None => {
                self.attempts += 1;
                Step::Lock(self.lock(me))
            }
            Some(holding) => Step::Propose(self.command(holding, me, placement, closed, now)?, holding.lease.clone()),
        };
        self.free_at = None;
        Some(step)
    }

    fn lock(&self, me: Incarnation) -> String {
        format!("nodewright/actor/{}/{me}/{}", self.name, self.attempts)
    }

    fn command(
        &self,
        holding: &Holding,
        me: Incarnation,
        placement: &Placement,
        closed: &[(u16, u64)],
        now: Time,
    ) -> Option<Command> {
        let Some((_, joined_at)) = holding.joined else {
            let host =
                Host { incarnation: me, lock: self.lock(me), is_durable: self.limits.is_durable, is_leaving: false };
            return Some(Command::Join { id: holding.id, host, shards: self.limits.shards, expected: self.voters });
        };
        if self.is_retiring && !placement.hosts().get(&holding.id)?.is_leaving {
            Some(Command::Leave(holding.id))
        } else if !closed.is_empty() {
            Some(Command::Release(closed.to_vec()))
        } else if placement.hosts().contains_key(&holding.id) && placement.ability(holding.id) != self.ability {
            Some(Command::Declare(holding.id, self.ability))
        } else if placement.hosts().contains_key(&holding.id) && placement.is_cut_off(holding.id) != self.is_cut_off {
            Some(Command::CutOff(holding.id, self.is_cut_off))
        } else {
            (now > joined_at + GATHER_TIME && placement.is_unassigned()).then_some(Command::Balance)
        }
    }

    pub(super) fn locked(&mut self, outcome: Result<Option<HeldLease>, CallError>, now: Time) {
        self.free_at = Some(now);
        match outcome {
            Ok(Some(lease)) => self.holding = Some(Holding { id: lease.token().number(), lease, joined: None }),
            Ok(None) => {}
            Err(error) => self.failed(&error, now),
        }
    }

    /// Takes the log index of a proposal, or the registry's reason to reject it.
    pub(super) fn committed(&mut self, outcome: Result<Result<u64, String>, CallError>, now: Time) {
        // The polled placement shows the change only a moment later. Without this pause, the same command would be
        // proposed again.
        self.free_at = Some(now + Duration::from_millis(10));
        match (outcome, &mut self.holding) {
            (Ok(Ok(index)), Some(holding)) => {
                holding.joined.get_or_insert((index, now));
                self.last_error = None;
            }
            (Ok(Ok(_)), None) => {}
            (Ok(Err(why)), _) => {
                log::error!(target: LOG, "this node does not host the actors '{}': {why}", self.name);
                (self.holding, self.is_retiring, self.last_error) = (None, true, Some(why));
            }
            (Err(error), _) => self.failed(&error, now),
        }
    }

    pub(super) fn watched(&mut self, host: HostId) {
        self.watched.remove(&host);
    }

    fn failed(&mut self, error: &CallError, now: Time) {
        self.free_at = Some(now + RETRY_AFTER);
        if let CallError::Refused(why) | CallError::Overloaded(why) = error
            && self.last_error.replace(why.clone()).is_none()
        {
            log::warn!(target: LOG, "the actors '{}' wait for the log: {why}", self.name);
        }
    }
}

/// This node's right to run the actors of one shard in one epoch. It ends with the host's lease, or when the shard
/// closes. Turns check it on their own threads.
pub(super) struct ShardLease {
    lease: HeldLease,
    node: NodeHandle,
    is_over: AtomicBool,
}

impl ShardLease {
    pub(super) fn new(lease: HeldLease, node: NodeHandle) -> Arc<Self> {
        Arc::new(ShardLease { lease, node, is_over: AtomicBool::new(false) })
    }

    /// Returns the time of the node that holds the lease.
    pub(super) fn now(&self) -> Time {
        self.node.now()
    }

    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_valid(&self, now: Time) -> bool {
        !self.is_over.load(Ordering::Relaxed) && self.lease.is_valid(now)
    }
}
