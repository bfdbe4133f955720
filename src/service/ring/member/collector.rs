//! Deletes the chunks that the catalog does not need on this node, by the rules of [the catalog](crate::service::ring::catalog).
//!
//! ```text
//!   a verdict -> a short wait -> no download needs the chunk -> for a surplus copy, the holders confirm theirs -> delete
//! ```

use super::env::{Env, time_for};
use super::readers::Readers;
use super::signal::{Asker, Heard, Host, Signal};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::service::ring::chunk_store::{Delete, Head, Mark, Request};
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PartId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// How long a chunk stays for reads that are about to begin at a replica that lags, unless the time for undo is shorter.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// The nodes are asked again after this time for a chunk that a download needs.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Pause between two questions to the nodes, so that many deletions share one.
const QUESTION_PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of chunks that wait. The reconciler finds the others again.
const WAITING_MAX: usize = 100_000;

/// Maximum number of chunks whose holders are asked at once, and of chunks in one deletion.
const CONFIRMING_MAX: usize = 32;
const DELETED_MAX: usize = 1000;

/// The copies that must exist before a surplus copy goes.
pub(super) struct Proof {
    pub(super) head: Head,
    pub(super) digest: Hash,
    pub(super) holders: Vec<NodeId>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Collector {
    queue: VecDeque<(Time, PartId)>,
    /// Chunks that a download has needed, each with the time of the next question.
    in_use: VecDeque<(Time, PartId)>,
    readers: Readers,
    /// The chunks of the open question, and the earliest time of the next one.
    asked: Vec<PartId>,
    next_question: Time,
    /// Chunks that no download needs.
    unused: VecDeque<PartId>,
    /// The newest verdict of each chunk in those four places.
    verdicts: BTreeMap<PartId, (Mark, Option<Box<Proof>>)>,
    /// The number of holders that have not confirmed yet, and whether one has failed.
    confirming: BTreeMap<PartId, (Mark, usize, bool)>,
    condemned: Vec<(PartId, Mark)>,
    /// Chunks that need a new verdict.
    spared: Vec<PartId>,
    /// Chunks that have waited, but whose mark was outdated then. Each compaction changes marks, so a second wait could
    /// end in the same way.
    overdue: BTreeSet<PartId>,
}

impl Collector {
    pub(super) fn len(&self) -> usize {
        self.queue.len() + self.in_use.len() + self.asked.len() + self.unused.len() + self.confirming.len()
    }

    /// Deletes a chunk after a while. Returns false if too many wait.
    pub(super) fn add(&mut self, id: PartId, mark: Mark, proof: Option<Proof>, env: &Env<'_, '_, impl Host>) -> bool {
        let has_room = self.len() < WAITING_MAX;
        if has_room && self.verdicts.insert(id, (mark, proof.map(Box::new))).is_none() {
            match self.overdue.remove(&id) && !planted!(env.it.config.mutant, WaitsAgain) {
                true => self.queue.push_front((env.now(), id)),
                false => self.queue.push_back((env.now() + KEPT_FOR.min(env.it.config.undo), id)),
            }
        }
        has_room
    }

    /// Deletes a chunk that no download can read.
    pub(super) fn add_now(&mut self, id: PartId, mark: Mark) {
        self.condemned.push((id, mark));
    }

    /// The chunk is needed again. Its verdict would still be safe, but would cost a new fetch.
    pub(super) fn remove(&mut self, id: PartId) {
        self.verdicts.remove(&id);
        self.overdue.remove(&id);
    }

    /// The store has kept these chunks. They need a new verdict, but no new wait.
    pub(super) fn not_deleted(&mut self, ids: Vec<PartId>) {
        if self.overdue.len() >= WAITING_MAX {
            self.overdue.clear();
        }
        self.overdue.extend(&ids);
        self.spared.extend(ids);
    }

    pub(super) fn heard(&mut self, id: PartId, has_copy: bool) {
        let Some((mark, open, has_failed)) = self.confirming.remove(&id) else { return };
        match (open - 1, has_failed || !has_copy) {
            (0, false) => self.condemned.push((id, mark)),
            (0, true) => self.spared.push(id),
            (open, has_failed) => _ = self.confirming.insert(id, (mark, open, has_failed)),
        }
    }

    pub(super) fn take_spared(&mut self) -> Vec<PartId> {
        std::mem::take(&mut self.spared)
    }

    /// Takes a node's answer to the question for its downloads.
    pub(super) fn readers_heard(&mut self, round: u64, node: NodeId, heard: Heard, now: Time) {
        self.readers.heard(round, node, heard, now);
    }

    /// Sorts the chunks of a question that all nodes have answered, and asks the next one.
    fn ask_readers(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let (Some(needed), now) = (self.readers.needed(), env.now()) else { return };
        for id in self.asked.drain(..) {
            match needed.contains(&id.push) {
                true => self.in_use.push_back((now + ASKED_AGAIN_AFTER, id)),
                false => self.unused.push_back(id),
            }
        }
        if !self.unused.is_empty() || now < self.next_question {
            return;
        }
        for queue in [&mut self.in_use, &mut self.queue] {
            let due = std::iter::from_fn(|| queue.pop_front_if(|(due, _)| *due <= now));
            self.asked.extend(due.map(|(_, id)| id).filter(|id| self.verdicts.contains_key(id)).take(DELETED_MAX));
        }
        if !self.asked.is_empty() {
            self.next_question = if self.asked.len() < DELETED_MAX { now + QUESTION_PAUSE } else { now };
            self.readers.ask(self.asked.iter().map(|id| id.push).collect(), env);
        }
    }

    pub(super) fn advance(&mut self, env: &mut Env<'_, '_, impl Host>) {
        self.ask_readers(env);
        while self.confirming.len() < CONFIRMING_MAX
            && self.condemned.len() < DELETED_MAX
            && let Some(id) = self.unused.pop_front()
        {
            match self.verdicts.remove(&id) {
                Some((mark, None)) => self.condemned.push((id, mark)),
                Some(_) if self.confirming.contains_key(&id) => self.spared.push(id),
                Some((mark, Some(proof))) => {
                    let Proof { head, digest, holders } = *proof;
                    self.confirming.insert(id, (mark, holders.len(), false));
                    for node in holders {
                        let keep = Request::Keep { head, digest, name: None };
                        env.ask_store(node, keep, Bytes::new(), Asker::Collector(id), time_for(head.bytes()));
                    }
                }
                None => {}
            }
        }
        if !self.condemned.is_empty() {
            let all = Vec::from_iter(self.condemned.iter().map(|(id, _)| *id));
            let delete = Delete(std::mem::take(&mut self.condemned));
            env.cx.call(delete, env.cx.now() + time_for(0), |kept| Signal::NotDeleted(kept.unwrap_or(all)));
        }
    }
}
