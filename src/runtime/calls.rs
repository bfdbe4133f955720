//! The user's outstanding calls, and how a thread waits for an answer.

use crate::base::error::CallError;
use crate::base::time::Time;
use crate::component::call::outcome;
use crate::component::{AnswerReceiver, AnswerSender, Call, Erased, Token, answer_slot};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a thread busy-waits for an answer before it sleeps. An answer that takes longer counts as a *miss*.
const POLL_TIME: Duration = Duration::from_micros(200);
/// Upper limit of the backoff: the number of waits for which a thread skips polling after a miss.
const PAUSE_MAX: u32 = 1024;

/// The future answer to a [typed call](crate::component::Call).
#[must_use = "the answer is dropped"]
pub struct Pending<Q> {
    answered: AnswerReceiver,
    call: PhantomData<fn(Q)>,
}

impl<Q: Call> Pending<Q> {
    pub(crate) fn new(answered: AnswerReceiver) -> Self {
        Pending { answered, call: PhantomData }
    }

    /// A call that has failed before it was sent.
    pub(crate) fn failed(why: CallError) -> Self {
        Pending::new(AnswerReceiver::failed(why))
    }

    /// Blocks the thread until the answer arrives: at the latest
    /// [`SLACK`](crate::component::SLACK) after the deadline.
    ///
    /// # Errors
    /// The component's error, or any [`CallError`].
    pub fn wait(self) -> Result<Q::Reply, Q::Error> {
        outcome(wait_for(&self.answered))
    }

    /// Waits as [`Pending::wait`] does, without blocking the thread.
    ///
    /// # Errors
    /// As [`Pending::wait`].
    pub async fn answer(self) -> Result<Q::Reply, Q::Error> {
        outcome(self.answered.answer().await)
    }

    /// Blocks the thread until the answer arrives, at the latest until `end`. Returns `None` if there is no
    /// answer yet. The answer is returned once.
    pub fn wait_until(&self, end: Instant) -> Option<Result<Q::Reply, Q::Error>> {
        self.answered.wait_timeout(end.saturating_duration_since(Instant::now())).map(outcome)
    }

    /// Returns the answer if it has arrived. The answer is returned once.
    pub fn try_take(&self) -> Option<Result<Q::Reply, Q::Error>> {
        self.answered.try_take().map(outcome)
    }
}

fn wait_for(answered: &AnswerReceiver) -> CallResult {
    poll_briefly(|| answered.has_ended());
    answered.wait()
}

/// The type-erased result of a call.
pub type CallResult = Result<Erased, CallError>;

struct OpenCall {
    at: Time,
    deadline: Duration,
    answer: AnswerSender,
}

#[derive(Default)]
struct CallTable {
    next: u64,
    /// The most recent call. It moves to `open` and `deadlines` only when necessary: many calls are answered before the
    /// next one opens, and so avoid the cost of both trees.
    newest: Option<(Token, OpenCall)>,
    open: BTreeMap<Token, OpenCall>,
    deadlines: BTreeSet<(Time, Token)>,
    /// Time of the supervisor's next deadline check.
    armed: Option<Time>,
}

impl CallTable {
    fn index_newest(&mut self) {
        if let Some((token, call)) = self.newest.take() {
            self.deadlines.insert((call.at, token));
            self.open.insert(token, call);
        }
    }

    fn remove(&mut self, token: Token) -> Option<OpenCall> {
        if let Some((_, call)) = self.newest.take_if(|(newest, _)| *newest == token) {
            return Some(call);
        }
        self.open.remove(&token).inspect(|call| _ = self.deadlines.remove(&(call.at, token)))
    }
}

/// The table of open calls, shared by calling and answering threads. The lock is held for a few instructions only.
/// The size is bounded by the users' open calls, and each call ends at its deadline at the latest.
#[derive(Default)]
pub(super) struct Calls {
    table: Mutex<CallTable>,
}

impl Calls {
    fn table(&self) -> MutexGuard<'_, CallTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a call that times out after `deadline` plus `slack`. The returned flag is true if the supervisor
    /// must be notified, because the call expires before its next check.
    pub(super) fn open(&self, now: Time, deadline: Duration, slack: Duration) -> (Token, AnswerReceiver, bool) {
        let (answer, answered) = answer_slot();
        let at = now + deadline + slack;
        let mut table = self.table();
        let token = Token(table.next);
        table.next += 1;
        table.index_newest();
        table.newest = Some((token, OpenCall { at, deadline, answer }));
        let sooner = table.armed.is_none_or(|armed| at < armed);
        if sooner {
            table.armed = Some(at);
        }
        (token, answered, sooner)
    }

    /// Answers a call; false if it is no longer open.
    pub(super) fn answer(&self, token: Token, answer: CallResult) -> bool {
        let Some(open) = self.table().remove(token) else { return false };
        open.answer.send(answer)
    }

    /// Ends the calls whose deadline has passed. Returns the time of the next check.
    pub(super) fn expire(&self, now: Time) -> Option<Time> {
        let mut table = self.table();
        table.index_newest();
        while let Some((at, token)) = table.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            table.deadlines.remove(&(at, token));
            if let Some(open) = table.open.remove(&token) {
                open.answer.send(Err(CallError::TimedOut(open.deadline)));
            }
        }
        table.armed = table.deadlines.first().map(|(at, _)| *at);
        table.armed
    }

    /// Ends all open calls with `error`.
    pub(super) fn end(&self, error: &CallError) {
        let mut table = self.table();
        table.index_newest();
        table.deadlines.clear();
        for (_, open) in std::mem::take(&mut table.open) {
            open.answer.send(Err(error.clone()));
        }
    }
}

thread_local! {
    static POLL_BACKOFF: Cell<PollBackoff> = const { Cell::new(PollBackoff { pause: 0, left: 0 }) };
}

/// Decides which waits of a thread begin with polling.
#[derive(Clone, Copy, Default)]
struct PollBackoff {
    /// How many waits skip polling after a miss. Grows with each miss, and shrinks with each answer that comes in time.
    pause: u32,
    left: u32,
}

impl PollBackoff {
    /// Calls `poll`, unless this wait is part of a pause. `poll` returns whether the answer came in time.
    fn wait(self, poll: impl FnOnce() -> bool) -> Self {
        if self.left > 0 {
            return PollBackoff { left: self.left - 1, ..self };
        }
        if poll() {
            return PollBackoff { pause: self.pause * 15 / 16, left: 0 };
        }
        let pause = (2 * self.pause + 8).min(PAUSE_MAX);
        PollBackoff { pause, left: pause }
    }
}

/// Busy-waits until `has_arrived` returns true, for at most `POLL_TIME`. Returns at once while the thread backs off.
///
/// Waking a thread takes a good part of a round trip to a nearby node. So a thread whose answers come quickly stays
/// awake, and yields its core between two checks. A thread whose answers come late, for example on a busy machine,
/// backs off and hardly ever polls.
fn poll_briefly(has_arrived: impl Fn() -> bool) {
    if has_arrived() {
        return;
    }
    POLL_BACKOFF.set(POLL_BACKOFF.get().wait(|| {
        let begun = Instant::now();
        loop {
            std::thread::yield_now();
            let is_in_time = begun.elapsed() < POLL_TIME;
            if !is_in_time || has_arrived() {
                return is_in_time;
            }
        }
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_ends_once_by_its_answer_or_by_its_deadline() {
        let calls = Calls::default();
        let second = Duration::from_secs(1);
        let (first, answered, sooner) = calls.open(Time::ZERO, second, Duration::ZERO);
        assert!(sooner);
        let (late, timed_out, sooner) = calls.open(Time::ZERO, second, second);
        assert!(!sooner, "the supervisor looks in time anyway");
        assert!(calls.answer(first, Ok(Box::new(7u32))));
        assert!(!calls.answer(first, Ok(Box::new(8u32))));
        let value = answered.try_take().expect("answered").expect("not refused");
        assert_eq!(value.downcast_ref(), Some(&7u32));
        assert_eq!(calls.expire(Time::ZERO + second), Some(Time::ZERO + 2 * second));
        assert!(timed_out.try_take().is_none());
        assert_eq!(calls.expire(Time::ZERO + 2 * second), None);
        assert!(matches!(timed_out.try_take(), Some(Err(CallError::TimedOut(_)))));
        assert!(!calls.answer(late, Ok(Box::new(9u32))));
    }

    /// Returns how many of 100,000 waits poll, if one of `misses_every` polls is a miss.
    fn polls(mut habit: PollBackoff, misses_every: u32) -> u32 {
        let mut polls = 0;
        for _ in 0..100_000 {
            habit = habit.wait(|| {
                polls += 1;
                polls % misses_every > 0
            });
        }
        polls
    }

    #[test]
    fn a_thread_polls_only_as_long_as_most_answers_come_in_time() {
        assert!(polls(PollBackoff::default(), 1) < 120);
        assert!(polls(PollBackoff::default(), 5) < 600);
        assert!(polls(PollBackoff { pause: PAUSE_MAX, left: PAUSE_MAX }, 100) > 90_000);
    }
}
