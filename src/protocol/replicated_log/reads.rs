//! Pending reads. Each read waits for a read index, and then until that index is applied.
//!
//! A linearizable read requests an index from the engine. The leader answers once a majority has confirmed its
//! leadership after the request; the request itself counts as that confirmation if its sender and the leader are a
//! majority. Each attempt has a unique context: replica, nonce of the incarnation, and counter. A reused context could
//! receive an outdated index.
//!
//! An answer serves all reads that began before its attempt. So a late answer counts, however often the read was
//! attempted again meanwhile.
//!
//! To batch requests, new reads wait briefly (`HOLDS_FOR`) for the answer to an attempt that has just begun, and then
//! share the next attempt.

use super::calls::{Consistency, Query};
use super::entry::IdempotencyKey;
use super::visit::Visitor;
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::Reply;
use bytes::Bytes;
use std::time::Duration;

/// Maximum number of pending reads.
const READS_MAX: usize = 4096;
/// Time after which an unanswered read is attempted again.
const AGAIN_AFTER: Duration = Duration::from_millis(400);
/// New reads wait for the answer to an open attempt only while it is younger than this. With a distant leader, they
/// would otherwise wait too long.
const HOLDS_FOR: Duration = Duration::from_millis(2);

/// A query of a state machine, or a lookup of an idempotency key.
#[derive(Clone)]
pub(super) enum ReadRequest {
    Query(Kind, Bytes),
    Visit(Visitor),
    Outcome(IdempotencyKey),
}

#[derive(Copy, Clone, PartialEq, Eq)]
enum ReadStage {
    Unasked,
    /// The counter of the first attempt, and the time of the last one.
    Asked(u64, Time),
    At(u64),
}

/// Result of an attempt to answer a read.
pub(super) enum Attempt {
    Answered,
    /// There is no answer in the current state.
    NotYet,
    /// The query needs the worker pool, whose queue is full.
    NoRoom,
    /// The log's time slice is over, and the read was not looked at.
    Paused,
}

/// A read, with its caller.
pub(super) struct PendingRead {
    pub(super) what: ReadRequest,
    /// The query is known to need the worker pool, because it has got [`Attempt::NoRoom`] before.
    pub(super) is_long: bool,
    pub(super) reply: Reply<Query>,
    /// How long the caller waits.
    pub(super) timeout: Duration,
    stage: ReadStage,
}

/// All pending reads.
#[derive(Default)]
pub(super) struct Reads {
    waiting: Vec<PendingRead>,
    replica: u64,
    nonce: u64,
    counter: u64,
    /// The end of the last hold that [`Reads::new_hold`] has reported.
    reported_hold: Time,
    /// Number of reads that were refused because too many were pending.
    refused: u64,
}

impl Reads {
    /// Sets the replica id and the nonce for the contexts. No attempt is made before this.
    pub(super) fn of(self, replica: u64, nonce: u64) -> Self {
        Reads { replica, nonce, ..self }
    }

    /// Adds a read.
    ///
    /// # Errors
    /// Returns `reply` if too many reads are pending.
    pub(super) fn add(
        &mut self,
        what: ReadRequest,
        level: Consistency,
        reply: Reply<Query>,
        timeout: Duration,
    ) -> Result<(), Reply<Query>> {
        if self.waiting.len() >= READS_MAX {
            self.refused += 1;
            return Err(reply);
        }
        let stage = match level {
            Consistency::Linearizable => ReadStage::Unasked,
            Consistency::Stale => ReadStage::At(0),
            Consistency::AtLeast(index) => ReadStage::At(index),
        };
        self.waiting.push(PendingRead { what, is_long: false, reply, timeout, stage });
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    /// Starts an attempt for all new reads and all reads whose attempt has timed out. Returns its context.
    pub(super) fn attempt(&mut self, now: Time) -> Option<Vec<u8>> {
        if self.hold_end(now).is_some() {
            return None;
        }
        let lost = |stage| match stage {
            ReadStage::Unasked => true,
            ReadStage::Asked(_, at) => now.since(at) > AGAIN_AFTER,
            ReadStage::At(_) => false,
        };
        let mut any = false;
        for read in self.waiting.iter_mut().filter(|read| lost(read.stage)) {
            let first = if let ReadStage::Asked(first, _) = read.stage { first } else { self.counter + 1 };
            read.stage = ReadStage::Asked(first, now);
            any = true;
        }
        any.then(|| {
            self.counter += 1;
            self.context(self.counter)
        })
    }

    /// If new reads wait for an open attempt, returns how long they may still wait, so that the caller sets a timer.
    /// Returns each such time only once.
    pub(super) fn new_hold(&mut self, now: Time) -> Option<Duration> {
        let end = self.hold_end(now).filter(|end| *end != self.reported_hold)?;
        self.waiting.iter().find(|read| read.stage == ReadStage::Unasked)?;
        self.reported_hold = end;
        Some(end.since(now))
    }

    fn hold_end(&self, now: Time) -> Option<Time> {
        self.waiting.iter().find_map(|read| match read.stage {
            ReadStage::Asked(_, at) => Some(at + HOLDS_FOR).filter(|end| now < *end),
            _ => None,
        })
    }

    fn context(&self, counter: u64) -> Vec<u8> {
        [self.replica, self.nonce, counter].map(u64::to_le_bytes).concat()
    }

    /// The attempt with this context, if a read waits for it.
    fn outstanding(&self, context: &[u8]) -> Option<u64> {
        let counter = u64::from_le_bytes(*context.last_chunk()?);
        let ours = counter <= self.counter && self.context(counter) == context;
        let waits = |read: &PendingRead| matches!(read.stage, ReadStage::Asked(first, _) if first <= counter);
        (ours && self.waiting.iter().any(waits)).then_some(counter)
    }

    /// Returns whether a read waits for this context. Answers with other contexts are dropped.
    pub(super) fn expects(&self, context: &[u8]) -> bool {
        self.outstanding(context).is_some()
    }

    /// Records the read index that the engine has returned for `context`.
    pub(super) fn indexed(&mut self, context: &[u8], index: u64) {
        if let Some(counter) = self.outstanding(context) {
            for read in &mut self.waiting {
                if matches!(read.stage, ReadStage::Asked(first, _) if first <= counter) {
                    read.stage = ReadStage::At(index);
                }
            }
        }
    }

    /// For the mutant `LeaseRead`: gives the new reads this index, without asking a majority.
    pub(super) fn assume_index(&mut self, index: u64) {
        for read in &mut self.waiting {
            if read.stage == ReadStage::Unasked {
                read.stage = ReadStage::At(index);
            }
        }
    }

    /// Calls `answer` for each read whose index is applied, until it pauses. Removes the reads that are answered.
    pub(super) fn answer(&mut self, applied: u64, mut answer: impl FnMut(&PendingRead) -> Attempt) {
        let (mut passed, mut is_paused) = (0, false);
        self.waiting.retain_mut(|read| {
            if !is_paused && matches!(read.stage, ReadStage::At(index) if index <= applied) {
                match answer(read) {
                    Attempt::Answered => return false,
                    Attempt::NotYet => read.stage = ReadStage::At(applied + 1),
                    Attempt::NoRoom => read.is_long = true,
                    Attempt::Paused => is_paused = true,
                }
            }
            passed += usize::from(!is_paused);
            true
        });
        // The next time slice begins where this one has stopped. Otherwise, waiting watches could use up every time slice.
        self.waiting.rotate_left(passed);
    }

    /// Removes the reads whose deadline has passed or whose user has gone. Returns their callers with their timeouts.
    pub(super) fn overdue(&mut self, now: Time) -> Vec<(Reply<Query>, Duration)> {
        let over = self.waiting.extract_if(.., |read| read.reply.deadline() <= now || read.reply.is_abandoned());
        over.map(|read| (read.reply, read.timeout)).collect()
    }

    /// Removes all reads and returns their callers.
    pub(super) fn take_all(&mut self) -> Vec<Reply<Query>> {
        self.waiting.drain(..).map(|read| read.reply).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::component::{ReplyTo, Token};

    fn add(reads: &mut Reads, level: Consistency) {
        let timeout = Duration::from_secs(9);
        let reply = Reply::new(ReplyTo { component: ReplyTo::USER, token: Token(1) }, Time(0) + timeout);
        assert!(reads.add(ReadRequest::Outcome(1), level, reply, timeout).is_ok());
    }

    fn answered(reads: &mut Reads, applied: u64) -> usize {
        let mut count = 0;
        reads.answer(applied, |_| {
            count += 1;
            Attempt::Answered
        });
        count
    }

    #[test]
    fn a_long_query_waits_while_there_is_no_room_and_shorter_ones_are_answered() {
        let mut reads = Reads::default().of(5, 77);
        (0..2).for_each(|_| add(&mut reads, Consistency::Stale));
        let mut asked = Vec::new();
        reads.answer(1, |read| {
            asked.push(read.is_long);
            if asked.len() == 1 { Attempt::NoRoom } else { Attempt::Answered }
        });
        assert_eq!((asked, reads.len()), (vec![false, false], 1));
        reads.answer(1, |read| if read.is_long { Attempt::Answered } else { Attempt::NotYet });
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn waiting_watches_keep_no_read_from_its_turn_and_are_repeated_only_after_new_entries() {
        let mut reads = Reads::default().of(5, 77);
        (0..3).for_each(|_| add(&mut reads, Consistency::Stale));
        reads.waiting[2].is_long = true;
        // Each turn has time for one read, and each sees a new entry.
        for applied in 1..=3 {
            let mut has_time = true;
            reads.answer(applied, |read| match std::mem::take(&mut has_time) {
                true if read.is_long => Attempt::Answered,
                true => Attempt::NotYet,
                false => Attempt::Paused,
            });
        }
        assert_eq!(reads.len(), 2);
        reads.answer(4, |_| Attempt::NotYet);
        assert_eq!((answered(&mut reads, 4), answered(&mut reads, 5)), (0, 2));
    }

    #[test]
    fn trap_1_an_answer_counts_only_for_the_reads_that_began_before_its_attempt() {
        let mut reads = Reads::default().of(5, 77);
        add(&mut reads, Consistency::Linearizable);
        let first = reads.attempt(Time(0)).expect("one");
        assert!(reads.expects(&first) && reads.attempt(Time(1)).is_none());
        add(&mut reads, Consistency::Linearizable);
        let second = reads.attempt(Time(0) + HOLDS_FOR).expect("a later read never joins an older attempt");
        assert_ne!(first, second);
        let third = reads.attempt(Time(2_000_000_000)).expect("both are lost");
        assert!([&first, &second, &third].iter().all(|context| reads.expects(context)));
        assert!(!reads.expects(&reads.context(4)), "no such attempt was made");
        reads.indexed(&first, 9);
        assert_eq!(answered(&mut reads, 100), 1, "a late answer serves the first read, but not the later one");
        assert!(!reads.expects(&first));
        let foreign = Reads::default().of(5, 78).context(3);
        assert!(!reads.expects(&foreign), "from another incarnation");
        reads.indexed(&third, 9);
        assert_eq!((answered(&mut reads, 8), answered(&mut reads, 9)), (0, 1));
    }

    #[test]
    fn reads_that_arrive_during_an_attempt_share_the_next_one() {
        let mut reads = Reads::default().of(5, 77);
        add(&mut reads, Consistency::Linearizable);
        let first = reads.attempt(Time(0)).expect("one");
        for now in 1..=3 {
            add(&mut reads, Consistency::Linearizable);
            assert_eq!(reads.attempt(Time(now)), None);
            assert_eq!(reads.new_hold(Time(now)), (now == 1).then(|| (Time(0) + HOLDS_FOR).since(Time(1))));
        }
        reads.indexed(&first, 9);
        let second = reads.attempt(Time(4)).expect("the answer ends the wait, also before its index is applied");
        assert_eq!(answered(&mut reads, 9), 1);
        reads.indexed(&second, 9);
        assert_eq!(answered(&mut reads, 9), 3);
    }

    #[test]
    fn other_levels_ask_nobody() {
        let mut reads = Reads::default().of(5, 77);
        add(&mut reads, Consistency::Stale);
        add(&mut reads, Consistency::AtLeast(4));
        assert!(reads.attempt(Time(0)).is_none());
        assert_eq!((answered(&mut reads, 3), answered(&mut reads, 4)), (1, 1));
    }
}
