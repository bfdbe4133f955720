//! What all machines of a member share, and their calls to the catalog and to other nodes.

use super::chunk_client::ChunkClient;
use super::config::Config;
use super::connections::Connections;
use super::guard::Attempt;
use super::memory::Memory;
use super::message::Request;
use super::signal::{ClientId, Failure, Host, OpenQuery, ProposalResult, Requester, Signal};
use super::topology::Topology;
use crate::base::error::{Effect, ErrorKind};
use crate::base::id::NodeId;
use crate::component::{Context, Time, Zones};
use crate::protocol::access_keys::fence_of;
use crate::protocol::replicated_log::{Consistency, NumberedKeys, Propose, RequestKey};
use crate::service::ring::catalog::{self, Command, Query, Refusal, Settlement};
use crate::service::ring::chunk_store;
use crate::service::ring::netmap::NodeStatus;
use crate::service::ring::placement::could_use_more_zones;
use crate::service::ring::text::reply::{ErrorCode, RequestError, error_with_code, unconfirmed};
use bytes::Bytes;
use std::time::Duration;

/// How long a command or a query waits for the log.
pub(in crate::service::ring) const TIMEOUT: Duration = Duration::from_secs(8);

/// A read that no majority confirms within this time is sent again.
const CONFIRMED_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that the machines share.
#[derive(Default)]
pub(in crate::service::ring) struct Shared {
    pub(super) config: Config,
    /// The address at which clients reach this node.
    pub(super) address: String,
    /// The id of the log; 0 until it is known.
    pub(super) log: u64,
    /// The newest index of the log that an outcome or an answer has shown.
    pub(super) seen: u64,
    /// Whether this node leads the log, or acts for a leader that runs no ring.
    pub(in crate::service::ring) leads: bool,
    /// The number of voters in this node's configuration.
    pub(super) configured_voters: usize,
    /// Whether further initial voters may still enter the ring. A ring of one node then does not settle for one copy.
    pub(super) expects_initial_voters: bool,
    /// When the cluster's time was last read, and that time: the milliseconds since 1970 on which the voters agree.
    pub(super) date: Option<(Time, u64)>,
    pub(in crate::service::ring) topology: Topology,
    pub(super) zones: Zones,
    pub(super) clients: Connections,
    pub(super) memory: Memory,
    pub(super) chunk_client: ChunkClient,
}

/// What each machine gets with each input: the shared state, and the component's context.
pub(in crate::service::ring) struct Env<'a, 'b, C: Host> {
    pub(in crate::service::ring) shared: &'a mut Shared,
    pub(in crate::service::ring) cx: &'a mut Context<'b, C>,
}

/// Returns a generous timeout for reading or writing `bytes` on a node: a minute, plus a second for each MiB.
pub(super) fn time_for(bytes: u64) -> Duration {
    Duration::from_secs(60 + (bytes >> 20))
}

impl<C: Host> Env<'_, '_, C> {
    pub(in crate::service::ring) fn now(&self) -> Time {
        self.cx.now()
    }

    pub(super) fn me(&self) -> NodeId {
        self.cx.me().node
    }

    pub(in crate::service::ring) fn wall_ms(&self) -> u64 {
        let own = (self.shared.config.wall_ms)(self.now());
        let agreed = self.shared.date.map(|(at, date_ms)| date_ms + self.now().since(at).as_millis() as u64);
        // Clients compare the times of files, so one wrong clock must not set them: use the cluster's agreed time if
        // the local clock is off. A difference of up to 500 ms only reflects the delay of reading the agreed time.
        agreed.filter(|agreed| agreed.abs_diff(own) > 500).unwrap_or(own)
    }

    pub(super) fn undo_ms(&self) -> u64 {
        self.shared.config.undo.as_millis() as u64
    }

    pub(super) fn status(&self, node: NodeId) -> NodeStatus {
        self.shared.topology.status(node, self.me(), self.now(), self.cx.members())
    }

    /// Returns whether new chunks may be placed on `node`.
    pub(super) fn accepts_chunks(&self, node: NodeId) -> bool {
        self.status(node) == NodeStatus::Alive
    }

    /// Returns whether these holders share a zone although a live node could add another.
    pub(super) fn could_spread(&self, holders: &[NodeId]) -> bool {
        could_use_more_zones(
            holders,
            self.shared.topology.present().map(|it| it.node).filter(|it| self.accepts_chunks(*it)),
            &self.shared.zones,
        )
    }

    /// Returns how many copies a new file should get.
    pub(super) fn wanted_copies(&self) -> usize {
        self.shared.topology.present().count().min(self.shared.config.copies.into())
    }

    pub(super) fn ask(&mut self, node: NodeId, request: Request, requester: Requester, timeout: Duration) {
        self.shared.chunk_client.ask(node, (request, Bytes::new()), requester, self.cx.now() + timeout, self.cx);
    }

    pub(super) fn ask_store(
        &mut self,
        node: NodeId,
        request: chunk_store::Request,
        bytes: Bytes,
        requester: Requester,
        timeout: Duration,
    ) {
        self.shared.chunk_client.ask(
            node,
            (Request::Store(request), bytes),
            requester,
            self.cx.now() + timeout,
            self.cx,
        );
    }

    /// Returns the deadline of a call to the log. It is no later than that of a client inside the process, so that the
    /// client learns the reason for a failure.
    fn deadline(&self, requester: Requester) -> Time {
        let own = requester.client().and_then(|id| self.shared.clients.deadline(id));
        own.into_iter().fold(self.now() + TIMEOUT, Time::min)
    }

    /// Proposes a command. The outcome arrives as [`Signal::Decided`].
    pub(in crate::service::ring) fn propose(&mut self, command: &Command, requester: Requester) {
        let decided = move |decided| Signal::Decided(requester, decided);
        let Some(id) = requester.client().filter(|_| command.target().is_some()) else {
            return self.call_log(catalog::proposal(command), requester, decided);
        };
        match self.shared.clients.write_key(id).filter(|_| !planted!(self.shared.config.mutant, IgnoresSession)) {
            // The log would remember a guard's refusal as the outcome of this key. A retry with the same key would get
            // that refusal again. So a write within a session is proposed once, with a guard that never refuses.
            Some(key) => {
                let proposal = catalog::proposal(&Attempt::only(command).command());
                let key = Some(RequestKey::new(key, &proposal.command));
                self.call_log(Propose { key, ..proposal }, requester, decided);
            }
            None => self.attempt(Attempt::first(command, self.shared.seen), requester),
        }
    }

    /// Makes the log refuse all further writes of a session. The outcome arrives as [`Signal::Decided`].
    pub(super) fn end_session(&mut self, session: u64, requester: Requester) {
        // Only the key matters, since an empty settlement changes nothing. The key gets the hash of no bytes, which is
        // equal on all nodes, so that the client can retry at any of them.
        let proposal = catalog::proposal(&Command::Settle(self.cx.me(), Settlement::default()));
        let key = Some(RequestKey::new(NumberedKeys::key(session, u32::MAX), &[]));
        self.call_log(Propose { key, ..proposal }, requester, move |decided| Signal::Decided(requester, decided));
    }

    /// Proposes a guarded command. [`Signal::Overtaken`] may take the place of its outcome.
    pub(super) fn attempt(&mut self, attempt: Attempt, requester: Requester) {
        self.call_log(catalog::proposal(&attempt.command()), requester, move |decided| match decided {
            Err(Failure::Refused(Refusal::Overtaken(seen))) => Signal::Overtaken(requester, Box::new(attempt), seen),
            decided => Signal::Decided(requester, decided),
        });
    }

    fn call_log(
        &mut self,
        proposal: Propose,
        requester: Requester,
        signal: impl FnOnce(ProposalResult) -> Signal + Clone + Send + 'static,
    ) {
        let fence = requester.client().and_then(|id| self.shared.clients.key(id)).map(fence_of);
        self.cx.call(proposal.fenced(fence.as_ref()), self.deadline(requester), move |result| {
            signal(match result {
                Ok(done) => catalog::outcome(&done.reply).map(|it| (it, done.index)).map_err(Failure::Refused),
                Err(error) if error.effect() == Effect::NotDone => Err(match error.kind() {
                    ErrorKind::NoSpace => Failure::NoRoom,
                    ErrorKind::KeySuperseded => Failure::SessionEnded,
                    ErrorKind::TooManyKeys => Failure::TooManySessions,
                    _ => Failure::NotDone,
                }),
                Err(_) => Err(Failure::Unknown),
            })
        });
    }

    /// Queries this node's replica of the catalog. The answer arrives as [`Signal::Found`].
    pub(in crate::service::ring) fn query(&mut self, query: Query, level: Consistency, requester: Requester) {
        self.repeat(Box::new(OpenQuery { query, level, requester, until: self.deadline(requester) }));
    }

    /// Asks with the consistency of the client's request.
    pub(super) fn query_for(&mut self, id: ClientId, query: Query, requester: Requester) {
        self.query(query, self.shared.clients.level(id), requester);
    }

    pub(super) fn repeat(&mut self, open: Box<OpenQuery>) {
        let is_confirmed = open.level == Consistency::Linearizable;
        let deadline = if is_confirmed { open.until.min(self.now() + CONFIRMED_TIMEOUT) } else { open.until };
        self.cx.call(catalog::question(&open.query, open.level), deadline, move |result| {
            Signal::Found(open, deadline, result.ok().map(|it| (catalog::answer(&it.reply), it.applied)))
        });
    }

    /// Returns the error for a client's read that the catalog did not answer.
    pub(super) fn read_failed(&self, id: ClientId) -> RequestError {
        match self.shared.clients.level(id) {
            Consistency::Stale => unavailable("this node is still reading its log: nothing was read, try again"),
            _ => unconfirmed(),
        }
    }
}

pub(super) fn unavailable(text: &str) -> RequestError {
    error_with_code(ErrorCode::Unavailable, text)
}

/// The answer for [`Failure::SessionEnded`].
pub(super) fn session_ended() -> RequestError {
    error_with_code(
        ErrorCode::Conflict,
        "this write has come after a later one of its session, or after its end: nothing was done",
    )
}

/// The answer for [`Failure::TooManySessions`].
pub(super) fn too_many_sessions() -> RequestError {
    let text = "the cluster remembers too many sessions and idempotency keys: nothing was done, try again";
    error_with_code(ErrorCode::Busy, text)
}
