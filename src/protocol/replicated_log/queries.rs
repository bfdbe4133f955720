//! Answers reads from the replicated state. Long queries run on the worker pool, while the log continues.
//! Each job owns a copy of the state that it needs, taken when the job was created.
//!
//! **Bound.** [`RUNNING_MAX`] queries at once, [`QUEUED_MAX`] that wait for them. Further queries stay among the reads
//! until there is room. They hold no copy of the state there.

use super::calls::Query;
use super::message::QueryReply;
use super::reads::{Attempt, ReadRequest, Reads};
use super::signal::{Host, Signal};
use super::state::ReplicatedState;
use super::state_machine::QueryOutcome;
use crate::component::{Context, Reply, Token};
use crate::error::CallError;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of running queries. Other components share the pool.
const RUNNING_MAX: usize = 2;
/// Maximum number of queued queries.
const QUEUED_MAX: usize = 64;

type Job = Box<dyn FnOnce() -> Bytes + Send>;

/// The long queries, each with the index of the state that it reads.
#[derive(Default)]
pub(super) struct Queries {
    running: BTreeMap<Token, (Reply<Query>, u64)>,
    queued: VecDeque<(Reply<Query>, u64, Job)>,
}

impl Queries {
    /// Answers the reads whose index is applied.
    pub(super) fn answer(&mut self, reads: &mut Reads, state: &ReplicatedState, cx: &mut Context<'_, impl Host>) {
        if state.is_undecided() {
            return;
        }
        let applied = state.applied;
        reads.answer(applied, |what, is_long, caller| {
            let is_full = self.queued.len() >= QUEUED_MAX;
            if is_long && is_full {
                return Attempt::NoRoom; // without planning the query again
            }
            match query(state, what) {
                Some(QueryOutcome::Now(reply)) => caller.clone().send(Ok(QueryReply { applied, reply }), cx),
                Some(QueryOutcome::Later(_)) if is_full => return Attempt::NoRoom,
                Some(QueryOutcome::Later(job)) => {
                    self.queued.push_back((caller.clone(), applied, job));
                    self.begin(cx);
                }
                Some(QueryOutcome::NotYet) => return Attempt::NotYet,
                None => caller.clone().send(Err(CallError::Refused(super::NO_MACHINE.into())), cx),
            }
            Attempt::Answered
        });
    }

    fn begin(&mut self, cx: &mut Context<'_, impl Host>) {
        while self.running.len() < RUNNING_MAX
            && let Some((caller, applied, job)) = self.queued.pop_front()
        {
            self.running.insert(cx.job(job, Signal::Done), (caller, applied));
        }
    }

    /// Handles a finished job, if it is a query. `reply` is `None` if the job panicked.
    pub(super) fn finished(&mut self, token: Token, reply: Option<Bytes>, cx: &mut Context<'_, impl Host>) {
        if let Some((caller, applied)) = self.running.remove(&token) {
            let failed = || CallError::Failed("the query panicked; nothing was changed".into());
            caller.send(reply.map(|reply| QueryReply { applied, reply }).ok_or_else(failed), cx);
            self.begin(cx);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.running.len() + self.queued.len()
    }
}

fn query(state: &ReplicatedState, what: &ReadRequest) -> Option<QueryOutcome> {
    match what {
        ReadRequest::Query(channel, query) => state.query(*channel, query),
        ReadRequest::Visit(visitor) => {
            visitor(state);
            Some(QueryOutcome::Now(Bytes::new()))
        }
        ReadRequest::Outcome(key) => {
            Some(QueryOutcome::Now(state.outcome(*key).map_or(Bytes::new(), |(at, reply)| {
                [&at.term.to_le_bytes(), &at.index.to_le_bytes(), &reply[..]].concat().into()
            })))
        }
    }
}
