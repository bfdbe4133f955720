//! Runs long queries and large snapshots on the worker pool, while the log continues.
//! Each job owns a copy of the state that it needs, taken when the job was created.
//!
//! **Bound.** [`RUNNING_MAX`] queries at once, [`QUEUED_MAX`] that wait for them; one
//! snapshot. Further queries stay among the reads until there is room. They hold no
//! copy of the state there.

use super::calls::Query;
use super::component::{ReplicaPhase, ReplicatedLog, Signal};
use super::message::QueryReply;
use super::snapshot::SnapshotMeta;
use crate::component::{Context, Reply, Token};
use crate::error::{CallError, Fault};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of running queries. Other components share the pool.
const RUNNING_MAX: usize = 2;
/// Maximum number of queued queries.
const QUEUED_MAX: usize = 64;

/// A closure that computes a reply or a snapshot on the worker pool.
pub struct BackgroundJob(pub(super) Box<dyn FnOnce() -> Bytes + Send>);

/// See the module.
#[derive(Default)]
pub(super) struct BackgroundJobs {
    running: BTreeMap<Token, (Reply<Query>, u64)>,
    queued: VecDeque<(Reply<Query>, u64, BackgroundJob)>,
    pub(super) snapshot: Option<(Token, SnapshotMeta)>,
}

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedLog>;

impl BackgroundJobs {
    pub(super) fn has_room(&self) -> bool {
        self.queued.len() < QUEUED_MAX
    }

    /// Adds the job of a query that reads the state at index `applied`.
    pub(super) fn take(&mut self, reply: Reply<Query>, applied: u64, job: BackgroundJob, cx: Cx<'_, '_>) {
        self.queued.push_back((reply, applied, job));
        self.begin(cx);
    }

    fn begin(&mut self, cx: Cx<'_, '_>) {
        while self.running.len() < RUNNING_MAX
            && let Some((reply, applied, job)) = self.queued.pop_front()
        {
            self.running.insert(cx.job(job.0, Signal::Done), (reply, applied));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.running.len() + self.queued.len()
    }
}

impl ReplicatedLog {
    /// Handles a finished job. `done` is `None` if the job panicked.
    pub(super) fn worked(&mut self, token: Token, done: Option<Bytes>, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let ReplicaPhase::Running(replica) = &mut self.phase else { return Ok(()) };
        if let Some((reply, applied)) = replica.elsewhere.running.remove(&token) {
            let failed = || CallError::Failed("the query panicked; nothing was changed".into());
            reply.send(done.map(|reply| QueryReply { applied, reply }).ok_or_else(failed), cx);
            replica.elsewhere.begin(cx);
        } else if let Some((_, meta)) = replica.elsewhere.snapshot.take_if(|(it, _)| *it == token) {
            let bytes = done.ok_or_else(|| Fault::Broken("a snapshot of the state panicked".into()))?;
            self.snapshot_made(meta, bytes, cx);
        }
        Ok(())
    }
}
