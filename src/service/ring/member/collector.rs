//! Garbage collection: deletes the chunks that the catalog does not need on this node, by the rules of [the
//! catalog](crate::service::ring::catalog#when-a-node-deletes-a-chunk).
//!
//! ```text
//!   a verdict -> a grace period -> no download needs the chunk -> for a surplus copy, the holders confirm theirs -> delete
//! ```

use super::env::{Env, time_for};
use super::message::Request;
use super::signal::{Host, NodeAnswer, Requester, Signal};
use super::sources::HAS_TIMEOUT;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::service::ring::catalog::encoded;
use crate::service::ring::chunk_store::{self, Delete, Head, Mark};
use crate::service::ring::decode::whole;
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::netmap::NodeStatus;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The grace period, unless the undo period is shorter. A lagging replica may still begin a read of the chunk
/// meanwhile.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// If a download still needs a chunk, the nodes are asked about that chunk again after this time.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Pause between two rounds of asking the nodes which chunks their downloads need, so that many deletions share one.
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

/// The chunks on their way to deletion.
#[derive(Default)]
pub(super) struct Collector {
    /// The chunks in their grace period, each with its end.
    queue: VecDeque<(Time, PartId)>,
    /// Chunks that a download has needed, each with the time of the next question.
    in_use: VecDeque<(Time, PartId)>,
    readers: Readers,
    /// The chunks about which the nodes are being asked whether a download needs them, and the earliest time of the
    /// next such question.
    asked: Vec<PartId>,
    next_question: Time,
    /// Chunks that no download needs.
    unused: VecDeque<PartId>,
    /// The newest verdict for each chunk in `queue`, `in_use`, `asked` and `unused`.
    verdicts: BTreeMap<PartId, (Mark, Option<Box<Proof>>)>,
    /// The number of holders that have not confirmed yet, and whether one has failed.
    confirming: BTreeMap<PartId, (Mark, usize, bool)>,
    to_delete: Vec<(PartId, Mark)>,
    /// Chunks that need a new verdict.
    kept: Vec<PartId>,
    /// Chunks that have passed their grace period, but were kept because their mark had changed. They skip the next
    /// one: each compaction changes marks, so they might otherwise never be deleted.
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
            match self.overdue.remove(&id) && !planted!(env.shared.config.mutant, WaitsAgain) {
                true => self.queue.push_front((env.now(), id)),
                false => self.queue.push_back((env.now() + GRACE_PERIOD.min(env.shared.config.undo), id)),
            }
        }
        has_room
    }

    /// Deletes a chunk that no download can read.
    pub(super) fn add_now(&mut self, id: PartId, mark: Mark) {
        self.to_delete.push((id, mark));
    }

    /// Cancels the deletion of a chunk that is needed again. Deleting it would still be safe, but would cost a new
    /// fetch.
    pub(super) fn remove(&mut self, id: PartId) {
        self.verdicts.remove(&id);
        self.overdue.remove(&id);
    }

    /// Takes the chunks that the store has kept. They need a new verdict, but no new grace period.
    pub(super) fn not_deleted(&mut self, ids: Vec<PartId>) {
        if self.overdue.len() >= WAITING_MAX {
            self.overdue.clear();
        }
        self.overdue.extend(&ids);
        self.kept.extend(ids);
    }

    pub(super) fn on_answer(&mut self, id: PartId, has_copy: bool) {
        let Some((mark, open, has_failed)) = self.confirming.remove(&id) else { return };
        match (open - 1, has_failed || !has_copy) {
            (0, false) => self.to_delete.push((id, mark)),
            (0, true) => self.kept.push(id),
            (open, has_failed) => _ = self.confirming.insert(id, (mark, open, has_failed)),
        }
    }

    pub(super) fn take_kept(&mut self) -> Vec<PartId> {
        std::mem::take(&mut self.kept)
    }

    /// Handles a node's answer to the question which pushes its downloads still need.
    pub(super) fn on_readers_answer(&mut self, round: u64, node: NodeId, heard: NodeAnswer, now: Time) {
        self.readers.on_answer(round, node, heard, now);
    }

    /// Once all nodes have answered, moves each chunk of the question to `in_use` or `unused`. Then asks about the next
    /// chunks that are due.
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
            && self.to_delete.len() < DELETED_MAX
            && let Some(id) = self.unused.pop_front()
        {
            match self.verdicts.remove(&id) {
                Some((mark, None)) => self.to_delete.push((id, mark)),
                Some(_) if self.confirming.contains_key(&id) => self.kept.push(id),
                Some((mark, Some(proof))) => {
                    let Proof { head, digest, holders } = *proof;
                    self.confirming.insert(id, (mark, holders.len(), false));
                    for node in holders {
                        let keep = chunk_store::Request::Keep { head, digest, name: None };
                        env.ask_store(node, keep, Bytes::new(), Requester::Collector(id), time_for(head.bytes()));
                    }
                }
                None => {}
            }
        }
        if !self.to_delete.is_empty() {
            let all = Vec::from_iter(self.to_delete.iter().map(|(id, _)| *id));
            let delete = Delete(std::mem::take(&mut self.to_delete));
            env.cx.call(delete, env.cx.now() + time_for(0), |kept| Signal::NotDeleted(kept.unwrap_or(all)));
        }
    }
}

/// A node that runs but does not answer may have downloads. It delays deletions for at most this time.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Encodes the body of a question or of an answer.
pub(super) fn encode_pushes(pushes: &BTreeSet<PushId>) -> Bytes {
    encoded(pushes).into()
}

/// Nodes of 0.3.0 answer without a body, which names no push.
pub(super) fn decode_pushes(body: &[u8]) -> BTreeSet<PushId> {
    whole(body).unwrap_or_default()
}

/// Asks all nodes which pushes their running downloads still need. One such question is open at a time.
///
/// A download may take hours, and its file may be replaced, deleted or moved meanwhile. The catalog does not know about
/// downloads, because each would cost a log entry. Only the node that sends a file knows what is left of it.
#[derive(Default)]
struct Readers {
    round: u64,
    asked: BTreeSet<PushId>,
    needed: BTreeSet<PushId>,
    awaited: BTreeSet<NodeId>,
    silent_since: BTreeMap<NodeId, Time>,
}

impl Readers {
    fn ask(&mut self, pushes: BTreeSet<PushId>, env: &mut Env<'_, '_, impl Host>) {
        let (now, body) = (env.now(), encode_pushes(&pushes));
        (self.round, self.asked, self.needed) = (self.round + 1, pushes, BTreeSet::new());
        let nodes = env.shared.topology.overview().nodes.iter().map(|it| it.node);
        for node in Vec::from_iter(nodes.filter(|node| env.status(*node) != NodeStatus::Dead)) {
            if self.silent_since.get(&node).is_none_or(|since| now.since(*since) < SILENCE_MAX) {
                self.awaited.insert(node);
            }
            let question = (Request::readers(env.cx.me()), body.clone());
            env.shared.chunk_client.ask(node, question, Requester::Readers(self.round), now + HAS_TIMEOUT, env.cx);
        }
    }

    fn on_answer(&mut self, round: u64, node: NodeId, heard: NodeAnswer, now: Time) {
        match heard {
            Some(_) => _ = self.silent_since.remove(&node),
            None => _ = self.silent_since.entry(node).or_insert(now),
        }
        if round == self.round && self.awaited.remove(&node) {
            match heard {
                Some(answer) => self.needed.extend(answer.map(|(_, body)| decode_pushes(&body)).unwrap_or_default()),
                None => self.needed.clone_from(&self.asked),
            }
        }
    }

    /// Returns those pushes of the last question that a download may need, once all nodes have answered.
    fn needed(&self) -> Option<&BTreeSet<PushId>> {
        self.awaited.is_empty().then_some(&self.needed)
    }
}
