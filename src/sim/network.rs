//! The state of the simulated network: for each ordered pair of nodes, its session, its partitions and its bandwidth.

use super::node::NodeIndex;
use crate::base::time::Time;
use crate::protocol::link;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

/// The bandwidth of one direction between two nodes. Frames are sent one after the other and have priority. Streams get
/// the bandwidth that the frames leave.
#[derive(Clone, Default)]
pub(super) struct Bandwidth {
    /// Bytes per second; `None` is unlimited.
    rate: Option<NonZeroU64>,
    frames_end: Time,
    streams_end: Time,
    bytes: u64,
}

impl Bandwidth {
    /// Zero removes the limit.
    pub(super) fn limit(&mut self, bytes_per_second: u64) {
        self.rate = NonZeroU64::new(bytes_per_second);
    }

    /// Returns the number of bytes sent so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_limited(&self) -> bool {
        self.rate.is_some()
    }

    /// Returns when the last frame will have left.
    pub(super) fn frames_end(&self) -> Time {
        self.frames_end
    }

    /// Sends a frame, and returns when its last byte leaves.
    pub(super) fn send_frame(&mut self, bytes: usize, now: Time) -> Time {
        let Some(time) = self.count(bytes) else { return now };
        self.frames_end = self.frames_end.max(now) + time;
        self.streams_end = self.streams_end.max(now) + time;
        self.frames_end
    }

    /// Sends bytes of a stream, and returns when the last of them leaves.
    pub(super) fn send_chunk(&mut self, bytes: usize, now: Time) -> Time {
        let Some(time) = self.count(bytes) else { return now };
        self.streams_end = self.streams_end.max(now) + time;
        self.streams_end
    }

    fn count(&mut self, bytes: usize) -> Option<Duration> {
        self.bytes += bytes as u64;
        self.rate.map(|rate| Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate))
    }
}

/// The sessions and blocked paths between all nodes.
pub(super) struct SimNetwork {
    paths: Vec<NetworkPath>,
    nodes: usize,
    /// The epoch of the newest session.
    pub(super) epoch: u64,
    /// The blocked paths of each partition that will end automatically.
    pub(super) partitions: BTreeMap<u32, Vec<(NodeIndex, NodeIndex)>>,
    next_partition: u32,
    pub(super) link_config: link::Config,
    #[cfg(feature = "lab")]
    pub(super) planted: DriverMutants,
}

impl SimNetwork {
    pub(super) fn new() -> Self {
        let link_config = link::Config { resend_after: Duration::from_millis(200), ..link::Config::default() };
        SimNetwork {
            paths: Vec::new(),
            nodes: 0,
            epoch: 0,
            partitions: BTreeMap::new(),
            next_partition: 0,
            link_config,
            #[cfg(feature = "lab")]
            planted: DriverMutants::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.nodes
    }

    pub(super) fn grow(&mut self, nodes: usize) {
        let mut paths = vec![NetworkPath::default(); nodes * nodes];
        for (at, path) in self.paths.drain(..).enumerate() {
            paths[at / self.nodes * nodes + at % self.nodes] = path;
        }
        self.paths = paths;
        self.nodes = nodes;
    }

    pub(super) fn path(&mut self, from: usize, to: usize) -> &mut NetworkPath {
        &mut self.paths[from * self.nodes + to]
    }

    pub(super) fn pair(&mut self, a: usize, b: usize) -> &mut NetworkPath {
        self.path(a.min(b), a.max(b))
    }

    pub(super) fn bandwidth(&self, from: usize, to: usize) -> &Bandwidth {
        &self.paths[from * self.nodes + to].bandwidth
    }

    pub(super) fn bandwidth_mut(&mut self, from: usize, to: usize) -> &mut Bandwidth {
        &mut self.path(from, to).bandwidth
    }

    /// Returns whether the link between two nodes has limited bandwidth, and no lost or reordered frame to recover from
    /// (see `has_lost`). Such a link behaves like TCP: a late frame is only slow, and must not be retransmitted.
    pub(super) fn is_only_slow(&mut self, a: usize, b: usize) -> bool {
        (self.bandwidth(a, b).is_limited() || self.bandwidth(b, a).is_limited()) && !self.pair(a, b).has_lost
    }

    pub(super) fn block(&mut self, from: usize, to: usize) {
        self.path(from, to).blocked += 1;
    }

    pub(super) fn unblock(&mut self, from: usize, to: usize) {
        let path = self.path(from, to);
        path.blocked = path.blocked.saturating_sub(1);
    }

    pub(super) fn unblock_all(&mut self) {
        self.paths.iter_mut().for_each(|path| path.blocked = 0);
    }

    /// Registers the paths of a partition and returns its number.
    pub(super) fn partitioned(&mut self, paths: Vec<(NodeIndex, NodeIndex)>) -> u32 {
        self.next_partition += 1;
        self.partitions.insert(self.next_partition, paths);
        self.next_partition
    }

    pub(super) fn take_session(&mut self, a: usize, b: usize) -> Option<u64> {
        self.pair(a, b).session.take()
    }

    pub(super) fn forget_connecting(&mut self, a: usize, b: usize) {
        self.pair(a, b).connecting = false;
    }

    pub(super) fn passes(&mut self, from: usize, to: usize) -> bool {
        self.path(from, to).blocked == 0
    }

    pub(super) fn session(&mut self, a: usize, b: usize) -> Option<u64> {
        self.pair(a, b).session
    }

    /// The pairs that have a session.
    pub(super) fn sessions(&self) -> Vec<(usize, usize)> {
        let linked = self.paths.iter().enumerate().filter(|(_, path)| path.session.is_some());
        linked.map(|(at, _)| (at / self.nodes, at % self.nodes)).collect()
    }
}

/// One ordered pair of nodes.
#[derive(Clone, Default)]
pub(super) struct NetworkPath {
    /// Number of partitions that block this path.
    blocked: u32,
    /// Arrival time of the last frame that was not reordered.
    pub(super) arrives_at: Time,
    /// The session's epoch. Stored only in the path from the lower to the higher node index.
    pub(super) session: Option<u64>,
    pub(super) connecting: bool,
    bandwidth: Bandwidth,
    /// Whether a frame was lost or overtaken since both sides last had all their acknowledgements. Stored like `session`.
    pub(super) has_lost: bool,
}

/// Bugs of the driver, for the tests that must catch them.
#[cfg(feature = "lab")]
#[derive(Default)]
pub(super) struct DriverMutants {
    /// The bug that is planted in every link.
    pub(super) link: Option<link::Mutant>,
    /// A link's acknowledgements count as signs of life.
    pub(super) acks_heard: bool,
}
