//! The gateway's view of the ring, and its way of sending a request to one of the nodes.
//!
//! A background task polls the netmap. A request goes to the first node in an order that depends on the nodes' states
//! and on the file name. After a failure it goes to the next node, if repeating it is safe.

use super::dns_cache::DnsCache;
use super::node_connection::{NodeConnection, OpenError};
use super::options::{GatewayLimits, NodeEncryption};
use crate::runtime::transport::PeerAddr;
use crate::service::ring::client_rules::{IDLE_MAX, broken};
use crate::service::ring::name::FileName;
use crate::service::ring::netmap::{Netmap, NodeStatus};
use crate::service::ring::part_layout::BLOCK_BYTES;
use crate::service::ring::rendezvous::ranked;
use crate::service::ring::text::json::JsonRequest;
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use crate::web::BearerToken;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const FOREIGN: &str = "it is not in this gateway's cluster. After a restore or a recovery, restart the gateway";
/// Maximum number of idle connections to all nodes. A node accepts at most 200 connections.
const IDLE_CONNECTIONS_MAX: usize = 128;

/// A handle for sending requests to the ring's nodes. It authenticates with the gateway's token, or with one client's
/// access key. Clones share the view and the connections.
#[derive(Clone)]
pub(super) struct Nodes {
    /// Configured addresses, which are never removed.
    configured: Arc<[String]>,
    dns: DnsCache,
    token: Option<BearerToken>,
    encryption: NodeEncryption,
    /// The access key of a client, which takes the place of `token`.
    key: Option<BearerToken>,
    pub(super) limits: GatewayLimits,
    poll: Duration,
    /// The lock is held only for a single read or update.
    view: Arc<Mutex<RingView>>,
    /// Notified when a node fails, so that the netmap is polled early.
    poll_early: Arc<Notify>,
    /// Spreads the requests without a file name over the nodes.
    counter: Arc<AtomicUsize>,
    downloads: LongDownloads,
    /// `None` if each request gets a new connection.
    idle: Option<Arc<IdleConnections>>,
}

#[derive(Default)]
struct RingView {
    states: BTreeMap<String, NodeStatus>,
    /// The netmap from the last successful poll.
    netmap: Netmap,
    /// The addresses of that netmap.
    members: BTreeSet<String>,
    /// The members that the netmap lists as suspect or dead.
    suspected: BTreeSet<String>,
    /// The id of the ring's cluster, once a node has reported it.
    cluster: Option<u64>,
}

impl RingView {
    fn is_alive(&self, connection: &NodeConnection) -> bool {
        matches!(self.states.get(&connection.node), Some(NodeStatus::Alive | NodeStatus::Full))
            && !self.is_foreign(connection.cluster)
    }

    fn is_foreign(&self, cluster: Option<u64>) -> bool {
        self.cluster.zip(cluster).is_some_and(|(own, other)| own != other)
    }
}

impl Nodes {
    pub(super) fn new(
        configured: Vec<String>,
        token: Option<BearerToken>,
        encryption: NodeEncryption,
        limits: GatewayLimits,
        poll: Duration,
    ) -> Self {
        let (view, poll_early, counter) = (Arc::default(), Arc::default(), Arc::default());
        Nodes {
            configured: configured.into(),
            dns: DnsCache::default(),
            token,
            encryption,
            key: None,
            limits,
            poll,
            view,
            poll_early,
            counter,
            downloads: LongDownloads::default(),
            idle: None,
        }
    }

    /// Enables the reuse of connections that are [released](Nodes::release).
    #[cfg(feature = "s3")]
    pub(super) fn keeping_connections(self) -> Self {
        Nodes { idle: Some(Arc::default()), ..self }
    }

    /// Keeps a connection for reuse, if that is enabled. Its last reply must have been read to the end.
    pub(super) fn release(&self, connection: NodeConnection) {
        if let Some(idle) = &self.idle {
            idle.add(connection, self.key.clone());
        }
    }

    /// Waits until the netmap lists `node` as suspect or dead. A reused connection is not pinged, so a request to a
    /// paused node would otherwise wait for its whole timeout. Without reuse, this never returns.
    async fn until_suspected(&self, node: &str) {
        if self.idle.is_none() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(self.limits.connect_timeout).await;
            if self.view().suspected.contains(node) {
                return;
            }
            self.poll_early.notify_one();
        }
    }

    /// Returns a handle that authenticates with this access key instead of the gateway's token. The nodes check the key
    /// and its rights.
    pub(super) fn with_key(&self, key: BearerToken) -> Self {
        Nodes { key: Some(key), ..self.clone() }
    }

    /// Asks a node whether the client's key is valid. A wrong key gives [`ClientError::Denied`].
    pub(super) async fn check_key(&self) -> Result<(), ClientError> {
        self.open(&mut self.order(None)).await.map(drop).map_err(|error| match error {
            ClientError::Unreachable(why) => ClientError::Unreachable(format!("no majority confirms the key: {why}")),
            error => error,
        })
    }

    pub(super) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// Returns the nodes in the order in which to try them, live nodes first. Nodes in the same state are ranked by the
    /// file name, or by a counter if `name` is `None`.
    pub(super) fn order(&self, name: Option<&FileName>) -> Vec<String> {
        let counter = self.counter.fetch_add(1, Ordering::Relaxed).to_le_bytes();
        let view = self.view();
        let mut all: Vec<String> = view.states.keys().cloned().collect();
        all.extend(self.configured.iter().filter(|node| !view.states.contains_key(*node)).cloned());
        let mut order = ranked(name.map_or(&counter, |name| name.as_str().as_bytes()), all);
        // Try nodes with an unknown state before nodes that are known to be down.
        order.sort_by_key(|node| match view.states.get(node) {
            Some(NodeStatus::Alive) => 0,
            Some(NodeStatus::Full) => 1,
            None => 2,
            Some(NodeStatus::Suspect) => 3,
            Some(NodeStatus::Joining | NodeStatus::Dead) => 4,
        });
        order
    }

    /// Like [`Nodes::order`], but spreads further readers of a file that is being downloaded over all live nodes. A
    /// large file has parts on all nodes, and otherwise the one node that its name selects would have to relay every
    /// byte.
    fn order_for(&self, request: &RingRequest) -> Vec<String> {
        let is_read = matches!(request, RingRequest::Get { .. } | RingRequest::Json(JsonRequest::Read { .. }));
        self.order(request.name().filter(|name| !(is_read && self.downloads.contains(name))))
    }

    /// Registers a download of `bytes` bytes until the returned guard is dropped, so that `order_for` spreads further
    /// readers of the file. Returns `None` for a download of at most one block.
    pub(super) fn download_begins(&self, name: &FileName, bytes: u64) -> Option<LongDownload> {
        self.downloads.begin(name, bytes)
    }

    /// Connects to the first node in `order` that answers. Removes each tried node from `order`, so that a retry
    /// continues with the next one.
    pub(super) async fn open(&self, order: &mut Vec<String>) -> Result<NodeConnection, ClientError> {
        let mut reasons = Vec::new();
        while !order.is_empty() {
            let node = order.remove(0);
            let kept = self.idle.as_ref().and_then(|idle| idle.take(&node, self.key.as_ref()));
            if let Some(connection) = kept.filter(|connection| self.view().is_alive(connection)) {
                return Ok(connection);
            }
            match self.open_in_cluster(&node, self.key.as_ref().or(self.token.as_ref())).await {
                Ok(connection) => return Ok(connection),
                // A stale DNS name may lead to a node of another cluster, which does not know the key. So the refusal
                // is final only if the gateway's own token shows that the node is in our cluster.
                Err(OpenError::Denied(why))
                    if self.has_key() && self.open_in_cluster(&node, self.token.as_ref()).await.is_ok() =>
                {
                    return Err(ClientError::Denied(why));
                }
                Err(OpenError::Denied(why) | OpenError::Failed(why)) => {
                    log::info!(target: "nodewright::ring_gateway", "skipping {node}: {why}");
                    reasons.push(format!("{node}: {why}"));
                    self.mark_suspect(&node);
                }
            }
        }
        let reasons = if reasons.is_empty() { "none is known".into() } else { reasons.join("; ") };
        Err(ClientError::Unreachable(format!("no node answers ({reasons})")))
    }

    async fn open_in_cluster(&self, node: &str, token: Option<&BearerToken>) -> Result<NodeConnection, OpenError> {
        let connection = NodeConnection::open(node, &self.dns, token, &self.encryption, &self.limits).await?;
        if self.view().is_foreign(connection.cluster) { Err(OpenError::Failed(FOREIGN.into())) } else { Ok(connection) }
    }

    /// Marks `node` as suspect until the next poll, and triggers that poll.
    pub(super) fn mark_suspect(&self, node: &str) {
        let mut view = self.view();
        view.states.insert(node.into(), NodeStatus::Suspect);
        drop(view);
        self.poll_early.notify_one();
    }

    /// Returns the netmap from the last poll. If no node has answered that poll, all nodes are dead.
    pub(super) fn netmap(&self) -> Netmap {
        self.view().netmap.clone()
    }

    /// Polls the netmap forever.
    pub(super) async fn keep_polling(&self) {
        loop {
            self.poll_netmap().await;
            self.idle.iter().for_each(|idle| idle.close_expired());
            let _ = tokio::time::timeout(self.poll, self.poll_early.notified()).await; // poll in both cases
            // Failures come in bursts. Wait briefly, so that one poll covers the whole burst.
            tokio::time::sleep(self.limits.connect_timeout.min(Duration::from_millis(100))).await;
        }
    }

    async fn poll_netmap(&self) {
        let (mut foreign, mut has_own_node, mut most_alive) = (Vec::new(), false, None);
        for node in self.order(None) {
            match NodeConnection::open(&node, &self.dns, self.token.as_ref(), &self.encryption, &self.limits).await {
                Ok(mut connection) if !self.view().is_foreign(connection.cluster) => {
                    has_own_node = true;
                    let Some(netmap) = self.netmap_of(&mut connection).await else { continue };
                    let alive =
                        netmap.0.values().filter(|it| matches!(it, NodeStatus::Alive | NodeStatus::Full)).count();
                    // A partitioned node reports all others as dead. So keep asking until a node sees a majority, and
                    // use the netmap with the most live nodes.
                    let has_majority = 2 * alive > netmap.0.len();
                    if Some(alive) > most_alive {
                        most_alive = Some(alive);
                        self.set_netmap(&node, connection.cluster, netmap);
                    }
                    if has_majority {
                        return;
                    }
                }
                other => {
                    if most_alive.is_none() {
                        self.view().states.insert(node, NodeStatus::Suspect);
                    }
                    foreign.extend(other.ok().filter(|connection| connection.cluster != Some(0)));
                }
            }
        }
        if most_alive.is_some() || !has_own_node && self.follow_successor(foreign).await {
            return;
        }
        log::warn!(target: "nodewright::ring_gateway", "cannot read the netmap from any node");
        // No node has answered, so mark all as dead. Otherwise the last netmap would show a healthy ring for ever.
        let mut view = self.view();
        view.netmap.0.values_mut().for_each(|status| *status = NodeStatus::Dead);
    }

    async fn netmap_of(&self, connection: &mut NodeConnection) -> Option<Netmap> {
        let lines = connection.ask(&RingRequest::Netmap { all: true }, self.limits.answer_timeout).await.ok()?;
        let unreadable = |why: &_| log::warn!(target: "nodewright::ring_gateway", "cannot read the netmap from {}: {why}", connection.node);
        Netmap::from_lines(lines.iter().map(String::as_str)).inspect_err(unreadable).ok()
    }

    /// Switches to another cluster that has replaced ours, as after a restore. Returns whether there is one.
    ///
    /// That cluster must answer at the addresses of most of our members, and its netmap must list most of these
    /// addresses. A single reused machine or a stale DNS name does not pass both checks.
    async fn follow_successor(&self, mut foreign: Vec<NodeConnection>) -> bool {
        let members = self.view().members.clone();
        foreign.retain(|connection| members.contains(&connection.node));
        let clusters = Vec::from_iter(foreign.iter().map(|connection| connection.cluster));
        let is_most = |count: usize| 2 * count > members.len();
        for connection in &mut foreign {
            if is_most(clusters.iter().filter(|it| **it == connection.cluster).count())
                && self.owns_its_name(connection).await
                && let Some(netmap) = self.netmap_of(connection).await
                && is_most(self.by_address(&connection.node, &netmap).keys().filter(|it| members.contains(*it)).count())
            {
                log::warn!(target: "nodewright::ring_gateway", "another cluster has replaced the nodes, and is used now");
                self.set_netmap(&connection.node, connection.cluster, netmap);
                return true;
            }
        }
        false
    }

    /// Returns whether the node advertises the host name under which it was reached. A stale DNS name may lead to an
    /// unrelated node, and a netmap that lists only ports would not reveal that.
    async fn owns_its_name(&self, connection: &mut NodeConnection) -> bool {
        if connection.node.parse::<SocketAddr>().is_ok() || connection.node.starts_with("localhost:") {
            return true;
        }
        let lines = connection.ask(&RingRequest::Status, self.limits.answer_timeout).await.unwrap_or_default();
        lines.iter().any(|line| line.trim_end().strip_prefix("PORT ") == Some(&connection.node))
    }

    /// Returns the states in a netmap by `host:port`. The netmap's keys are bare ports, unless two nodes use the same
    /// port. A bare port gets the host of the configured node with that port, or else the host of the sender `from`.
    fn by_address(&self, from: &str, netmap: &Netmap) -> BTreeMap<String, NodeStatus> {
        let sender = from.parse::<PeerAddr>().ok();
        let complete = |key: &str| {
            let port: u16 = key.parse().ok()?;
            let configured =
                self.configured.iter().find(|node| node.parse::<PeerAddr>().is_ok_and(|node| node.port == port));
            configured.cloned().or_else(|| Some(PeerAddr { port, ..sender.clone()? }.to_string()))
        };
        netmap.0.iter().map(|(key, status)| (complete(key).unwrap_or_else(|| key.clone()), *status)).collect()
    }

    fn set_netmap(&self, from: &str, cluster: Option<u64>, netmap: Netmap) {
        let states = self.by_address(from, &netmap);
        let (members, mut view) = (states.keys().cloned().collect(), self.view());
        let is_suspected =
            |(_, state): &(&String, &NodeStatus)| matches!(state, NodeStatus::Suspect | NodeStatus::Dead);
        let suspected = states.iter().filter(is_suspected).map(|(node, _)| node.clone()).collect();
        *view =
            RingView { states, netmap, members, suspected, cluster: cluster.filter(|id| *id != 0).or(view.cluster) };
    }

    fn view(&self) -> MutexGuard<'_, RingView> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request without a body, and fails over to the next node if the request is safe to repeat. Returns the
    /// lines of the reply, and the connection, on which a file's bytes may follow.
    pub(super) async fn ask(&self, request: &RingRequest) -> Result<(Vec<String>, NodeConnection), ClientError> {
        let (mut order, mut earlier) = (self.order_for(request), None);
        loop {
            let mut connection =
                self.open(&mut order).await.map_err(|unreachable| earlier.take().unwrap_or(unreachable))?;
            let error = match self.send_last(&mut connection, request, format!("{request}\n").as_bytes()).await {
                Ok(lines) => return Ok((lines, connection)),
                Err(error) => error,
            };
            if error.code() == Some(ErrorCode::NotFound) {
                self.release(connection);
            }
            if !request.is_repeatable() || !error.is_temporary() {
                return Err(error);
            }
            earlier = Some(error);
        }
    }

    /// Sends the `last` bytes of a request, and reads the lines of its reply. Marks the node as suspect if the
    /// connection breaks.
    pub(super) async fn send_last(
        &self,
        connection: &mut NodeConnection,
        request: &RingRequest,
        last: &[u8],
    ) -> Result<Vec<String>, ClientError> {
        let node = connection.node.clone();
        let exchange = async {
            connection.send(last).await.map_err(|error| broken(request, false, &node, error))?;
            connection.reply(request, self.limits.answer_timeout).await
        };
        let reply = tokio::select! {
            biased;
            reply = exchange => reply,
            () = self.until_suspected(&node) => Err(broken(request, true, &node, "the other nodes do not hear it")),
        };
        if let Err(ClientError::Broken { .. }) = reply {
            self.mark_suspect(&node);
        }
        reply
    }

    /// Like `ask`, for a request with a one-line reply.
    pub(super) async fn ask_line(&self, request: &RingRequest) -> Result<String, ClientError> {
        Ok(self.ask(request).await?.0.concat())
    }
}

struct Idle {
    connection: NodeConnection,
    /// The access key whose rights the connection has.
    key: Option<BearerToken>,
    /// The connection is reused only on this thread, whose runtime polls its socket. Elsewhere, each reply would have
    /// to cross threads.
    thread: ThreadId,
    since: Instant,
}

/// Connections to the nodes between two requests, the oldest first. A new connection costs more than a small request.
/// The lock is never held during a request.
#[derive(Default)]
struct IdleConnections(Mutex<VecDeque<Idle>>);

impl IdleConnections {
    /// Keeps a connection whose last reply was read to its end.
    fn add(&self, connection: NodeConnection, key: Option<BearerToken>) {
        let mut all = self.without_expired();
        if all.len() >= IDLE_CONNECTIONS_MAX {
            all.pop_front();
        }
        all.push_back(Idle { connection, key, thread: std::thread::current().id(), since: Instant::now() });
    }

    /// Returns the newest connection to `node` that has the rights of `key`.
    fn take(&self, node: &str, key: Option<&BearerToken>) -> Option<NodeConnection> {
        let thread = std::thread::current().id();
        let fits = |it: &Idle| it.thread == thread && it.connection.node == node && it.key.as_ref() == key;
        let next = || {
            let mut all = self.without_expired();
            all.iter().rposition(fits).and_then(|at| all.remove(at)).map(|it| it.connection)
        };
        std::iter::from_fn(next).find_map(|mut connection| connection.is_idle().then_some(connection))
    }

    fn close_expired(&self) {
        drop(self.without_expired());
    }

    fn without_expired(&self) -> MutexGuard<'_, VecDeque<Idle>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while all.pop_front_if(|it| it.since.elapsed() > IDLE_MAX).is_some() {}
        all
    }
}

/// The number of running downloads of each file. Clones share the numbers.
#[derive(Clone, Default)]
struct LongDownloads(Arc<Mutex<BTreeMap<FileName, usize>>>);

/// Counts as one download until it is dropped.
pub(super) struct LongDownload {
    all: LongDownloads,
    name: FileName,
}

impl LongDownloads {
    /// Counts a download, unless it has at most one block. The first node in the file's ranking may hold all of such a
    /// small file, so its readers should not be spread over other nodes.
    fn begin(&self, name: &FileName, bytes: u64) -> Option<LongDownload> {
        (bytes > BLOCK_BYTES).then(|| {
            *self.counts().entry(name.clone()).or_default() += 1;
            LongDownload { all: self.clone(), name: name.clone() }
        })
    }

    fn contains(&self, name: &FileName) -> bool {
        self.counts().contains_key(name)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<FileName, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LongDownload {
    fn drop(&mut self) {
        let mut counts = self.all.counts();
        if let Some((name, count @ 2..)) = counts.remove_entry(&self.name) {
            counts.insert(name, count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(configured: &[&str]) -> Nodes {
        let configured = configured.iter().map(ToString::to_string).collect();
        Nodes::new(configured, None, NodeEncryption::default(), GatewayLimits::default(), Duration::from_secs(5))
    }

    #[test]
    fn the_living_come_first_in_the_order_of_the_name() {
        let nodes = nodes(&["h:7000", "h:7001", "h:7002"]);
        let before = nodes.order(FileName::from_bytes(b"a").ok().as_ref());
        nodes.set_netmap("h:7000", None, Netmap::from_entries("7000=Alive,7001=Alive,7002=Alive").expect("a map"));
        assert_eq!(nodes.order(FileName::from_bytes(b"a").ok().as_ref()), before);
        nodes.mark_suspect(&before[0]);
        assert_eq!(nodes.order(FileName::from_bytes(b"a").ok().as_ref()), [&before[1..], &before[..1]].concat());
        let firsts: std::collections::BTreeSet<_> = (0..100).map(|_| nodes.order(None).remove(0)).collect();
        assert_eq!(firsts.len(), 2, "without a name they take turns");
    }

    #[test]
    fn the_readers_of_a_file_spread_while_it_is_being_downloaded() {
        let (nodes, name) = (nodes(&["h:7000", "h:7001", "h:7002"]), FileName::from_bytes(b"film").expect("a name"));
        let get = RingRequest::Get { offset: 0, length: 9, name: name.clone() };
        let firsts =
            |request: &RingRequest| BTreeSet::from_iter((0..100).map(|_| nodes.order_for(request).remove(0))).len();
        let short = nodes.download_begins(&name, 1000);
        assert_eq!((firsts(&get), short.is_some()), (1, false));
        let [first, second] = [(); 2].map(|()| nodes.download_begins(&name, 1 << 30));
        drop(first);
        assert_eq!([firsts(&get), firsts(&RingRequest::Delete(name.clone()))], [3, 1]);
        drop(second);
        assert_eq!(firsts(&get), 1);
    }

    /// Starts a node whose cluster is `id`, and whose ring has the addresses `ring`. With the id 0 it is down.
    fn fake(id: &Arc<AtomicUsize>, ring: &Arc<Mutex<Vec<String>>>) -> String {
        use std::io::{BufRead, BufReader, Write};
        let (listener, id, ring) =
            (std::net::TcpListener::bind("127.0.0.1:0").expect("a port"), id.clone(), ring.clone());
        let address = listener.local_addr().expect("bound").to_string();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().filter(|_| id.load(Ordering::SeqCst) > 0) {
                for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                    let reply = match line.as_str() {
                        auth if auth.starts_with("AUTH") && id.load(Ordering::SeqCst) == 1 => "ERR AUTH wrong\n".into(),
                        auth if auth.starts_with("AUTH") => "OK\n".into(),
                        "NODE PING" => "PONG\n".into(),
                        "NODE CLUSTER" => format!("OK cluster={:016x}\n", id.load(Ordering::SeqCst)),
                        _ => {
                            ring.lock().expect("a ring").iter().map(|it| format!("{it}=Alive\n")).collect::<String>()
                                + "OK\n"
                        }
                    };
                    let _ = (&stream).write_all(reply.as_bytes());
                }
            }
        });
        address
    }

    #[test]
    fn another_cluster_counts_only_when_it_has_replaced_most_members() {
        let (ids, ring) = ([(); 3].map(|()| Arc::new(AtomicUsize::new(1))), Arc::default());
        let addresses = Vec::from_iter(ids.iter().map(|id| fake(id, &ring)));
        ring.lock().expect("a ring").clone_from(&addresses);
        let limits = GatewayLimits { connect_timeout: Duration::from_secs(60), ..GatewayLimits::default() };
        let nodes = Nodes::new(addresses.clone(), None, NodeEncryption::default(), limits, Duration::from_secs(5));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let use_after = |clusters: [usize; 3]| {
            ids.iter().zip(clusters).for_each(|(id, cluster)| id.store(cluster, Ordering::SeqCst));
            runtime.block_on(nodes.poll_netmap());
            runtime.block_on(nodes.open(&mut nodes.order(None))).ok().and_then(|connection| connection.cluster)
        };
        assert_eq!([[1, 1, 1], [0, 0, 2], [2, 2, 1], [1, 2, 2]].map(use_after), [Some(1), None, Some(1), Some(1)]);
        let own = std::mem::replace(&mut *ring.lock().expect("a ring"), vec!["elsewhere:1".into()]);
        assert_eq!(use_after([0, 2, 2]), None);
        *ring.lock().expect("a ring") = own;
        assert_eq!(use_after([0, 2, 2]), Some(2));
        // Only the first cluster refuses the key.
        let keyed = nodes.with_key(BearerToken::new("a-key-of-sufficient-length").expect("a key"));
        use_after([1, 2, 2]);
        assert!(runtime.block_on(keyed.open(&mut addresses.clone())).is_ok());
    }

    #[test]
    fn ports_are_found_at_their_hosts() {
        let nodes = nodes(&["one:7000", "two:7001"]);
        let map = "7000=Dead,7001=Alive,7002=Alive,three:9=Joining";
        nodes.set_netmap("two:7001", None, Netmap::from_entries(map).expect("a map"));
        let order = nodes.order(FileName::from_bytes(b"a").ok().as_ref());
        assert_eq!(order[..2].iter().collect::<std::collections::BTreeSet<_>>().len(), 2);
        assert!(order[..2].contains(&"two:7001".into()) && order[..2].contains(&"two:7002".into()), "{order:?}");
        assert!(order[2..].contains(&"one:7000".into()) && order[2..].contains(&"three:9".into()), "{order:?}");
        let found = nodes.by_address("[::1]:7001", &Netmap::from_entries("7005=Alive").expect("a map"));
        assert_eq!(Vec::from_iter(found.into_keys()), ["[::1]:7005"]);
    }
}
