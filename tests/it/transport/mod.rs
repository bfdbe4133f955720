//! Shared helpers for link tests over real loopback sockets with system-assigned ports.

mod altered;
mod clients;
mod flood;
mod links;
mod moves;
mod refusals;

use crate::wait;
use bytes::Bytes;
use nodewright::component::{Lane, PeerChange, To};
use nodewright::id::{Incarnation, Kind, NodeId};
use nodewright::runtime::transport::keys::{ClusterSecret, KeyPair};
use nodewright::runtime::transport::{
    BoundLinks, Config, Credentials, LinkEvents, LinkStartError, Links, PeerAddr, ReceivedBlock, Security,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::net::TcpStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(30);
const TALK: Kind = Kind::of("talk");
const DIALECT: Kind = Kind::of("dialect");

/// The events that a node's sink has received.
#[derive(Default, Debug, Clone)]
struct Told {
    received: BTreeMap<(Incarnation, Lane), Vec<Bytes>>,
    credits: BTreeMap<Incarnation, u64>,
    changes: Vec<PeerChange>,
    connections: Vec<PeerChange>,
    superseded: Option<u64>,
    dialects: Vec<Vec<u8>>,
    /// Incarnations from which something arrived before they joined or after they ended.
    out_of_turn: Vec<Incarnation>,
    linked: BTreeSet<Incarnation>,
    /// Receivers of blocks that no test has sent.
    other_components: Vec<Kind>,
}

#[derive(Default)]
struct Recorder {
    told: Mutex<Told>,
    change: Condvar,
}

impl Recorder {
    fn note(&self, note: impl FnOnce(&mut Told)) {
        note(&mut self.told.lock().expect("no panic in a sink"));
        self.change.notify_all();
    }

    /// Waits for a condition and returns the received events. Panics on timeout.
    #[track_caller]
    fn wait(&self, what: &str, until: impl Fn(&Told) -> bool) -> Told {
        self.wait_until(what, until).clone()
    }

    #[track_caller]
    fn wait_until(&self, what: &str, until: impl Fn(&Told) -> bool) -> MutexGuard<'_, Told> {
        let deadline = Instant::now() + PATIENCE;
        let mut told = self.told.lock().expect("no panic in a sink");
        while !until(&told) {
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(!left.is_zero(), "waited for {what}: {:?} {:?}", told.changes, told.superseded);
            told = self.change.wait_timeout(told, left).expect("no panic in a sink").0;
        }
        assert_eq!(told.other_components, []);
        told
    }

    #[track_caller]
    fn wait_joined(&self, incarnation: Incarnation) {
        self.wait(&format!("{incarnation} joined"), |told| told.linked.contains(&incarnation));
    }
}

impl LinkEvents for Recorder {
    fn received(&self, from: Incarnation, blocks: &mut Vec<ReceivedBlock>, credits: &[(Kind, u64)]) {
        self.note(|told| {
            if !told.linked.contains(&from) {
                told.out_of_turn.push(from);
            }
            for inbound in blocks.drain(..) {
                told.other_components.extend(Some(inbound.component).filter(|it| *it != TALK));
                told.received.entry((from, inbound.lane)).or_default().push(inbound.block);
            }
            *told.credits.entry(from).or_default() += credits.iter().map(|(_, bytes)| bytes).sum::<u64>();
        });
    }
    fn peer(&self, change: PeerChange) {
        self.note(|told| {
            match &change {
                PeerChange::Known { incarnation, .. } => told.linked.insert(*incarnation),
                PeerChange::Connected(_) | PeerChange::Disconnected(_) => return told.connections.push(change),
                PeerChange::Ended { incarnation, .. } => told.linked.remove(incarnation),
            };
            told.changes.push(change);
        });
    }
    fn dialect(
        &self,
        component: Kind,
        connection: nodewright::runtime::transport::ClientConnection,
        mut first: Vec<u8>,
    ) {
        let mut connection = connection.socket;
        assert_eq!(component, DIALECT);
        let _ = connection.read_to_end(&mut first);
        self.note(|told| told.dialects.push(first));
    }
    fn superseded(&self, at_least: u64, _why: String) {
        self.note(|told| told.superseded = Some(at_least));
    }
}

struct Node {
    incarnation: Incarnation,
    links: Arc<Links>,
    sink: Arc<Recorder>,
}

fn incarnation(name: &str, incarnation_number: u64) -> Incarnation {
    Incarnation::new(NodeId::from_name(name), incarnation_number)
}

fn secured(secret: &ClusterSecret) -> Security {
    Security::Secured(Arc::new(Credentials::new(secret.clone(), KeyPair::generate().expect("random"))))
}

fn secret() -> ClusterSecret {
    ClusterSecret::generate().expect("random")
}

fn config(name: &str, security: &Security) -> Config {
    let mut config = Config::new(incarnation(name, 1), name, ([127, 0, 0, 1], 0).into());
    config.security = security.clone();
    config.provides = vec![(TALK, "talk".to_string())];
    config.dialects = vec![(b"GET ", DIALECT)];
    config
}

fn start(bound: BoundLinks, incarnation: Incarnation) -> Node {
    let sink = Arc::new(Recorder::default());
    let prepared = Links::prepare(bound, sink.clone()).expect("random");
    let links = prepared.links();
    prepared.start().expect("threads");
    Node { incarnation, links, sink }
}

fn bind(config: Config) -> (BoundLinks, Incarnation) {
    (wait::for_port(|| Links::bind(config.clone())).expect("a free port"), config.me)
}

/// Nodes that list one another.
fn mesh(names: &[&str], adapt: impl Fn(&mut Config)) -> Vec<Node> {
    let secret = secret();
    let mut bound: Vec<(BoundLinks, Incarnation)> = names
        .iter()
        .map(|name| {
            let mut config = config(name, &secured(&secret));
            adapt(&mut config);
            bind(config)
        })
        .collect();
    let addresses: Vec<PeerAddr> = bound.iter().map(|(bound, _)| bound.local_addr().into()).collect();
    for (bound, _) in &mut bound {
        bound.set_peers(addresses.clone()).expect("few enough");
        assert_eq!(bound.voters, names.len());
    }
    bound.into_iter().map(|(bound, incarnation)| start(bound, incarnation)).collect()
}

fn pair() -> (Node, Node) {
    let mut nodes = mesh(&["alpha", "beta"], |_| {}).into_iter();
    (nodes.next().expect("two"), nodes.next().expect("two"))
}

fn say(node: &Node, to: To, lane: Lane, text: impl Into<Bytes>) {
    node.links.push(to, lane, TALK, text.into());
}

#[track_caller]
fn wait_refused(node: &Node, reason: &str) {
    wait::state(reason, || node.links.counters(), |counters| counters.refused.contains_key(reason));
}
