//! Collects the statistics of this node and of all reachable nodes as JSON, for
//! [`NodeClient::collect_stats`](super::NodeClient::collect_stats).

use super::callback_host::NodeState;
use crate::component::PeerRole;
use crate::protocol::request::{HandlerReply, OutgoingRequest, Request, RequestTarget};
use crate::runtime::{Handle, Pending};
use crate::web::tls::ServerCertificate;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Name of the built-in request for a node's statistics in JSON. With the parameter `all`, the answer includes all
/// reachable nodes. With the parameter `health`, the key `obstacle` says why the node cannot serve, or is null.
pub const STATS: &str = "nodewright.stats";

/// Timeout for another node's statistics.
const PEER_TIMEOUT: Duration = Duration::from_secs(6);

/// What a request for statistics asks for.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StatsScope {
    Own,
    All,
    Health,
}

impl StatsScope {
    pub(super) fn of(request: &Request) -> Self {
        match (request.param("all"), request.param("health")) {
            (Some(_), _) => StatsScope::All,
            (None, Some(_)) => StatsScope::Health,
            (None, None) => StatsScope::Own,
        }
    }
}

/// Collects statistics from outside the components. Needs the runtime's handle, which is missing in the simulator
/// and before the start.
#[derive(Clone)]
pub(super) struct StatsCollector {
    name: Arc<str>,
    shared: Arc<NodeState>,
    handle: Arc<OnceLock<Handle>>,
    certificate: Arc<OnceLock<ServerCertificate>>,
}

impl StatsCollector {
    pub(super) fn new(name: &str, shared: Arc<NodeState>, certificate: Arc<OnceLock<ServerCertificate>>) -> Self {
        StatsCollector { name: name.into(), shared, handle: Arc::default(), certificate }
    }

    /// Stores the handle once the node has started.
    pub(super) fn started(&self, handle: Handle) {
        // Set only once, because starting consumes the node.
        let _ = self.handle.set(handle);
    }

    /// Returns the cell that holds the runtime's handle from the start on.
    pub(super) fn runtime(&self) -> Arc<OnceLock<Handle>> {
        self.handle.clone()
    }

    /// Returns the cell of the certificate, which stays empty without TLS.
    pub(super) fn certificate(&self) -> Arc<OnceLock<ServerCertificate>> {
        self.certificate.clone()
    }

    /// Blocks until the components have answered. `timeout` is the time for which the caller waits.
    pub(super) fn collect(&self, scope: StatsScope, timeout: Duration) -> HandlerReply {
        let Some(handle) = self.handle.get() else {
            return HandlerReply::Refused("this node has no statistics yet".into());
        };
        let mut stats = if scope == StatsScope::All { self.all(handle) } else { self.own(handle) };
        if scope == StatsScope::Health {
            // The check ends before the caller's timeout, so that its result still arrives. Later callers share this job,
            // so one caller's long timeout must not hold them up.
            let timeout = (timeout * 2 / 3).min(PEER_TIMEOUT);
            let refusal = self.certificate.get().and_then(ServerCertificate::refusal);
            stats["obstacle"] = refusal
                .or_else(|| super::overview::health::readiness_problem(handle, &self.shared.parts, timeout))
                .into();
        }
        HandlerReply::Done(Bytes::from(stats.to_string()))
    }

    /// Returns the statistics of this node and its peers:
    /// `{"alpha": {...}, "beta": {...}, "gamma": {"unreachable": "why"}}`.
    fn all(&self, handle: &Handle) -> Value {
        let peers =
            self.shared.peer_directory.list().into_iter().filter(|peer| peer.alive && peer.role != PeerRole::Client);
        let asked: Vec<_> =
            peers.map(|peer| (peer.name, ask(handle, RequestTarget::Incarnation(peer.incarnation)))).collect();
        let mut all = Map::from_iter([(self.name.to_string(), self.own(handle))]);
        for (name, answered) in asked {
            let stats = answered
                .wait()
                .map_err(|error| error.to_string())
                .and_then(|bytes| serde_json::from_slice(&bytes).map_err(|error| error.to_string()));
            all.insert(name.to_string(), stats.unwrap_or_else(|why| json!({ "unreachable": why })));
        }
        Value::Object(all)
    }

    /// Identity, counters, and every component's rows by name.
    pub(super) fn own(&self, handle: &Handle) -> Value {
        let components = handle.inspect().into_iter().map(|(name, inspection)| {
            let rows = inspection.rows.into_iter().map(|(row, value)| (row, Value::from(value)));
            (name.to_string(), Value::Object(rows.collect()))
        });
        let peers = self.shared.peer_directory.list().into_iter().map(|peer| {
            let (incarnation, role) = (peer.incarnation.to_string(), format!("{:?}", peer.role).to_lowercase());
            json!({
                "name": &*peer.name, "incarnation": incarnation, "life": incarnation, "role": role,
                "alive": peer.alive, "connected": peer.connected, "suspected": peer.suspected,
            })
        });
        json!({
            "name": &*self.name,
            "incarnation": handle.incarnation().to_string(),
            "life": handle.incarnation().to_string(), // the old key, for existing readers
            "address": handle.local_addr().map(|address| address.to_string()),
            "peers": peers.collect::<Vec<_>>(),
            "runtime": handle.counters().rows().into_iter().collect::<std::collections::BTreeMap<_, _>>(),
            "links": handle.links().map(|links| {
                let counted = links.counters();
                json!({
                    "refused": counted.refused,
                    "impostors": counted.impostors,
                    "sessions": counted.sessions,
                    "bytes_in": counted.bytes_in,
                    "bytes_out": counted.bytes_out,
                    "resent": counted.resent,
                    "duplicates": counted.duplicates,
                    "malformed": counted.malformed,
                })
            }),
            "components": Value::Object(components.collect()),
        })
    }
}

fn ask(handle: &Handle, to: RequestTarget) -> Pending<OutgoingRequest> {
    let ask = OutgoingRequest { to, name: STATS.into(), version: 1, params: Vec::new(), body: Bytes::new() };
    handle.call_later(ask, PEER_TIMEOUT)
}
