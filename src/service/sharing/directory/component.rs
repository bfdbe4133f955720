//! The component that answers peers on a node's port.

use super::state::{DirectoryChange, DirectoryEntry, DirectoryQuery, DueWork};
use crate::base::codec::why_undecodable;
use crate::base::error::{CallError, Fault};
use crate::base::event::EventType;
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{Answers, Call, Context, Input, Inspection, Manifest, NetComponent, Reply};
use crate::protocol::replicated_log::{Consistency, LogLeader, Propose, Query, ReadDate};
use crate::service::sharing::channel::{Listener, PROTOCOL, Requester};
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::{ExchangeKey, PersonId, PictureId, Signed};
use crate::service::sharing::records::CircleId;
use crate::service::sharing::secret::{Entropy, Secret, encode};
use crate::service::sharing::wire::{
    Action, Command, Conditional, FeedCursor, Introduction, InvitationTerms, PeerRequest, PeerResponse, Precondition,
};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "sharing_directory";
/// The channel of the directory's entries in the log.
pub const CHANNEL: Kind = Kind::of(NAME);

/// Time limit of each call to the log. Then the peer tries another node.
const LOG_TIMEOUT: Duration = Duration::from_secs(3);
const COPY_TIMEOUT: Duration = Duration::from_secs(20);
const TICK: Duration = Duration::from_secs(1);

/// Starts an operation on the file with this name. The outcome must arrive as [`Signal::Copied`] before the deadline.
///
/// The directory also runs without a file ring, so [`api`](crate::service::sharing::api) supplies this function.
pub type CopyStore = fn(&str, CopyOperation, Time, CopyJob, &mut Context<'_, Directory>);

#[derive(Clone)]
pub enum CopyOperation {
    Read,
    Write(Bytes),
    /// Succeeds also if the file does not exist.
    Delete,
}

/// The reason for an operation of the [`CopyStore`].
#[derive(Clone, Copy)]
pub enum CopyJob {
    Read(Requester),
    Write(Requester),
    /// Deletes the piece with this index. Pieces are deleted from the last to the first, so the index is also the
    /// number of pieces that remain.
    Delete(CircleId, PictureId, u32),
}

#[derive(Clone)]
pub struct Config {
    pub entropy: Entropy,
    /// Converts the cluster's time since 1970 into seconds. Tests let days pass quickly.
    pub clock: fn(Time) -> u64,
    pub copies: Option<CopyStore>,
    pub copy_bytes_per_person: u64,
    pub channels_max: usize,
}

/// Creates a circle with its first invitation. Returns the cluster's key and the id of the circle.
pub struct CreateCircle(pub InvitationTerms);

impl Call for CreateCircle {
    type To = Directory;
    type Reply = (ExchangeKey, CircleId);
    type Error = SharingError;
}

/// The step that follows an answer of the log.
#[derive(Clone)]
pub enum AfterLog {
    Listen,
    CircleCreated(Reply<CreateCircle>),
    Respond(Requester),
    Attach(Requester, Box<Introduction>),
    SendChanges(Requester, FeedCursor),
    AccessPiece(Requester, PictureId, u32, CopyOperation),
    CleanUp,
    CleanedUp,
}

/// A step that waits for the cluster's time, which the log supplies.
#[derive(Clone)]
pub enum TimedStep {
    Propose(Box<DirectoryChange>, Option<Precondition>, AfterLog),
    CheckAdmission(Requester, Box<Introduction>),
    SendChanges(Requester, PeerResponse),
    FindDueWork,
}

impl TimedStep {
    fn deadline(&self, now: Time) -> Time {
        if let TimedStep::Propose(.., AfterLog::CircleCreated(reply)) = self {
            reply.deadline()
        } else {
            now + LOG_TIMEOUT
        }
    }
}

pub enum Signal {
    Date(Box<TimedStep>, Result<u64, CallError>),
    Tick,
    Log(AfterLog, Result<Bytes, CallError>),
    /// The content of the file that was read, or no bytes. `None` if the operation failed.
    Copied(CopyJob, Option<Bytes>),
}

#[derive(Clone, PartialEq)]
struct Tick;

impl From<Tick> for Signal {
    fn from(_: Tick) -> Self {
        Signal::Tick
    }
}

/// See [the module](super).
pub struct Directory {
    config: Config,
    listener: Listener,
    cluster: Option<ExchangeKey>,
    /// Whether the query for the cluster's key is in progress.
    awaits_key: bool,
    /// Only the log's leader cleans up. Two cleaning nodes would do no harm.
    leads: bool,
    is_cleaning: bool,
}

type Cx<'a, 'b> = &'a mut Context<'b, Directory>;

impl Directory {
    pub fn new(config: Config) -> Self {
        let listener = Listener::new(None, config.channels_max, config.entropy.clone());
        Directory { config, listener, cluster: None, awaits_key: false, leads: false, is_cleaning: false }
    }

    fn date_arrived(&mut self, step: TimedStep, date_ms: Result<u64, CallError>, cx: Cx<'_, '_>) {
        let deadline = step.deadline(cx.now());
        match (step, date_ms.map(|ms| (self.config.clock)(Time(ms.saturating_mul(1_000_000))))) {
            (TimedStep::Propose(change, precondition, then), Ok(now)) => {
                let copy_quota = self.config.copies.map(|_| self.config.copy_bytes_per_person);
                let command =
                    encode(&Conditional { value: DirectoryEntry { now, copy_quota, change: *change }, precondition })
                        .into();
                let propose = Propose { channel: CHANNEL, command, key: None };
                cx.call(propose, deadline, |answer| Signal::Log(then, answer.map(|answer| answer.reply)));
            }
            (TimedStep::Propose(.., then), Err(error)) => self.log_answered(then, Err(error), cx),
            (TimedStep::CheckAdmission(from, peer), Ok(now)) => {
                let check = DirectoryQuery::CheckAdmission { peer: peer.clone(), now };
                query(&check, Consistency::Linearizable, AfterLog::Attach(from, peer), cx);
            }
            (TimedStep::SendChanges(to, PeerResponse::Changes(page, _)), Ok(now)) => {
                self.listener.respond(to, &PeerResponse::Changes(page, now), cx);
            }
            (TimedStep::CheckAdmission(to, _) | TimedStep::SendChanges(to, _), _) => {
                self.respond(to, PeerResponse::Unavailable, cx)
            }
            (TimedStep::FindDueWork, Ok(now)) => {
                query(&DirectoryQuery::DueWork { now }, Consistency::Stale, AfterLog::CleanUp, cx)
            }
            (TimedStep::FindDueWork, Err(_)) => self.is_cleaning = false,
        }
    }

    fn request(&mut self, from: Requester, request: Conditional<PeerRequest>, cx: Cx<'_, '_>) {
        let Requester { circle, person, .. } = from;
        let Conditional { value: request, precondition } = request;
        match request {
            PeerRequest::Hello(hello) => {
                let peer = Box::new(hello.value.introduction);
                if peer.admission.as_ref().is_some_and(|admission| !admission.is_from(admission.value.admission_key)) {
                    return self.respond(from, PeerResponse::Refused(Refusal::BadSignature), cx);
                }
                // Check the admission with a query before proposing `Attach`, so that a stranger cannot make the log
                // grow.
                with_date(TimedStep::CheckAdmission(from, peer), cx);
            }
            PeerRequest::Command(command) if self.cluster.is_some_and(|key| is_genuine(&command, person, key)) => {
                let change = Box::new(DirectoryChange::Command(circle, person, command.value));
                with_date(TimedStep::Propose(change, precondition, AfterLog::Respond(from)), cx);
            }
            PeerRequest::Command(_) => {
                self.respond(from, PeerResponse::Outcome { outcome: Err(Refusal::BadSignature), position: 0 }, cx);
            }
            PeerRequest::Position => {
                query(
                    &DirectoryQuery::Position(circle, person),
                    Consistency::Linearizable,
                    AfterLog::Respond(from),
                    cx,
                );
            }
            PeerRequest::Changes { cursor, wait } => {
                // A stale read is enough: this replica has applied the peer's `Attach`, so it is at least as new as any
                // page that the peer has seen.
                let changes = DirectoryQuery::Changes { circle, person, cursor, wait };
                query(&changes, Consistency::Stale, AfterLog::SendChanges(from, cursor), cx);
            }
            PeerRequest::ReadPiece(picture, index) => check_piece(from, picture, index, CopyOperation::Read, cx),
            PeerRequest::WritePiece(picture, index, bytes) => {
                check_piece(from, picture, index, CopyOperation::Write(bytes), cx);
            }
        }
    }

    fn respond(&mut self, to: Requester, response: PeerResponse, cx: Cx<'_, '_>) {
        if let PeerResponse::Changes(..) = response {
            return with_date(TimedStep::SendChanges(to, response), cx);
        }
        #[cfg(feature = "lab")]
        if let PeerResponse::Outcome { outcome: Ok(Some(reserved)), .. } = &response {
            cx.publish(super::ShareReleased { picture: reserved.grant.value.terms.picture, ticket: reserved.ticket });
        }
        self.listener.respond(to, &response, cx);
    }

    fn log_answered(&mut self, then: AfterLog, answer: Result<Bytes, CallError>, cx: Cx<'_, '_>) {
        match then {
            AfterLog::Listen => {
                let waited = matches!(answer, Err(CallError::TimedOut(_)));
                self.awaits_key = false;
                self.listener.key = decode::<Secret>(answer).ok();
                self.cluster = self.listener.key.as_ref().map(ExchangeKey::of);
                if waited {
                    self.await_key(cx);
                }
            }
            AfterLog::CircleCreated(reply) => {
                let created = decode::<Result<_, Refusal>>(answer).map_err(SharingError::from);
                reply.send(created.and_then(|created| Ok(created?)), cx);
            }
            AfterLog::SendChanges(to, cursor) if answer.is_err() => {
                // The wait has timed out: either nothing has changed, or this node is partitioned. Only a majority can
                // tell which.
                let changes = DirectoryQuery::Changes { circle: to.circle, person: to.person, cursor, wait: false };
                query(&changes, Consistency::Linearizable, AfterLog::Respond(to), cx);
            }
            AfterLog::Respond(to) | AfterLog::SendChanges(to, _) => {
                self.respond(to, decode(answer).unwrap_or(PeerResponse::Unavailable), cx);
            }
            AfterLog::Attach(to, peer) => match failed_check(answer) {
                None => propose(DirectoryChange::Attach(peer), AfterLog::Respond(to), cx),
                Some(response) => self.respond(to, response, cx),
            },
            AfterLog::AccessPiece(to, picture, index, operation) => {
                let job = if let CopyOperation::Read = operation { CopyJob::Read(to) } else { CopyJob::Write(to) };
                match failed_check(answer) {
                    None => self.access_copy((to.circle, picture, index), operation, job, cx),
                    Some(response) => self.respond(to, response, cx),
                }
            }
            AfterLog::CleanUp => match decode(answer).unwrap_or_default() {
                DueWork { has_expired_records: true, .. } => {
                    propose(DirectoryChange::CleanUp(None), AfterLog::CleanedUp, cx);
                }
                DueWork { copy: Some((circle, picture, pieces)), .. } => self.delete_copy(circle, picture, pieces, cx),
                _ => self.is_cleaning = false,
            },
            AfterLog::CleanedUp if answer.is_ok() => self.clean_up(cx),
            AfterLog::CleanedUp => self.is_cleaning = false,
        }
    }

    fn access_copy(
        &mut self,
        piece: (CircleId, PictureId, u32),
        operation: CopyOperation,
        job: CopyJob,
        cx: Cx<'_, '_>,
    ) {
        let (circle, picture, index) = piece;
        let Some(store) = self.config.copies else { return self.copied(job, None, cx) };
        store(&format!("sharing/{circle}/{picture}/{index:03}"), operation, cx.now() + COPY_TIMEOUT, job, cx);
    }

    fn copied(&mut self, job: CopyJob, content: Option<Bytes>, cx: Cx<'_, '_>) {
        match (job, content) {
            (CopyJob::Read(to), Some(bytes)) => self.respond(to, PeerResponse::Piece(bytes), cx),
            (CopyJob::Write(to), Some(_)) => self.respond(to, PeerResponse::Stored, cx),
            (CopyJob::Read(to) | CopyJob::Write(to), None) => self.respond(to, PeerResponse::Unavailable, cx),
            (CopyJob::Delete(circle, picture, left), Some(_)) => self.delete_copy(circle, picture, left, cx),
            (CopyJob::Delete(..), None) => self.is_cleaning = false,
        }
    }

    fn delete_copy(&mut self, circle: CircleId, picture: PictureId, pieces_left: u32, cx: Cx<'_, '_>) {
        let Some(index) = pieces_left.checked_sub(1) else {
            return propose(DirectoryChange::CleanUp(Some((circle, picture))), AfterLog::CleanedUp, cx);
        };
        self.access_copy((circle, picture, index), CopyOperation::Delete, CopyJob::Delete(circle, picture, index), cx);
    }

    fn clean_up(&mut self, cx: Cx<'_, '_>) {
        self.is_cleaning = true;
        with_date(TimedStep::FindDueWork, cx);
    }

    fn await_key(&mut self, cx: Cx<'_, '_>) {
        self.awaits_key = true;
        query(&DirectoryQuery::ClusterKey, Consistency::Stale, AfterLog::Listen, cx);
    }

    fn tick(&mut self, cx: Cx<'_, '_>) {
        if self.cluster.is_none() && !self.awaits_key {
            self.await_key(cx);
        }
        if self.leads && !self.is_cleaning {
            self.clean_up(cx);
        }
        self.listener.close_silent(cx);
        cx.set_timer(Tick, TICK);
    }
}

/// Returns whether `person` has signed the command for this cluster, and also the grant in it.
fn is_genuine(command: &Signed<Command>, person: PersonId, cluster: ExchangeKey) -> bool {
    let has_genuine_grant = match &command.value.action {
        Action::Grant { grant, .. } => grant.value.terms.cluster == cluster && grant.is_from(person),
        _ => true,
    };
    has_genuine_grant && command.value.cluster == cluster && command.is_from(person)
}

fn propose(change: DirectoryChange, then: AfterLog, cx: Cx<'_, '_>) {
    with_date(TimedStep::Propose(Box::new(change), None, then), cx);
}

fn with_date(step: TimedStep, cx: Cx<'_, '_>) {
    cx.call(ReadDate, step.deadline(cx.now()), |date| Signal::Date(Box::new(step), date));
}

fn query(query: &DirectoryQuery, level: Consistency, then: AfterLog, cx: Cx<'_, '_>) {
    let query = Query { channel: CHANNEL, query: encode(query).into(), level };
    cx.call(query, cx.now() + LOG_TIMEOUT, |answer| Signal::Log(then, answer.map(|answer| answer.reply)));
}

fn check_piece(from: Requester, picture: PictureId, index: u32, operation: CopyOperation, cx: Cx<'_, '_>) {
    let written = if let CopyOperation::Write(bytes) = &operation { Some(bytes.len() as u64) } else { None };
    let check = DirectoryQuery::CheckPiece { circle: from.circle, person: from.person, picture, index, written };
    query(&check, Consistency::Stale, AfterLog::AccessPiece(from, picture, index, operation), cx);
}

fn decode<T: DeserializeOwned>(answer: Result<Bytes, CallError>) -> Result<T, CallError> {
    postcard::from_bytes(&answer?).map_err(|error| CallError::Failed(why_undecodable(error)))
}

/// Takes the answer to a check. Returns the response for the peer if the check has failed, and `None` if it has passed.
fn failed_check(answer: Result<Bytes, CallError>) -> Option<PeerResponse> {
    match decode::<Result<(), Refusal>>(answer) {
        Ok(checked) => checked.err().map(PeerResponse::Refused),
        Err(_) => Some(PeerResponse::Unavailable),
    }
}

impl Answers<CreateCircle> for Directory {
    fn answer(&mut self, CreateCircle(terms): CreateCircle, reply: Reply<CreateCircle>, cx: Cx<'_, '_>) {
        let key = self.config.entropy.secret();
        propose(DirectoryChange::CreateCircle(terms, key), AfterLog::CircleCreated(reply), cx);
    }
}

impl NetComponent for Directory {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            requires: vec!["replicated_log"],
            subscribes: vec![EventType::of::<LogLeader>()],
            client_protocols: vec![PROTOCOL],
            guarantee: "a share of a picture's key is released only for a counted view, and each view opens once; \
                        as durable as the log; no node may work together with a viewer",
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) | Input::Signal(Signal::Tick) => self.tick(cx),
            Input::Signal(Signal::Log(then, answer)) => self.log_answered(then, answer, cx),
            Input::Signal(Signal::Date(step, date)) => self.date_arrived(*step, date, cx),
            Input::Signal(Signal::Copied(job, content)) => self.copied(job, content, cx),
            Input::Stream { id, input } => {
                for (from, request) in self.listener.handle(id, input, cx) {
                    self.request(from, request, cx);
                }
            }
            Input::Event(event) => {
                if let Some(leader) = event.get::<LogLeader>() {
                    self.leads = leader.node == Some(cx.me().node);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        self.listener.inspect(into);
    }
}
