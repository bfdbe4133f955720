//! Chooses the node for each request, repeats requests, keeps idle connections, and keeps the order of writes.

use super::connection::Connection;
use crate::base::error::Effect;
use crate::service::ring::client_rules::{AGAIN_AFTER, IDLE_MAX};
use crate::service::ring::text::json::JsonRequest;
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use crate::web::tls::{Endpoint, Endpoints};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time in which a node must answer a ping, if there are other addresses.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of idle connections.
const CONNECTIONS_MAX: usize = 64;

/// The settings of a client.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) endpoints: Endpoints,
    pub(super) token: Option<String>,
    pub(super) timeout: Duration,
    pub(super) is_stale: bool,
    /// Whether a read is retried while no node with a copy of some part answers.
    pub(super) waits_for_parts: bool,
}

/// The connections and the write order of a client. All clones of the client share one pool.
pub(super) struct Pool {
    settings: Settings,
    /// The lock is never held during a request.
    state: Mutex<State>,
    /// The [sessions](crate::service::ring::text::json#sessions) whose last write has an unknown outcome. No write begins
    /// before they have ended, so there are no more of them than concurrent writes.
    unresolved: Arc<Mutex<BTreeSet<u64>>>,
}

struct State {
    endpoints: Endpoints,
    /// The result of [`Pool::order`]. `None` at first and after a failure, so that the nodes are pinged again.
    order: Option<Vec<Endpoint>>,
    idle: Vec<(Connection, Instant)>,
}

impl Pool {
    pub(super) fn new(settings: Settings) -> Self {
        let state = State { endpoints: settings.endpoints.clone(), order: None, idle: Vec::new() };
        Pool { settings, state: Mutex::new(state), unresolved: Arc::default() }
    }

    /// Returns a pool with other settings. Its writes keep their order with the writes of this one.
    pub(super) fn reconfigured(&self, change: impl FnOnce(&mut Settings)) -> Self {
        let mut settings = self.settings.clone();
        change(&mut settings);
        Pool { unresolved: self.unresolved.clone(), ..Pool::new(settings) }
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.settings
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wraps a read request in `RingRequest::Stale` if the client accepts stale reads, so that the node needs no
    /// majority.
    pub(super) fn with_consistency(&self, request: RingRequest) -> RingRequest {
        if self.settings.is_stale { RingRequest::Stale(Box::new(request)) } else { request }
    }

    /// Repeats `attempt` after temporary errors that had no effect, until the timeout has passed. The time counts from
    /// the first error, because a stalled connection needs a whole timeout to produce that error.
    pub(super) fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
        let mut first_error = None;
        loop {
            match attempt() {
                Err(error) if error.is_temporary() && error.effect() == Effect::NotDone => {
                    let is_over = first_error.get_or_insert_with(Instant::now).elapsed() >= self.settings.timeout;
                    if is_over || error.lacks_part() && !self.settings.waits_for_parts {
                        return Err(error);
                    }
                    std::thread::sleep(AGAIN_AFTER);
                }
                result => return result,
            }
        }
    }

    /// Runs one request on a connection to any node.
    pub(super) fn with_connection<T>(
        &self,
        exchange: impl FnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut connection = self.take()?;
        let result = exchange(&mut connection);
        self.release(connection, result.as_ref().err());
        result
    }

    /// Like [`Pool::with_connection`], for a request that changes a file. No earlier write of this client can take effect after it.
    pub(super) fn write<T>(
        &self,
        exchange: impl FnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.end_unresolved_sessions()?;
        self.with_connection(|connection| {
            let session = connection.session()?;
            exchange(connection).inspect_err(|error| {
                if error.effect() == Effect::Unknown {
                    self.unresolved().insert(session);
                }
            })
        })
    }

    /// Ends the sessions with an unanswered write. Afterwards, each such write has been done, or never will be.
    ///
    /// # Errors
    /// A session may still be open. The effect is *not done*, because no file has changed.
    pub(super) fn end_unresolved_sessions(&self) -> Result<(), ClientError> {
        // A session stays in the set until it has ended. Otherwise another thread could find the set empty, and send
        // its write while the old one can still take effect.
        let sessions = self.unresolved().clone();
        for session in sessions {
            match self.with_connection(|connection| connection.session_request(JsonRequest::EndSession(session))) {
                Ok(()) => _ = self.unresolved().remove(&session),
                Err(error) if error.effect() == Effect::NotDone => return Err(error),
                Err(_) => {
                    let why = "an earlier write got no answer, and no majority of the nodes confirms that it has ended";
                    return Err(ClientError::Unreachable(why.into()));
                }
            }
        }
        Ok(())
    }

    fn unresolved(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.unresolved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an idle connection, or connects to the first address that answers.
    pub(super) fn take(&self) -> Result<Connection, ClientError> {
        while let Some((mut connection, since)) = self.state().idle.pop() {
            if since.elapsed() < IDLE_MAX && !connection.is_readable() {
                return Ok(connection);
            }
        }
        let (mut reasons, mut is_denied) = (Vec::new(), true);
        for endpoint in self.order() {
            match self.open(&endpoint, self.settings.timeout) {
                Ok(connection) => return Ok(connection),
                Err(ClientError::Denied(why)) => reasons.push(why),
                Err(error) => {
                    is_denied = false;
                    reasons.push(if let ClientError::Unreachable(why) = error { why } else { error.to_string() });
                }
            }
        }
        // Ping again next time: a node that was left out as removed may have joined again.
        self.state().order = None;
        Err(match reasons.join("; ") {
            reasons if reasons.is_empty() => ClientError::Local("the client has no address (nothing was done)".into()),
            reasons if is_denied => ClientError::Denied(reasons),
            reasons => ClientError::Unreachable(format!("nobody answers ({reasons})")),
        })
    }

    fn open(&self, endpoint: &Endpoint, timeout: Duration) -> Result<Connection, ClientError> {
        let endpoints = self.state().endpoints.clone();
        Connection::open(endpoint, &endpoints, self.settings.token.as_deref(), timeout)
    }

    /// Takes a connection back after a request, and keeps it if its reply was read to the end. A temporary `error`
    /// moves the node to the end of the order.
    pub(super) fn release(&self, connection: Connection, error: Option<&ClientError>) {
        let mut state = self.state();
        match error.filter(|error| error.code() != Some(ErrorCode::NotFound)) {
            None if state.idle.len() < CONNECTIONS_MAX => state.idle.push((connection, Instant::now())),
            Some(error) if error.is_temporary() => {
                state.endpoints.demote(connection.endpoint());
                state.endpoints.demote_ip(connection.peer());
                state.order = None;
                state.idle.clear();
            }
            _ => {}
        }
    }

    /// Returns the endpoints to try. Pings them until one answers, because a paused or removed node still accepts
    /// connections. Silent nodes move to the end, and removed ones are left out. The last address is never pinged, so
    /// it is never left out.
    fn order(&self) -> Vec<Endpoint> {
        let endpoints = match &*self.state() {
            State { order: Some(order), .. } => return order.clone(),
            State { endpoints, .. } => Vec::from_iter(endpoints.iter()),
        };
        let (mut rest, mut silent) = (&endpoints[..], Vec::new());
        while let [endpoint, _, ..] = rest {
            // The ping needs a connection of its own, because a gateway chooses the node by a connection's first
            // request.
            let connection = self.open(endpoint, PING_TIMEOUT);
            match connection.ok().map(|mut connection| connection.ask(&RingRequest::Ping)) {
                None | Some(Err(ClientError::Broken { .. })) => silent.push(endpoint.clone()),
                Some(Err(refusal)) if refusal.is_from_retired_node() => {}
                Some(_) => break,
            }
            rest = &rest[1..];
        }
        self.state().order.insert([rest, &silent].concat()).clone()
    }
}
