//! Ends the leases that nobody renews.
//!
//! Every node follows the leases of its own replica, and proposes the expiry of a lease that it has seen unrenewed for
//! its time to live. The command names the renewal that the node saw, so an outdated replica can end nothing. No clocks
//! are compared, and a new leader of the log needs no grace period.

use super::CHANNEL;
use super::command::MapQuery;
use super::lease_signal::{ATTEMPT_TIMEOUT, Host, LeaseSignal, propose};
use super::lease_table::{LeaseCommand, LeaseList, ListedLease};
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::component::Context;
use crate::protocol::replicated_log::{Consistency, Query};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Timeout of the wait for a change of the leases. The wait is repeated afterwards.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3600);
/// Number of stopped incarnations that are remembered, because their last leases may still be on their way.
const STOPPED_MAX: usize = 64;

/// A lease, and for how long this node has seen its last renewal.
struct ObservedLease {
    lease: ListedLease,
    age: Age,
}

#[derive(Clone, Copy)]
enum Age {
    /// The renewal was seen in the batch of inputs that began at this time. If the process was paused during that
    /// batch, this time is earlier than the renewal. So the age is counted from a later batch.
    Arrived(Time),
    Since(Time),
    Expired,
}

/// The leases that this node has seen in its replica, with their ages.
#[derive(Default)]
pub(super) struct LeaseExpiry {
    seen: BTreeMap<u64, ObservedLease>,
    /// The hash of the last list.
    known: u64,
    stopped: VecDeque<Incarnation>,
    is_watching: bool,
    is_expiring: bool,
}

impl LeaseExpiry {
    pub(super) fn len(&self) -> usize {
        self.seen.len()
    }

    /// Returns whether there is nothing to do until the log answers.
    pub(super) fn is_idle(&self) -> bool {
        self.is_watching && self.seen.is_empty()
    }

    /// Asks the replica for the leases, as soon as they differ from the last list.
    pub(super) fn watch<C: Host>(&mut self, cx: &mut Context<'_, C>) {
        if !std::mem::replace(&mut self.is_watching, true) {
            // Encoding plain values into memory cannot fail.
            let query = postcard::to_vec(&MapQuery::Leases { known: self.known }).unwrap_or_default().into();
            let query = Query { channel: CHANNEL, query, level: Consistency::Stale };
            cx.call(query, cx.now() + WATCH_TIMEOUT, |answer| C::signal(LeaseSignal::Listed(answer)));
        }
    }

    /// Handles the answer to [`Self::watch`]. `list` is `None` after an error.
    pub(super) fn observe(&mut self, list: Option<&LeaseList>, now: Time) {
        self.is_watching = false;
        let Some(list) = list else { return };
        let observed = |lease: &ListedLease| {
            let before = self.seen.get(&lease.id).filter(|seen| seen.lease.renewed == lease.renewed);
            (lease.id, ObservedLease { lease: *lease, age: before.map_or(Age::Arrived(now), |seen| seen.age) })
        };
        (self.seen, self.known) = (list.leases.iter().map(observed).collect(), list.hash);
    }

    /// Notes that an incarnation has stopped gracefully. Its holders have given up, so its leases may end at once.
    pub(super) fn peer_stopped(&mut self, incarnation: Incarnation) {
        if self.stopped.len() >= STOPPED_MAX {
            self.stopped.pop_front();
        }
        self.stopped.push_back(incarnation);
    }

    /// Proposes the expiry of the leases that are due.
    pub(super) fn tick(&mut self, cx: &mut Context<'_, impl Host>) {
        let (now, mut due) = (cx.now(), Vec::new());
        for ObservedLease { lease, age } in self.seen.values_mut() {
            let is_due =
                |since| now.since(since).as_millis() > lease.ttl_ms.into() || self.stopped.contains(&lease.holder);
            match *age {
                Age::Arrived(at) if at < now => *age = Age::Since(now),
                Age::Since(since) if is_due(since) => due.push((lease.id, lease.renewed)),
                _ => {}
            }
        }
        if !due.is_empty() && !self.is_expiring {
            self.is_expiring = true;
            propose(&LeaseCommand::Expire(due.clone()), now + ATTEMPT_TIMEOUT, |it| LeaseSignal::Expired(due, it), cx);
        }
    }

    /// Handles the outcome of an expiry.
    pub(super) fn expired(&mut self, leases: &[(u64, u64)], is_done: bool) {
        self.is_expiring = false;
        for (id, renewed) in leases.iter().filter(|_| is_done) {
            if let Some(seen) = self.seen.get_mut(id).filter(|seen| seen.lease.renewed == *renewed) {
                seen.age = Age::Expired;
            }
        }
    }
}
