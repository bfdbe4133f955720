//! Settings of a delivery component.

use super::Delivery;
use crate::protocol::clock::Clocks;
use std::time::Duration;

/// Settings of one delivery component. [`Config::new`] provides the defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// The delivery guarantee and order.
    pub delivery: Delivery,
    /// Whether the replicated log defines the voters, instead of the configuration.
    pub voters_from_log: bool,
    /// The node's logical clocks, which provide the timestamps of deliveries.
    pub clocks: Clocks,
    /// Bytes that one component may have broadcast but not yet released, before the user's call blocks.
    /// A larger window is faster on links with high latency. The other memory limits are sized relative to it.
    pub window_bytes: u64,
    /// Bytes up to which requests of one channel are joined into one batch.
    pub batch_bytes: usize,
    /// Delay before this node requests a missing batch that other nodes store. Choose several round trips,
    /// because acknowledgements often overtake payloads. Repair after a crash takes at least this long.
    pub pull_after: Duration,
    /// Bytes of payload in one answer to a pull, and in one relay to one peer.
    pub pull_bytes_max: usize,
    /// Maximum bytes stored for one origin. Further batches are dropped and requested again later.
    /// Choose at least `window_bytes` per broadcasting channel.
    pub origin_bytes_max: u64,
    /// Bytes of unstable batches above which a peer that does not acknowledge is reported as stalled.
    pub unstable_bytes_max: u64,
    /// How long a peer may make no progress above `unstable_bytes_max` before it is reported as stalled.
    pub hold_patience: Duration,
    /// How long stability waits for voters that have never connected.
    /// A voter that connects later skips the stable batches and reports a gap. A new incarnation waits equally long
    /// for a silent peer that may keep the batches of another sender.
    pub absent_after: Duration,
    /// Cold start: how long a new incarnation waits for the state of the remaining voters,
    /// once a majority is known to be new.
    pub cold_start_after: Duration,
    /// Maximum bytes delivered to one channel but not yet consumed. Above this limit, the node stops
    /// acknowledging until the backlog falls to half of the limit. Best effort asks the senders to pause instead.
    pub consumed_backlog_bytes_max: u64,
    /// Maximum bytes in flight to one observer. Ten times as many bytes may be queued, and one larger batch.
    /// Above that, the oldest batches are dropped and the observer reports a gap.
    pub feed_window_bytes: u64,
}

impl Config {
    /// The defaults for `delivery`, without clocks.
    pub fn new(delivery: Delivery) -> Self {
        Config {
            delivery,
            voters_from_log: false,
            clocks: Clocks::default(),
            window_bytes: 4 << 20,
            batch_bytes: 64 << 10,
            pull_after: Duration::from_millis(100),
            pull_bytes_max: 256 << 10,
            origin_bytes_max: 16 << 20,
            unstable_bytes_max: 4 << 20,
            hold_patience: Duration::from_secs(5),
            absent_after: Duration::from_secs(15),
            cold_start_after: Duration::from_millis(500),
            consumed_backlog_bytes_max: 4 << 20,
            feed_window_bytes: 1 << 20,
        }
    }

    /// Sets the node's clocks.
    pub fn clocks(mut self, clocks: Clocks) -> Self {
        self.clocks = clocks;
        self
    }

    /// Returns the unstable bytes from which a peer without progress is reported.
    pub(super) fn stalled_bytes(&self) -> u64 {
        // A sender waits as soon as its next message does not fit into the window. With large messages, it may never
        // fill more than half of the window, so a higher limit would never be reached.
        let is_for_one_sender = self.unstable_bytes_max <= self.window_bytes;
        if is_for_one_sender { self.unstable_bytes_max.min(self.window_bytes / 2) } else { self.unstable_bytes_max }
    }

    /// Returns the maximum bytes that the component stores in a cluster with `peers` other nodes.
    pub fn memory_ceiling(&self, peers: usize) -> u64 {
        self.origin_bytes_max * (peers as u64 + 1)
    }
}

/// A planted bug, for the tests that must catch it.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub enum Mutant {
    /// A node neither relays nor pulls missing batches, as in best effort.
    NoRelayNoPull,
    /// Uniform delivers at the first copy.
    DeliverFirstCopy,
    /// Every copy is delivered.
    DropDedupe,
    /// A new incarnation is taken for the old one.
    ForgetIncarnation,
    /// A new incarnation acknowledges at once, and earlier incarnations' acks still count.
    CountAmnesiacAcks,
    /// Batches are delivered in the order of their arrival.
    DeliverOnArrival,
    /// Best effort does not deliver to itself.
    SkipSelf,
    /// Best effort stops sending at the first voter that is disconnected or suspected.
    StopAtFirstError,
    /// A node switches to a new voter set without the state of the old voters.
    MoveAtOnce,
    /// Acknowledgements from nodes with a newer voter set count for the older voter set.
    CountAcrossLists,
    /// Causal order compares the total number of delivered batches, instead of a count for each origin.
    LamportForVectors,
    /// An observer adopts the last batch number that a sync source reports for an origin, although it has received
    /// later batches.
    TrustFeedEnd,
    /// A batch is acknowledged before its causes have arrived, and is delivered if they are lost.
    LostCauseSkipped,
    /// A new batch is offered together with all unstable batches before it.
    OffersAgain,
    /// A node that skips a voter set counts as new, and no rule ends a switch that lacks old voters.
    SkipperIsNew,
    /// A node waits for batches that peers with a later voter set have released.
    AwaitsReleased,
    /// Beyond 16 origins for each voter, a node ignores new ones and goes on.
    DropsOrigins,
    /// A batch's dependency vector leaves out older retired origins, although a voter may still hold their batches
    /// back.
    OldCausesUnnamed,
    /// After eight later incarnations, all batches of a retired origin count as delivered.
    ForgetsEnds,
    /// A node skips what one peer has released, although a silent peer keeps it.
    SkipsInSilence,
    /// A batch's dependency vector leaves out the origins that all running voters have retired, although another voter
    /// may keep them.
    AbsentHoldsNothing,
    /// A paused voter skips what a restarted origin has released without it.
    TrustsRestartedOrigin,
}
