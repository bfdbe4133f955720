//! Linearizability: every call takes effect at one moment between request and answer,
//! as if there were one copy (Herlihy, Wing, *Linearizability: A Correctness
//! Condition for Concurrent Objects*, TOPLAS 1990).
//!
//! The checker searches for a valid order, following Wing and Gong. It caches the states that each set of calls reaches
//! (Lowe, *Testing for Linearizability*, 2017). An unanswered call may take effect at any time after its start, or
//! never. The search is bounded. At its bound the history is *undecided*, so keep histories short. Linearizability is a
//! local property: each object can be checked separately.

use super::Violation;
use crate::base::time::Time;
use std::collections::BTreeSet;
use std::fmt::Debug;

/// The sequential specification of an object.
pub trait Object {
    /// Its state.
    type State: Clone + Ord;
    /// A call with its answer, if it has one.
    type Call: Debug;

    /// The state at the beginning.
    fn begin() -> Self::State;
    /// Returns the state after `call`, or `None` if the call's answer is impossible in `state`.
    fn step(state: &Self::State, call: &Self::Call) -> Option<Self::State>;
    /// Returns whether `call` is read-only: it changes no state in which its answer is possible. Default: false.
    ///
    /// If reads are declared, the search visits `n` states for `n` concurrent reads, instead of `2^n`.
    fn is_read(call: &Self::Call) -> bool {
        let _ = call;
        false
    }
}

/// A call with its start and end times.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimedCall<C> {
    /// When the call started.
    pub asked: Time,
    /// When the answer arrived; `None` if the outcome is unknown.
    pub answered: Option<Time>,
    /// The operation and its answer.
    pub call: C,
}

/// Checks linearizability, visiting at most `states_max` states.
///
/// At that limit the world is undecided, and the test does not pass. Implement `Object::is_read` to keep the search
/// short.
///
/// # Errors
/// No valid order exists, or the search reached `states_max`. [`Violation::is_undecided`] tells the two apart.
pub fn linearizable<O: Object>(calls: &[TimedCall<O::Call>], states_max: usize) -> Result<(), Violation> {
    let fail = |what: String| Err(Violation::new("linearizability", what));
    let mut calls: Vec<&TimedCall<O::Call>> = calls.iter().collect();
    calls.sort_by_key(|call| call.asked);
    let owed = calls.iter().filter(|call| call.answered.is_some()).count();
    let mut seen = BTreeSet::new();
    let mut open = vec![(vec![false; calls.len()], O::begin(), 0)];
    let mut furthest = (0, Vec::new());
    while let Some((done, state, answered)) = open.pop() {
        if answered == owed {
            return Ok(());
        }
        if seen.len() > states_max {
            let what = format!("linearizability is undecided after {states_max} states of {} calls", calls.len());
            return Err(Violation::undecided(what));
        }
        if answered > furthest.0 || furthest.1.is_empty() {
            furthest = (answered, done.clone());
        }
        // A call must be ordered before all calls that started after its answer.
        let pending = || calls.iter().zip(&done).filter(|(_, done)| !**done).map(|(call, _)| call);
        let first_answer = pending().filter_map(|call| call.answered).min();
        let begun =
            calls.iter().enumerate().take_while(|(_, call)| first_answer.is_none_or(|first| call.asked <= first));
        let possible = begun.filter(|(at, _)| !done[*at]).filter_map(|(at, it)| Some((at, O::step(&state, &it.call)?)));
        let mut steps: Vec<(usize, O::State)> = possible.collect();
        // If a read is possible now, any valid order stays valid with that read moved here: no pending call must
        // precede it, and it changes no state. So the search takes the read, and skips the other candidates.
        if let Some(read) = steps.iter().position(|(at, _)| O::is_read(&calls[*at].call)) {
            steps = vec![steps.swap_remove(read)];
        }
        for (at, next) in steps {
            let mut done = done.clone();
            done[at] = true;
            if seen.insert((done.clone(), next.clone())) {
                open.push((done, next, answered + usize::from(calls[at].answered.is_some())));
            }
        }
    }
    let stuck = calls.iter().zip(&furthest.1).filter(|(_, done)| !**done).map(|(call, _)| call);
    let stuck: Vec<_> = stuck.filter(|call| call.answered.is_some()).take(4).collect();
    fail(format!("{} of {owed} answered calls have an order, none of these is next: {stuck:?}", furthest.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    enum Call {
        Write(u32),
        Read(u32),
    }

    struct Register<const KNOWS_READS: bool = true>;

    impl<const KNOWS_READS: bool> Object for Register<KNOWS_READS> {
        type State = u32;
        type Call = Call;
        fn is_read(call: &Call) -> bool {
            KNOWS_READS && matches!(call, Call::Read(_))
        }
        fn begin() -> u32 {
            0
        }
        fn step(state: &u32, call: &Call) -> Option<u32> {
            match call {
                Call::Write(value) => Some(*value),
                Call::Read(value) => (value == state).then_some(*state),
            }
        }
    }

    /// `w1 0..4` is a write of 1 asked at 0 and answered at 4; `w1 0..` has no
    /// answer.
    #[track_caller]
    fn check(history: &str, expected: bool) {
        let call = |text: &str| {
            let (what, times) = text.trim().split_once(' ').expect("a call and its times");
            let (asked, answered) = times.split_once("..").expect("from..to");
            let value = what[1..].parse().expect("a value");
            TimedCall {
                asked: Time(asked.parse().expect("a time")),
                answered: answered.parse().ok().map(Time),
                call: if what.starts_with('w') { Call::Write(value) } else { Call::Read(value) },
            }
        };
        let calls: Vec<_> = history.split(',').map(call).collect();
        assert_eq!(linearizable::<Register>(&calls, 10_000).is_ok(), expected, "{history}");
    }

    #[test]
    fn histories_with_known_verdicts() {
        check("w1 0..1, r1 2..3", true);
        check("w1 0..1, r0 2..3", false);
        check("w1 0..9, r0 2..3, r1 4..5", true);
        check("w1 0..9, r1 2..3, r0 4..5", false);
        check("w1 0..4, w2 1..5, r1 6..7", true);
        check("w1 0..4, w2 1..5, r1 6..7, r2 8..9", false);
        check("w1 0..4, w2 1..5, r1 2..3, r2 6..7", true);
        // overlapping writes: each of them takes effect once
        check("w1 0..9, w2 0..9, r1 1..3, r2 1..3, r1 4..5", true);
        check("w1 0..9, w2 0..9, r1 1..2, r2 3..4, r1 5..6", false);
        check("w1 0..9, w2 0..9, r1 1..3, r2 4..5", true);
    }

    #[test]
    fn an_unknown_outcome_may_be_done_late_or_never() {
        check("w1 0.., r0 2..3", true);
        check("w1 0.., r1 2..3", true);
        check("w1 0.., r0 2..3, r1 4..5", true);
        check("w1 0.., r1 2..3, r0 4..5", false);
        check("r1 0..1, w1 2..", false);
    }

    #[test]
    fn many_concurrent_reads_are_decided() {
        let call = |call| TimedCall { asked: Time(0), answered: Some(Time(9)), call };
        let calls = Vec::from_iter(
            [Call::Read(0)].into_iter().chain((0..32).map(|_| Call::Read(1))).chain([Call::Write(1)]).map(call),
        );
        assert_eq!(linearizable::<Register>(&calls, 100), Ok(()));
        assert!(linearizable::<Register<false>>(&calls, 1000).is_err_and(|it| it.is_undecided()));
    }

    #[test]
    fn the_shortcut_for_reads_changes_no_verdict() {
        let (mut rng, mut verdicts) = (fastrand::Rng::with_seed(1), [0, 0]);
        for _ in 0..3000 {
            let calls = Vec::from_iter((0..7).map(|_| {
                let (asked, value) = (rng.u64(0..10), rng.u32(0..3));
                let answered = (rng.u8(0..5) > 0).then(|| Time(asked + rng.u64(0..5)));
                TimedCall {
                    asked: Time(asked),
                    answered,
                    call: if rng.bool() { Call::Read(value) } else { Call::Write(value) },
                }
            }));
            let holds = linearizable::<Register<false>>(&calls, usize::MAX).is_ok();
            assert_eq!(linearizable::<Register>(&calls, usize::MAX).is_ok(), holds, "{calls:?}");
            verdicts[usize::from(holds)] += 1;
        }
        assert!(verdicts.iter().all(|count| *count > 300), "{verdicts:?}");
    }

    #[test]
    fn a_search_that_reaches_its_bound_is_undecided() {
        let calls: Vec<_> = (1..14)
            .map(|n| TimedCall { asked: Time(0), answered: Some(Time(9)), call: Call::Write(n) })
            .chain([TimedCall { asked: Time(10), answered: Some(Time(11)), call: Call::Read(99) }])
            .collect();
        let verdict = linearizable::<Register>(&calls, 1000).expect_err("no order");
        assert!(verdict.is_undecided() && verdict.to_string().starts_with("linearizability is undecided"), "{verdict}");
    }
}
