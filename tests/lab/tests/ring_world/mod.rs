//! A ring of nodes in a simulated world, and clients that use its text protocol.

mod bad_disks;
mod compactions;
mod conversion;
mod copies;
mod damage;
mod dead;
mod deletions;
mod downloads;
mod drain;
mod first_push;
mod keys;
mod late_writes;
mod lost_parts;
mod majority;
mod overwritten;
mod races;
mod returns;
mod room;
mod settings;
mod streams;
mod votes;
mod zones;

use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::protocol::replicated_log::{Config as LogConfig, ReadStatus, ReplicaStatus, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap};
use nodewright::service::ring::catalog::{self, Catalog};
use nodewright::service::ring::chunk_store::{ChunkStore, Inventory};
use nodewright::service::ring::member::{Config, RingMember, Talk};
use nodewright::sim::{CallTicket, NodeIndex, World};
use std::time::Duration;

const NAMES: [&str; 6] = ["alpha", "beta", "gamma", "delta", "epsilon", "zeta"];
/// Virtual time in which an awaited answer has to arrive.
const DEADLINE: Duration = Duration::from_secs(300);

/// See [the module](self).
pub(crate) struct RingWorld {
    pub(crate) world: World,
}

fn stack(config: Config) -> ComponentStack {
    stack_with(config, LogConfig::default)
}

fn stack_with(config: Config, log: impl Fn() -> LogConfig + Send + Sync + 'static) -> ComponentStack {
    let log = move || {
        let small = LogConfig { segment_bytes: 1 << 20, snapshot_bytes: 1 << 20, ..log() };
        ReplicatedLog::new(
            small
                .machine(CHANNEL, || Box::new(MapState::default()))
                .machine(catalog::CHANNEL, || Box::new(Catalog::default())),
        )
    };
    ComponentStack {
        factories: vec![
            Factory::new(|| Detector::new(detector::Config::phi(8.0, Duration::from_millis(200)))),
            Factory::new(log),
            Factory::new(ReplicatedMap::default),
            Factory::new(ChunkStore::default),
            Factory::new(move || RingMember::new(config.clone())),
        ],
    }
}

impl RingWorld {
    /// Starts a ring of at most six nodes, and waits until they know each other.
    pub(crate) fn start(nodes: usize, config: &Config) -> Self {
        Self::start_each(&vec![config.clone(); nodes])
    }

    /// The same, with other settings for each node.
    pub(crate) fn start_each(configs: &[Config]) -> Self {
        let mut world = World::new(7);
        NAMES.iter().zip(configs).for_each(|(name, config)| _ = world.add_node(name, stack(config.clone())));
        let mut ring = RingWorld { world };
        ring.until_alive(configs.len());
        ring
    }

    /// Starts nodes as a user's program builds them, with an overview.
    fn built(seed: u64, nodes: usize, settings: &nodewright::ring::Ring) -> Self {
        let mut ring = RingWorld { world: World::new(seed) };
        for name in &NAMES[..nodes] {
            let stack = nodewright::Node::new(*name, 0, 5).has_ring(settings.clone()).has_overview().stack();
            ring.world.add_node(name, stack.expect("a valid node"));
        }
        ring.until_alive(nodes);
        ring
    }

    fn wait(&mut self, seconds: u64) {
        self.world.run_for(Duration::from_secs(seconds));
    }

    /// Adds a node to the running ring.
    pub(crate) fn join(&mut self, config: &Config) {
        self.world.add_joiner(NAMES[self.world.len()], stack(config.clone()));
    }

    pub(crate) fn log(&mut self, node: usize) -> ReplicaStatus {
        self.world.call(NodeIndex(node), ReadStatus, DEADLINE).expect("an answer")
    }

    /// How many parts a node stores, in whatever folder.
    pub(crate) fn parts(&mut self, node: usize) -> usize {
        self.world
            .call(NodeIndex(node), Inventory { after: None, limit: usize::MAX }, DEADLINE)
            .expect("an answer")
            .len()
    }

    /// Waits until the first node reports `nodes` nodes as alive.
    #[track_caller]
    pub(crate) fn until_alive(&mut self, nodes: usize) {
        self.until(0, "NETMAP GET\n", |netmap| netmap.matches("=Alive").count() == nodes);
    }

    /// Sends `request` to a node and returns the whole answer.
    #[track_caller]
    pub(crate) fn bytes(&mut self, node: usize, request: Vec<u8>) -> Bytes {
        self.world.call(NodeIndex(node), Talk(request.into()), DEADLINE).expect("a complete answer")
    }

    /// Sends `request` to a node, and does not wait for the answer.
    pub(crate) fn begin(&mut self, node: usize, request: Vec<u8>) -> CallTicket<Talk> {
        self.world.call_later(NodeIndex(node), Talk(request.into()), DEADLINE)
    }

    /// Waits for the answer to a request.
    #[track_caller]
    pub(crate) fn end(&mut self, pending: &CallTicket<Talk>) -> String {
        loop {
            if let Some(answer) = self.world.outcome(pending) {
                return String::from_utf8_lossy(&answer.expect("a complete answer")).into_owned();
            }
            self.world.run_for(Duration::from_millis(10));
        }
    }

    #[track_caller]
    pub(crate) fn text(&mut self, node: usize, request: &str) -> String {
        String::from_utf8_lossy(&self.bytes(node, request.as_bytes().to_vec())).into_owned()
    }

    /// Pushes a file once, and returns the receipt or the error.
    #[track_caller]
    pub(crate) fn push(&mut self, node: usize, name: &str, content: &[u8]) -> String {
        let request = [format!("FILE PUSH {} {name}\n", content.len()).as_bytes(), content].concat();
        let answer = self.bytes(node, request);
        let answer = String::from_utf8_lossy(&answer);
        let line = answer.lines().find(|line| line.starts_with("STORED ") || line.starts_with("ERR "));
        line.unwrap_or_default().to_owned()
    }

    /// Pushes a file until a node accepts it, and returns its version.
    #[track_caller]
    pub(crate) fn store(&mut self, node: usize, name: &str, content: &[u8]) -> u64 {
        let until = self.world.now() + DEADLINE;
        loop {
            let line = self.push(node, name, content);
            if line.starts_with("STORED ") {
                let version = line.split(' ').find_map(|word| word.strip_prefix('v')?.parse().ok());
                return version.expect("the receipt names the version");
            }
            assert!(line.starts_with("ERR UNAVAILABLE") && self.world.now() < until, "{name}: {line}");
            self.world.run_for(Duration::from_millis(200));
        }
    }

    /// Repeats `request` until the answer is as wanted, and returns that answer.
    #[track_caller]
    pub(crate) fn until(&mut self, node: usize, request: &str, wanted: impl Fn(&str) -> bool) -> String {
        let until = self.world.now() + DEADLINE;
        loop {
            let answer = self.text(node, request);
            if wanted(&answer) {
                return answer;
            }
            assert!(self.world.now() < until, "{request:?}: {answer}");
            self.world.run_for(Duration::from_millis(200));
        }
    }

    /// Returns how many chunks all running nodes have, also incomplete ones.
    pub(crate) fn chunks(&mut self) -> usize {
        let running = Vec::from_iter(self.world.all().filter(|node| self.world.is_up(*node)));
        let staged = |world: &mut World, node| world.inspect_row(node, "ring_holder", "staged")?.parse::<usize>().ok();
        running.into_iter().map(|node| self.parts(node.0) + staged(&mut self.world, node).expect("a number")).sum()
    }

    pub(crate) fn leader(&mut self) -> usize {
        (0..self.world.len()).find(|node| self.log(*node).leads).expect("one leads")
    }

    pub(crate) fn crash(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.world.crash(NodeIndex(*node)));
    }

    pub(crate) fn restart(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.world.restart(NodeIndex(*node), true));
    }
}
