//! What all machines of a member share, and their way to the catalog and to other nodes.

use super::chunk_client::ChunkClient;
use super::config::Config;
use super::connections::Connections;
use super::guard::Attempt;
use super::memory::Memory;
use super::message::Request;
use super::signal::{Asker, ClientId, Decided, Failure, Host, OpenQuery, Signal};
use super::spread::is_crowded;
use super::topology::Topology;
use crate::base::error::{CallError, Effect};
use crate::base::id::NodeId;
use crate::component::{Context, Time, Zones};
use crate::protocol::access_keys::fence_of;
use crate::protocol::replicated_log::{
    Consistency, KEY_SUPERSEDED, KEYS_FULL, NO_ROOM, NumberedKeys, Propose, RequestKey,
};
use crate::service::ring::catalog::{self, Command, Query, Refusal, Settlement};
use crate::service::ring::chunk_store;
use crate::service::ring::netmap::NodeStatus;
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
    /// Whether this node leads the log, or is the deputy of a leader without a ring.
    pub(in crate::service::ring) leads: bool,
    /// The number of voters in this node's configuration.
    pub(super) configured_voters: usize,
    /// Whether a ring of one node may only be waiting for its other founders.
    pub(super) expects_founders: bool,
    /// The last known date on which the voters agree, and when it was read.
    pub(super) date: Option<(Time, u64)>,
    pub(in crate::service::ring) topology: Topology,
    pub(super) zones: Zones,
    pub(super) clients: Connections,
    pub(super) memory: Memory,
    pub(super) nodes: ChunkClient,
}

/// The shared state and the context of one run of inputs.
pub(in crate::service::ring) struct Env<'a, 'b, C: Host> {
    pub(in crate::service::ring) it: &'a mut Shared,
    pub(in crate::service::ring) cx: &'a mut Context<'b, C>,
}

/// Returns the time in which a node reads or writes so many bytes, even beside other work.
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
        let own = (self.it.config.wall_ms)(self.now());
        let agreed = self.it.date.map(|(at, date_ms)| date_ms + self.now().since(at).as_millis() as u64);
        // Clients compare the times of files, so no single clock may set them. A small difference is only a delay.
        agreed.filter(|agreed| agreed.abs_diff(own) > 500).unwrap_or(own)
    }

    pub(super) fn undo_ms(&self) -> u64 {
        self.it.config.undo.as_millis() as u64
    }

    pub(super) fn status(&self, node: NodeId) -> NodeStatus {
        self.it.topology.status(node, self.me(), self.now(), self.cx.members())
    }

    /// Returns whether new chunks may be placed on `node`.
    pub(super) fn takes(&self, node: NodeId) -> bool {
        self.status(node) == NodeStatus::Alive
    }

    /// Returns whether a chunk with these holders could be in more zones now.
    pub(super) fn is_crowded(&self, holders: &[NodeId]) -> bool {
        is_crowded(holders, self.it.topology.present().map(|it| it.node).filter(|it| self.takes(*it)), &self.it.zones)
    }

    /// Returns how many copies a new file should get.
    pub(super) fn wanted_copies(&self) -> usize {
        self.it.topology.present().count().min(self.it.config.copies.into())
    }

    pub(super) fn ask(&mut self, node: NodeId, request: Request, asker: Asker, timeout: Duration) {
        self.it.nodes.ask(node, (request, Bytes::new()), asker, self.cx.now() + timeout, self.cx);
    }

    pub(super) fn ask_store(
        &mut self,
        node: NodeId,
        request: chunk_store::Request,
        bytes: Bytes,
        asker: Asker,
        timeout: Duration,
    ) {
        self.it.nodes.ask(node, (Request::Store(request), bytes), asker, self.cx.now() + timeout, self.cx);
    }

    /// A client inside the process learns the reason for a failure before its own deadline.
    fn deadline(&self, asker: Asker) -> Time {
        let own = asker.client().and_then(|id| self.it.clients.deadline(id));
        own.into_iter().fold(self.now() + TIMEOUT, Time::min)
    }

    /// Proposes a command. The outcome arrives as [`Signal::Decided`].
    pub(in crate::service::ring) fn propose(&mut self, command: &Command, asker: Asker) {
        let decided = move |decided| Signal::Decided(asker, decided);
        let Some(id) = asker.client().filter(|_| command.target().is_some()) else {
            return self.call_log(catalog::proposal(command), asker, decided);
        };
        match self.it.clients.write_key(id).filter(|_| !planted!(self.it.config.mutant, IgnoresSession)) {
            // The log would keep a guard's refusal as the outcome of the key, so such a write has only one attempt.
            Some(key) => {
                let proposal = catalog::proposal(&Attempt::only(command).command());
                let key = Some(RequestKey::new(key, &proposal.command));
                self.call_log(Propose { key, ..proposal }, asker, decided);
            }
            None => self.attempt(Attempt::first(command, self.it.seen), asker),
        }
    }

    /// Makes the log refuse all further writes of a session. The outcome arrives as [`Signal::Decided`].
    pub(super) fn end_session(&mut self, session: u64, asker: Asker) {
        // Only the key matters: an empty settlement changes nothing. Its hash is equal at all nodes, so a client can repeat this.
        let proposal = catalog::proposal(&Command::Settle(self.cx.me(), Settlement::default()));
        let key = Some(RequestKey::new(NumberedKeys::key(session, u32::MAX), &[]));
        self.call_log(Propose { key, ..proposal }, asker, move |decided| Signal::Decided(asker, decided));
    }

    /// Proposes a guarded command. [`Signal::Overtaken`] may take the place of its outcome.
    pub(super) fn attempt(&mut self, attempt: Attempt, asker: Asker) {
        self.call_log(catalog::proposal(&attempt.command()), asker, move |decided| match decided {
            Err(Failure::Refused(Refusal::Overtaken(seen))) => Signal::Overtaken(asker, Box::new(attempt), seen),
            decided => Signal::Decided(asker, decided),
        });
    }

    fn call_log(
        &mut self,
        proposal: Propose,
        asker: Asker,
        signal: impl FnOnce(Decided) -> Signal + Clone + Send + 'static,
    ) {
        let fence = asker.client().and_then(|id| self.it.clients.key(id)).map(fence_of);
        self.cx.call(proposal.fenced(fence.as_ref()), self.deadline(asker), move |result| {
            signal(match result {
                Ok(done) => catalog::outcome(&done.reply).map(|it| (it, done.index)).map_err(Failure::Refused),
                Err(CallError::Refused(why)) if why == NO_ROOM => Err(Failure::NoRoom),
                Err(CallError::Refused(why)) if why == KEY_SUPERSEDED => Err(Failure::SessionEnded),
                Err(CallError::Refused(why)) if why == KEYS_FULL => Err(Failure::TooManySessions),
                Err(error) if error.effect() == Effect::NotDone => Err(Failure::NotDone),
                Err(_) => Err(Failure::Unknown),
            })
        });
    }

    /// Asks this node's replica. The answer arrives as [`Signal::Found`].
    pub(in crate::service::ring) fn query(&mut self, query: Query, level: Consistency, asker: Asker) {
        self.repeat(Box::new(OpenQuery { query, level, asker, until: self.deadline(asker) }));
    }

    /// Asks with the consistency of the client's request.
    pub(super) fn query_for(&mut self, id: ClientId, query: Query, asker: Asker) {
        self.query(query, self.it.clients.level(id), asker);
    }

    pub(super) fn repeat(&mut self, open: Box<OpenQuery>) {
        let is_confirmed = open.level == Consistency::Linearizable;
        let deadline = if is_confirmed { open.until.min(self.now() + CONFIRMED_TIMEOUT) } else { open.until };
        self.cx.call(catalog::question(&open.query, open.level), deadline, move |result| {
            Signal::Found(open, deadline, result.ok().map(|it| (catalog::answer(&it.reply), it.applied)))
        });
    }

    /// Returns the error for a client's read that the catalog did not answer.
    pub(super) fn unread(&self, id: ClientId) -> RequestError {
        match self.it.clients.level(id) {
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
