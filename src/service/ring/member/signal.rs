//! The inputs that the member's machines cause, and who waits for them.

use super::guard::Attempt;
use super::message::Message;
use crate::base::access_key::KeyRing;
use crate::base::error::CallError;
use crate::base::id::{Incarnation, NodeId};
use crate::component::{NetComponent, Time};
use crate::protocol::replicated_log::{Consistency, LevelStatus, ReplicaStatus};
use crate::protocol::replicated_map::{KeyPage, KeyValue};
use crate::service::ring::catalog::{Answer, Outcome, Query, Refusal};
use crate::service::ring::chunk_store::{Damage, Held, Label, Response, StoreError};
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::pull;
use crate::service::ring::text::reply::RingReply;
use bytes::Bytes;

/// The component in which the machines run.
pub(in crate::service::ring) trait Host:
    NetComponent<Signal = Signal, Message = Message>
{
}

/// One request of one client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClientId {
    pub(super) connection: u64,
    pub(super) request: u64,
}

/// A request that a read has sent to a holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asked {
    Has(PartId),
    Block(PushId, pull::Fetch),
}

/// The machine, and its request, that waits for the catalog or for a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Requester {
    /// The number of the push, and the offset in the extent at which the put's bytes end (see `Puts::open`).
    Push(ClientId, u64, u64),
    /// The `Register` command that opens this node's pushes from this number on.
    Registration(u64),
    Settlement,
    Pull(ClientId, Option<Asked>),
    FileCommand(ClientId),
    JsonCommand(ClientId),
    /// The `BeginUpload` with this number.
    NewUpload(ClientId, u64),
    /// The number tells the requests of one audit apart.
    Audit(ClientId, usize),
    NodeCommand(ClientId),
    Watch,
    Reconciler,
    /// The number of the fetch; `None` for a request to the local store.
    Fetch(u64, Option<Asked>),
    Collector(PartId),
    /// The round in which the collector asks the nodes which pushes their downloads need.
    Readers(u64),
    /// The number of the leader's step (`Moves::round`), and the position of a part in the current batch.
    Move(u64, usize),
    MembershipSync,
    Clock,
    Conversion,
    Overview,
    Nobody,
}

impl Requester {
    /// Returns the request of a client, if the requester works for one.
    pub(super) fn client(self) -> Option<ClientId> {
        match self {
            Requester::Push(id, ..)
            | Requester::Pull(id, _)
            | Requester::FileCommand(id)
            | Requester::JsonCommand(id)
            | Requester::NewUpload(id, _)
            | Requester::Audit(id, _)
            | Requester::NodeCommand(id) => Some(id),
            _ => None,
        }
    }
}

/// The answer of a node with its bytes; `None` if the node has not answered.
pub(super) type NodeAnswer = Option<Result<(Response, Bytes), StoreError>>;

/// Why a proposed command was refused, or has no known outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    Refused(Refusal),
    /// The log has not taken the command.
    NotDone,
    /// The log has no room for the command.
    NoRoom,
    /// The client has made a later write in its session, or has ended the session.
    SessionEnded,
    /// The log's table of keys has no room for a new session.
    TooManySessions,
    Unknown,
}

/// The outcome of a command, with the index of its entry.
pub(in crate::service::ring) type ProposalResult = Result<(Outcome, u64), Failure>;

/// The answer to a query, with the index of the state; `None` if there was none in time.
pub(super) type QueryResult = Option<(Answer, u64)>;

/// A query that is repeated until its time is over.
#[derive(Clone)]
pub struct OpenQuery {
    pub(super) query: Query,
    pub(super) level: Consistency,
    pub(super) requester: Requester,
    pub(super) until: Time,
}

/// The member that has sent a request, with the request's number. `None` is this node.
pub(super) type Source = (Option<Incarnation>, u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Checks deadlines.
    Tick,
    /// Asks for the catalog's next changes.
    Watch,
}

/// A push whose chunks a request may have changed.
#[derive(Clone, Copy)]
pub enum Touched {
    ByPut(PushId),
    ByRepair(PushId),
}

/// Timers, and answers of other components.
pub enum Signal {
    Timer(Timer),
    Decided(Requester, ProposalResult),
    /// The catalog has refused an attempt, because its file had changed up to this index.
    Overtaken(Requester, Box<Attempt>, u64),
    /// A query has ended. The time is the deadline of this attempt.
    Found(Box<OpenQuery>, Time, QueryResult),
    /// The local store has answered a member's request.
    Served(Source, Option<Touched>, NodeAnswer),
    /// The access keys, as a majority has confirmed them after this time.
    AccessKeys(Time, Option<KeyRing>),
    /// The cluster's agreed time, and when it was asked for.
    Date(Time, Option<u64>),
    LogStatus(Result<ReplicaStatus, CallError>),
    /// The log has answered the last step of a drain or forget, which removes or checks the node's vote.
    Vote(ClientId, RingReply),
    Label(ClientId, Result<Option<(PushId, Option<Label>)>, CallError>),
    /// The store has answered the reconciler.
    Surveyed(Option<Vec<Held>>),
    /// The store has kept these chunks, or has not answered.
    NotDeleted(Vec<PartId>),
    /// The next chunks for the background scrub.
    Unscrubbed(Option<Vec<Held>>),
    /// The faults of the local disk, and the pushes that they have harmed.
    Damage(Option<(Damage, Vec<PushId>)>),
    /// Whether the log knows that no other node has a ring.
    RunsAlone(bool),
    Level(Result<LevelStatus, CallError>),
    /// A page of the old format's keys in the replicated map; an empty one after a deletion.
    Keys(Option<KeyPage>),
    /// Whether the map has stored a new ring's number of copies.
    CopiesDecided(bool),
    /// The entry of the replicated map with the ring's default number of copies; `None` if the map has not answered.
    DefaultCopies(Option<Vec<Option<KeyValue>>>),
}

/// An answer of a node that waits for its machine.
pub(super) struct Delivery {
    pub(super) requester: Requester,
    pub(super) node: NodeId,
    pub(super) heard: NodeAnswer,
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}
