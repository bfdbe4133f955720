//! Keeps the idempotency keys of a handler's calls for as long as that handler can run again. This is replicated state,
//! so no rule here may ever change.
//!
//! Suppose that a timer of an `Order` asks a `Stock` with a key, and its host crashes before the result is stored. The
//! timer runs again, perhaps after an outage of days, and `Stock` must still know the key. A fixed lifetime cannot
//! guarantee that.
//!
//! So the key is *held* by each type in the chain of handlers that has led to the call. A hold expires after a number
//! of *rounds*. A round lasts at least a minute, and cannot end while the calling or the called type lacks a host or
//! its database. A retry needs each type of the chain, so a key also stops ageing when another of its holders has ended
//! no round for two rounds. The hold of a timer is renewed as long as the timer is stored. Thus neither a long outage
//! nor a wrong wall clock can make a hold expire.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The rounds that a hold lasts. The first may be nearly over when the hold begins. The other ten outlast any call that
/// an earlier run of the handler has left open.
const ROUNDS: u64 = 11;
/// The rounds that a key is still held after its timer has gone. A call of the timer may stay open for 10 more minutes,
/// and the called handler may make calls for another 10.
const ROUNDS_AFTER_TIMER: u64 = 20;
/// What each hold counts against `stored_bytes`.
pub(super) const HOLD_BYTES: u64 = 48;

/// An idempotency key, with the hash of the actor's key.
pub(super) type ScopedKey = (u64, u128);

/// One reason why a call may be repeated.
#[derive(Serialize, Deserialize, Clone, Copy)]
pub struct Hold<Minutes = u32> {
    /// The hash of the name of the type whose handler may run again.
    pub holder: u64,
    /// The low half of the id of that handler's timer or stored message.
    pub timer: Option<u64>,
    /// How long the sender of that handler's message may still repeat it.
    pub minutes: Minutes,
}

/// A round that is about to end.
#[derive(Serialize, Deserialize, Clone)]
pub struct Round {
    pub holder: u64,
    pub number: u64,
    /// The timers whose holds would end with this round, and that may still be stored.
    pub timers: BTreeSet<u64>,
}

/// Omits the timers, because each event that carries a round is printed into traces.
impl std::fmt::Debug for Round {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "round {} of {:x} with {} timers", self.number, self.holder, self.timers.len())
    }
}

/// The holds of one type, by holder. A holder without keys is kept, so that the number of its round never repeats.
#[derive(Serialize, Deserialize, Default)]
pub(super) struct Holds(BTreeMap<u64, Holder>);

#[derive(Serialize, Deserialize, Default)]
struct Holder {
    round: u64,
    /// A logical clock: how many rounds all holders together had ended when this holder's previous round began, and
    /// when its current one began.
    #[serde(default)]
    began_after: (u64, u64),
    /// For each key and timer, the last round of the hold.
    keys: BTreeMap<(ScopedKey, Option<u64>), u64>,
}

impl Holder {
    fn has(&self, key: ScopedKey) -> bool {
        self.keys.range((key, None)..=(key, Some(u64::MAX))).next().is_some()
    }
}

impl Holds {
    pub(super) fn is_unused(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.values().map(|holder| HOLD_BYTES * holder.keys.len() as u64).sum()
    }

    pub(super) fn has(&self, key: ScopedKey) -> bool {
        self.0.values().any(|holder| holder.has(key))
    }

    /// Lists the holders that have keys, each with the number of its present round.
    pub(super) fn rounds(&self) -> Vec<(u64, u64)> {
        self.0.iter().filter(|(_, it)| !it.keys.is_empty()).map(|(holder, it)| (*holder, it.round)).collect()
    }

    /// Returns a round, unless it is over.
    pub(super) fn round(&self, holder: u64, number: u64) -> Option<Round> {
        let keys = &self.0.get(&holder).filter(|it| it.round == number)?.keys;
        let timers = keys.iter().filter(|(_, last)| **last <= number).filter_map(|((_, timer), _)| *timer).collect();
        Some(Round { holder, number, timers })
    }

    pub(super) fn add(&mut self, key: ScopedKey, hold: Hold) {
        let holder = self.0.entry(hold.holder).or_default();
        let last = holder.keys.entry((key, hold.timer)).or_default();
        *last = (holder.round + ROUNDS - 1 + u64::from(hold.minutes)).max(*last);
    }

    /// Ends a round, unless it is over. A hold that was added since [`Holds::round`] ends in a later round.
    pub(super) fn end_round(&mut self, round: &Round) {
        let ended: u64 = self.0.values().map(|holder| holder.round).sum();
        let is_present = |_: &u64, holder: &mut Holder| holder.round == round.number;
        let Some((_, mut holder)) = self.0.extract_if(round.holder..=round.holder, is_present).next() else { return };
        // Two holders with hosts can end their rounds in any order, so one round without the other proves no outage.
        let is_stalled = |other: &&Holder| other.began_after.1 < holder.began_after.0;
        let stalled: Vec<&Holder> = self.0.values().filter(is_stalled).collect();
        (holder.round, holder.began_after) = (round.number + 1, (holder.began_after.1, ended + 1));
        let mut released: Vec<ScopedKey> = Vec::new();
        holder.keys.retain(|(key, timer), last| {
            if stalled.iter().any(|other| other.has(*key)) {
                *last += 1;
            } else if *last <= round.number && timer.is_some_and(|timer| round.timers.contains(&timer)) {
                *last = round.number + ROUNDS;
            }
            released.extend((*last <= round.number && timer.is_some()).then_some(*key));
            *last > round.number
        });
        for key in released {
            let last = holder.keys.entry((key, None)).or_default();
            *last = (round.number + ROUNDS_AFTER_TIMER).max(*last);
        }
        self.0.insert(round.holder, holder);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_held_until_each_holder_has_let_it_go() {
        let mut holds = Holds::default();
        let hold = |holder, timer, minutes| Hold { holder, timer, minutes };
        let kinds = [hold(1, None, 0), hold(1, None, 3), hold(1, Some(7), 0), hold(1, Some(8), 0), hold(2, None, 0)];
        (0..).zip(kinds).for_each(|(id, hold)| holds.add((0, id), hold));
        holds.add((0, 4), kinds[0]);
        let mut lives = [0; 5];
        for number in 0..60 {
            (0..).zip(&mut lives).for_each(|(id, life)| *life += u32::from(holds.has((0, id))));
            let mut round = holds.round(1, number).expect("the present round");
            round.timers.retain(|timer| *timer == 7 && number < 25);
            // Several nodes may propose the same end.
            holds.end_round(&round);
            holds.end_round(&round);
        }
        assert_eq!((lives, holds.bytes()), ([11, 14, 53, 31, 60], 2 * HOLD_BYTES));
    }

    #[test]
    fn a_key_ages_only_while_all_its_holders_end_rounds() {
        let (mut holds, [shared, own]) = (Holds::default(), [(0, 1), (0, 2)]);
        for (key, holder) in [(shared, 1), (shared, 2), (shared, 3), (own, 1)] {
            holds.add(key, Hold { holder, timer: None, minutes: 0 });
        }
        let mut pass = |minutes: u32, down: u64| {
            for _ in 0..minutes {
                for (holder, number) in holds.rounds().into_iter().filter(|(holder, _)| *holder != down) {
                    holds.end_round(&holds.round(holder, number).expect("the present round"));
                }
            }
            [shared, own].map(|key| holds.has(key))
        };
        assert_eq!([1, 2, 3].map(|down| pass(100, down)), [[true, true], [true, false], [true, false]]);
        assert_eq!([pass(4, 0), pass(7, 0)], [[true, false], [false, false]]);
    }
}
