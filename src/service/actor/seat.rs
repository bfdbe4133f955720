//! This node's seat among the hosts.
//!
//! A host holds a lock with a name of its own, and joins the placement under that lock. Each host also waits for the lock
//! of the next host, in a ring. Who gets such a lock knows that the other's lease has ended, and reports its departure.
//! No host can report the last one. So the other nodes wait for a lock too, while they hear from no host.

use super::LOG;
use super::placement::{Ability, Host, HostId, Placement};
use super::registry::Command;
use super::settings::Limits;
use nodewright::CallError;
use nodewright::component::Time;
use nodewright::id::Incarnation;
use nodewright::map::calls::HeldLease;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the first hosts wait for the other voters before they share the shards among themselves.
const GATHER_TIME: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// What the seat needs from the node.
pub(super) enum Step {
    /// Take this lock. The outcome goes to [`Seat::locked`].
    Lock(String),
    /// Propose under the fence of the lease. The outcome goes to [`Seat::committed`].
    Propose(Command, HeldLease),
}

pub(super) struct Seat {
    name: &'static str,
    limits: Limits,
    voters: u16,
    ability: Ability,
    is_cut_off: bool,
    attempts: u64,
    holding: Option<Holding>,
    /// When the next lock or proposal may begin. `None` while one is open.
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

impl Seat {
    pub(super) fn new(name: &'static str, limits: Limits) -> Self {
        Seat {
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

    /// Tells the placement what this node can do, and whether its database fails.
    pub(super) fn declare(&mut self, ability: Ability, is_cut_off: bool) {
        (self.ability, self.is_cut_off) = (ability, is_cut_off);
    }

    /// Returns this node's id and lease, once it has joined.
    pub(super) fn tenancy(&self) -> Option<(HostId, &HeldLease)> {
        self.holding.as_ref().filter(|it| it.joined.is_some()).map(|it| (it.id, &it.lease))
    }

    /// Returns whether the log may already know this node as `id`, although the join has no outcome yet.
    pub(super) fn is_joining_as(&self, id: HostId) -> bool {
        self.holding.as_ref().is_some_and(|it| it.id == id && it.joined.is_none())
    }

    pub(super) fn retire(&mut self) {
        self.is_retiring = true;
    }

    pub(super) fn is_vacant(&self) -> bool {
        self.holding.is_none()
    }

    /// Describes why the node is no host, if that is due to an error.
    pub(super) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Gives up a seat that the lease or the placement has ended. Returns whether that has happened.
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

    /// Returns the next host to watch, and its lock. After the wait, and after the report, call [`Seat::watched`].
    pub(super) fn watch(
        &mut self,
        placement: &Placement,
        is_alive: impl Fn(Incarnation) -> bool,
    ) -> Option<(HostId, String)> {
        let hosts = placement.hosts();
        let (next, host) = match self.tenancy() {
            _ if planted!(self.limits.mutant, NobodyWatches) => None,
            Some((id, _)) => hosts.range(id + 1..).chain(hosts.range(..id)).next(),
            None if self.is_retiring && !hosts.values().any(|host| is_alive(host.incarnation)) => {
                hosts.first_key_value()
            }
            None => None,
        }?;
        self.watched.insert(*next).then(|| (*next, host.lock.clone()))
    }

    /// Returns the next step. `closed` lists the epochs that this node has ended, but that the log still counts.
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
        // The placement needs a moment to show the change, and the same command would follow.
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
