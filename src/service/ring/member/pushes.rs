//! Receives files from clients and stores their chunks.
//!
//! ```text
//!   a small file   the whole body -> one put for each copy ------------------------> Store -> OK
//!   a large file   each holder reserves space -> the body, as puts -> the digests -> Store -> OK
//! ```
//!
//! Until the bytes of a large file flow, a full or silent holder is left out, and the push begins anew. A push that fails
//! is only settled: each holder deletes its chunks when it sees that in the catalog.

use super::connections::Body;
use super::entry::Entry;
use super::env::{Env, TIMEOUT, time_for, unavailable};
use super::memory::GRANTED_BYTES_MAX;
use super::signal::{Asker, ClientId, Decided, Failure, Found, Heard, Host};
use crate::id::NodeId;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::catalog::{
    Answer, Chunk, ChunkRecord, Command, Extent, Labels, NewFile, Outcome, Query, Refusal,
};
use crate::service::ring::chunk_store::{Head, Request, Seal, StoreError};
use crate::service::ring::hashing::{FileHasher, Hash};
use crate::service::ring::manifest::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::PartLayout;
use crate::service::ring::part_log::PartId;
use crate::service::ring::placement::{choose_nodes, replica_nodes};
use crate::service::ring::text::ExpectedVersion;
use crate::service::ring::text::client_replies::PushReceipt;
use crate::service::ring::text::reply::{ErrorCode, RequestError, RingReply, error, error_with_code, hex, refused};
use crate::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum bytes of one push that are granted, buffered, or not yet written on all holders.
const WINDOW: u64 = 4 << 20;

/// A file of at most so many bytes is received whole before its holders are chosen.
const SMALL_BYTES: u64 = 256 << 10;

/// Timeout of a put. A timeout fails the push.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Waits for the version of the file, so that a conflict is reported before the body.
    Looking,
    /// Receives the body of a small file.
    Gathering,
    /// Waits for this node's registration, until this time.
    Placing(Time),
    Reserving,
    Streaming,
    Sealing,
    Storing,
}

/// The chunks of one attempt.
struct Placed {
    extent: Extent,
    since: u64,
    sums: FileHasher,
    root: Hash,
    /// The number of unanswered puts, by the end of their bytes. All puts without bytes count under 0.
    open: BTreeMap<u64, usize>,
    /// All bytes before this offset are written on all holders.
    written: u64,
}

struct Push {
    name: FileName,
    size: u64,
    expected: Option<ExpectedVersion>,
    stage: Stage,
    /// The body of a small file.
    body: Vec<u8>,
    placed: Option<Placed>,
    /// Nodes that failed to store a chunk of the push.
    avoided: BTreeSet<NodeId>,
    /// Why the last of these nodes could not.
    last_error: Option<RequestError>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Pushes {
    all: BTreeMap<ClientId, Push>,
    entry: Entry,
}

type Step = Result<(), RequestError>;

impl Pushes {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn begin(
        &mut self,
        id: ClientId,
        (name, size, expected): (FileName, u64, Option<ExpectedVersion>),
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let size_max = env.it.config.size_max;
        if size > size_max {
            let text = format!("invalid size for FILE PUSH: at most {size_max} bytes are allowed");
            return env.it.clients.answer(id, error(&text));
        }
        let stage = match size > SMALL_BYTES {
            true if expected.is_some() => Stage::Looking,
            true => Stage::Placing(env.now() + TIMEOUT),
            false => Stage::Gathering,
        };
        if stage == Stage::Looking {
            env.query(Query::File(name.clone()), Consistency::Linearizable, Asker::Push(id, 0, 0));
        }
        let (body, avoided) = (Vec::new(), BTreeSet::new());
        self.all.insert(id, Push { name, size, expected, stage, body, placed: None, avoided, last_error: None });
        self.advance(id, env);
    }

    /// Continues a push as far as possible.
    pub(super) fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        self.step(id, env, |_, _, _| Ok(()));
    }

    /// Changes a push, and continues or fails it.
    fn step<C: Host>(
        &mut self,
        id: ClientId,
        env: &mut Env<'_, '_, C>,
        change: impl FnOnce(&mut Push, &mut Entry, &mut Env<'_, '_, C>) -> Step,
    ) {
        let Some(push) = self.all.get_mut(&id) else { return };
        let step = match env.it.clients.is_open(id) {
            true => change(push, &mut self.entry, env).and_then(|()| push.advance(id, &mut self.entry, env)),
            false => Err(error("the client is gone")),
        };
        if let Err(why) = step {
            self.end(id, why.into(), false, env);
        }
    }

    fn end(&mut self, id: ClientId, reply: RingReply, is_settled: bool, env: &mut Env<'_, '_, impl Host>) {
        if let Some(placed) = self.all.remove(&id).and_then(|push| push.placed) {
            self.entry.end(placed.extent.push.number, is_settled);
        }
        env.it.memory.release(id);
        env.it.clients.answer(id, reply);
    }

    pub(super) fn found(&mut self, id: ClientId, found: Found, env: &mut Env<'_, '_, impl Host>) {
        self.step(id, env, |push, _, env| {
            let Some((Answer::File(file), _)) = found else { return Err(unavailable("no quorum: nothing was stored")) };
            push.stage = Stage::Placing(env.now() + TIMEOUT);
            Refusal::check_version(push.expected, file.map(|it| it.content.version)).map_err(|why| conflict(&why))
        });
    }

    /// Takes a holder's answer to a put of the attempt `number`, whose bytes end at `end`.
    pub(super) fn heard(
        &mut self,
        (id, number, end): (ClientId, u64, u64),
        node: NodeId,
        heard: Heard,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        self.step(id, env, |push, entry, env| {
            let Some(placed) = push.placed.as_mut().filter(|it| it.extent.push.number == number) else { return Ok(()) };
            let (port, has_choice) = (
                |env: &Env<'_, '_, _>| env.it.topology.port(node),
                push.size <= SMALL_BYTES || push.stage == Stage::Reserving,
            );
            let (why, is_left_out) = match heard {
                Some(Ok(_)) => {
                    placed.answered(end);
                    return Ok(());
                }
                Some(Err(StoreError::Full)) => {
                    env.it.topology.is_full(node, env.cx.now());
                    let text = format!("the disk of node {} is full: nothing was stored", port(env));
                    (error_with_code(ErrorCode::Full, &text), true)
                }
                Some(Err(StoreError::TooLarge)) => {
                    let text = format!("the file does not fit on the disk of node {}: nothing was stored", port(env));
                    (error_with_code(ErrorCode::Full, &text), true)
                }
                Some(Err(refusal)) => {
                    let code = if refusal == StoreError::Busy { ErrorCode::Busy } else { ErrorCode::Unavailable };
                    (error_with_code(code, &format!("node {}: {refusal}: nothing was stored", port(env))), false)
                }
                // A node that has only restarted is not left out, because that could cost the file a copy.
                None => {
                    let text =
                        format!("node {} has stopped or does not answer: nothing was stored, try again", port(env));
                    (unavailable(&text), !env.takes(node))
                }
            };
            push.avoided.insert(node);
            if !(has_choice && is_left_out) || push.avoided.len() > placed.extent.chunks.len() {
                return Err(why);
            }
            entry.end(number, false);
            (push.placed, push.stage, push.last_error) = (None, Stage::Placing(env.now() + TIMEOUT), Some(why));
            Ok(())
        });
    }

    /// Takes the outcome of the `Store` of the attempt `number`.
    pub(super) fn decided(&mut self, id: ClientId, number: u64, decided: Decided, env: &mut Env<'_, '_, impl Host>) {
        let Some(Push { size, placed: Some(Placed { extent, root, .. }), .. }) = self.all.get(&id) else { return };
        let is_settled = matches!(decided, Ok(_) | Err(Failure::Refused(_)));
        let reply = match decided {
            Ok((Outcome::Version(version), _)) => RingReply::Pushed(PushReceipt {
                size: *size,
                chunks: extent.chunks.len() as u64,
                root: hex(root),
                version,
                copies: extent.chunks.len().min(extent.copies.into()) as u64,
                durability: env.it.config.durability,
            }),
            Err(Failure::Refused(Refusal::PushEnded)) => {
                self.entry.was_revoked(number);
                unavailable("the push took too long and was aborted: nothing was stored").into()
            }
            Err(Failure::Refused(why @ (Refusal::Version(_) | Refusal::NotFound))) => conflict(&why).into(),
            Err(Failure::Refused(why)) => refused(&why).into(),
            Err(Failure::NotDone) => unavailable("no quorum: nothing was stored").into(),
            _ => unavailable("no quorum: it is not known whether the file was stored; ask FILE STAT").into(),
        };
        self.end(id, reply, is_settled, env);
    }

    /// Takes the outcome of this node's registration from the number `first` on.
    pub(super) fn registered(&mut self, first: u64, decided: &Decided, env: &mut Env<'_, '_, impl Host>) {
        self.entry.registered(first, decided);
        if decided.is_ok() {
            self.all.keys().for_each(|id| env.it.clients.wake(*id));
        }
    }

    pub(super) fn settled(&mut self, decided: &Decided) {
        self.entry.settled(decided);
    }

    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        self.entry.tick(env);
        let is_short = env.it.memory.is_short();
        for (id, push) in &self.all {
            let is_idle = push.placed.as_ref().is_none_or(|it| it.open.is_empty()) && env.it.clients.credit(*id) > 0;
            match push.stage {
                Stage::Placing(_) => env.it.clients.wake(*id),
                Stage::Streaming | Stage::Gathering if is_short && is_idle => env.it.memory.release(*id),
                _ => {}
            }
        }
    }
}

fn conflict(why: &Refusal) -> RequestError {
    error_with_code(ErrorCode::Conflict, &why.to_string())
}

impl Push {
    fn advance(&mut self, id: ClientId, entry: &mut Entry, env: &mut Env<'_, '_, impl Host>) -> Step {
        loop {
            let is_answered = self.placed.as_ref().is_some_and(|placed| placed.open.is_empty());
            let stage = self.stage;
            self.stage = match stage {
                Stage::Gathering if self.receive(id, env)? => Stage::Placing(env.now() + TIMEOUT),
                Stage::Placing(until) => match entry.begin(env) {
                    Some((number, since)) => {
                        self.place(id, number, since, env).inspect_err(|_| entry.end(number, false))?
                    }
                    None if env.now() < until => return Ok(()),
                    None => return Err(unavailable("no quorum: nothing was stored")),
                },
                Stage::Reserving if is_answered => Stage::Streaming,
                Stage::Streaming if self.receive(id, env)? => self.seal(id, None, env)?,
                Stage::Sealing if is_answered => self.store(id, entry, env),
                _ => return Ok(()),
            };
        }
    }

    /// Takes the bytes that the client has sent. Returns whether the body is complete, and all its puts are answered.
    fn receive(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) -> Result<bool, RequestError> {
        loop {
            let under_way = self.placed.as_ref().map_or(0, |it| it.sums.taken() - it.written);
            let has_all = self.placed.as_ref().is_some_and(|it| it.sums.taken() == self.size);
            // A client inside the process has sent everything, and needs no credit.
            if under_way >= WINDOW || has_all && under_way > 0 {
                return Ok(false);
            }
            // A suspended push needs memory again only when its client has used its credit.
            let may_wait = env.it.clients.credit(id) > 0 && !env.it.memory.is_running(id);
            let runs = !may_wait && env.it.memory.admit(id, self.size);
            let room = WINDOW.min(env.it.memory.bytes_per_transfer()).saturating_sub(under_way).min(GRANTED_BYTES_MAX);
            match (env.it.clients.body(id, if runs { room } else { 0 }), &mut self.placed) {
                (Body::Bytes(bytes), None) => self.body.extend_from_slice(&bytes),
                (Body::Bytes(bytes), Some(placed)) => placed.forward(id, bytes, env),
                (Body::End, _) => return Ok(true),
                (Body::Later, _) => return Ok(false),
                (Body::Broken, _) => {
                    return Err(error(&format!("the body ended before its {} bytes: nothing was stored", self.size)));
                }
            }
        }
    }

    fn place(
        &mut self,
        id: ClientId,
        number: u64,
        since: u64,
        env: &mut Env<'_, '_, impl Host>,
    ) -> Result<Stage, RequestError> {
        let (config, mut ring) = (&env.it.config, env.it.topology.ring());
        let own = ring.iter().position(|node| *node == env.me()).unwrap_or(0);
        ring.rotate_left(own);
        ring.retain(|node| env.takes(*node) && !self.avoided.contains(node));
        if ring.is_empty() {
            return Err(self
                .last_error
                .take()
                .unwrap_or_else(|| unavailable("no node that accepts files is known yet")));
        }
        let width = PartLayout::part_count(self.size, ring.len() as u16, config.min_part).max(config.copies.into());
        // Files with fewer parts than nodes take turns, so that they spread over all nodes.
        let first = if usize::from(width) < ring.len() { (number - 1) as usize % ring.len() } else { 0 };
        let slots = choose_nodes(&ring, ring[first], width, |_| true);
        let (layout, all) =
            (PartLayout::new(self.size, slots.len() as u16, config.exact), slots.iter().copied().collect());
        let chunk = |part| Chunk { digest: Hash::default(), holders: replica_nodes(&slots, part, config.copies, &all) };
        let (push, chunks) = (PushId { incarnation: env.cx.me(), number }, (1..=layout.parts()).map(chunk).collect());
        let extent = Extent { push, layout, chunks, copies: config.copies };
        let (sums, root) = (FileHasher::new(layout), Hash::default());
        let placed = self.placed.insert(Placed { extent, since, sums, root, open: BTreeMap::new(), written: 0 });
        if self.size <= SMALL_BYTES {
            placed.sums.push(&self.body, |_| {});
            return self.seal(id, Some(self.body.clone().into()), env);
        }
        (1..=layout.parts()).for_each(|part| placed.put(id, (part, 0), Bytes::new(), None, 0, env));
        Ok(Stage::Reserving)
    }

    /// Sends the digests, for a small file with its `body`.
    fn seal(
        &mut self,
        id: ClientId,
        body: Option<Bytes>,
        env: &mut Env<'_, '_, impl Host>,
    ) -> Result<Stage, RequestError> {
        let incomplete = || error("the body is incomplete: nothing was stored");
        let placed = self.placed.as_mut().ok_or_else(incomplete)?;
        let layout = placed.extent.layout;
        let (root, digests) =
            std::mem::replace(&mut placed.sums, FileHasher::new(layout)).finish().ok_or_else(incomplete)?;
        placed.root = root;
        for (part, digest) in (1..).zip(digests) {
            placed.extent.chunks[usize::from(part) - 1].digest = digest;
            let (offset, bytes) = match &body {
                Some(body) => (0, body.slice(layout.start(part) as usize..layout.start(part + 1) as usize)),
                None => (layout.bytes(part), Bytes::new()),
            };
            placed.put(id, (part, offset), bytes, Some(Seal { digest, durability: env.it.config.durability }), 0, env);
        }
        Ok(Stage::Sealing)
    }

    fn store(&self, id: ClientId, entry: &Entry, env: &mut Env<'_, '_, impl Host>) -> Stage {
        if let Some(Placed { extent, root, .. }) = &self.placed {
            let (name, number, labels) = (self.name.clone(), extent.push.number, Labels::default());
            let (mtime_ms, undo_ms) = (env.wall_ms(), env.undo_ms());
            let file = NewFile { name, root: *root, mtime_ms, labels, expected: self.expected, undo_ms };
            let store = Command::Store { file, extent: extent.clone(), settlement: entry.settlement(number) };
            env.propose(&store, Asker::Push(id, number, 0));
        }
        Stage::Storing
    }
}

impl Placed {
    /// Sends one put to each holder of a part. The answers count under `end`.
    fn put(
        &mut self,
        id: ClientId,
        (part, offset): (u16, u64),
        bytes: Bytes,
        seal: Option<Seal>,
        end: u64,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let Extent { push, layout, .. } = self.extent;
        let head =
            Head { record: ChunkRecord { part: PartId { push, part }, log: env.it.log, since: self.since }, layout };
        // The seal of a large chunk waits for the sync of all its bytes.
        let timeout = if seal.is_some() && offset > 0 { time_for(offset / 16) } else { HOLDER_TIMEOUT };
        for node in self.extent.chunk(part).into_iter().flat_map(|chunk| &chunk.holders) {
            *self.open.entry(end).or_default() += 1;
            env.ask_store(
                *node,
                Request::Put { head, offset, seal },
                bytes.clone(),
                Asker::Push(id, push.number, end),
                timeout,
            );
        }
    }

    /// Hashes the next bytes of the body, and sends them to their holders.
    fn forward(&mut self, id: ClientId, mut bytes: Bytes, env: &mut Env<'_, '_, impl Host>) {
        let layout = self.extent.layout;
        while let Some(part) = layout.part_at(self.sums.taken()).filter(|_| !bytes.is_empty()) {
            let offset = self.sums.taken() - layout.start(part);
            let piece = bytes.split_to((layout.bytes(part) - offset).min(bytes.len() as u64).min(WINDOW) as usize);
            self.sums.push(&piece, |_| {});
            self.put(id, (part, offset), piece, None, self.sums.taken(), env);
        }
    }

    fn answered(&mut self, end: u64) {
        self.open.entry(end).and_modify(|count| *count -= 1);
        while let Some(first) = self.open.first_entry().filter(|first| *first.get() == 0) {
            self.written = self.written.max(first.remove_entry().0);
        }
    }
}
