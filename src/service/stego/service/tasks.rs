//! Accepts, runs and acknowledges tasks on a server.

use super::component::{Cx, Signal, StegoService, Timer};
use super::dispatch::ReplyRecipient;
use super::history_sync::{AfterLookup, MapAnswer};
use super::jobs::{JobResult, StegoJob};
use super::message::{TaskDone, TaskRecorded, TaskTaken};
use super::request::{TaskInput, TaskRejection, TaskReply};
use super::task::{Assignment, FencingToken, OwnerHash, TaskId};
use super::workers::{QueuedTask, RunningTask};
use crate::component::Token;
use crate::protocol::replicated_map::{Condition, Transaction};
use std::time::Duration;

/// Time after which jobs look for memory again if no other job is running.
const MEMORY_AGAIN: Duration = Duration::from_millis(20);

/// An acknowledgement on its way to the map.
#[derive(Clone)]
pub struct Removal {
    pub(super) task: TaskId,
    /// Version of the history's entry that is removed.
    pub(super) version: u64,
    /// Hash of the key that the client has sent.
    pub(super) owner: Option<OwnerHash>,
    pub(super) waiter: ReplyRecipient,
}

impl StegoService {
    pub(super) fn submit(
        &mut self,
        task: TaskId,
        fence: Option<FencingToken>,
        work: TaskInput,
        waiter: ReplyRecipient,
        cx: Cx<'_, '_>,
    ) {
        let image = work.cover.as_ref().map(|cover| *blake3::hash(cover).as_bytes());
        let attempt = fence.map_or(0, |fence| fence.attempt);
        let digest = work.digest(image.as_ref());
        let queued = QueuedTask { task: task.clone(), attempt, work, image, digest, waiter, joined: Vec::new() };
        let held = self.history.get(&task).map(|held| held.assignment.clone());
        match (fence, held) {
            // The local history is older than the client's token, or the task has ended.
            (Some(fence), held) if held.as_ref().is_none_or(|held| held.fence() < fence) => {
                self.look(task, AfterLookup::Submit(queued, fence), cx);
            }
            (fence, held) => self.take_in(queued, fence, held.as_ref(), cx),
        }
    }

    /// Accepts a task if it matches its assignment in the history (`held`). Clients without a fencing token may
    /// submit to any server.
    pub(super) fn take_in(
        &mut self,
        queued: QueuedTask,
        fence: Option<FencingToken>,
        held: Option<&Assignment>,
        cx: Cx<'_, '_>,
    ) {
        let waiter = queued.waiter.clone();
        if let (Some(fence), Some(held)) = (fence, held)
            && (fence < held.fence() || held.server != self.me)
            && !planted!(self.config.mutant, FenceUnchecked)
        {
            self.stats.fenced += 1;
            return self.reply(waiter, TaskReply::Assigned(held.clone()), cx);
        }
        if held.is_some_and(|held| held.is_of_other(queued.image.as_ref())) {
            return self.refuse(waiter, TaskRejection::OtherImage, cx);
        }
        if let Some(joined) = self.workers.join(&queued.task, &queued.digest, &waiter) {
            if let Err(why) = joined {
                self.refuse(waiter, why, cx);
            }
            return;
        }
        let (task, attempt) = (queued.task.clone(), held.map_or(queued.attempt, |held| held.attempt));
        if self.config.traced {
            let known = held.map(|held| (held.server, held.attempt));
            cx.publish(TaskTaken { task: task.clone(), attempt: queued.attempt, known });
        }
        if !self.workers.push(queued) {
            self.stats.full += 1;
            if planted!(self.config.mutant, OverflowDropped) {
                return;
            }
            self.have_it_moved(task, attempt, cx);
            return self.reply(waiter, TaskReply::Full, cx);
        }
        self.start(cx);
    }

    /// Starts queued tasks on free workers.
    fn start(&mut self, cx: Cx<'_, '_>) {
        while let Some(queued) = self.workers.next() {
            let waiters: Vec<ReplyRecipient> = queued.waiters().collect();
            let json = waiters.iter().find_map(|waiter| self.clients.task_in_json(waiter));
            let QueuedTask { task, work, digest, .. } = queued;
            let (own, memory) = (self.config.cover.clone(), self.config.memory.clone());
            let (limits, answer_bytes_max) = (self.config.limits, self.config.frame_bytes_max);
            let job = StegoJob::Embed { work, own, limits, memory, json, answer_bytes_max };
            let token = cx.job(move || super::jobs::run(job), Signal::Done);
            self.workers.runs(token, RunningTask { task, digest, waiters });
        }
    }

    /// Starts the jobs again that found no memory, and then new ones.
    pub(super) fn job_ended(&mut self, cx: Cx<'_, '_>) {
        for (old, job) in self.workers.take_waiting() {
            let new = cx.job(move || super::jobs::run(job), Signal::Done);
            self.workers.restarted(old, new);
        }
        self.start(cx);
    }

    pub(super) fn job_done(&mut self, token: Token, done: Option<JobResult>, cx: Cx<'_, '_>) {
        if let Some(JobResult::NoMemory(job)) = done {
            // Usually the end of another job starts it again.
            if self.workers.wait_for_memory(token, job) {
                cx.set_timer(Timer::Memory, MEMORY_AGAIN);
            }
            return;
        }
        if let Some(id) = self.workers.ended_reading(token) {
            self.job_ended(cx);
            let read = match done {
                Some(JobResult::Read(read)) => read,
                _ => Err(TaskRejection::Bad("decoding the request failed".into())),
            };
            return self.client_asks_json(id, read, cx);
        }
        let Some(RunningTask { task, waiters, .. }) = self.workers.ended(token) else { return };
        let (result, text) = match done {
            Some(JobResult::Embedded(result, text)) => (result, text),
            _ => (Err("the worker failed while processing this image".into()), None),
        };
        let result = self.remembered(&task, result);
        match &result {
            Ok(image) => {
                self.stats.served += 1;
                if self.config.publish_results {
                    cx.publish(TaskDone { task, image: image.clone() });
                }
            }
            Err(_) => {
                self.stats.failed += 1;
                self.end_failed_json_task(&task, &waiters, cx);
            }
        }
        let answer = result.map_or_else(TaskReply::Failed, TaskReply::Image);
        for waiter in waiters {
            match waiter {
                ReplyRecipient::Client(id) => self.answer_client(id, answer.clone(), text.clone(), cx),
                other => self.reply(other, answer.clone(), cx),
            }
        }
        self.job_ended(cx);
    }

    /// Removes a failed task, if a client of the JSON protocol submitted it.
    ///
    /// These clients treat the failure as a server crash and send no acknowledgement. They resubmit the task as long
    /// as it has an assignment.
    fn end_failed_json_task(&mut self, task: &TaskId, waiters: &[ReplyRecipient], cx: Cx<'_, '_>) {
        if waiters.iter().any(|waiter| self.clients.task_in_json(waiter).is_some()) {
            self.acknowledge(task.clone(), None, ReplyRecipient::Nobody, cx);
        }
    }

    /// Of a planted bug; else the result itself.
    fn remembered(&mut self, task: &TaskId, result: Result<bytes::Bytes, String>) -> Result<bytes::Bytes, String> {
        if !planted!(self.config.mutant, RememberedByNumber) {
            return result;
        }
        Ok(self.planted_results.entry(task.request).or_insert(result?).clone())
    }

    /// Handles a changed assignment. If a queued task moved to another server, redirects the waiting clients.
    pub(super) fn moved_on(&mut self, task: &TaskId, cx: Cx<'_, '_>) {
        let Some(held) = self.history.get(task) else { return };
        if held.assignment.server == self.me || planted!(self.config.mutant, FenceUnchecked) {
            return;
        }
        let assignment = held.assignment.clone();
        if let Some(queued) = self.workers.take_out(task, assignment.attempt) {
            self.stats.fenced += 1;
            for waiter in queued.waiters() {
                self.reply(waiter, TaskReply::Assigned(assignment.clone()), cx);
            }
        }
    }

    /// Removes a task from the history. `owner` is the hash of the key that the client has sent, `None` for
    /// clients without a key.
    pub(super) fn acknowledge(
        &mut self,
        task: TaskId,
        owner: Option<OwnerHash>,
        waiter: ReplyRecipient,
        cx: Cx<'_, '_>,
    ) {
        match self.history.get(&task).map(|held| (held.assignment.owner, held.version)) {
            Some((held, version)) => self.remove(Removal { task, version, owner, waiter }, held, cx),
            None if planted!(self.config.mutant, RecordedTwice) => {
                self.remove(Removal { task, version: 0, owner, waiter }, owner, cx);
            }
            None => self.look(task, AfterLookup::Acknowledge(owner, waiter), cx),
        }
    }

    /// Removes the task as of the version in `removal`, if the client is the task's owner (`held`).
    pub(super) fn remove(&mut self, removal: Removal, held: Option<OwnerHash>, cx: Cx<'_, '_>) {
        if removal.owner != held {
            return self.refuse(removal.waiter, TaskRejection::OtherClient, cx);
        }
        let key = removal.task.key();
        let as_of = Condition::Version(key.clone(), removal.version);
        let bare = Transaction::default();
        let twice = planted!(self.config.mutant, RecordedTwice);
        let transaction = if twice { bare } else { bare.when(as_of) }.delete(key);
        self.commit(transaction, |answer| MapAnswer::Removed(removal, answer), cx);
    }

    pub(super) fn recorded(&mut self, task: TaskId, version: u64, cx: Cx<'_, '_>) {
        self.stats.recorded += 1;
        if self.config.traced {
            cx.publish(TaskRecorded { task, version });
        }
    }
}
