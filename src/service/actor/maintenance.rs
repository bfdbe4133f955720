//! Removes expired receipts and holds from the ledger. No step depends on a successful call to an actor, so a type
//! recovers even from a full budget.
//!
//! Ending a [round of holds](super::holds) needs two types: the one that stores the keys, and the holder, whose ledger
//! alone knows whether a timer is still stored. Each type runs on a majority of the voters, so some node has both.
//! There, their components talk through events:
//!
//! ```text
//!   the type with the keys --- RoundDue -----> the holder: does it have hosts? which timers are stored?
//!   proposes EndRound      <-- RoundChecked --
//! ```

use super::definition::Actor;
use super::holds::Round;
use super::ledger::Usage;
use super::registry::{ATTEMPT, Command, Registry};
use super::wire::{hash, mix};
use nodewright::component::{Context, NetComponent, Time};
use nodewright::event::Event;
use nodewright::machine::{Consistency, Propose, Read};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;

/// The shortest round of a hold, and the time between two sweeps.
const MINUTE: Duration = Duration::from_secs(60);
/// The time between two reports of an idle sender's floors, while the budget has room.
const SETTLE_EVERY: Duration = Duration::from_secs(5);
/// A round with more stored timers would not fit into a command. It stays open until some of them have finished.
const TIMERS_MAX: usize = 100_000;

/// An event: the type of this name wants to end a round.
#[derive(Debug)]
pub(super) struct RoundDue(&'static str, Round);

/// An event: the holder agrees to end the round, and has kept in it only the timers that are still stored.
#[derive(Debug)]
pub(super) struct RoundChecked(&'static str, Round);

impl Event for RoundDue {
    const NAME: &'static str = "actor_round_due";
}

impl Event for RoundChecked {
    const NAME: &'static str = "actor_round_checked";
}

/// The outcome of a call to the log, for [`Maintenance::resume`]. A step that has failed is tried again later.
pub(super) enum MaintenanceStep {
    Due(Option<RoundDue>),
    Checked(Option<RoundChecked>),
    Settled(Option<Vec<u64>>),
}

pub(super) struct Maintenance<A> {
    /// Watches `Usage::expired_at_ms`, the ledger's time of the last sweep.
    sweep: Unchanged,
    /// Watches the number of each holder's current round.
    rounds: BTreeMap<u64, Unchanged>,
    /// This node's floors, as the ledger has them.
    settled: Vec<u64>,
    /// `None` while a report is open.
    settled_at: Option<Time>,
    actor: PhantomData<fn(A)>,
}

/// A value in the ledger, and the local time since which this node has seen it unchanged.
#[derive(Default)]
struct Unchanged(Option<(u64, Time)>);

impl Unchanged {
    /// Returns `true` once for each minute in which the number has stayed the same.
    fn is_due<C: NetComponent>(&mut self, number: u64, cx: &Context<'_, C>) -> bool {
        // Each node adds another jitter, so that usually only one of them acts.
        let wait = MINUTE + Duration::from_millis(mix(cx.me().node.0 ^ number) % 3000);
        let since = self.0.filter(|seen| seen.0 == number).map_or(cx.now(), |seen| seen.1);
        let is_due = cx.now().since(since) > wait;
        self.0 = Some((number, if is_due { cx.now() } else { since }));
        is_due
    }
}

impl<A: Actor> Maintenance<A> {
    pub(super) fn new() -> Self {
        let (sweep, rounds, settled) = Default::default();
        Maintenance { sweep, rounds, settled, settled_at: Some(Time::ZERO), actor: PhantomData }
    }

    /// Receipts expire when a write is applied. So this proposes an empty write if none has expired them for a minute,
    /// during all of which `wanted` was true.
    pub(super) fn sweep<C: NetComponent>(&mut self, usage: &Usage, wanted: bool, cx: &mut Context<'_, C>) {
        if !wanted || !usage.has_receipts {
            self.sweep = Unchanged::default();
        } else if self.sweep.is_due(usage.expired_at_ms, cx) {
            cx.call_and_forget(Propose::<Registry<A>>::new(&Command::storing(&[])), cx.now() + ATTEMPT);
        }
    }

    /// Reports this node's floors, below which the ledger needs no receipts. A request carries only the floor from the
    /// time when it was sent, so the receipts of an idle sender's last calls would otherwise stay.
    pub(super) fn settle<C: NetComponent<Signal: From<MaintenanceStep>>>(
        &mut self,
        floors: impl Iterator<Item = u64>,
        is_urgent: bool,
        cx: &mut Context<'_, C>,
    ) {
        if !self.settled_at.is_some_and(|at| is_urgent || cx.now().since(at) >= SETTLE_EVERY) {
            return;
        }
        let all: Vec<u64> = floors.collect();
        let has_risen =
            |(shard, floor): &(u16, u64)| *floor > self.settled.get(usize::from(*shard)).map_or(0, |it| *it);
        let floors: Vec<(u16, u64)> = (0..).zip(all.iter().copied()).filter(has_risen).collect();
        self.settled_at = floors.is_empty().then_some(cx.now());
        if !floors.is_empty() {
            let propose = Propose::<Registry<A>>::new(&Command::Settle { sender: cx.me(), floors });
            cx.call(propose, cx.now() + ATTEMPT, move |done| {
                MaintenanceStep::Settled(done.is_ok().then_some(all)).into()
            });
        }
    }

    /// Begins to end the rounds that have lasted a minute.
    pub(super) fn age_holds<C: NetComponent<Signal: From<MaintenanceStep>>>(
        &mut self,
        usage: &Usage,
        cx: &mut Context<'_, C>,
    ) {
        for &(holder, number) in &usage.rounds {
            if self.rounds.entry(holder).or_default().is_due(number, cx) {
                let read = move |it: &Registry<A>| Some(RoundDue(A::NAME, it.ledger().holds().round(holder, number)?));
                let read = Read::new(Consistency::Stale, read);
                cx.call(read, cx.now() + ATTEMPT, |due| MaintenanceStep::Due(due.ok().flatten()).into());
            }
        }
    }

    /// Checks a round, if these actors are its holder. The actor type must have a host.
    pub(super) fn check<C: NetComponent<Signal: From<MaintenanceStep>>>(
        &self,
        due: &RoundDue,
        cx: &mut Context<'_, C>,
    ) {
        if due.1.holder != hash(A::NAME.as_bytes()) {
            return;
        }
        let (asker, mut round) = (due.0, due.1.clone());
        // A stale read suffices. A timer runs only after it is stored, so a replica that has the hold also has the
        // timer, or its removal.
        let read = Read::new(Consistency::Stale, move |it: &Registry<A>| {
            round.timers = it.ledger().stored_timers(&round.timers);
            RoundChecked(asker, round)
        });
        cx.call(read, cx.now() + ATTEMPT, |checked| MaintenanceStep::Checked(checked.ok()).into());
    }

    /// Ends a round, if these actors have asked for it. The actor type must have a host: otherwise no retry can succeed.
    pub(super) fn end_round<C: NetComponent>(
        &self,
        RoundChecked(asker, round): &RoundChecked,
        cx: &mut Context<'_, C>,
    ) {
        if *asker == A::NAME && round.timers.len() <= TIMERS_MAX {
            cx.call_and_forget(Propose::<Registry<A>>::new(&Command::EndRound(round.clone())), cx.now() + ATTEMPT);
        }
    }

    pub(super) fn resume<C: NetComponent>(&mut self, step: MaintenanceStep, cx: &mut Context<'_, C>) {
        match step {
            MaintenanceStep::Due(due) => due.into_iter().for_each(|due| cx.publish(due)),
            MaintenanceStep::Checked(checked) => checked.into_iter().for_each(|checked| cx.publish(checked)),
            MaintenanceStep::Settled(floors) => {
                (self.settled, self.settled_at) = (floors.unwrap_or_default(), Some(cx.now()))
            }
        }
    }
}
