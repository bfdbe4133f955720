//! Deletes the chunks that the catalog does not need on this node, by the rules of [the catalog](crate::service::ring::catalog).

use super::env::{Env, time_for};
use super::signal::{Asker, Host, Signal};
use crate::id::NodeId;
use crate::service::ring::chunk_store::{Delete, Head, Mark, Request};
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PartId;
use crate::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// How long a chunk stays for running downloads, unless the time for undo is shorter.
const KEPT_FOR: Duration = Duration::from_secs(30);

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
    /// The newest verdict of each chunk in the queue.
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
        self.queue.len() + self.confirming.len()
    }

    /// Deletes a chunk after a while. Returns false if too many wait.
    pub(super) fn add(&mut self, id: PartId, mark: Mark, proof: Option<Proof>, env: &Env<'_, '_, impl Host>) -> bool {
        let has_room = self.queue.len() < WAITING_MAX;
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

    pub(super) fn advance(&mut self, env: &mut Env<'_, '_, impl Host>) {
        while self.confirming.len() < CONFIRMING_MAX
            && self.condemned.len() < DELETED_MAX
            && let Some((_, id)) = self.queue.pop_front_if(|(due, _)| *due <= env.now())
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
