//! Keeps the local task history in sync: lists the tasks, then watches for changes. Also dispatches the map's replies.

use super::assignment::PendingAssignment;
use super::component::{Cx, Signal, StegoService, Timer};
use super::dispatch::ReplyRecipient;
use super::request::{TaskRejection, TaskReply};
use super::task::{Assignment, FencingToken, OwnerHash, PREFIX, TaskId};
use super::tasks::Removal;
use super::workers::QueuedTask;
use crate::base::error::CallError;
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::{self as map, KeyPage, KeyValue, MapChanges, ReadResult, TxnOutcome};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;

/// Timeout of one watch call.
const WATCH: Duration = Duration::from_secs(10);
/// Timeout of a transaction or a read.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before a failed listing or watch is retried.
const AGAIN: Duration = Duration::from_millis(50);
const PAGE: u32 = 1000;
const UNREADABLE: &str =
    "a newer version has stored this task: use a newer program on the servers (nothing was changed)";

/// Answers of the replicated map.
pub enum MapAnswer {
    /// A page of the history, the tasks on the pages before it, and the index of the first page.
    Listed(BTreeSet<TaskId>, Option<u64>, Result<ReadResult<KeyPage>, CallError>),
    /// Changes of the history.
    Watched(Result<ReadResult<MapChanges>, CallError>),
    /// The outcome of an assignment: see [`PendingAssignment`].
    Assigned(TaskId, Assignment, Result<TxnOutcome, CallError>),
    /// The entry of a task that is missing in the local history, and the request that waits for it.
    Looked(TaskId, AfterLookup, Result<ReadResult<Vec<Option<KeyValue>>>, CallError>),
    /// The outcome of an acknowledgement.
    Removed(Removal, Result<TxnOutcome, CallError>),
    /// The outcome of deleting an expired, unacknowledged task.
    Expired(TaskId, Result<TxnOutcome, CallError>),
}

/// The request to resume after a task was read from the map.
#[derive(Clone)]
pub enum AfterLookup {
    Submit(QueuedTask, FencingToken),
    /// With the hash of the client's key.
    Acknowledge(Option<OwnerHash>, ReplyRecipient),
}

impl StegoService {
    pub(super) fn commit(
        &mut self,
        transaction: map::Transaction,
        signal: impl FnOnce(Result<TxnOutcome, CallError>) -> MapAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        cx.call(map::Commit { transaction, key: None }, cx.now() + TIMEOUT, move |answer| {
            Signal::Answer(signal(answer))
        });
    }

    /// Reads a task from the map with linearizable consistency, then resumes the request in `then`.
    pub(super) fn look(&mut self, task: TaskId, then: AfterLookup, cx: Cx<'_, '_>) {
        let get = map::Get { keys: vec![task.key()], level: Consistency::Linearizable };
        cx.call(get, cx.now() + TIMEOUT, |answer| Signal::Answer(MapAnswer::Looked(task, then, answer)));
    }

    /// Lists the history from the beginning, or continues after the pages in `before`.
    pub(super) fn list_history(&mut self, before: Option<(BTreeSet<TaskId>, u64)>, cx: Cx<'_, '_>) {
        let (listed, applied) = before.map_or((BTreeSet::new(), None), |(listed, applied)| (listed, Some(applied)));
        // Map keys sort by request id, but the set sorts by client name.
        let after = listed.iter().map(TaskId::key).max();
        let prefix = Bytes::from_static(PREFIX);
        let list = map::List { prefix, after, limit: PAGE, level: Consistency::Linearizable };
        cx.call(list, cx.now() + TIMEOUT, move |answer| Signal::Answer(MapAnswer::Listed(listed, applied, answer)));
    }

    fn watch_history(&mut self, cx: Cx<'_, '_>) {
        if std::mem::replace(&mut self.watches, true) {
            return; // the running watch reports the same changes
        }
        let after = self.history.through.unwrap_or(0);
        let watch = map::Watch { prefix: Bytes::from_static(PREFIX), after, limit: PAGE };
        cx.call(watch, cx.now() + WATCH, |answer| Signal::Answer(MapAnswer::Watched(answer)));
    }

    pub(super) fn map_answered(&mut self, signal: MapAnswer, cx: Cx<'_, '_>) {
        match signal {
            MapAnswer::Listed(listed, applied, answer) => self.listed(listed, applied, answer, cx),
            MapAnswer::Watched(answer) => {
                self.watches = false;
                self.watched(answer, cx);
            }
            MapAnswer::Assigned(task, assignment, answer) => self.assigned(task, assignment, answer, cx),
            MapAnswer::Looked(task, then, answer) => self.looked(task, then, answer, cx),
            MapAnswer::Removed(removal, answer) => self.removed(removal, answer, cx),
            MapAnswer::Expired(task, Ok(TxnOutcome::Done { version })) => {
                log::warn!(target: "nodewright::steganography", "{task} was never acknowledged and has expired");
                self.history.set(task, None, version, cx.now());
            }
            MapAnswer::Expired(..) => {}
        }
    }

    fn listed(
        &mut self,
        mut listed: BTreeSet<TaskId>,
        applied: Option<u64>,
        answer: Result<ReadResult<KeyPage>, CallError>,
        cx: Cx<'_, '_>,
    ) {
        let Ok(ReadResult { applied: now_applied, value: page }) = answer else {
            return cx.set_timer(Timer::Again, AGAIN);
        };
        let applied = applied.unwrap_or(now_applied);
        for KeyValue { key, value, version } in page.entries {
            if let Some((task, assignment)) = read(&key, Some(&value)) {
                listed.insert(task.clone());
                self.history.set(task, assignment, version, cx.now());
            }
        }
        if page.more {
            return self.list_history(Some((listed, applied)), cx);
        }
        self.history.keep_listed(&listed, applied, cx.now());
        self.history.told_through(applied);
        self.watch_history(cx);
        self.look_after(cx);
    }

    fn watched(&mut self, answer: Result<ReadResult<MapChanges>, CallError>, cx: Cx<'_, '_>) {
        match answer {
            Ok(ReadResult { value: MapChanges::Changes { changes, through }, .. }) => {
                // Skip changes that a listing has covered in the meantime.
                let known = self.history.through;
                for change in changes.into_iter().filter(|change| Some(change.index) > known) {
                    let Some((task, assignment)) = read(&change.key, change.value.as_deref()) else { continue };
                    if self.history.set(task.clone(), assignment, change.index, cx.now()) {
                        self.moved_on(&task, cx);
                    }
                }
                let was_ready = self.ready_to_lead().is_some();
                self.history.told_through(through);
                self.watch_history(cx);
                if !was_ready {
                    self.look_after(cx); // a new leader may now know all earlier decisions
                }
            }
            Ok(ReadResult { value: MapChanges::Gone { .. }, .. }) => self.list_history(None, cx),
            Err(CallError::TimedOut(_)) => self.watch_history(cx),
            Err(_) => cx.set_timer(Timer::Again, AGAIN),
        }
    }

    fn looked(
        &mut self,
        task: TaskId,
        then: AfterLookup,
        answer: Result<ReadResult<Vec<Option<KeyValue>>>, CallError>,
        cx: Cx<'_, '_>,
    ) {
        let waiter = match &then {
            AfterLookup::Submit(queued, _) => queued.waiter.clone(),
            AfterLookup::Acknowledge(_, waiter) => waiter.clone(),
        };
        let Ok(got) = answer else { return self.refuse(waiter, TaskRejection::NoLeader, cx) };
        let entry = got.value.into_iter().next().flatten();
        let held = match entry.map(|entry| (Assignment::decoded(&entry.value), entry.version)) {
            Some((None, _)) => return self.refuse(waiter, unreadable(), cx),
            Some((Some(assignment), version)) => Some((assignment, version)),
            None => None,
        };
        if let Some((assignment, version)) = &held {
            self.history.set(task.clone(), Some(assignment.clone()), *version, cx.now());
        }
        match (then, held) {
            (AfterLookup::Submit(queued, fence), Some((assignment, _))) => {
                self.take_in(queued, Some(fence), Some(&assignment), cx)
            }
            (AfterLookup::Acknowledge(owner, waiter), Some((assignment, version))) => {
                self.remove(Removal { task, version, owner, waiter }, assignment.owner, cx);
            }
            (_, None) => self.refuse(waiter, TaskRejection::NoSuchTask, cx),
        }
    }

    fn removed(&mut self, removal: Removal, answer: Result<TxnOutcome, CallError>, cx: Cx<'_, '_>) {
        let Removal { task, version: was, waiter, .. } = removal.clone();
        match answer {
            Ok(TxnOutcome::Done { version }) => {
                self.history.set(task.clone(), None, version, cx.now());
                self.recorded(task, was, cx);
                self.reply(waiter, TaskReply::Acked(true), cx);
            }
            // The task was reassigned in the meantime, but the client already has its result.
            Ok(TxnOutcome::Failed { found: Some(found), .. }) => match Assignment::decoded(&found.value) {
                Some(held) => self.remove(Removal { version: found.version, ..removal }, held.owner, cx),
                None => self.refuse(waiter, unreadable(), cx),
            },
            Ok(TxnOutcome::Failed { found: None, at, .. }) => {
                self.history.set(task, None, at, cx.now());
                self.reply(waiter, TaskReply::Acked(false), cx);
            }
            other => self.reply(waiter, without_outcome(&other), cx),
        }
    }

    /// Removes a pending assignment and returns its waiting callers.
    pub(super) fn waiting(&mut self, task: &TaskId) -> Vec<ReplyRecipient> {
        self.assigning.remove(task).map_or_else(Vec::new, |PendingAssignment { waiters, .. }| waiters)
    }
}

/// Reads an entry of the history. An entry that this program cannot read is reported, and stays in the map as it is.
fn read(key: &[u8], value: Option<&[u8]>) -> Option<(TaskId, Option<Assignment>)> {
    let (task, assignment) = (TaskId::of_key(key), value.and_then(Assignment::decoded));
    if value.is_some() && (task.is_none() || assignment.is_none()) {
        let name = task.as_ref().map_or_else(|| key.escape_ascii().to_string(), TaskId::to_string);
        log::error!(target: "nodewright::steganography", "{name}: {UNREADABLE}");
    }
    Some((task?, assignment))
}

/// The answer to each request for a task whose entry this program cannot read.
pub(super) fn unreadable() -> TaskRejection {
    TaskRejection::Bad(UNREADABLE.into())
}

/// Returns the client's reply for a transaction that ended without an outcome.
pub(super) fn without_outcome(committed: &Result<TxnOutcome, CallError>) -> TaskReply {
    match committed {
        Ok(_) | Err(CallError::Refused(_) | CallError::NotReady | CallError::Overloaded(_) | CallError::Stopping) => {
            TaskReply::Refused(TaskRejection::NoLeader)
        }
        Err(CallError::TimedOut(_) | CallError::PeerGone(_) | CallError::Failed(_) | CallError::Waiting { .. }) => {
            TaskReply::Unknown
        }
    }
}
