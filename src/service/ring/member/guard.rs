//! Keeps a write that was held up from undoing a later one.
//!
//! A client that gets no answer gives up, and writes the file again at another node. Its first command may still reach the
//! log after that: over a slow link, from a node that was cut off or paused, or from the socket of a crashed one. So the command
//! names the newest index that the node knew in the request's first moment. The catalog refuses it if the file has changed since.
//!
//! Mostly, that change is only another client's write, and the node proposes the command again. A repetition needs
//! [`Evidence`] of a waiting client. A client that gives up resets or closes its connection, but that can get lost:
//!
//! | how | so the evidence ends |
//! |---|---|
//! | the node is cut off | for good, when no majority has answered for [`CONTACT_LASTS`]. Later bytes may be from the socket's buffer |
//! | the node is paused | the same, also for the requests that it finds on waking |
//! | the node reads a request late | at once, if it may have arrived more than [`UNREAD_MAX`] ago. It names the index of that time |
//! | the client's machine dies | [`SILENCE_MAX`] after the client's last bytes |
//! | the client only closes | with a close after the first moment. netcat still waits then, but curl has given up |
//! | the close is behind buffered bytes | not at once: the repetition waits [`CLOSE_FOLLOWS`] for the close |

use crate::service::ring::catalog::{self, Command};
use crate::service::ring::client::{CLOSE_FOLLOWS, FIRST_MOMENT};
use crate::time::Time;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;

/// See the module.
const CONTACT_LASTS: Duration = Duration::from_secs(1);
/// See the module.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// See the module. The bound of an arrival is up to 350 ms too early.
const UNREAD_MAX: Duration = Duration::from_millis(1350);
/// The shortest time between two indexes that are remembered, and their number.
const REMEMBER_EVERY: Duration = Duration::from_millis(250);
const REMEMBERED_MAX: usize = 1024;
/// The pause between two questions to a majority.
const QUESTION_PAUSE: Duration = Duration::from_millis(200);
/// The first refusal may only show that this replica lags. The second shows other clients that write the file at the same
/// moment. A further guard would let a writer starve, and these clients overwrite each other anyway.
const GUARDED_TRIES: u8 = 2;

/// Returns whether a request that has arrived at `arrival` or later may have been given up meanwhile.
pub(super) fn is_read_late(arrival: Time, now: Time) -> bool {
    now.since(arrival) > UNREAD_MAX
}

/// Shows that the client of a request still waits.
#[derive(Clone, Copy)]
pub(super) struct Evidence {
    /// Each later write of the client gets a higher index.
    seen: u64,
    began_at: Time,
    heard_at: Time,
    /// Until then, the node had contact with a majority throughout. `None` after a pause.
    contact_at: Option<Time>,
    has_closed_late: bool,
}

/// What becomes of a refused attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Repeat,
    /// The client's close may still be on its way.
    Wait,
    GiveUp,
}

impl Evidence {
    fn new(seen: u64, contact_at: Option<Time>, now: Time) -> Self {
        Evidence { seen, began_at: now, heard_at: now, contact_at, has_closed_late: false }
    }

    /// The client has closed its write side.
    pub(super) fn closed(&mut self, now: Time) {
        self.has_closed_late = !self.is_first_moment(now);
    }

    fn is_first_moment(self, time: Time) -> bool {
        time.since(self.began_at) <= FIRST_MOMENT
    }

    fn has_contact(self, now: Time) -> bool {
        self.contact_at.is_some_and(|at| now.since(at) <= CONTACT_LASTS)
    }

    /// Returns whether the evidence also speaks for the next request of the client.
    pub(super) fn holds(self, now: Time) -> bool {
        self.has_contact(now) && !self.has_closed_late
    }

    fn needs_question(self, now: Time) -> bool {
        self.has_contact(now) && self.contact_at.is_some_and(|at| now.since(at) >= QUESTION_PAUSE)
    }
}

/// Makes evidence from the log's newest index, the answers of a majority, and the node's pauses.
#[derive(Default)]
pub(super) struct Witness {
    seen: u64,
    /// Until the first answer of a majority, `seen` may be from before this node's last stop.
    has_met_majority: bool,
    next_question: Time,
    /// The index before the last pause, and until when a new request may have waited through that pause.
    before_pause: (u64, Time),
    /// Earlier values of `seen`, the oldest first.
    history: VecDeque<(Time, u64)>,
}

impl Witness {
    /// Records an index of the log.
    pub(super) fn saw(&mut self, index: u64) {
        self.seen = self.seen.max(index);
    }

    /// Records a gap between two inputs. A long gap is a pause of the node.
    pub(super) fn slept(&mut self, from: Time, now: Time) {
        if now.since(from) > CONTACT_LASTS && self.has_met_majority {
            self.before_pause = (self.begin(from, Time::ZERO, from).seen, now + CONTACT_LASTS);
        }
        if self.history.back().is_none_or(|(at, _)| from.since(*at) >= REMEMBER_EVERY) {
            if self.history.len() == REMEMBERED_MAX {
                // Old times get coarser, but keep an index.
                self.history = self.history.iter().step_by(2).copied().collect();
            }
            self.history.push_back((from, self.seen));
        }
    }

    /// Returns an index that the log had reached at `time`.
    fn seen_at(&self, time: Time) -> u64 {
        self.history.iter().rfind(|(at, _)| *at <= time).map_or(0, |(_, seen)| *seen)
    }

    /// Returns the evidence of a new request. It has reached this machine at `arrival` or later, and is read after an answer
    /// of the time `answered_at`.
    pub(super) fn begin(&self, arrival: Time, answered_at: Time, now: Time) -> Evidence {
        match self.before_pause {
            _ if is_read_late(arrival, now) => Evidence::new(self.seen_at(arrival), None, now),
            (seen, until) if now < until && answered_at + CONTACT_LASTS < until => Evidence::new(seen, None, now),
            _ => Evidence::new(self.seen, Some(now), now),
        }
    }

    /// The client has sent further bytes.
    pub(super) fn hear(&self, evidence: &mut Evidence, now: Time) {
        if evidence.has_contact(now) {
            evidence.heard_at = now;
        }
    }

    /// A request begins that has waited behind another one. It may be older than a cut, or than a late close.
    pub(super) fn go_on(&self, evidence: &mut Evidence, now: Time) {
        if evidence.holds(now) {
            *evidence = Evidence::new(self.seen, evidence.contact_at, now);
        }
    }

    /// Returns whether a majority must be asked now. Its answer goes to [`Witness::answered`].
    pub(super) fn asks(&mut self, mut open: impl Iterator<Item = Evidence>, now: Time) -> bool {
        let asks = now >= self.next_question && (!self.has_met_majority || open.any(|it| it.needs_question(now)));
        if asks {
            self.next_question = now + QUESTION_PAUSE;
        }
        asks
    }

    /// A majority has answered a question of the time `asked`. That cannot make up for an earlier gap.
    pub(super) fn answered<'a>(&mut self, asked: Time, open: impl Iterator<Item = &'a mut Evidence>, now: Time) {
        let is_first = !std::mem::replace(&mut self.has_met_majority, true);
        for evidence in open {
            if is_first && !evidence.has_closed_late {
                *evidence = self.begin(now, now, now);
            } else if evidence.has_contact(now) {
                // The replica may have lagged when the request began. The first answer shows how far.
                if evidence.contact_at == Some(evidence.began_at) && asked > evidence.began_at {
                    evidence.seen = self.seen;
                }
                evidence.contact_at = evidence.contact_at.max(Some(asked));
            }
        }
    }

    /// Decides about a refused attempt.
    pub(super) fn judge(&self, attempt: &Attempt, evidence: Evidence, now: Time) -> Verdict {
        let silence = now.since(evidence.heard_at);
        match self.has_met_majority {
            _ if evidence.has_closed_late => Verdict::GiveUp,
            // A starting node has not missed a reset: it only lags.
            false => Verdict::Repeat,
            true if !evidence.has_contact(now) || silence > attempt.silence_max => Verdict::GiveUp,
            true if !evidence.is_first_moment(evidence.heard_at) && silence < CLOSE_FOLLOWS => Verdict::Wait,
            true => Verdict::Repeat,
        }
    }
}

/// One proposal of a client's command.
#[derive(Clone)]
pub struct Attempt {
    command: Bytes,
    seen: u64,
    refusals: u8,
    silence_max: Duration,
}

impl Attempt {
    pub(super) fn first(command: &Command, evidence: Evidence) -> Self {
        // The client of a completion is silent from the start, and can repeat it without sending the bytes again.
        let silence_max = if let Command::CompleteIn { .. } = command { CONTACT_LASTS } else { SILENCE_MAX };
        Attempt { command: catalog::encoded(command).into(), seen: evidence.seen, refusals: 0, silence_max }
    }

    /// Returns the attempt that follows a refusal, which has shown the file's changes up to `seen`.
    pub(super) fn next(self, seen: u64) -> Self {
        let refusals = self.refusals + 1;
        Attempt { seen: if refusals < GUARDED_TRIES { seen } else { u64::MAX }, refusals, ..self }
    }

    pub(super) fn command(&self) -> Command {
        Command::Guarded { seen: self.seen, command: self.command.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::ring::name::FileName;

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    /// Returns a witness that has met a majority at the index 5.
    fn witness() -> Witness {
        let mut witness = Witness::default();
        witness.saw(5);
        witness.answered(at(0), std::iter::empty(), at(0));
        witness
    }

    fn allows(witness: &Witness, evidence: Evidence, ms: u64) -> bool {
        verdict(witness, evidence, ms) != Verdict::GiveUp
    }

    fn verdict(witness: &Witness, evidence: Evidence, ms: u64) -> Verdict {
        let undo = Command::Undo { name: FileName::from_bytes(b"a").expect("a name"), undo_ms: 0 };
        witness.judge(&Attempt::first(&undo, evidence), evidence, at(ms))
    }

    #[test]
    fn bytes_and_answers_after_a_cut_prove_nothing() {
        let mut witness = witness();
        let mut evidence = witness.begin(at(100), Time::ZERO, at(100));
        witness.saw(9);
        witness.answered(at(3000), [&mut evidence].into_iter(), at(3001));
        witness.hear(&mut evidence, at(3002));
        assert!(evidence.seen == 5 && !allows(&witness, evidence, 3003));
    }

    #[test]
    fn answers_of_a_majority_do_not_speak_for_a_silent_client_for_ever() {
        let mut witness = witness();
        let mut evidence = witness.begin(at(0), Time::ZERO, at(0));
        for ms in (200..8000).step_by(200) {
            assert!(witness.asks([evidence].into_iter(), at(ms)));
            witness.answered(at(ms), [&mut evidence].into_iter(), at(ms));
            assert_eq!(allows(&witness, evidence, ms), ms <= 5000);
        }
        witness.hear(&mut evidence, at(8000));
        assert!(allows(&witness, evidence, 8000));
    }

    #[test]
    fn a_slow_request_is_dated_by_its_first_moment_and_waits_for_a_close() {
        // The index rises by one with each answer. Returns the index of the request, and the verdict at its `end`.
        let run = |last_bytes: u64, close: Option<u64>, end: u64| {
            let mut witness = witness();
            let mut evidence = witness.begin(at(0), Time::ZERO, at(0));
            for ms in (200..=end).step_by(200) {
                witness.saw(5 + ms / 200);
                witness.answered(at(ms), [&mut evidence].into_iter(), at(ms));
                (ms <= last_bytes).then(|| witness.hear(&mut evidence, at(ms)));
                (Some(ms) == close).then(|| evidence.closed(at(ms)));
            }
            let result = (evidence.seen, verdict(&witness, evidence, end));
            witness.go_on(&mut evidence, at(end));
            assert_eq!(evidence.seen == result.0, result.1 == Verdict::GiveUp, "the next request in the buffer");
            result
        };
        assert_eq!(run(200, Some(200), 400), (6, Verdict::Repeat));
        assert_eq!(run(200, Some(2000), 2000), (6, Verdict::GiveUp));
        assert_eq!(run(3000, None, 3000), (6, Verdict::Wait));
        assert_eq!(run(3000, None, 4000), (6, Verdict::Repeat));
        assert_eq!(run(3000, Some(3200), 4000), (6, Verdict::GiveUp));
    }

    #[test]
    fn a_request_that_may_have_waited_through_a_pause_is_dated_before_it() {
        let mut witness = witness();
        witness.slept(at(100), at(3000));
        witness.saw(9);
        let (waiting, new) = [3010, 4000].map(|ms| witness.begin(at(ms), Time::ZERO, at(ms))).into();
        assert!(waiting.seen == 5 && !allows(&witness, waiting, 3020));
        assert!(new.seen == 9 && allows(&witness, new, 4010));
        assert_eq!(witness.begin(at(3010), at(3005), at(3010)).seen, 9, "the client has got an answer since");
    }

    #[test]
    fn a_request_at_a_starting_node_is_dated_when_the_node_has_caught_up() {
        let mut witness = Witness::default();
        let mut evidence = witness.begin(at(0), Time::ZERO, at(0));
        assert!(allows(&witness, evidence, 4000));
        witness.saw(9);
        witness.answered(at(5000), [&mut evidence].into_iter(), at(5001));
        assert!(evidence.seen == 9 && allows(&witness, evidence, 5002));
    }
}
