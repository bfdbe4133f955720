//! Answers reads from the replicated state. A query that is too long for the log's thread becomes a job for the worker
//! pool. Each job owns a copy of the state that it needs, taken when the job was created.
//!
//! Nobody knows the cost of a job before it has run. So it first gets a *trial* of some milliseconds. If that is not
//! enough, it starts again as a *scan*. Trials and scans have queues and workers of their own, so a short query never
//! waits behind a scan.
//!
//! | | run at once | wait | further ones |
//! |---|---|---|---|
//! | trials | 1 | [`TRIALS_WAITING_MAX`] | stay among the reads, where they hold no copy of the state |
//! | scans | [`Config::scans_max`](super::Config::scans_max) | [`SCANS_WAITING_MAX`] | get [`CallError::Overloaded`] |
//!
//! A job ends when its deadline has passed or its user has gone, also while it runs.
//!
//! The closure with which a user reads their own state machine cannot become such a job: it borrows a state that need
//! be neither `Clone` nor `Sync`, and it can run only once. So it runs here, and a slow one is counted and reported in
//! a warning.

use super::calls::Query;
use super::message::QueryReply;
use super::reads::{Attempt, PendingRead, ReadRequest, Reads};
use super::signal::{Host, JobEnd, Signal};
use super::state::ReplicatedState;
use super::state_machine::{Allowance, QueryJob, QueryOutcome};
use super::time_slice::TimeSlice;
use super::visit::Visitor;
use crate::base::error::CallError;
use crate::base::error::texts::NO_MACHINE;
use crate::base::time::Time;
use crate::component::{Context, Reply, Token};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const TRIALS_WAITING_MAX: usize = 64;
const SCANS_WAITING_MAX: usize = 256;
/// A user's closure is slow if it takes the default time between two heartbeats.
const SLOW_CLOSURE_MS: u64 = 100;
/// The minimum time between two warnings about the same slow closure.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// A query for the worker pool.
struct Job {
    run: QueryJob,
    allowance: Allowance,
    /// The index of the state that the job reads.
    applied: u64,
    caller: Reply<Query>,
    timeout: Duration,
    /// The job is refused if it still waits at this time.
    start_by: Time,
}

impl Job {
    fn fail(&self, error: CallError, cx: &mut Context<'_, impl Host>) {
        self.caller.clone().send(Err(error), cx);
    }
}

/// A queue with its workers.
struct Lane {
    waiting: VecDeque<Job>,
    /// A cancelled job stays here until its worker has returned.
    running: BTreeMap<Token, Job>,
    running_max: usize,
}

impl Lane {
    fn new(running_max: usize) -> Self {
        Lane { waiting: VecDeque::new(), running: BTreeMap::new(), running_max }
    }

    /// Ends the jobs that nobody waits for, and starts waiting ones.
    fn advance(&mut self, counts: &mut QueryCounts, cx: &mut Context<'_, impl Host>) {
        let now = cx.now();
        let is_over = |job: &Job| job.caller.is_abandoned() || job.caller.deadline() <= now;
        for job in self.running.values().filter(|job| !job.allowance.is_cancelled() && is_over(job)) {
            job.allowance.cancel();
            counts.cancelled += 1;
            job.fail(CallError::TimedOut(job.timeout), cx);
        }
        let mut free = self.running_max.saturating_sub(self.running.len());
        for job in std::mem::take(&mut self.waiting) {
            if job.caller.is_abandoned() {
                counts.cancelled += 1;
                job.fail(CallError::TimedOut(job.timeout), cx);
            } else if free > 0 {
                free -= 1;
                self.running.insert(start(&job, cx), job);
            } else if job.start_by <= now {
                counts.overloaded += 1;
                job.fail(CallError::Overloaded("other queries have kept this one waiting for too long".into()), cx);
            } else {
                self.waiting.push_back(job);
            }
        }
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.running.len()
    }
}

/// Frees the workers when the replica ends.
impl Drop for Lane {
    fn drop(&mut self) {
        self.running.values().for_each(|job| job.allowance.cancel());
    }
}

fn start(job: &Job, cx: &mut Context<'_, impl Host>) -> Token {
    let (run, allowance) = (job.run.clone(), job.allowance.clone());
    cx.job(
        move || run(&allowance).map_or(JobEnd::Interrupted, JobEnd::Answered),
        |token, end| Signal::Done(token, end.unwrap_or(JobEnd::Panicked)),
    )
}

/// Numbers of jobs that have ended without an answer, and of slow closures.
#[derive(Clone, Copy, Default)]
pub(super) struct QueryCounts {
    /// Refused with [`CallError::Overloaded`].
    pub(super) overloaded: u64,
    /// Ended because the deadline had passed, or the user had gone.
    pub(super) cancelled: u64,
    /// Runs of users' closures that took [`SLOW_CLOSURE_MS`] or more.
    pub(super) slow_closures: u64,
}

/// The queries on the worker pool.
pub(super) struct Queries {
    trials: Lane,
    scans: Lane,
    counts: QueryCounts,
    /// The time of the last warning about each slow closure.
    warned: BTreeMap<&'static str, Time>,
}

impl Queries {
    pub(super) fn new(scans_max: usize) -> Self {
        Queries {
            trials: Lane::new(1),
            scans: Lane::new(scans_max.max(1)),
            counts: QueryCounts::default(),
            warned: BTreeMap::new(),
        }
    }

    /// Answers the reads whose index is applied, for one [`TimeSlice`].
    pub(super) fn answer(&mut self, reads: &mut Reads, state: &ReplicatedState, cx: &mut Context<'_, impl Host>) {
        if state.is_undecided() {
            return;
        }
        let mut slice: Option<TimeSlice> = None;
        reads.answer(state.applied, |read| {
            if read.is_long && self.trials.waiting.len() >= TRIALS_WAITING_MAX {
                return Attempt::NoRoom; // without planning the query again
            }
            // The time slice begins with its first read, so each slice answers at least one.
            match &slice {
                Some(slice) if slice.pauses(cx) => return Attempt::Paused,
                Some(_) => {}
                None => slice = Some(TimeSlice::of_reads(cx)),
            }
            self.attempt(read, state, cx)
        });
    }

    fn attempt(&mut self, read: &PendingRead, state: &ReplicatedState, cx: &mut Context<'_, impl Host>) -> Attempt {
        let (applied, caller) = (state.applied, read.reply.clone());
        let outcome = match &read.what {
            ReadRequest::Visit(Visitor { run, closure: Some(name) }) => self.timed(name, || run(state), cx),
            what => query(state, what),
        };
        match outcome {
            Some(QueryOutcome::Now(reply)) => caller.send(Ok(QueryReply { applied, reply }), cx),
            Some(QueryOutcome::Later(_)) if self.trials.waiting.len() >= TRIALS_WAITING_MAX => return Attempt::NoRoom,
            Some(QueryOutcome::Later(run)) => {
                let (allowance, timeout, start_by) = (Allowance::trial(), read.timeout, caller.deadline());
                self.trials.waiting.push_back(Job { run, allowance, applied, caller, timeout, start_by });
            }
            Some(QueryOutcome::NotYet) => return Attempt::NotYet,
            None => caller.send(Err(CallError::Refused(NO_MACHINE.into())), cx),
        }
        Attempt::Answered
    }

    /// Runs the user's closure `name`, and reports it if it is slow.
    fn timed<T>(&mut self, name: &'static str, run: impl FnOnce() -> T, cx: &Context<'_, impl Host>) -> T {
        // `cx.now()` does not advance during a run of inputs.
        let began_ms = cx.wall_ms();
        let result = run();
        let took_ms = cx.wall_ms().saturating_sub(began_ms);
        if took_ms >= SLOW_CLOSURE_MS {
            self.counts.slow_closures += 1;
            if self.warned.get(name).is_none_or(|at| cx.now().since(*at) >= WARN_EVERY) {
                self.warned.insert(name, cx.now());
                log::warn!(
                    target: "nodewright::replicated_log",
                    "the read `{name}` has held up the log for {took_ms} ms, which delays all writes and can cause an \
                     election: let the closure only copy what you need, and compute afterwards"
                );
            }
        }
        result
    }

    /// Ends the jobs that nobody waits for, and starts waiting ones. Each flush calls this, so at least each tick.
    pub(super) fn advance(&mut self, cx: &mut Context<'_, impl Host>) {
        self.trials.advance(&mut self.counts, cx);
        self.scans.advance(&mut self.counts, cx);
    }

    /// Handles the end of a job.
    pub(super) fn finished(&mut self, token: Token, end: JobEnd, cx: &mut Context<'_, impl Host>) {
        let job = self.trials.running.remove(&token).or_else(|| self.scans.running.remove(&token));
        let Some(job) = job.filter(|job| !job.allowance.is_cancelled()) else { return };
        match end {
            JobEnd::Answered(reply) => job.caller.send(Ok(QueryReply { applied: job.applied, reply }), cx),
            JobEnd::Interrupted if job.allowance.is_trial() => self.queue_scan(job, cx),
            _ => job.fail(CallError::Failed("the query panicked; nothing was changed".into()), cx),
        }
    }

    fn queue_scan(&mut self, job: Job, cx: &mut Context<'_, impl Host>) {
        if self.scans.waiting.len() >= SCANS_WAITING_MAX {
            self.counts.overloaded += 1;
            return job.fail(CallError::Overloaded(format!("{SCANS_WAITING_MAX} long queries wait")), cx);
        }
        // Under lasting overload, each scan would otherwise start just before its deadline, and none would finish.
        let start_by = cx.now() + job.caller.deadline().since(cx.now()) / 2;
        self.scans.waiting.push_back(Job { allowance: Allowance::default(), start_by, ..job });
    }

    pub(super) fn len(&self) -> usize {
        self.trials.len() + self.scans.len()
    }

    pub(super) fn counts(&self) -> QueryCounts {
        self.counts
    }
}

fn query(state: &ReplicatedState, what: &ReadRequest) -> Option<QueryOutcome> {
    match what {
        ReadRequest::Query(channel, query) => state.query(*channel, query),
        ReadRequest::Visit(visitor) => (visitor.run)(state),
        ReadRequest::Outcome(key) => {
            Some(QueryOutcome::Now(state.outcome(*key).map_or(Bytes::new(), |(at, reply)| {
                [&at.term.to_le_bytes(), &at.index.to_le_bytes(), &reply[..]].concat().into()
            })))
        }
    }
}
