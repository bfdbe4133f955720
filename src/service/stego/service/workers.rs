//! A bounded task queue for a fixed number of workers. The component submits jobs; the driver owns the threads.
//!
//! A job that finds no memory waits until another job has ended. Meanwhile no new job starts, so a large
//! image is not overtaken for ever by small ones.

use super::jobs::StegoJob;
use super::request::{ReplyRecipient, TaskInput, TaskRejection};
use super::task::{ImageHash, TaskId};
use crate::component::{StreamId, Token};
use std::collections::{BTreeMap, VecDeque};

/// A task that waits for a worker.
#[derive(Clone)]
pub struct QueuedTask {
    pub(super) task: TaskId,
    pub(super) attempt: u32,
    pub(super) work: TaskInput,
    /// Hash of the cover.
    pub(super) image: Option<ImageHash>,
    /// Hash of everything that determines the result.
    pub(super) digest: [u8; 32],
    pub(super) waiter: ReplyRecipient,
    /// Further connections that submitted the same task.
    pub(super) joined: Vec<ReplyRecipient>,
}

impl QueuedTask {
    pub(super) fn waiters(&self) -> impl Iterator<Item = ReplyRecipient> {
        std::iter::once(&self.waiter).chain(&self.joined).cloned()
    }
}

/// A task that a worker is running.
pub(super) struct RunningTask {
    pub(super) task: TaskId,
    /// See [`QueuedTask::digest`].
    pub(super) digest: [u8; 32],
    pub(super) waiters: Vec<ReplyRecipient>,
}

/// The queued and running jobs of a server.
pub(super) struct Workers {
    threads: u32,
    queue_max: u32,
    queue: VecDeque<QueuedTask>,
    running: BTreeMap<Token, RunningTask>,
    /// Jobs that decode a message, each with the client's connection.
    reading: BTreeMap<Token, StreamId>,
    /// Jobs that found no memory. They still count as running or reading.
    no_memory: VecDeque<(Token, StegoJob)>,
}

impl Workers {
    pub(super) fn new(threads: u32, queue_max: u32) -> Self {
        Workers {
            threads,
            queue_max,
            queue: VecDeque::new(),
            running: BTreeMap::new(),
            reading: BTreeMap::new(),
            no_memory: VecDeque::new(),
        }
    }

    pub(super) fn running(&self) -> u32 {
        self.running.len() as u32
    }

    pub(super) fn queued(&self) -> u32 {
        self.queue.len() as u32
    }

    pub(super) fn active(&self) -> u32 {
        self.running() + self.queued()
    }

    /// Appends a task to the queue. Returns `false` if the queue is full.
    pub(super) fn push(&mut self, queued: QueuedTask) -> bool {
        let room = self.running() < self.threads || self.queued() < self.queue_max;
        if room {
            self.queue.push_back(queued);
        }
        room
    }

    /// Returns the next task if a worker is free and no job waits for memory.
    pub(super) fn next(&mut self) -> Option<QueuedTask> {
        let free = self.running() < self.threads && self.no_memory.is_empty();
        if free { self.queue.pop_front() } else { None }
    }

    /// Keeps a job that found no memory. Usually the end of another job restarts it. Returns `true` if no other job is
    /// running, so that the caller must set a timer instead. That happens if the memory was returned meanwhile, or if
    /// another node of this process uses it.
    pub(super) fn wait_for_memory(&mut self, token: Token, job: StegoJob) -> bool {
        self.no_memory.push_back((token, job));
        self.no_memory.len() == self.running.len() + self.reading.len()
    }

    /// Takes the jobs that found no memory, to run them again. The oldest comes first.
    pub(super) fn take_waiting(&mut self) -> VecDeque<(Token, StegoJob)> {
        std::mem::take(&mut self.no_memory)
    }

    /// Replaces the token of a restarted job.
    pub(super) fn restarted(&mut self, old: Token, new: Token) {
        if let Some(running) = self.running.remove(&old) {
            self.running.insert(new, running);
        }
        if let Some(stream) = self.reading.remove(&old) {
            self.reading.insert(new, stream);
        }
    }

    /// Notes a job that decodes a message of this connection.
    pub(super) fn reads(&mut self, token: Token, stream: StreamId) {
        self.reading.insert(token, stream);
    }

    /// Forgets a finished job that decoded a message, and returns its connection. Returns `None` for a job of another
    /// kind.
    pub(super) fn ended_reading(&mut self, token: Token) -> Option<StreamId> {
        self.reading.remove(&token)
    }

    /// Notes a job that embeds a payload.
    pub(super) fn runs(&mut self, token: Token, running: RunningTask) {
        self.running.insert(token, running);
    }

    pub(super) fn ended(&mut self, token: Token) -> Option<RunningTask> {
        self.running.remove(&token)
    }

    /// Adds `waiter` to the same task if that is queued or running here; `None` if it is not.
    ///
    /// The result is shared only if cover and payload are the same. Otherwise a client that uses the name
    /// of another one would get the other client's result.
    pub(super) fn join(
        &mut self,
        task: &TaskId,
        digest: &[u8; 32],
        waiter: &ReplyRecipient,
    ) -> Option<Result<(), TaskRejection>> {
        let queued = self.queue.iter_mut().find(|queued| queued.task == *task);
        let running = self.running.values_mut().find(|running| running.task == *task);
        let (here, waiters) = match (queued, running) {
            (Some(queued), _) => (queued.digest, &mut queued.joined),
            (None, Some(running)) => (running.digest, &mut running.waiters),
            (None, None) => return None,
        };
        if here != *digest {
            return Some(Err(TaskRejection::OtherImage));
        }
        if !waiters.contains(waiter) {
            waiters.push(waiter.clone());
        }
        Some(Ok(()))
    }

    /// Removes a queued task whose attempt is lower than `before`, because the task was reassigned.
    pub(super) fn remove_reassigned(&mut self, task: &TaskId, before: u32) -> Option<QueuedTask> {
        let at = self.queue.iter().position(|queued| queued.task == *task && queued.attempt < before)?;
        self.queue.remove(at)
    }

    /// Removes a disconnected client from all tasks. Drops queued tasks that have no waiting client left.
    pub(super) fn forget(&mut self, gone: ReplyRecipient) {
        for queued in &mut self.queue {
            queued.joined.retain(|waiter| *waiter != gone);
            if queued.waiter == gone {
                queued.waiter = queued.joined.pop().unwrap_or(ReplyRecipient::Nobody);
            }
        }
        self.queue.retain(|queued| queued.waiter != ReplyRecipient::Nobody);
        for running in self.running.values_mut() {
            running.waiters.retain(|waiter| *waiter != gone);
        }
    }
}
