//! Tracks the nodes of the ring and their states.

use super::node_connection::{NodeConnection, OpenError};
use super::options::GatewayLimits;
use crate::http::BearerToken;
use crate::service::ring::name::FileName;
use crate::service::ring::netmap::{Netmap, NodeStatus};
use crate::service::ring::rendezvous::ranked;
use crate::service::ring::text::{ClientError, RingRequest};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// Clones share what is known about the nodes.
#[derive(Clone)]
pub(super) struct Nodes {
    /// Configured addresses, which are never removed.
    named: Arc<[String]>,
    token: Option<BearerToken>,
    /// Whether `token` is the access key of a client. Its refusal then says nothing about the node.
    is_key: bool,
    pub(super) limits: GatewayLimits,
    poll: Duration,
    /// Node states by address. The lock is held only for a single read or update.
    seen: Arc<Mutex<NodeStates>>,
    /// Notified when a node fails, so that the netmap is polled early.
    doubt: Arc<Notify>,
    turn: Arc<AtomicUsize>,
}

#[derive(Default)]
struct NodeStates {
    states: BTreeMap<String, NodeStatus>,
    /// The netmap from the last successful poll.
    netmap: Netmap,
}

impl Nodes {
    pub(super) fn new(named: Vec<String>, token: Option<BearerToken>, limits: GatewayLimits, poll: Duration) -> Self {
        let (seen, doubt, turn) = (Arc::default(), Arc::default(), Arc::default());
        Nodes { named: named.into(), token, is_key: false, limits, poll, seen, doubt, turn }
    }

    /// Returns the nodes as a client with this access key reaches them. The nodes check the key and its rights.
    pub(super) fn with_key(&self, key: BearerToken) -> Self {
        Nodes { token: Some(key), is_key: true, ..self.clone() }
    }

    /// Asks a node whether the client's key is valid. A wrong key gives [`ClientError::Denied`].
    pub(super) async fn check_key(&self) -> Result<(), ClientError> {
        self.open(&mut self.order(None)).await.map(drop).map_err(|error| match error {
            ClientError::Unreachable(why) => ClientError::Unreachable(format!("no majority confirms the key: {why}")),
            error => error,
        })
    }

    pub(super) fn has_key(&self) -> bool {
        self.is_key
    }

    /// Returns the nodes in the order in which to try them, live nodes first. Nodes in the same state are ranked by the
    /// file name, or by a counter if `name` is `None`.
    pub(super) fn order(&self, name: Option<&FileName>) -> Vec<String> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed).to_le_bytes();
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all: Vec<String> = seen.states.keys().cloned().collect();
        all.extend(self.named.iter().filter(|node| !seen.states.contains_key(*node)).cloned());
        let mut order = ranked(name.map_or(&turn, |name| name.as_str().as_bytes()), all);
        // Try nodes with an unknown state before nodes that are known to be down.
        order.sort_by_key(|node| match seen.states.get(node) {
            Some(NodeStatus::Alive) => 0,
            Some(NodeStatus::Full) => 1,
            None => 2,
            Some(NodeStatus::Suspect) => 3,
            Some(NodeStatus::Joining | NodeStatus::Dead) => 4,
        });
        order
    }

    /// Connects to the first node in `order` that answers. Removes the nodes that it has tried.
    pub(super) async fn open(&self, order: &mut Vec<String>) -> Result<NodeConnection, ClientError> {
        let mut whys = Vec::new();
        while !order.is_empty() {
            let node = order.remove(0);
            match NodeConnection::open(&node, self.token.as_ref(), &self.limits).await {
                Ok(link) => return Ok(link),
                Err(OpenError::Denied(why)) if self.is_key => return Err(ClientError::Denied(why)),
                Err(OpenError::Denied(why) | OpenError::Failed(why)) => {
                    log::info!(target: "nodewright::ring_gateway", "skipping {node}: {why}");
                    whys.push(format!("{node}: {why}"));
                    self.failed(&node);
                }
            }
        }
        let whys = if whys.is_empty() { "none is known".into() } else { whys.join("; ") };
        Err(ClientError::Unreachable(format!("no node answers ({whys})")))
    }

    /// Marks `node` as suspect until the next poll, and triggers that poll.
    pub(super) fn failed(&self, node: &str) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.states.insert(node.into(), NodeStatus::Suspect);
        drop(seen);
        self.doubt.notify_one();
    }

    /// Returns the netmap from the last poll. If no node has answered that poll, all nodes are dead.
    pub(super) fn netmap(&self) -> Netmap {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).netmap.clone()
    }

    /// Polls the netmap forever.
    pub(super) async fn watch(&self) {
        loop {
            self.look().await;
            let _ = tokio::time::timeout(self.poll, self.doubt.notified()).await; // poll in both cases
            // Failures come in bursts. Wait briefly, so that one poll covers the whole burst.
            tokio::time::sleep(self.limits.connect_timeout.min(Duration::from_millis(100))).await;
        }
    }

    async fn look(&self) {
        for node in self.order(None) {
            let Ok(mut link) = NodeConnection::open(&node, self.token.as_ref(), &self.limits).await else {
                self.seen.lock().unwrap_or_else(PoisonError::into_inner).states.insert(node, NodeStatus::Suspect);
                continue;
            };
            let Ok(lines) = link.ask(&RingRequest::Netmap { all: true }, self.limits.answer_timeout).await else {
                continue;
            };
            match Netmap::from_lines(lines.iter().map(String::as_str)) {
                Ok(netmap) => return self.learn(&node, netmap),
                Err(why) => log::warn!(target: "nodewright::ring_gateway", "cannot read the netmap from {node}: {why}"),
            }
        }
        log::warn!(target: "nodewright::ring_gateway", "cannot read the netmap from any node");
        // Otherwise the last netmap would show a healthy ring for ever.
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.netmap.0.values_mut().for_each(|status| *status = NodeStatus::Dead);
    }

    /// Stores a netmap received from `from`. Its keys are ports, or `host:port` if two nodes use the same port.
    fn learn(&self, from: &str, netmap: Netmap) {
        let host = from.rsplit_once(':').map_or(from, |(host, _)| host);
        let address = |port: &String| {
            if port.contains(':') {
                return port.clone();
            }
            let named = self.named.iter().find(|node| node.rsplit_once(':').is_some_and(|(_, own)| own == port));
            named.cloned().unwrap_or_else(|| format!("{host}:{port}"))
        };
        let states = netmap.0.iter().map(|(port, status)| (address(port), *status)).collect();
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = NodeStates { states, netmap };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(named: &[&str]) -> Nodes {
        let named = named.iter().map(ToString::to_string).collect();
        Nodes::new(named, None, GatewayLimits::default(), Duration::from_secs(5))
    }

    #[test]
    fn the_living_come_first_in_the_order_of_the_name() {
        let nodes = nodes(&["h:7000", "h:7001", "h:7002"]);
        let before = nodes.order(FileName::from_bytes(b"a").ok().as_ref());
        nodes.learn("h:7000", Netmap::from_entries("7000=Alive,7001=Alive,7002=Alive").expect("a map"));
        assert_eq!(nodes.order(FileName::from_bytes(b"a").ok().as_ref()), before);
        nodes.failed(&before[0]);
        assert_eq!(nodes.order(FileName::from_bytes(b"a").ok().as_ref()), [&before[1..], &before[..1]].concat());
        let firsts: std::collections::BTreeSet<_> = (0..100).map(|_| nodes.order(None).remove(0)).collect();
        assert_eq!(firsts.len(), 2, "without a name they take turns");
    }

    #[test]
    fn ports_are_found_at_their_hosts() {
        let nodes = nodes(&["one:7000", "two:7001"]);
        let map = "7000=Dead,7001=Alive,7002=Alive,three:9=Joining";
        nodes.learn("two:7001", Netmap::from_entries(map).expect("a map"));
        let order = nodes.order(FileName::from_bytes(b"a").ok().as_ref());
        assert_eq!(order[..2].iter().collect::<std::collections::BTreeSet<_>>().len(), 2);
        assert!(order[..2].contains(&"two:7001".into()) && order[..2].contains(&"two:7002".into()), "{order:?}");
        assert!(order[2..].contains(&"one:7000".into()) && order[2..].contains(&"three:9".into()), "{order:?}");
    }
}
