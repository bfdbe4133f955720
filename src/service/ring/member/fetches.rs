//! Gets the chunks that this node must hold: for repairs, and as the target of moves.
//!
//! ```text
//!   is it on this disk already? -> find a source -> verify and put each block -> seal
//! ```
//!
//! **Guarantee.** A fetched chunk equals the pushed chunk, and is synced. The catalog's digest verifies the hashes of the
//! blocks, and these verify each block. The store checks the digest again.

use super::chunk_client::ReadKind;
use super::env::{Env, time_for};
use super::message::Fetch;
use super::signal::{Asked, Host, NodeAnswer, Requester, Source};
use super::sources;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::service::ring::catalog::{ChunkRecord, NodeState};
use crate::service::ring::chunk_store::{Head, Request, Response, Seal, StoreError};
use crate::service::ring::durability::Durability;
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PartId;
use crate::service::ring::part_layout::BLOCK_BYTES;
use crate::service::ring::pull::{AHEAD_MAX, Pull, PullOutput};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Limits of the running fetches: their number, and their bytes in memory. Repairs may use that many bytes in addition
/// to those of moves.
const RUNNING_MAX: usize = 128;
const RUNNING_BYTES_MAX: u64 = 16 << 20;

/// Further moves are refused while this many chunks wait, and the reconciler pauses.
const WAITING_MAX: usize = 4096;

/// Why a chunk is fetched, and so who learns the result.
pub(super) enum Reason {
    /// The reconciler. For a current file, this has the name of the part's file in the old format: see
    /// [`Request::Keep`].
    Repair(Option<String>),
    /// The leader, whose request is answered when the fetch ends.
    Move(Source),
}

/// How a fetch has ended.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum End {
    Here,
    /// A node was silent or busy, so the next attempt may succeed.
    Failed,
    /// This disk does not take the chunk; or with [`StoreError::Unknown`], no source can read its copy.
    Refused(StoreError),
    /// Each source has said that it lacks the chunk.
    Lost,
}

struct Running {
    fetch: Fetch,
    reason: Reason,
    head: Head,
    digest: Hash,
    /// `None` while the local store looks for the chunk.
    pull: Option<Pull>,
    offset: u64,
    /// A request to the local store is open.
    is_writing: bool,
    /// Nobody waits for this move any more.
    is_outdated: bool,
    /// The sources that have not denied having the chunk.
    possible: BTreeSet<NodeId>,
    /// Some source has not answered.
    has_silent_source: bool,
    began: Time,
}

/// The waiting and the running fetches.
#[derive(Default)]
pub(super) struct Fetches {
    waiting: VecDeque<(Fetch, Reason)>,
    running: BTreeMap<u64, Running>,
    numbered: u64,
    /// The repairs that wait or run.
    repairs: BTreeSet<PartId>,
    ended: Vec<(PartId, End)>,
    fetched: u64,
    bytes: u64,
}

fn id_of(fetch: &Fetch) -> PartId {
    PartId { push: fetch.extent.push, part: fetch.part }
}

impl Fetches {
    pub(super) fn is_busy(&self) -> bool {
        self.waiting.len() >= WAITING_MAX
    }

    pub(super) fn repairs(&self) -> usize {
        self.repairs.len()
    }

    /// Returns how many chunks this incarnation has repaired.
    pub(super) fn fetched(&self) -> u64 {
        self.fetched
    }

    /// Returns how many bytes the sources have sent to this incarnation.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn take_ended(&mut self) -> Vec<(PartId, End)> {
        std::mem::take(&mut self.ended)
    }

    pub(super) fn add(&mut self, fetch: Fetch, reason: Reason, env: &mut Env<'_, '_, impl Host>) {
        match reason {
            Reason::Move(source)
                if self.is_busy() || env.shared.log == 0 || fetch.extent.chunk(fetch.part).is_none() =>
            {
                env.shared.chunk_client.answer(source, Some(Err(StoreError::Busy)), env.cx);
            }
            Reason::Repair(_) if !self.repairs.insert(id_of(&fetch)) => {}
            reason => {
                self.make_way(&fetch, &reason);
                self.waiting.push_back((fetch, reason));
            }
        }
    }

    /// Keeps a new fetch from waiting behind the slow move of a rebalance, which can take hours.
    fn make_way(&mut self, fetch: &Fetch, reason: &Reason) {
        for running in self.running.values_mut().filter(|it| matches!(it.reason, Reason::Move(_))) {
            match reason {
                // The leader begins a new batch only after it has finished or abandoned the last, so nobody waits for
                // older moves.
                Reason::Move(_) => running.is_outdated |= running.fetch.since < fetch.since,
                Reason::Repair(_) if running.head.record.part == id_of(fetch) => running.fetch.rate = None,
                Reason::Repair(_) => {}
            }
        }
    }

    /// Starts waiting fetches, as far as there is room.
    pub(super) fn start(&mut self, env: &mut Env<'_, '_, impl Host>) {
        while !self.waiting.is_empty() && self.running.len() < RUNNING_MAX {
            let has_room = |counts: fn(&Running) -> bool| {
                let counted = self.running.values().filter(|it| counts(it));
                counted.map(|it| it.head.bytes().min(AHEAD_MAX as u64 * BLOCK_BYTES)).sum::<u64>() < RUNNING_BYTES_MAX
            };
            // The moves of a slow rebalance can hold their memory for hours, so a repair does not count them.
            let (takes_move, takes_repair) = (has_room(|_| true), has_room(|it| it.fetch.rate.is_none()));
            if !takes_repair {
                return;
            }
            // The store takes one put of a chunk at a time.
            let is_free = |fetch: &Fetch| self.running.values().all(|it| it.head.record.part != id_of(fetch));
            let next =
                self.waiting.iter().position(|(fetch, _)| (takes_move || fetch.rate.is_none()) && is_free(fetch));
            let Some((fetch, reason)) = next.and_then(|at| self.waiting.remove(at)) else { return };
            let head = Head {
                record: ChunkRecord { part: id_of(&fetch), log: env.shared.log, since: fetch.since },
                layout: fetch.extent.layout,
            };
            let digest = fetch.extent.chunk(fetch.part).map(|chunk| chunk.digest).unwrap_or_default();
            let name = if let Reason::Repair(name) = &reason { name.clone() } else { None };
            self.numbered += 1;
            let (keep, requester) = (Request::Keep { head, digest, name }, Requester::Fetch(self.numbered, None));
            env.ask_store(env.me(), keep, Bytes::new(), requester, time_for(head.bytes()));
            let (mut possible, began) = (BTreeSet::new(), env.now());
            possible.extend(
                fetch
                    .sources
                    .iter()
                    .filter(|it| **it != env.me() && env.shared.topology.state(**it) != NodeState::Left),
            );
            let is_newer_move =
                |(other, why): &(Fetch, Reason)| matches!(why, Reason::Move(_)) && other.since > fetch.since;
            let is_outdated: bool = matches!(reason, Reason::Move(_)) && self.waiting.iter().any(is_newer_move);
            let running = Running {
                fetch,
                reason,
                head,
                digest,
                pull: None,
                offset: 0,
                is_writing: true,
                is_outdated,
                possible,
                has_silent_source: false,
                began,
            };
            self.running.insert(self.numbered, running);
        }
    }

    pub(super) fn on_answer(
        &mut self,
        number: u64,
        asked: Option<Asked>,
        node: NodeId,
        heard: NodeAnswer,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let Some(running) = self.running.get_mut(&number) else { return };
        let push = running.fetch.extent.push;
        match (asked, &heard) {
            (Some(Asked::Has(_)), Some(Err(StoreError::Unknown))) => _ = running.possible.remove(&node),
            (Some(Asked::Block(..)), Some(Ok((_, block)))) => self.bytes += block.len() as u64,
            (Some(_), None | Some(Err(StoreError::Busy))) => running.has_silent_source = true,
            _ => {}
        }
        match (asked, &mut running.pull, heard) {
            (Some(asked), Some(pull), heard) => sources::hear((pull, push), (asked, node, heard), false, env),
            (_, None, Some(Err(StoreError::Unknown))) => running.find_sources(number, env),
            (_, Some(_), Some(Ok(_))) if running.offset < running.head.bytes() => running.is_writing = false,
            (.., Some(Ok(_))) => return self.end(number, Ok(()), env),
            (.., heard) => return self.end(number, Err(heard.and_then(Result::err).unwrap_or(StoreError::Busy)), env),
        }
        self.advance(number, env);
    }

    fn advance(&mut self, number: u64, env: &mut Env<'_, '_, impl Host>) {
        if self.running.get_mut(&number).is_some_and(|running| !running.advance(number, env)) {
            self.end(number, Err(StoreError::Unknown), env);
        }
    }

    fn end(&mut self, number: u64, result: Result<(), StoreError>, env: &mut Env<'_, '_, impl Host>) {
        let Some(Running { reason, head, pull, offset, possible, has_silent_source, .. }) =
            self.running.remove(&number)
        else {
            return;
        };
        if result.is_err() && offset > 0 {
            // Discard the incomplete chunk: the store refuses a put beyond the end, and a refusal discards all bytes so
            // far.
            let put = Request::Put { head, offset: u64::MAX, seal: None };
            env.ask_store(env.me(), put, Bytes::new(), Requester::Nobody, time_for(0));
        }
        match reason {
            Reason::Repair(_) => {
                self.repairs.remove(&head.record.part);
                self.fetched += u64::from(result.is_ok() && pull.is_some());
                let end = match result {
                    Ok(()) => End::Here,
                    Err(_) if pull.is_some() && possible.is_empty() => End::Lost,
                    Err(why @ (StoreError::Full | StoreError::TooLarge | StoreError::Disk(_))) => End::Refused(why),
                    Err(why @ StoreError::Unknown) if !has_silent_source => End::Refused(why),
                    Err(_) => End::Failed,
                };
                self.ended.push((head.record.part, end));
            }
            Reason::Move(source) => {
                // Let the reconciler check the chunk: the move may have been cancelled meanwhile, which makes it
                // garbage.
                self.ended.push((head.record.part, End::Here));
                env.shared.chunk_client.answer(source, Some(result.map(|()| (Response::Done, Bytes::new()))), env.cx);
            }
        }
    }

    /// Continues the fetches that their rate limit has paused.
    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        Vec::from_iter(self.running.keys().copied()).into_iter().for_each(|number| self.advance(number, env));
    }
}

impl Running {
    fn find_sources(&mut self, number: u64, env: &mut Env<'_, '_, impl Host>) {
        let (mut extent, part) = (self.fetch.extent.clone(), self.fetch.part);
        let sources = Vec::from_iter(self.fetch.sources.iter().copied().filter(|node| *node != env.me()));
        extent.chunks.iter_mut().for_each(|chunk| chunk.holders.clone_from(&sources));
        let pull = self.pull.insert(Pull::new(&extent, extent.layout.start(part), self.head.bytes()));
        #[cfg(feature = "lab")]
        if planted!(env.shared.config.mutant, RepairsUnverified) {
            pull.believe();
        }
        sources::find(pull, extent.push, |asked| Requester::Fetch(number, Some(asked)), env);
        self.is_writing = false;
    }

    /// Reads ahead, and puts the next block. Returns false if no source is left, or if the move is outdated.
    fn advance(&mut self, number: u64, env: &mut Env<'_, '_, impl Host>) -> bool {
        let Some(pull) = &mut self.pull else { return true };
        if self.is_outdated {
            return self.is_writing;
        }
        let requester = |asked| Requester::Fetch(number, Some(asked));
        sources::read_ahead((pull, self.fetch.extent.push), (AHEAD_MAX, ReadKind::Bulk), requester, env);
        let allowed = self.fetch.rate.map(|rate| (rate as f64 * env.now().since(self.began).as_secs_f64()) as u64);
        let bytes = match pull.plan() {
            _ if self.is_writing || allowed.is_some_and(|bytes| self.offset > bytes) => return true,
            Some(Err(_)) if !pull.has_begun() => return false,
            _ => match pull.take() {
                PullOutput::Bytes(bytes) => bytes,
                PullOutput::Done => Bytes::new(),
                PullOutput::Later => return true,
                PullOutput::Lost(_) => return false,
            },
        };
        let (head, offset) = (self.head, self.offset);
        (self.offset, self.is_writing) = (offset + bytes.len() as u64, true);
        let seal =
            (self.offset >= head.bytes()).then_some(Seal { digest: self.digest, durability: Durability::Strict });
        env.ask_store(
            env.me(),
            Request::Put { head, offset, seal },
            bytes,
            Requester::Fetch(number, None),
            time_for(offset / 16),
        );
        true
    }
}
