//! Receives files from clients and stores their chunks.
//!
//! ```text
//!   a small file   the whole body -> one put for each copy ------------------------> Store -> OK
//!   a large file   each holder reserves space -> the body, as puts -> the digests -> Store -> OK
//! ```
//!
//! Until the body of a large file begins to flow, a holder that is full or does not answer is replaced, and the push
//! starts over. A failed push needs no cleanup: the [`PushRegistry`] ends it in the catalog, and each holder that sees
//! this deletes its chunks.
//!
//! A [`Stream`] repeats these steps for each extent. It buffers the first bytes, to learn whether the extent is small.

use super::connections::Body;
use super::env::{Env, TIMEOUT, session_ended, too_many_sessions, unavailable};
use super::memory::{GRANTED_BYTES_MAX, Share};
use super::puts::{self, Length, Puts, WINDOW};
use super::signal::{ClientId, Failure, Host, NodeAnswer, ProposalResult, QueryResult, Requester};
use crate::base::error::texts::{AT_MOST, NO_ROOM, OUTCOME_UNKNOWN};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::catalog::{
    Answer, Command, Completion, Extent, Labels, NewFile, Outcome, Query, Refusal, Settlement,
};
use crate::service::ring::chunk_store::StoreError;
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::BLOCK_BYTES;
use crate::service::ring::text::ExpectedVersion;
use crate::service::ring::text::client_replies::PushReceipt;
use crate::service::ring::text::json::{self, LabelledPush, PushTarget};
use crate::service::ring::text::reply::{
    ErrorCode, RequestError, RingReply, conflict, error, error_with_code, hex, refused,
};
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A file of at most this many bytes is received whole before its holders are chosen.
const SMALL_BYTES: u64 = 256 << 10;

/// A push makes way for waiting transfers after this many bytes, at the latest.
const TURN_BYTES: u64 = 8 << 20;

/// A push stops waiting for a second holder this long before its deadline, which leaves time to store the file.
const TIME_TO_STORE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Waits for the catalog to return the file's version, so that a conflict is reported before the body. For a part
    /// of a multipart upload, waits for the check that the upload exists.
    Looking,
    /// Receives the body of a small file, or the start of a stream's next extent.
    Gathering,
    /// Waits for this node's registration and for enough holders, at most until this time.
    Placing(Time),
    /// Waits for the holders to reserve the space.
    Reserving,
    /// Forwards the body to the holders.
    Streaming,
    /// Waits for the holders to verify and sync their chunks.
    Sealing,
    /// Waits for the catalog to add an extent of a stream.
    Adding,
    /// Waits for the catalog to commit the file.
    Storing,
}

struct Push {
    name: FileName,
    expected: Option<ExpectedVersion>,
    target: PushTarget,
    stage: Stage,
    /// The length of the current extent. For a large extent of a stream, it is only an upper limit.
    size: u64,
    /// The bytes of a small extent.
    body: Vec<u8>,
    stream: Option<Box<Stream>>,
    /// The current attempt.
    puts: Option<Puts>,
    root: Hash,
    /// The number of parts that are sealed, and the fewest holders of any.
    parts: u64,
    copies: u64,
    /// Nodes that failed to store a chunk of the current extent.
    avoided: BTreeSet<NodeId>,
    /// The error of the last of these nodes.
    last_error: Option<RequestError>,
    /// Since when the push runs while other transfers wait for memory, and how many bytes its extent lacked then.
    contended_since: Option<(Time, u64)>,
}

/// The running pushes.
#[derive(Default)]
pub(super) struct Pushes {
    all: BTreeMap<ClientId, Push>,
    new_uploads: NewUploads,
    registry: PushRegistry,
}

type Step = Result<(), RequestError>;

impl Pushes {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Begins a push. Without a size, it is a stream.
    pub(super) fn begin(
        &mut self,
        id: ClientId,
        LabelledPush { name, size, expected, target }: LabelledPush,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let size_max = env.shared.config.size_max;
        if size.is_some_and(|size| size > size_max) {
            let text = format!("invalid size for FILE PUSH: {AT_MOST} {size_max} bytes are allowed");
            return env.shared.clients.answer(id, error(&text));
        }
        let mut push = Push {
            name,
            expected,
            target,
            stage: Stage::Looking,
            size: size.unwrap_or(env.shared.config.extent_bytes),
            body: Vec::new(),
            stream: size.is_none().then(Box::default),
            puts: None,
            root: Hash::default(),
            parts: 0,
            copies: u64::MAX,
            avoided: BTreeSet::new(),
            last_error: None,
            contended_since: None,
        };
        if let PushTarget::Part(upload, _) = push.target {
            // The client's rights were checked for the name, but the command takes only the id. So first check that the
            // upload belongs to that name.
            let query = Query::Parts { upload, name: push.name.clone(), after: 0, limit: 0 };
            env.query(query, Consistency::Linearizable, Requester::Push(id, 0, 0));
        } else if expected.is_some() && push.size > SMALL_BYTES {
            env.query(Query::File(push.name.clone()), Consistency::Linearizable, Requester::Push(id, 0, 0));
        } else {
            push.stage = push.first_stage(env.now());
        }
        self.all.insert(id, push);
        self.advance(id, env);
    }

    pub(super) fn begin_upload(
        &mut self,
        id: ClientId,
        name: FileName,
        labels: Labels,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        self.new_uploads.add(id, name, labels, env.now());
        self.new_uploads.advance(&mut self.registry, env);
    }

    /// Takes the outcome of the command that begins the upload with this number.
    pub(super) fn on_upload_outcome(
        &mut self,
        requester: (ClientId, u64),
        decided: ProposalResult,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        NewUploads::on_outcome(requester, decided, &mut self.registry, env);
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
        change: impl FnOnce(&mut Push, &mut PushRegistry, &mut Env<'_, '_, C>) -> Step,
    ) {
        let Some(push) = self.all.get_mut(&id) else { return };
        let step = match env.shared.clients.is_open(id) {
            true => change(push, &mut self.registry, env).and_then(|()| push.advance(id, &mut self.registry, env)),
            false => Err(error("the client is gone")),
        };
        if let Err(why) = step {
            self.end(id, why.into(), false, env);
        }
    }

    fn end(&mut self, id: ClientId, reply: RingReply, is_settled: bool, env: &mut Env<'_, '_, impl Host>) {
        if let Some(Push { puts, stream, .. }) = self.all.remove(&id) {
            // The client may give up before a put times out. Remember the slow holders anyway, so that its retry avoids
            // them.
            puts.iter().for_each(|puts| note_stalling(puts, env));
            puts.into_iter().for_each(|puts| self.registry.end(puts.extent().push.number, is_settled));
            stream.and_then(|it| it.upload()).into_iter().for_each(|upload| self.registry.end(upload.number, false));
        }
        env.shared.memory.release(id);
        env.shared.clients.answer(id, reply);
    }

    pub(super) fn on_query_result(&mut self, id: ClientId, found: QueryResult, env: &mut Env<'_, '_, impl Host>) {
        self.step(id, env, |push, _, env| {
            push.stage = push.first_stage(env.now());
            match found {
                Some((Answer::File(file), _)) => {
                    Refusal::check_version(push.expected, file.map(|it| it.content.version))
                        .map_err(|why| conflict(&why))
                }
                Some((Answer::Parts(upload), _)) => upload.map(drop).ok_or_else(|| refused(&Refusal::NoUpload)),
                _ => Err(unavailable("no quorum: nothing was stored")),
            }
        });
    }

    /// Takes a holder's answer to a put of the attempt `number`, whose bytes end at `end`.
    pub(super) fn on_answer(
        &mut self,
        (id, number, end): (ClientId, u64, u64),
        node: NodeId,
        heard: NodeAnswer,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        self.step(id, env, |push, registry, env| {
            let Some(puts) = push.puts.as_mut().filter(|it| it.extent().push.number == number) else { return Ok(()) };
            let (port, has_choice) = (
                |env: &Env<'_, '_, _>| env.shared.topology.port(node),
                push.size <= SMALL_BYTES || push.stage == Stage::Reserving,
            );
            let (why, is_left_out) = match heard {
                Some(Ok(_)) => {
                    puts.answered(node, end);
                    return Ok(());
                }
                // The holder cannot reserve the extent's upper limit, but the rest of the stream may be much shorter.
                // Retry with a smaller extent.
                Some(Err(StoreError::TooLarge)) if push.stream.is_some() && push.size / 4 > SMALL_BYTES => {
                    push.size /= 4;
                    push.place_again(registry, env.now());
                    return Ok(());
                }
                Some(Err(StoreError::Full)) => {
                    env.shared.topology.mark_full(node, env.cx.now());
                    let text = format!("the disk of node {} is full: nothing was stored", port(env));
                    (error_with_code(ErrorCode::Full, &text), true)
                }
                Some(Err(StoreError::TooLarge)) => {
                    let text = format!("the file does not fit on the disk of node {}: nothing was stored", port(env));
                    (error_with_code(ErrorCode::Full, &text), true)
                }
                Some(Err(refusal @ StoreError::Disk(_))) => {
                    env.shared.topology.mark_failing(node, env.cx.now());
                    log::warn!(target: "nodewright::ring", "node {} cannot store a part: {refusal}", port(env));
                    (unavailable(&format!("node {}: {refusal}: nothing was stored", port(env))), true)
                }
                Some(Err(refusal)) => {
                    let code = if refusal == StoreError::Busy { ErrorCode::Busy } else { ErrorCode::Unavailable };
                    (error_with_code(code, &format!("node {}: {refusal}: nothing was stored", port(env))), false)
                }
                // A node that has only restarted is not left out, because that could cost the file a copy.
                None => {
                    note_stalling(puts, env);
                    let text =
                        format!("node {} has stopped or does not answer: nothing was stored, try again", port(env));
                    (unavailable(&text), !env.accepts_chunks(node))
                }
            };
            push.avoided.insert(node);
            let attempts = puts.extent().chunks.len().max(puts.extent().copies.into());
            if !(has_choice && is_left_out) || push.avoided.len() > attempts {
                return Err(why);
            }
            push.last_error = Some(why);
            push.place_again(registry, env.now());
            Ok(())
        });
    }

    /// Takes the outcome of the command that ends the push with this `number`, or completes its upload.
    pub(super) fn on_outcome(
        &mut self,
        id: ClientId,
        number: u64,
        decided: ProposalResult,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let Some(push) = self.all.get(&id) else { return };
        let is_settled = matches!(decided, Ok(_) | Err(Failure::Refused(_)));
        let reply = match decided {
            Ok(_) if push.stage == Stage::Adding => {
                return self.step(id, env, |push, registry, env| {
                    registry.end(number, true);
                    push.begin_next_extent(env);
                    Ok(())
                });
            }
            Ok((outcome, _)) => RingReply::Pushed(PushReceipt {
                size: push.stream.as_ref().map_or(push.size, |stream| stream.size()),
                chunks: push.parts,
                root: hex(&push.root()),
                // A part has no version.
                version: if let Outcome::Version(version) = outcome { version } else { 0 },
                copies: push.copies,
                durability: env.shared.config.durability,
            }),
            Err(Failure::Refused(Refusal::PushEnded)) => {
                self.registry.was_revoked(number);
                aborted().into()
            }
            Err(Failure::Refused(Refusal::NoUpload)) if push.stream.is_some() => aborted().into(),
            Err(Failure::Refused(why @ (Refusal::Version(_) | Refusal::NotFound))) => conflict(&why).into(),
            Err(Failure::Refused(why)) => refused(&why).into(),
            Err(Failure::SessionEnded) => session_ended().into(),
            Err(Failure::TooManySessions) => too_many_sessions().into(),
            Err(Failure::NoRoom) => error_with_code(ErrorCode::Full, &format!("{NO_ROOM} (nothing was stored)")).into(),
            // Even if the extent of a stream was added, its upload ends with this push. So nothing is stored.
            Err(failure) if failure == Failure::NotDone || push.stage == Stage::Adding => {
                unavailable("no quorum: nothing was stored").into()
            }
            _ => unavailable(&format!("no quorum: it is {OUTCOME_UNKNOWN} the file was stored; ask FILE STAT")).into(),
        };
        self.end(id, reply, is_settled, env);
    }

    /// Takes the outcome of this node's registration from the number `first` on.
    pub(super) fn registered(&mut self, first: u64, decided: &ProposalResult, env: &mut Env<'_, '_, impl Host>) {
        self.registry.registered(first, decided);
        if decided.is_ok() {
            self.all.keys().for_each(|id| env.shared.clients.wake(*id));
            self.new_uploads.advance(&mut self.registry, env);
        }
    }

    pub(super) fn settled(&mut self, decided: &ProposalResult) {
        self.registry.settled(decided);
    }

    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        self.registry.tick(env);
        self.new_uploads.advance(&mut self.registry, env);
        for (id, push) in &self.all {
            let is_idle = push.puts.as_ref().is_none_or(Puts::is_answered) && env.shared.clients.credit(*id) > 0;
            match push.stage {
                Stage::Placing(_) => env.shared.clients.wake(*id),
                Stage::Streaming | Stage::Gathering if is_idle && env.shared.memory.is_contended(*id) => {
                    env.shared.memory.release(*id)
                }
                _ => {}
            }
        }
    }
}

/// Returns whether the ring is so new that this node knows no member yet, not even itself.
fn awaits_first_node(env: &Env<'_, '_, impl Host>) -> bool {
    env.shared.topology.overview().nodes.is_empty() && !planted!(env.shared.config.mutant, PlacesAtOnce)
}

fn note_stalling(puts: &Puts, env: &mut Env<'_, '_, impl Host>) {
    for node in puts.stalling(env.cx.now()) {
        log::warn!(target: "nodewright::ring", "node {} is slow to store a part", env.shared.topology.port(node));
        env.shared.topology.mark_failing(node, env.cx.now());
    }
}

fn aborted() -> RequestError {
    unavailable("the push took too long and was aborted: nothing was stored")
}

impl Push {
    fn first_stage(&self, now: Time) -> Stage {
        if self.size <= SMALL_BYTES || self.stream.is_some() { Stage::Gathering } else { Stage::Placing(now + TIMEOUT) }
    }

    fn root(&self) -> Hash {
        self.stream.as_ref().map_or(self.root, |stream| stream.root())
    }

    fn awaits_holder(&self, id: ClientId, until: Time, env: &Env<'_, '_, impl Host>) -> bool {
        let until = env.shared.clients.deadline(id).map_or(until, |own| own.min(until));
        env.now() + TIME_TO_STORE < until && puts::may_get_more_holders(&self.avoided, env)
    }

    /// Gives the current attempt up.
    fn place_again(&mut self, registry: &mut PushRegistry, now: Time) {
        self.puts.take().into_iter().for_each(|puts| registry.end(puts.extent().push.number, false));
        self.stage = Stage::Placing(now + TIMEOUT);
    }

    fn begin_next_extent(&mut self, env: &Env<'_, '_, impl Host>) {
        self.size = self.stream.as_ref().map_or(0, |stream| stream.extent_bytes(env.shared.config.extent_bytes));
        (self.stage, self.puts, self.body) = (Stage::Gathering, None, Vec::new());
        self.avoided.clear();
    }

    fn advance(&mut self, id: ClientId, registry: &mut PushRegistry, env: &mut Env<'_, '_, impl Host>) -> Step {
        loop {
            let is_answered = self.puts.as_ref().is_some_and(Puts::is_answered);
            let stage = self.stage;
            self.stage = match stage {
                Stage::Gathering if self.receive(id, env)? => {
                    self.complete(id, env).unwrap_or(Stage::Placing(env.now() + TIMEOUT))
                }
                Stage::Placing(until) if env.now() < until && awaits_first_node(env) => return Ok(()),
                Stage::Placing(until) if self.awaits_holder(id, until, env) => return Ok(()),
                Stage::Placing(until) => match registry.begin(env) {
                    Some(begun) => self.place(id, begun, env).inspect_err(|_| registry.end(begun.0, false))?,
                    None if env.now() < until => return Ok(()),
                    None => return Err(unavailable("no quorum: nothing was stored")),
                },
                Stage::Reserving if is_answered => Stage::Streaming,
                Stage::Streaming if self.receive(id, env)? => self.seal(None, env)?,
                Stage::Sealing if is_answered => self.store(id, registry, env).ok_or_else(aborted)?,
                _ => return Ok(()),
            };
        }
    }

    fn has_had_its_turn(&mut self, id: ClientId, env: &Env<'_, '_, impl Host>) -> bool {
        let is_contended =
            self.stage == Stage::Streaming && env.shared.memory.is_contended(id) && env.shared.memory.is_running(id);
        let left = self.puts.as_ref().map_or(0, Puts::left);
        self.contended_since = is_contended.then(|| self.contended_since.unwrap_or((env.now(), left)));
        self.contended_since.is_some_and(|(since, before)| {
            env.now().since(since) >= env.shared.memory.time_slice(id) || before >= left + TURN_BYTES
        })
    }

    /// Takes the bytes that the client has sent. Returns true once the current stage has all its bytes, and their puts
    /// are answered.
    fn receive(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) -> Result<bool, RequestError> {
        loop {
            let under_way = self.puts.as_ref().map_or(0, Puts::under_way);
            let is_exhausted = self.stream.as_ref().is_some_and(|stream| stream.is_exhausted());
            let has_all = self.puts.as_ref().is_some_and(|puts| puts.left() == 0 || is_exhausted);
            // Check the window here too: a client inside the process has handed over all bytes at once, so credit does
            // not slow it down.
            if under_way >= WINDOW || has_all && under_way > 0 {
                return Ok(false);
            }
            if self.has_had_its_turn(id, env) {
                if under_way > 0 {
                    return Ok(false);
                }
                env.shared.memory.release(id);
                self.contended_since = None;
            }
            // A suspended push needs memory again only when its client has used its credit.
            let may_wait = env.shared.clients.credit(id) > 0 && !env.shared.memory.is_running(id);
            let runs = !may_wait && env.shared.memory.admit(id, Share::of_push(self.size), self.size);
            let room = WINDOW.min(env.shared.memory.bytes_for(id)).saturating_sub(under_way).min(GRANTED_BYTES_MAX);
            let room = if runs { room } else { 0 };
            if let Some(stream) = &mut self.stream {
                stream.fill(id, room, env)?;
                match &mut self.puts {
                    Some(_) if has_all => return Ok(true),
                    Some(_) if stream.waiting() == 0 && !stream.has_ended() => return Ok(false),
                    Some(puts) => puts.forward(stream.take(puts.left().min(WINDOW)), env),
                    None if stream.waiting() > SMALL_BYTES || !stream.has_ended() => {
                        return Ok(stream.waiting() > SMALL_BYTES);
                    }
                    None => {
                        (self.size, self.body) = (stream.waiting(), stream.take(SMALL_BYTES).into());
                        return Ok(true);
                    }
                }
                continue;
            }
            match (env.shared.clients.body(id, room), &mut self.puts) {
                (Body::Bytes(bytes), None) => self.body.extend_from_slice(&bytes),
                (Body::Bytes(bytes), Some(puts)) => puts.forward(bytes, env),
                (Body::End, _) => return Ok(true),
                (Body::Later, _) => return Ok(false),
                (Body::Invalid(why), _) => return Err(error(&why)),
                (Body::Broken, _) => {
                    return Err(error(&format!("the body ended before its {} bytes: nothing was stored", self.size)));
                }
            }
        }
    }

    fn place(
        &mut self,
        id: ClientId,
        begun: (u64, u64),
        env: &mut Env<'_, '_, impl Host>,
    ) -> Result<Stage, RequestError> {
        let ring = puts::choose_holders(&self.avoided, self.last_error.take(), env)?;
        let is_small = self.size <= SMALL_BYTES;
        let length = match (&self.stream, &self.target) {
            (Some(_), _) if !is_small => Length::AtMost,
            // Keep a small S3 object in one part on this node. Gateways choose the entry node by the file's name, so
            // these files spread evenly, and their reads arrive at a node that has a copy.
            (_, PushTarget::InFolder(_)) if self.size <= BLOCK_BYTES => Length::Whole,
            _ => Length::Exactly,
        };
        let puts = self.puts.insert(Puts::new(id, begun, length(self.size), &ring, env));
        if is_small {
            return self.seal(Some(self.body.clone().into()), env);
        }
        puts.reserve(env);
        Ok(Stage::Reserving)
    }

    /// Sends the digests, for a small extent with its `body`.
    fn seal(&mut self, body: Option<Bytes>, env: &mut Env<'_, '_, impl Host>) -> Result<Stage, RequestError> {
        let incomplete = || error("the body is incomplete: nothing was stored");
        let puts = self.puts.as_mut().ok_or_else(incomplete)?;
        match body {
            None if self.stream.is_some() => puts.seal_here(env),
            body => self.root = puts.seal(body, env).ok_or_else(incomplete)?,
        }
        Ok(Stage::Sealing)
    }

    /// Gives the sealed extent to the catalog. Returns `None` if this node's pushes were revoked.
    fn store(&mut self, id: ClientId, registry: &mut PushRegistry, env: &mut Env<'_, '_, impl Host>) -> Option<Stage> {
        let extent = self.puts.as_ref()?.extent().clone();
        let number = extent.push.number;
        self.parts += extent.chunks.len() as u64;
        self.copies = extent.chunks.iter().map(|chunk| chunk.holders.len() as u64).fold(self.copies, u64::min);
        let (command, stage) = match &mut self.stream {
            Some(stream) if stream.upload().is_some() || !stream.is_exhausted() => {
                (stream.add((&self.name, extent), registry, env)?, Stage::Adding)
            }
            _ => {
                let (file, settlement) = (self.file(id, env), registry.settlement(number));
                let command = match self.target.clone() {
                    PushTarget::File => Command::Store { file, extent, settlement },
                    PushTarget::InFolder(folder) => Command::StoreIn { folder, file, extent, settlement },
                    PushTarget::Part(upload, number) => {
                        Command::AddExtent { upload, number, tag: file.labels.tag, extent, settlement }
                    }
                };
                (command, Stage::Storing)
            }
        };
        env.propose(&command, Requester::Push(id, number, 0));
        Some(stage)
    }

    /// Completes the upload of a stream, if all its bytes are in extents.
    fn complete(&self, id: ClientId, env: &mut Env<'_, '_, impl Host>) -> Option<Stage> {
        let stream = self.stream.as_ref().filter(|_| self.size == 0)?;
        env.propose(&stream.complete(self.file(id, env))?, Requester::Push(id, stream.upload()?.number, 0));
        Some(Stage::Storing)
    }

    /// Returns the metadata with which the file is stored.
    fn file(&self, id: ClientId, env: &Env<'_, '_, impl Host>) -> NewFile {
        let (name, labels, mtime_ms, undo_ms) =
            (self.name.clone(), env.shared.clients.labels(id), env.wall_ms(), env.undo_ms());
        NewFile { name, root: self.root(), mtime_ms, labels, expected: self.expected, undo_ms }
    }
}

/// The length of extents doubles after this many, so that the catalog's limit of 10,000 extents is enough for any disk.
const DOUBLES_AFTER: usize = 100;
const DOUBLINGS_MAX: usize = 12;

/// A file of unknown length. It is stored as a series of extents, and becomes visible only with its last frame.
///
/// If it ends within its first extent, one `Store` is enough. A longer one takes `BeginUpload`, an `AddExtent` for each
/// extent, and `CompleteUpload`. That upload follows an open push of this node, so it ends when the push is settled or
/// revoked.
#[derive(Default)]
struct Stream {
    /// Bytes that no extent has taken yet. Joining the frames keeps tiny ones from costing a put each.
    buffer: BytesMut,
    has_ended: bool,
    all: blake3::Hasher,
    upload: Option<PushId>,
    extents: Vec<PushId>,
}

impl Stream {
    /// Takes what the client has sent, and lets it send until `room` bytes wait.
    ///
    /// # Errors
    /// The stream is broken or too long.
    fn fill(&mut self, id: ClientId, room: u64, env: &mut Env<'_, '_, impl Host>) -> Result<(), RequestError> {
        while !self.has_ended && self.waiting() <= GRANTED_BYTES_MAX {
            match env.shared.clients.body(id, room.saturating_sub(self.waiting())) {
                Body::Bytes(bytes) => {
                    self.buffer.extend_from_slice(&bytes);
                    self.all.update(&bytes);
                }
                Body::End => self.has_ended = true,
                Body::Broken if planted!(env.shared.config.mutant, StoresBrokenStream) => self.has_ended = true,
                Body::Broken => {
                    return Err(error("the stream ended before a frame of the length 0: nothing was stored"));
                }
                Body::Invalid(why) => return Err(error(&why)),
                Body::Later => break,
            }
        }
        match env.shared.config.size_max {
            most if self.size() > most => {
                Err(error(&format!("{AT_MOST} {most} bytes are allowed: nothing was stored")))
            }
            _ => Ok(()),
        }
    }

    /// Returns how many bytes [`Stream::take`] can return now.
    fn waiting(&self) -> u64 {
        self.buffer.len() as u64
    }

    fn take(&mut self, bytes_max: u64) -> Bytes {
        self.buffer.split_to(self.waiting().min(bytes_max) as usize).freeze()
    }

    /// Returns whether the last frame has arrived.
    fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns whether all bytes of the file were taken.
    fn is_exhausted(&self) -> bool {
        self.has_ended && self.buffer.is_empty()
    }

    /// Returns the number of bytes so far.
    fn size(&self) -> u64 {
        self.all.count()
    }

    fn root(&self) -> Hash {
        self.all.finalize().into()
    }

    /// Returns the maximum length of the next extent. `first_bytes` is that maximum before the first doubling.
    fn extent_bytes(&self, first_bytes: u64) -> u64 {
        first_bytes << (self.extents.len() / DOUBLES_AFTER).min(DOUBLINGS_MAX)
    }

    /// Returns the open push that the upload follows. There is none before the first extent is added.
    fn upload(&self) -> Option<PushId> {
        self.upload
    }

    /// Returns the command that adds an extent, or `None` if this node's pushes were revoked.
    fn add(
        &mut self,
        (name, extent): (&FileName, Extent),
        registry: &mut PushRegistry,
        env: &mut Env<'_, '_, impl Host>,
    ) -> Option<Command> {
        if self.upload.is_none() {
            let id = *self.upload.insert(PushId { number: registry.begin(env)?.0, ..extent.push });
            // The log keeps the order of this node's commands. If this one fails, so does the next.
            let begin = Command::BeginUpload { id, name: name.clone(), labels: Labels::default(), follows_push: true };
            env.propose(&begin, Requester::Nobody);
        }
        self.extents.push(extent.push);
        let (number, settlement) = (self.extents.len() as u16, registry.settlement(extent.push.number));
        Some(Command::AddExtent { upload: self.upload?, number, tag: None, extent, settlement })
    }

    /// Returns the command that makes a file of all extents.
    fn complete(&self, file: NewFile) -> Option<Command> {
        Some(Command::CompleteUpload(Completion { upload: self.upload?, pushes: self.extents.clone(), file }))
    }
}

/// Begins multipart uploads, whose parts the client sends itself. Such an upload takes its id from a push of this node,
/// but outlives that push.
#[derive(Default)]
struct NewUploads {
    /// The requests that wait for this node's registration, each with the end of its wait.
    waiting: Vec<(ClientId, FileName, Labels, Time)>,
}

impl NewUploads {
    fn add(&mut self, id: ClientId, name: FileName, labels: Labels, now: Time) {
        self.waiting.push((id, name, labels, now + TIMEOUT));
    }

    fn advance(&mut self, registry: &mut PushRegistry, env: &mut Env<'_, '_, impl Host>) {
        self.waiting.retain(|(id, ..)| env.shared.clients.is_open(*id));
        for (id, name, labels, until) in std::mem::take(&mut self.waiting) {
            match registry.begin(env) {
                Some((number, _)) => {
                    let upload = PushId { incarnation: env.cx.me(), number };
                    let command = Command::BeginUpload { id: upload, name, labels, follows_push: false };
                    env.propose(&command, Requester::NewUpload(id, number));
                }
                None if env.now() < until => self.waiting.push((id, name, labels, until)),
                None => env.shared.clients.answer(id, unavailable("no quorum: nothing was done")),
            }
        }
    }

    /// Takes the outcome of the `BeginUpload` with this number.
    fn on_outcome(
        (id, number): (ClientId, u64),
        decided: ProposalResult,
        registry: &mut PushRegistry,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        registry.end(number, false);
        if decided == Err(Failure::Refused(Refusal::PushEnded)) {
            registry.was_revoked(number);
        }
        let reply: RingReply = match decided {
            Ok(_) => json::end_line(&PushId { incarnation: env.cx.me(), number }).into(),
            Err(Failure::Refused(why)) => refused(&why).into(),
            Err(Failure::NotDone) => unavailable("no quorum: nothing was done").into(),
            Err(_) => unavailable(&format!("no quorum: it is {OUTCOME_UNKNOWN} the upload has begun")).into(),
        };
        env.shared.clients.answer(id, reply);
    }
}

/// Numbers the pushes for which this node is the entry node, and tells the catalog which of them are still open.
#[derive(Default)]
struct PushRegistry {
    numbered: u64,
    running: BTreeSet<u64>,
    /// The index of the `Register` in force, and its first number.
    registered: Option<(u64, u64)>,
    is_registering: bool,
    /// Whether a push has ended that the catalog may still count as open.
    is_unsettled: bool,
    is_settling: bool,
}

impl PushRegistry {
    /// Returns the number of a new push, and the log index that justifies its chunks. Returns `None` until this node is
    /// registered, and starts the registration if needed.
    fn begin(&mut self, env: &mut Env<'_, '_, impl Host>) -> Option<(u64, u64)> {
        let Some((since, _)) = self.registered.filter(|_| env.shared.log != 0) else {
            if self.registered.is_none() && !std::mem::replace(&mut self.is_registering, true) {
                let first = self.numbered + 1;
                env.propose(&Command::Register { entry: env.cx.me(), first }, Requester::Registration(first));
            }
            return None;
        };
        self.numbered += 1;
        self.running.insert(self.numbered);
        Some((self.numbered, since))
    }

    fn registered(&mut self, first: u64, decided: &ProposalResult) {
        self.is_registering = false;
        self.registered = decided.as_ref().ok().map(|(_, index)| (*index, first));
    }

    /// Notes that the catalog has refused this push as ended, because the leader took this node for dead. The next push
    /// registers the node again.
    fn was_revoked(&mut self, number: u64) {
        self.registered.take_if(|(_, first)| number >= *first);
    }

    /// Returns a settlement that keeps the running pushes open, except the one with the number `ending`.
    fn settlement(&self, ending: u64) -> Settlement {
        let except = self.running.iter().copied().filter(|number| *number != ending).collect();
        Settlement { below: self.numbered + 1, except }
    }

    /// Ends a push. Unless it `is_settled` in the catalog already, the next tick proposes a settlement.
    fn end(&mut self, number: u64, is_settled: bool) {
        self.is_unsettled |= self.running.remove(&number) && !is_settled;
    }

    fn settled(&mut self, decided: &ProposalResult) {
        self.is_settling = false;
        self.is_unsettled |= decided.is_err();
    }

    fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let topology = &env.shared.topology;
        self.registered
            .take_if(|(since, _)| topology.applied() >= *since && !topology.overview().entries.contains(&env.cx.me()));
        if self.is_unsettled && !self.is_settling && !planted!(env.shared.config.mutant, NeverSettles) {
            (self.is_unsettled, self.is_settling) = (false, true);
            env.propose(&Command::Settle(env.cx.me(), self.settlement(0)), Requester::Settlement);
        }
    }
}
