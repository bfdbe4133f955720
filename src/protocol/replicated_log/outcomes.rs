//! Outcomes of requests with an idempotency key: repeating such a request returns its
//! first outcome and changes nothing.
//!
//! **Guarantee.** A key is remembered for at least 10 minutes after its request was
//! applied. While the table is full, new requests with a key are refused; no key is
//! forgotten early. A retry that begins within that time may wait for [`KEYED_TIMEOUT_MAX`].
//! So from level 3 on, keys stay for 16 minutes.
//!
//! **Numbered keys.** A client that makes one write at a time can number its keys: see [`NumberedKeys`]. The table then
//! has only that client's newest outcome, so such clients never fill it. This needs cluster level 2.
//!
//! **Time.** All replicas must forget a key at the same entry, so no replica's clock
//! decides. The leader appends an entry for each period that has passed since it
//! began to lead ([`PeriodClock`]). Periods of two leaders never overlap. So the log's
//! time is never faster than real time. It is slower while the group has no leader or
//! leaders change often; keys then live longer.

use super::entry::{IdempotencyKey, RequestKey};
use super::level::LEVEL_MAX;
use super::mix;
use super::state_machine::LogId;
use crate::base::error::texts;
use crate::base::time::Time;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Most idempotency keys that are remembered below level 3: 1,048,576. That is enough for 1,700 new
/// keys a second, not counting [`NumberedKeys`].
pub const KEYS_MAX: usize = 1 << 20;
/// Most bytes of replies that are remembered with the keys below level 3: 64 MiB.
pub const KEY_BYTES_MAX: usize = 64 << 20;
/// Memory of a full table, estimated.
pub(super) const MEMORY_MAX: u64 = at_level(KEYS_MAX * 160 + KEY_BYTES_MAX, LEVEL_MAX) as u64;

/// Longer timeouts of requests with a key are cut, so that no retry waits until its key is forgotten.
pub(crate) const KEYED_TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// Length of a period below level 3.
const PERIOD_SECONDS: usize = 30;
/// Number of stored periods, including the current period. A key may arrive at the very end
/// of its period, so 20 whole periods must follow.
const PERIODS: usize = 21;

/// Scales the length of a period, or the size of the table. Both grow alike, so each level takes as many keys a second.
const fn at_level(value: usize, level: u8) -> usize {
    // A key must last for the promised 10 minutes, plus 5 for the timeout of a retry, plus one for the retry to reach
    // the leader.
    if level < 3 { value } else { value * 8 / 5 }
}

/// The keys of a client that makes one write at a time: a mark of 32 bits, 64 random bits, and a number of 32 bits.
///
/// A write lets the log forget the outcomes of the client's lower numbers. Late copies of those writes are refused.
#[derive(Clone, Copy, Debug)]
pub struct NumberedKeys {
    last: IdempotencyKey,
}

impl NumberedKeys {
    /// "nwno" in ASCII.
    const MARK: u128 = 0x6e77_6e6f;
    const NUMBER: u128 = u32::MAX as u128;

    /// Starts the keys of a new client.
    pub fn new(random: u64) -> Self {
        NumberedKeys { last: Self::key(random, 0) }
    }

    /// Returns the key with this number of the client that has drawn `random`.
    pub(crate) fn key(random: u64, number: u32) -> IdempotencyKey {
        Self::MARK << 96 | u128::from(random) << 32 | u128::from(number)
    }

    /// Returns the next key; `None` if the numbers are used up.
    pub fn next_key(&mut self) -> Option<IdempotencyKey> {
        (self.last & Self::NUMBER < Self::NUMBER).then(|| {
            self.last += 1;
            self.last
        })
    }

    pub(super) fn is_numbered(key: IdempotencyKey, level: u8) -> bool {
        level > 1 && key >> 96 == Self::MARK
    }

    /// Returns all keys of the client that has `key`.
    fn of_client(key: IdempotencyKey) -> RangeInclusive<IdempotencyKey> {
        key & !Self::NUMBER..=key | Self::NUMBER
    }
}

/// Why a request with a key or a fencing token was refused. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum KeyRefusal {
    /// The key was used for another request.
    OtherRequest,
    /// There is no space for one more key.
    Full,
    /// The lock of the request's token has ended.
    Fenced,
    /// The client has made a write with a higher number.
    Superseded,
}

impl KeyRefusal {
    pub(super) fn text(self) -> &'static str {
        match self {
            KeyRefusal::OtherRequest => texts::KEY_REUSED,
            KeyRefusal::Fenced => texts::LOCK_LOST,
            KeyRefusal::Superseded => texts::KEY_SUPERSEDED,
            KeyRefusal::Full => texts::KEYS_FULL,
        }
    }
}

#[derive(Serialize, Deserialize, Clone)]
struct Outcome {
    /// Hash of the request; `None` if an earlier version of the program wrote the entry.
    request: Option<u64>,
    index: u64,
    term: u64,
    reply: Bytes,
}

/// Outcomes of one period.
#[derive(Serialize, Deserialize, Clone, Default)]
struct Period {
    outcomes: BTreeMap<IdempotencyKey, Outcome>,
    reply_bytes: usize,
    hash: u64,
}

/// The outcomes of recent requests, by idempotency key.
#[derive(Clone)]
pub(super) struct Outcomes {
    /// The oldest first; never empty. A snapshot shares them while new keys arrive.
    periods: VecDeque<Arc<Period>>,
}

impl Default for Outcomes {
    fn default() -> Self {
        Outcomes { periods: VecDeque::from([Arc::default()]) }
    }
}

impl Outcomes {
    fn find(&self, key: IdempotencyKey) -> Option<&Outcome> {
        self.periods.iter().rev().find_map(|period| period.outcomes.get(&key))
    }

    /// The outcome of the request with this key, if it is remembered.
    pub(super) fn get(&self, key: IdempotencyKey) -> Option<(LogId, Bytes)> {
        let Outcome { index, term, reply, .. } = self.find(key)?;
        Some((LogId { index: *index, term: *term }, reply.clone()))
    }

    /// The first outcome of a repeated request, or `None` for a new one.
    ///
    /// # Errors
    /// The request must not be applied.
    pub(super) fn repeated(&self, request: &RequestKey, level: u8) -> Result<Option<(LogId, Bytes)>, KeyRefusal> {
        let is_numbered = NumberedKeys::is_numbered(request.key, level);
        match self.find(request.key) {
            Some(first) if first.request.zip(request.request).is_some_and(|(first, this)| first != this) => {
                Err(KeyRefusal::OtherRequest)
            }
            Some(_) => Ok(self.get(request.key)),
            None => match is_numbered.then(|| self.newest_of_client(request.key)).flatten() {
                Some(newest) if newest > request.key => Err(KeyRefusal::Superseded),
                None if self.is_full(level) => Err(KeyRefusal::Full),
                // The new outcome takes the place of the client's last one.
                _ => Ok(None),
            },
        }
    }

    fn newest_of_client(&self, key: IdempotencyKey) -> Option<IdempotencyKey> {
        let of_client =
            |period: &Arc<Period>| Some(*period.outcomes.range(NumberedKeys::of_client(key)).next_back()?.0);
        self.periods.iter().filter_map(of_client).max()
    }

    /// Forgets all stored outcomes of the client that owns the numbered `key`. Call this before its new outcome is
    /// stored.
    pub(super) fn forget_earlier(&mut self, key: IdempotencyKey) {
        for period in &mut self.periods {
            while let Some((&earlier, _)) = period.outcomes.range(NumberedKeys::of_client(key)).next() {
                let period = Arc::make_mut(period);
                period.reply_bytes -= period.outcomes.remove(&earlier).map_or(0, |outcome| outcome.reply.len());
            }
        }
    }

    fn reply_bytes(&self) -> usize {
        self.periods.iter().map(|period| period.reply_bytes).sum()
    }

    fn is_full(&self, level: u8) -> bool {
        self.len() >= at_level(KEYS_MAX, level) || self.reply_bytes() >= at_level(KEY_BYTES_MAX, level)
    }

    /// Returns whether a whole reply may be remembered. Half of the memory is reserved for short replies, so that a few
    /// long replies cannot block all requests with a key.
    pub(super) fn has_spare_room(&self, reply: &Bytes, level: u8) -> bool {
        reply.len() <= KEY_BYTES_MAX / 64 && self.reply_bytes() + reply.len() <= at_level(KEY_BYTES_MAX, level) / 2
    }

    /// Remembers the outcome of a new request.
    pub(super) fn insert(&mut self, request: &RequestKey, at: LogId, reply: Bytes) {
        let Some(current) = self.periods.back_mut().map(Arc::make_mut) else { return };
        current.reply_bytes += reply.len();
        current.hash = mix(current.hash ^ request.key as u64 ^ at.index);
        let outcome = Outcome { request: request.request, index: at.index, term: at.term, reply };
        current.outcomes.insert(request.key, outcome);
    }

    /// Begins a new period. If more than `PERIODS` are then stored, forgets the keys of the oldest one.
    pub(super) fn end_period(&mut self) {
        self.periods.push_back(Arc::default());
        while self.periods.len() > PERIODS {
            self.periods.pop_front();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.periods.iter().map(|period| period.outcomes.len()).sum()
    }

    /// A hash of the keys and their indexes.
    pub(super) fn hash(&self) -> u64 {
        self.periods.iter().fold(0, |hash, period| mix(hash ^ period.hash))
    }

    /// All periods, for a snapshot.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let periods: Vec<&Period> = self.periods.iter().map(|period| &**period).collect();
        crate::base::codec::put_head(out, &periods);
    }

    /// The table that [`Outcomes::encode`] wrote.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (periods, _) = crate::base::codec::take_head::<Vec<Period>>(bytes)?;
        (1..=PERIODS)
            .contains(&periods.len())
            .then(|| Outcomes { periods: periods.into_iter().map(Arc::new).collect() })
    }
}

/// Measures periods at the leader.
#[derive(Default)]
pub(super) struct PeriodClock {
    /// The term in which this replica leads, and when the current period began.
    present: Option<(u64, Time)>,
}

impl PeriodClock {
    /// Whether a period has ended while this replica led in `term`. Called again and
    /// again by the leader. The time before a term does not count: another leader may
    /// have counted it.
    pub(super) fn has_ended(&mut self, term: u64, level: u8, now: Time) -> bool {
        let period = Duration::from_secs(at_level(PERIOD_SECONDS, level) as u64);
        let ended = match self.present {
            Some((of, began)) if of == term && now.since(began) < period => return false,
            Some((of, _)) => of == term,
            None => false,
        };
        self.present = Some((term, now));
        ended
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_outcomes: Period, Outcome);

#[cfg(test)]
mod tests {
    use super::*;

    fn request(key: IdempotencyKey, request: &[u8]) -> RequestKey {
        RequestKey::new(key, request)
    }

    const AT: LogId = LogId { index: 7, term: 2 };

    #[test]
    fn a_key_is_remembered_for_sixteen_minutes_however_many_newer_ones_follow() {
        let mut outcomes = Outcomes::default();
        outcomes.insert(&request(42, b"first"), AT, "done".into());
        let mut clock = PeriodClock::default();
        let (mut next, mut periods) = (100, 0);
        // the leader looks at its clock four times a second
        for quarter in 0..4 * 960 {
            for _ in 0..5 {
                outcomes.insert(&request(next, b"another"), AT, Bytes::new());
                next += 1;
            }
            if clock.has_ended(1, 3, Time(quarter * 250_000_000)) {
                periods += 1;
                outcomes.end_period();
            }
            assert_eq!(outcomes.get(42), Some((AT, "done".into())), "after {} s", quarter / 4);
        }
        assert_eq!(periods, 19);
        (0..2).for_each(|_| outcomes.end_period());
        assert_eq!(outcomes.get(42), None, "the table does not grow for ever");
    }

    #[test]
    fn a_new_leader_counts_only_the_time_of_its_own_term() {
        let mut clock = PeriodClock::default();
        let seconds = |n: u64| Time(n * 1_000_000_000);
        assert!(!clock.has_ended(1, 3, seconds(100)) && !clock.has_ended(1, 3, seconds(147)));
        assert!(clock.has_ended(1, 3, seconds(148)));
        assert!(!clock.has_ended(4, 3, seconds(1000)), "another node led meanwhile");
        assert!(!clock.has_ended(4, 3, seconds(1029)) && clock.has_ended(4, 3, seconds(5000)));
        assert!(!clock.has_ended(4, 3, seconds(5001)), "a long pause counts as one period");
    }

    #[test]
    fn a_numbering_client_has_one_outcome_and_late_copies_of_its_writes_are_refused() {
        let (mut outcomes, mut clients, mut keys) = (Outcomes::default(), [1, 2].map(NumberedKeys::new), Vec::new());
        for turn in 0..100 {
            let key = request(clients[turn % 2].next_key().unwrap(), b"x");
            assert_eq!(outcomes.repeated(&key, 2), Ok(None));
            outcomes.forget_earlier(key.key);
            outcomes.insert(&key, AT, "done".into());
            keys.push(key);
            if turn % 7 == 0 {
                outcomes.end_period();
            }
        }
        assert_eq!((outcomes.len(), outcomes.reply_bytes()), (2, 8));
        assert!(keys[98..].iter().all(|key| outcomes.repeated(key, 2) == Ok(Some((AT, "done".into())))));
        assert!(keys[..98].iter().all(|key| outcomes.repeated(key, 2) == Err(KeyRefusal::Superseded)));
        outcomes.insert(&request(1, b"x"), AT, vec![0; KEY_BYTES_MAX].into());
        assert_eq!(outcomes.repeated(&request(clients[0].next_key().unwrap(), b"x"), 2), Ok(None), "although full");
        assert_eq!(NumberedKeys { last: keys[0].key | NumberedKeys::NUMBER }.next_key(), None);
    }

    #[test]
    fn a_full_table_refuses_new_keys_and_still_answers_for_the_old_ones() {
        let mut outcomes = Outcomes::default();
        outcomes.insert(&request(1, b"x"), AT, vec![0; KEY_BYTES_MAX].into());
        assert_eq!(outcomes.repeated(&request(2, b"x"), 1), Err(KeyRefusal::Full));
        assert_eq!(outcomes.repeated(&request(2, b"x"), 3), Ok(None), "keys that live longer get more room");
        assert!(outcomes.repeated(&request(1, b"x"), 1).is_ok_and(|first| first.is_some()));
        (0..PERIODS).for_each(|_| outcomes.end_period());
        assert_eq!(outcomes.repeated(&request(2, b"x"), 1), Ok(None), "there is room again");
    }
}
