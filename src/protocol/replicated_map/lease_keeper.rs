//! Takes and renews the leases of this incarnation.
//!
//! **Validity.** A lease counts as valid from *before* its grant or renewal was proposed. Other nodes count from *after*
//! they have applied that entry. So the holder gives up first, however long the entry has travelled.
//!
//! A caller gets its lease when the lease is valid and has its lock. Until then, nobody relies on the lease: if it
//! expires in the queue of a lock, a new lease takes a place at the end. Afterwards, a loss is final.

use super::lease_calls::{AcquireLease, AwaitLeaseEnd, HeldLease, ReleaseLease};
use super::lease_relay::RelayClient;
use super::lease_signal::{ATTEMPT_TIMEOUT, Host, LeaseSignal, Proposed, proposal, propose, renewed_ids};
use super::lease_table::{GrantOutcome, LEASES_MAX, LeaseCommand, LeaseList};
use crate::base::error::CallError;
use crate::base::time::Time;
use crate::component::{Context, Crowd, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of leases that one node holds or waits for.
const CLAIMS_MAX: usize = 1024;
/// Maximum number of calls that wait for the end of one lease.
const WATCHERS_MAX: usize = 64;
/// A lease is renewed this many times per time to live.
const RENEWALS_PER_TTL: u32 = 4;
/// The holder gives up earlier by the time to live divided by this, because another node's clock may run faster.
const DRIFT_PART: u32 = 100;
/// Timeout of a release for which nobody waits.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// A held or requested lease of this node.
struct Claim {
    lease: HeldLease,
    waits: bool,
    /// The caller, until it has got the lease.
    caller: Option<Reply<AcquireLease>>,
    watchers: Vec<Reply<AwaitLeaseEnd>>,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    Unasked,
    Asked,
    /// `since` is when the last successful grant or renewal was proposed.
    Granted {
        id: u64,
        since: Time,
        is_queued: bool,
    },
}

/// The leases that this incarnation holds or has requested.
#[derive(Default)]
pub(super) struct LeaseKeeper {
    claims: BTreeMap<u64, Claim>,
    next_number: u64,
    is_renewing: bool,
    relay: RelayClient,
    strays: StrayLeases,
    #[cfg(feature = "lab")]
    mutant: Option<super::Mutant>,
}

impl LeaseKeeper {
    #[cfg(feature = "lab")]
    pub(super) fn plant(&mut self, mutant: Option<super::Mutant>) {
        self.mutant = mutant;
    }

    pub(super) fn set_crowd(&mut self, crowd: &Crowd) {
        self.relay.set_crowd(crowd);
    }

    pub(super) fn len(&self) -> usize {
        self.claims.len()
    }

    /// Returns whether a caller waits for a lock that another lease has.
    pub(super) fn has_queued(&self) -> bool {
        self.claims.values().any(|claim| matches!(claim.stage, Stage::Granted { is_queued: true, .. }))
    }

    pub(super) fn acquire(&mut self, call: AcquireLease, reply: Reply<AcquireLease>, cx: &mut Context<'_, impl Host>) {
        let too_many = || format!("this node has {CLAIMS_MAX} leases and locks, which is the limit: release some");
        if let Some(why) = call.mistake().or_else(|| (self.claims.len() >= CLAIMS_MAX).then(too_many)) {
            return reply.send(Err(CallError::Refused(why)), cx);
        }
        let AcquireLease { lease, waits } = call;
        let mut claim = Claim { lease, waits, caller: Some(reply), watchers: Vec::new(), stage: Stage::Unasked };
        self.next_number += 1;
        claim.ask(self.next_number, cx);
        self.claims.insert(self.next_number, claim);
    }

    pub(super) fn release(&mut self, lease: &HeldLease, reply: Reply<ReleaseLease>, cx: &mut Context<'_, impl Host>) {
        let claim = self.claims.extract_if(.., |_, claim| claim.lease.is_same(lease)).next();
        // A lease that was given up may have left the claims before this call arrives.
        let id = claim.and_then(|(_, claim)| claim.close(Ok(None), cx)).unwrap_or(lease.id());
        match id {
            0 => reply.send(Ok(()), cx),
            id => propose(&LeaseCommand::Release(id), reply.deadline(), |it| LeaseSignal::Released(reply, it), cx),
        }
    }

    pub(super) fn watch(&mut self, lease: &HeldLease, reply: Reply<AwaitLeaseEnd>, cx: &mut Context<'_, impl Host>) {
        let Some(claim) = self.claims.values_mut().find(|claim| claim.lease.is_same(lease)) else {
            return reply.send(Ok(true), cx);
        };
        // A caller that waits in a `select!` loop abandons one call per iteration. So at the limit, end the oldest
        // call, for which most likely nobody waits any more.
        if claim.watchers.len() >= WATCHERS_MAX {
            claim.watchers.remove(0).send(Ok(false), cx);
        }
        claim.watchers.push(reply);
    }

    pub(super) fn granted(&mut self, number: u64, since: Time, outcome: Proposed, cx: &mut Context<'_, impl Host>) {
        let since = if planted!(self.mutant, ValidFromReply) { cx.now() } else { since };
        let outcome = outcome.map(|done| postcard::from_bytes::<GrantOutcome>(&done.reply));
        let Some(claim) = self.claims.get_mut(&number) else {
            if let Ok(Ok(GrantOutcome::Granted { id, .. })) = outcome {
                release_unasked(id, cx);
            }
            return;
        };
        let answer = match outcome {
            Ok(Ok(GrantOutcome::Granted { id, is_queued })) => {
                claim.stage = Stage::Granted { id, since, is_queued };
                return claim.confirm(cx);
            }
            Ok(Ok(GrantOutcome::Taken)) => Ok(None),
            Ok(Ok(GrantOutcome::Full)) => Err(CallError::Refused(format!(
                "the map has reached its limit of leases and locks, {LEASES_MAX}: release some"
            ))),
            Ok(Err(_)) => Err(CallError::Failed("cannot decode the log's answer to a lease".into())),
            // Ask again. If the first grant took effect after all, `StrayLeases` releases that lease.
            Err(error) if is_transient(&error) && !claim.is_overdue(cx.now()) => {
                claim.stage = Stage::Unasked;
                return;
            }
            Err(error) => Err(error),
        };
        if let Some(claim) = self.claims.remove(&number) {
            claim.close(answer, cx);
        }
    }

    pub(super) fn renewed(&mut self, proposed: Time, outcome: Proposed, cx: &mut Context<'_, impl Host>) {
        self.is_renewing = false;
        self.extend(&renewed_ids(outcome).unwrap_or_default(), proposed, cx);
    }

    /// Takes a voter's answer to a relayed renewal.
    pub(super) fn relayed(&mut self, asked_at: u64, renewed: &[u64], cx: &mut Context<'_, impl Host>) {
        if let Some(asked_at) = self.relay.answered(asked_at) {
            self.extend(renewed, asked_at, cx);
        }
    }

    fn extend(&mut self, renewed: &[u64], proposed: Time, cx: &mut Context<'_, impl Host>) {
        let proposed = if planted!(self.mutant, ValidFromReply) { cx.now() } else { proposed };
        for claim in self.claims.values_mut() {
            if let Stage::Granted { id, since, .. } = &mut claim.stage
                && renewed.contains(id)
            {
                *since = proposed;
                claim.confirm(cx);
            }
        }
    }

    /// Compares the claims with the leases that exist at the index `applied`.
    pub(super) fn observe(&mut self, list: &LeaseList, applied: u64, cx: &mut Context<'_, impl Host>) {
        self.strays.observe(list.leases.iter().filter(|it| it.holder == cx.me()).map(|it| it.id));
        for claim in self.claims.values_mut() {
            let Stage::Granted { id, is_queued, .. } = &mut claim.stage else { continue };
            match list.get(*id) {
                Some(listed) if *is_queued && !listed.is_queued => {
                    *is_queued = false;
                    claim.confirm(cx);
                }
                None if *id <= applied && claim.caller.is_some() => claim.stage = Stage::Unasked,
                None if *id <= applied => claim.lease.give_up(),
                _ => {}
            }
        }
    }

    /// Ends the claims that are over, repeats grants, and renews the leases that are due.
    pub(super) fn tick(&mut self, cx: &mut Context<'_, impl Host>) {
        let now = cx.now();
        for (_, claim) in self.claims.extract_if(.., |_, claim| claim.is_over(now)) {
            let is_queued = matches!(claim.stage, Stage::Granted { is_queued: true, .. });
            if let Some(id) = claim.close(if is_queued { Ok(None) } else { Err(CallError::NotReady) }, cx) {
                release_unasked(id, cx);
            }
        }
        self.release_strays(cx);
        let (mut renewable, mut is_due, mut shortest_ttl) = (Vec::new(), false, Duration::MAX);
        for (number, claim) in &mut self.claims {
            claim.watchers.extract_if(.., |it| it.deadline() <= now).for_each(|watcher| watcher.send(Ok(false), cx));
            match claim.stage {
                Stage::Unasked => claim.ask(*number, cx),
                Stage::Granted { id, since, .. } => {
                    let period = claim.lease.ttl() / RENEWALS_PER_TTL;
                    is_due |= now >= since + period;
                    shortest_ttl = shortest_ttl.min(claim.lease.ttl());
                    // Also renew the leases that are half due. From then on, leases with the same period share one
                    // entry.
                    renewable.extend((now >= since + period / 2).then_some(id));
                }
                Stage::Asked => {}
            }
        }
        if is_due && !self.is_renewing && !self.relay.relays(&renewable, shortest_ttl, cx) {
            self.is_renewing = true;
            let renew = LeaseCommand::Renew(renewable);
            propose(&renew, now + ATTEMPT_TIMEOUT, move |it| LeaseSignal::Renewed(now, it), cx);
        }
    }

    fn release_strays(&mut self, cx: &mut Context<'_, impl Host>) {
        let granted = self.claims.values().filter_map(|claim| match claim.stage {
            Stage::Granted { id, .. } => Some(id),
            Stage::Unasked | Stage::Asked => None,
        });
        let mut asked = self.claims.iter().filter(|(_, claim)| matches!(claim.stage, Stage::Asked));
        for id in self.strays.due(cx.now(), granted, |number| asked.any(|it| *it.0 <= number), self.next_number) {
            cx.call_and_forget(proposal(&LeaseCommand::Release(id)), cx.now() + SWEEP_PERIOD);
        }
    }

    /// Releases all leases, because the node stops.
    pub(super) fn stop(&mut self, cx: &mut Context<'_, impl Host>) {
        for claim in std::mem::take(&mut self.claims).into_values() {
            if let Some(id) = claim.close(Err(CallError::Stopping), cx) {
                release_unasked(id, cx);
            }
        }
    }
}

/// Peers end the leases of an incarnation that has left, without waiting for their time to live. So the leases must
/// become invalid for their local holders first, when the keeper is dropped.
impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.claims.values().for_each(|claim| claim.lease.give_up());
    }
}

impl Claim {
    fn ask(&mut self, number: u64, cx: &mut Context<'_, impl Host>) {
        let Some(caller) = &self.caller else { return };
        let (now, ttl_ms) = (cx.now(), self.lease.ttl().as_millis() as u64);
        let grant =
            LeaseCommand::Grant { holder: cx.me(), ttl_ms, lock: self.lease.lock().cloned(), waits: self.waits };
        propose(&grant, caller.deadline(), move |outcome| LeaseSignal::Granted(number, now, outcome), cx);
        self.stage = Stage::Asked;
    }

    /// Extends the validity of a lease that has its lock, and gives the lease to its caller.
    fn confirm(&mut self, cx: &mut Context<'_, impl Host>) {
        let Stage::Granted { id, since, is_queued: false } = self.stage else { return };
        let ttl = self.lease.ttl();
        let valid_until = since + (ttl - ttl / DRIFT_PART);
        // After a slow grant, wait for a renewal before the caller gets the lease. Otherwise it might expire before its
        // first renewal arrives.
        if self.caller.is_some() && cx.now() > since + ttl / 2 {
            return;
        }
        self.lease.confirm(id, valid_until);
        if let Some(caller) = self.caller.take() {
            caller.send(Ok(Some(self.lease.clone())), cx);
        }
    }

    fn is_overdue(&self, now: Time) -> bool {
        self.caller.as_ref().is_some_and(|caller| caller.deadline() <= now)
    }

    fn is_over(&self, now: Time) -> bool {
        match (&self.caller, self.stage) {
            (None, _) => !self.lease.is_valid(now) || self.lease.is_abandoned(),
            // Ignore the deadline while the grant is open: the log then answers with the real cause.
            (Some(_), Stage::Asked) => self.lease.is_over(),
            (Some(_), _) => self.lease.is_over() || self.is_overdue(now),
        }
    }

    /// Makes the lease invalid and answers all who wait. Returns the id, if the lease may exist in the map.
    fn close(self, answer: Result<Option<HeldLease>, CallError>, cx: &mut Context<'_, impl Host>) -> Option<u64> {
        self.lease.give_up();
        self.watchers.into_iter().for_each(|watcher| watcher.send(Ok(true), cx));
        if let Some(caller) = self.caller {
            caller.send(answer, cx);
        }
        if let Stage::Granted { id, .. } = self.stage { Some(id) } else { None }
    }
}

fn release_unasked(id: u64, cx: &mut Context<'_, impl Host>) {
    cx.call_and_forget(proposal(&LeaseCommand::Release(id)), cx.now() + RELEASE_TIMEOUT);
}

/// Returns whether another attempt may succeed without an operator.
fn is_transient(error: &CallError) -> bool {
    !matches!(error, CallError::Refused(_))
}

/// A lease is a stray if two sweeps in a row find it without a claim. An ordinary release is done by then.
const SWEEP_PERIOD: Duration = Duration::from_secs(2);

/// Finds the leases of this incarnation that nobody holds, because the reply to their grant was lost, or their release
/// has failed. They would block their locks for their whole time to live.
#[derive(Default)]
pub(super) struct StrayLeases {
    listed: BTreeSet<u64>,
    /// The leases without a claim at the last sweep.
    unclaimed: BTreeSet<u64>,
    /// The number of the newest claim at the last sweep.
    newest_claim: u64,
    next_sweep: Time,
}

impl StrayLeases {
    /// Takes the ids of this incarnation's leases in the map.
    pub(super) fn observe(&mut self, listed: impl Iterator<Item = u64>) {
        self.listed = listed.collect();
    }

    /// Returns the strays, if a sweep is due. `is_asking` says whether a claim up to a number waits for its grant.
    pub(super) fn due(
        &mut self,
        now: Time,
        claimed: impl Iterator<Item = u64>,
        is_asking: impl FnOnce(u64) -> bool,
        newest_claim: u64,
    ) -> Vec<u64> {
        // Wait for the grants that were open at the last sweep, because an unclaimed lease may belong to one of them.
        if now < self.next_sweep || is_asking(self.newest_claim) {
            return Vec::new();
        }
        let mut unclaimed: BTreeSet<u64> = self.listed.clone();
        claimed.for_each(|id| _ = unclaimed.remove(&id));
        let strays: Vec<u64> = unclaimed.intersection(&self.unclaimed).copied().collect();
        (self.unclaimed, self.newest_claim, self.next_sweep) = (unclaimed, newest_claim, now + SWEEP_PERIOD);
        strays
    }
}
