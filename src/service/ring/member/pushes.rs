//! Receives files from clients and stores their chunks.
//!
//! ```text
//!   a small file   the whole body -> one put for each copy ------------------------> Store -> OK
//!   a large file   each holder reserves space -> the body, as puts -> the digests -> Store -> OK
//! ```
//!
//! Until the bytes of a large file flow, a full or silent holder is left out, and the push begins anew. A push that fails
//! is only settled: each holder deletes its chunks when it sees that in the catalog.
//!
//! A [`Stream`] repeats these steps for each extent. It gathers first, so it knows whether the extent is small.

use super::connections::Body;
use super::entry::Entry;
use super::env::{Env, TIMEOUT, session_ended, too_many_sessions, unavailable};
use super::holders;
use super::memory::{GRANTED_BYTES_MAX, Share};
use super::new_uploads::NewUploads;
use super::puts::{Length, Puts, WINDOW};
use super::signal::{Asker, ClientId, Decided, Failure, Found, Heard, Host};
use super::stream::Stream;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::protocol::replicated_log::{Consistency, NO_ROOM};
use crate::service::ring::catalog::{Answer, Command, Labels, NewFile, Outcome, Query, Refusal};
use crate::service::ring::chunk_store::StoreError;
use crate::service::ring::hashing::Hash;
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::BLOCK_BYTES;
use crate::service::ring::text::ExpectedVersion;
use crate::service::ring::text::client_replies::PushReceipt;
use crate::service::ring::text::json::{LabelledPush, PushTarget};
use crate::service::ring::text::reply::{
    ErrorCode, RequestError, RingReply, conflict, error, error_with_code, hex, refused,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A file of at most so many bytes is received whole before its holders are chosen.
const SMALL_BYTES: u64 = 256 << 10;

/// A push makes way for waiting transfers after so many bytes, at the latest.
const TURN_BYTES: u64 = 8 << 20;

/// A push waits for a second holder only while so much of its time is left.
const TIME_TO_STORE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Waits for the version of the file, so that a conflict is reported before the body. A part waits for its upload.
    Looking,
    /// Receives the body of a small file, or the start of a stream's next extent.
    Gathering,
    /// Waits for this node's registration, until this time.
    Placing(Time),
    Reserving,
    Streaming,
    Sealing,
    /// Waits for the catalog to add an extent of a stream.
    Adding,
    Storing,
}

struct Push {
    name: FileName,
    expected: Option<ExpectedVersion>,
    target: PushTarget,
    stage: Stage,
    /// The length of the present extent. That of a large extent of a stream is only a limit.
    size: u64,
    /// The bytes of a small extent.
    body: Vec<u8>,
    stream: Option<Box<Stream>>,
    /// The present attempt.
    puts: Option<Puts>,
    root: Hash,
    /// The number of parts that are sealed, and the fewest holders of any.
    parts: u64,
    copies: u64,
    /// Nodes that failed to store a chunk of the present extent.
    avoided: BTreeSet<NodeId>,
    /// Why the last of these nodes could not.
    last_error: Option<RequestError>,
    /// Since when the push runs while other transfers wait for memory, and how many bytes its extent lacked then.
    crowded_since: Option<(Time, u64)>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Pushes {
    all: BTreeMap<ClientId, Push>,
    new_uploads: NewUploads,
    entry: Entry,
}

type Step = Result<(), RequestError>;

impl Pushes {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Begins a push, without a size of a stream.
    pub(super) fn begin(
        &mut self,
        id: ClientId,
        LabelledPush { name, size, expected, target }: LabelledPush,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let size_max = env.it.config.size_max;
        if size.is_some_and(|size| size > size_max) {
            let text = format!("invalid size for FILE PUSH: at most {size_max} bytes are allowed");
            return env.it.clients.answer(id, error(&text));
        }
        let mut push = Push {
            name,
            expected,
            target,
            stage: Stage::Looking,
            size: size.unwrap_or(env.it.config.extent_bytes),
            body: Vec::new(),
            stream: size.is_none().then(Box::default),
            puts: None,
            root: Hash::default(),
            parts: 0,
            copies: u64::MAX,
            avoided: BTreeSet::new(),
            last_error: None,
            crowded_since: None,
        };
        if let PushTarget::Part(upload, _) = push.target {
            // The client's rights were checked for the name, but the command takes only the id.
            let query = Query::Parts { upload, name: push.name.clone(), after: 0, limit: 0 };
            env.query(query, Consistency::Linearizable, Asker::Push(id, 0, 0));
        } else if expected.is_some() && push.size > SMALL_BYTES {
            env.query(Query::File(push.name.clone()), Consistency::Linearizable, Asker::Push(id, 0, 0));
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
        self.new_uploads.advance(&mut self.entry, env);
    }

    /// Takes the outcome of the command that begins the upload with this number.
    pub(super) fn upload_decided(
        &mut self,
        asker: (ClientId, u64),
        decided: Decided,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        NewUploads::decided(asker, decided, &mut self.entry, env);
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
        if let Some(Push { puts, stream, .. }) = self.all.remove(&id) {
            // The client may have less patience than the puts.
            puts.iter().for_each(|puts| note_stalling(puts, env));
            puts.into_iter().for_each(|puts| self.entry.end(puts.extent().push.number, is_settled));
            stream.and_then(|it| it.upload()).into_iter().for_each(|upload| self.entry.end(upload.number, false));
        }
        env.it.memory.release(id);
        env.it.clients.answer(id, reply);
    }

    pub(super) fn found(&mut self, id: ClientId, found: Found, env: &mut Env<'_, '_, impl Host>) {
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
    pub(super) fn heard(
        &mut self,
        (id, number, end): (ClientId, u64, u64),
        node: NodeId,
        heard: Heard,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        self.step(id, env, |push, entry, env| {
            let Some(puts) = push.puts.as_mut().filter(|it| it.extent().push.number == number) else { return Ok(()) };
            let (port, has_choice) = (
                |env: &Env<'_, '_, _>| env.it.topology.port(node),
                push.size <= SMALL_BYTES || push.stage == Stage::Reserving,
            );
            let (why, is_left_out) = match heard {
                Some(Ok(_)) => {
                    puts.answered(node, end);
                    return Ok(());
                }
                // The rest of a stream may be much shorter than its limit.
                Some(Err(StoreError::TooLarge)) if push.stream.is_some() && push.size / 4 > SMALL_BYTES => {
                    push.size /= 4;
                    push.place_again(entry, env.now());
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
                Some(Err(refusal @ StoreError::Disk(_))) => {
                    env.it.topology.has_failed(node, env.cx.now());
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
                    (unavailable(&text), !env.takes(node))
                }
            };
            push.avoided.insert(node);
            let attempts = puts.extent().chunks.len().max(puts.extent().copies.into());
            if !(has_choice && is_left_out) || push.avoided.len() > attempts {
                return Err(why);
            }
            push.last_error = Some(why);
            push.place_again(entry, env.now());
            Ok(())
        });
    }

    /// Takes the outcome of the command that ends the push with this `number`, or completes its upload.
    pub(super) fn decided(&mut self, id: ClientId, number: u64, decided: Decided, env: &mut Env<'_, '_, impl Host>) {
        let Some(push) = self.all.get(&id) else { return };
        let is_settled = matches!(decided, Ok(_) | Err(Failure::Refused(_)));
        let reply = match decided {
            Ok(_) if push.stage == Stage::Adding => {
                return self.step(id, env, |push, entry, env| {
                    entry.end(number, true);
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
                durability: env.it.config.durability,
            }),
            Err(Failure::Refused(Refusal::PushEnded)) => {
                self.entry.was_revoked(number);
                aborted().into()
            }
            Err(Failure::Refused(Refusal::NoUpload)) if push.stream.is_some() => aborted().into(),
            Err(Failure::Refused(why @ (Refusal::Version(_) | Refusal::NotFound))) => conflict(&why).into(),
            Err(Failure::Refused(why)) => refused(&why).into(),
            Err(Failure::SessionEnded) => session_ended().into(),
            Err(Failure::TooManySessions) => too_many_sessions().into(),
            Err(Failure::NoRoom) => error_with_code(ErrorCode::Full, &format!("{NO_ROOM} (nothing was stored)")).into(),
            // Whatever became of an extent, the upload ends.
            Err(failure) if failure == Failure::NotDone || push.stage == Stage::Adding => {
                unavailable("no quorum: nothing was stored").into()
            }
            _ => unavailable("no quorum: it is not known whether the file was stored; ask FILE STAT").into(),
        };
        self.end(id, reply, is_settled, env);
    }

    /// Takes the outcome of this node's registration from the number `first` on.
    pub(super) fn registered(&mut self, first: u64, decided: &Decided, env: &mut Env<'_, '_, impl Host>) {
        self.entry.registered(first, decided);
        if decided.is_ok() {
            self.all.keys().for_each(|id| env.it.clients.wake(*id));
            self.new_uploads.advance(&mut self.entry, env);
        }
    }

    pub(super) fn settled(&mut self, decided: &Decided) {
        self.entry.settled(decided);
    }

    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        self.entry.tick(env);
        self.new_uploads.advance(&mut self.entry, env);
        for (id, push) in &self.all {
            let is_idle = push.puts.as_ref().is_none_or(Puts::is_answered) && env.it.clients.credit(*id) > 0;
            match push.stage {
                Stage::Placing(_) => env.it.clients.wake(*id),
                Stage::Streaming | Stage::Gathering if is_idle && env.it.memory.is_contended(*id) => {
                    env.it.memory.release(*id)
                }
                _ => {}
            }
        }
    }
}

/// Returns whether the ring is so new that this node knows no member yet, not even itself.
fn awaits_first_node(env: &Env<'_, '_, impl Host>) -> bool {
    env.it.topology.overview().nodes.is_empty() && !planted!(env.it.config.mutant, PlacesAtOnce)
}

fn note_stalling(puts: &Puts, env: &mut Env<'_, '_, impl Host>) {
    for node in puts.stalling(env.cx.now()) {
        log::warn!(target: "nodewright::ring", "node {} is slow to store a part", env.it.topology.port(node));
        env.it.topology.has_failed(node, env.cx.now());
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
        let until = env.it.clients.deadline(id).map_or(until, |own| own.min(until));
        env.now() + TIME_TO_STORE < until && holders::is_worth_waiting(&self.avoided, env)
    }

    /// Gives the present attempt up.
    fn place_again(&mut self, entry: &mut Entry, now: Time) {
        self.puts.take().into_iter().for_each(|puts| entry.end(puts.extent().push.number, false));
        self.stage = Stage::Placing(now + TIMEOUT);
    }

    fn begin_next_extent(&mut self, env: &Env<'_, '_, impl Host>) {
        self.size = self.stream.as_ref().map_or(0, |stream| stream.extent_bytes(env.it.config.extent_bytes));
        (self.stage, self.puts, self.body) = (Stage::Gathering, None, Vec::new());
        self.avoided.clear();
    }

    fn advance(&mut self, id: ClientId, entry: &mut Entry, env: &mut Env<'_, '_, impl Host>) -> Step {
        loop {
            let is_answered = self.puts.as_ref().is_some_and(Puts::is_answered);
            let stage = self.stage;
            self.stage = match stage {
                Stage::Gathering if self.receive(id, env)? => {
                    self.complete(id, env).unwrap_or(Stage::Placing(env.now() + TIMEOUT))
                }
                Stage::Placing(until) if env.now() < until && awaits_first_node(env) => return Ok(()),
                Stage::Placing(until) if self.awaits_holder(id, until, env) => return Ok(()),
                Stage::Placing(until) => match entry.begin(env) {
                    Some(begun) => self.place(id, begun, env).inspect_err(|_| entry.end(begun.0, false))?,
                    None if env.now() < until => return Ok(()),
                    None => return Err(unavailable("no quorum: nothing was stored")),
                },
                Stage::Reserving if is_answered => Stage::Streaming,
                Stage::Streaming if self.receive(id, env)? => self.seal(None, env)?,
                Stage::Sealing if is_answered => self.store(id, entry, env).ok_or_else(aborted)?,
                _ => return Ok(()),
            };
        }
    }

    fn has_had_its_turn(&mut self, id: ClientId, env: &Env<'_, '_, impl Host>) -> bool {
        let is_crowded =
            self.stage == Stage::Streaming && env.it.memory.is_contended(id) && env.it.memory.is_running(id);
        let left = self.puts.as_ref().map_or(0, Puts::left);
        self.crowded_since = is_crowded.then(|| self.crowded_since.unwrap_or((env.now(), left)));
        self.crowded_since.is_some_and(|(since, before)| {
            env.now().since(since) >= env.it.memory.patience(id) || before >= left + TURN_BYTES
        })
    }

    /// Takes the bytes that the client has sent. Returns whether the stage has all its bytes, and their puts are answered.
    fn receive(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) -> Result<bool, RequestError> {
        loop {
            let under_way = self.puts.as_ref().map_or(0, Puts::under_way);
            let is_exhausted = self.stream.as_ref().is_some_and(|stream| stream.is_exhausted());
            let has_all = self.puts.as_ref().is_some_and(|puts| puts.left() == 0 || is_exhausted);
            // A client inside the process has sent everything, and needs no credit.
            if under_way >= WINDOW || has_all && under_way > 0 {
                return Ok(false);
            }
            if self.has_had_its_turn(id, env) {
                if under_way > 0 {
                    return Ok(false);
                }
                env.it.memory.release(id);
                self.crowded_since = None;
            }
            // A suspended push needs memory again only when its client has used its credit.
            let may_wait = env.it.clients.credit(id) > 0 && !env.it.memory.is_running(id);
            let runs = !may_wait && env.it.memory.admit(id, Share::of_push(self.size), self.size);
            let room = WINDOW.min(env.it.memory.bytes_for(id)).saturating_sub(under_way).min(GRANTED_BYTES_MAX);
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
            match (env.it.clients.body(id, room), &mut self.puts) {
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
        let ring = holders::choose(&self.avoided, self.last_error.take(), env)?;
        let is_small = self.size <= SMALL_BYTES;
        let length = match (&self.stream, &self.target) {
            (Some(_), _) if !is_small => Length::AtMost,
            // Gateways choose this node by the name. So these files spread evenly, and their reads find a copy at once.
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
    fn store(&mut self, id: ClientId, entry: &mut Entry, env: &mut Env<'_, '_, impl Host>) -> Option<Stage> {
        let extent = self.puts.as_ref()?.extent().clone();
        let number = extent.push.number;
        self.parts += extent.chunks.len() as u64;
        self.copies = extent.chunks.iter().map(|chunk| chunk.holders.len() as u64).fold(self.copies, u64::min);
        let (command, stage) = match &mut self.stream {
            Some(stream) if stream.upload().is_some() || !stream.is_exhausted() => {
                (stream.add((&self.name, extent), entry, env)?, Stage::Adding)
            }
            _ => {
                let (file, settlement) = (self.file(id, env), entry.settlement(number));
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
        env.propose(&command, Asker::Push(id, number, 0));
        Some(stage)
    }

    /// Completes the upload of a stream, if all its bytes are in extents.
    fn complete(&self, id: ClientId, env: &mut Env<'_, '_, impl Host>) -> Option<Stage> {
        let stream = self.stream.as_ref().filter(|_| self.size == 0)?;
        env.propose(&stream.complete(self.file(id, env))?, Asker::Push(id, stream.upload()?.number, 0));
        Some(Stage::Storing)
    }

    fn file(&self, id: ClientId, env: &Env<'_, '_, impl Host>) -> NewFile {
        let (name, labels, mtime_ms, undo_ms) =
            (self.name.clone(), env.it.clients.labels(id), env.wall_ms(), env.undo_ms());
        NewFile { name, root: self.root(), mtime_ms, labels, expected: self.expected, undo_ms }
    }
}
