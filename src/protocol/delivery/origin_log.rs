//! The stored batches and the acknowledgements of one origin.
//!
//! A node delivers and acknowledges only a *prefix* of an origin's batches. Early batches wait in the
//! hold-back queue. So an acknowledgement is one number, and the delivered set is a watermark.
//!
//! ```text
//!   1 ......... stable ........ delivered ..... offered ......... have   | early
//!   released    on all voters   passed on       guarantee met     a prefix
//! ```

use super::super::chunked_queue::ChunkedQueue;
use super::message::{StoredBatch, StoredRange};
use crate::base::id::Incarnation;
use crate::protocol::ordering::fifo::{Fifo, FifoOutcome};

/// Maximum number of early batches per origin. Batches further ahead are requested again later.
pub(super) const EARLY_MAX: u64 = 4096;

/// A pull that is under way.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct BatchPull {
    pub(super) whom: Incarnation,
    /// How many more repair rounds without progress this node waits for the answer, which may just be slow.
    pub(super) patience: u8,
    /// Set for an empty pull. The answer to it shows whether missing batches were lost, or were only slow on the
    /// origin's link.
    pub(super) marker: Option<PullMarker>,
}

/// What this node knew when it sent an empty pull to the origin.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct PullMarker {
    pub(super) have: u64,
    /// The origin had sent the batches up to this one, so they precede its answer.
    pub(super) known: u64,
}

/// Progress in retiring an ended origin.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct OriginEnd {
    /// Whether this node has reported its last stored batch to all voters.
    pub(super) reported: bool,
    /// Whether the origin was retired before. The other voters must then repeat their reports.
    pub(super) reopened: bool,
}

/// Which batches a node *vouches for*: it acknowledges and reports them, and all other voters must then deliver them.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Vouches {
    /// All stored batches.
    Stored,
    /// Only delivered batches. Reliable delivery can lose a cause with the nodes that had it. Nobody then vouches for the
    /// batches that wait for this cause, so their origin is retired without them.
    Delivered,
}

/// The state of one origin.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct OriginLog {
    pub(super) incarnation: Incarnation,
    arrivals: Fifo<StoredBatch>,
    /// The prefix's unstable part: `released + 1 ..= have`.
    store: ChunkedQueue<StoredBatch>,
    pub(super) released: u64,
    /// The last batch that met the guarantee and was passed to the ordering layer.
    pub(super) offered: u64,
    pub(super) delivered: u64,
    /// The greatest number that this node has acknowledged to all.
    pub(super) last_ack_sent: u64,
    /// The last batch that each voter's current incarnation stores, by voter index.
    pub(super) acked: Vec<u64>,
    /// The last batch that each voter has released and can no longer send, by voter index.
    bases: Vec<u64>,
    /// For each voter: whether it has reported its last stored batch. Used only after the origin has ended.
    pub(super) reported: Vec<bool>,
    /// Stored bytes, including early batches.
    pub(super) bytes: u64,
    pub(super) pull: Option<BatchPull>,
    /// The value of `have` in the last repair round.
    pub(super) seen_have: u64,
    /// Set once the origin is known to have ended.
    pub(super) ended: Option<OriginEnd>,
    /// Whether the origin has changed since the last flush.
    pub(super) dirty: bool,
}

/// Result of [`OriginLog::arrive`].
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Insertion {
    /// The prefix grew.
    Grown,
    /// The batch waits in the hold-back queue.
    Early,
    Duplicate,
    /// The batch is too far ahead or exceeds the memory limit. Repair requests it later.
    Dropped,
}

impl OriginLog {
    pub(super) fn new(incarnation: Incarnation) -> Self {
        OriginLog {
            incarnation,
            arrivals: Fifo::default(),
            store: ChunkedQueue::default(),
            released: 0,
            offered: 0,
            delivered: 0,
            last_ack_sent: 0,
            acked: Vec::new(),
            bases: Vec::new(),
            reported: Vec::new(),
            bytes: 0,
            pull: None,
            seen_have: 0,
            ended: None,
            dirty: false,
        }
    }

    /// Returns the last batch number of the prefix that this node has stored or skipped.
    pub(super) fn have(&self) -> u64 {
        self.arrivals.next_number() - 1
    }

    /// Returns the last batch that this node vouches for.
    pub(super) fn vouched(&self, vouches: Vouches) -> u64 {
        match vouches {
            Vouches::Stored => self.have(),
            Vouches::Delivered => self.delivered,
        }
    }

    /// Returns the last batch that this node or any current voter vouches for.
    pub(super) fn vouched_by_any(&self, vouches: Vouches) -> u64 {
        self.acked.iter().copied().fold(self.vouched(vouches), u64::max)
    }

    pub(super) fn knows(&self, seq: u64) -> bool {
        self.arrivals.knows(seq)
    }

    pub(super) fn early(&self) -> usize {
        self.arrivals.held_back()
    }

    pub(super) fn first_early(&self) -> Option<u64> {
        self.arrivals.first_early()
    }

    /// Stores a batch. Batches that arrive early may use only half of the memory limit.
    /// This leaves room for the next batch in order, for which other origins may be waiting.
    pub(super) fn arrive(&mut self, seq: u64, held: StoredBatch, bytes_max: u64) -> Insertion {
        if self.arrivals.knows(seq) {
            return Insertion::Duplicate;
        }
        let early = seq > self.have() + 1;
        let full = if early { bytes_max / 2 } else { bytes_max };
        let far = early && seq - self.have() > EARLY_MAX;
        if far || (self.bytes > 0 && self.bytes + held.cost() > full) {
            return Insertion::Dropped;
        }
        self.bytes += held.cost();
        match self.arrivals.offer(seq, held) {
            FifoOutcome::Duplicate => Insertion::Duplicate,
            FifoOutcome::Early => Insertion::Early,
            FifoOutcome::Next(held) => {
                self.store.push_back(held);
                while let Some(held) = self.arrivals.next() {
                    self.store.push_back(held);
                }
                Insertion::Grown
            }
        }
    }

    pub(super) fn get(&self, seq: u64) -> Option<&StoredBatch> {
        let at = seq.checked_sub(self.released + 1)?;
        self.store.get(usize::try_from(at).ok()?)
    }

    pub(super) fn get_mut(&mut self, seq: u64) -> Option<&mut StoredBatch> {
        let at = seq.checked_sub(self.released + 1)?;
        self.store.get_mut(usize::try_from(at).ok()?)
    }

    /// Returns the stored batches starting at `from`, with their numbers.
    pub(super) fn held_from(&self, from: u64) -> impl Iterator<Item = (u64, &StoredBatch)> {
        let from = from.max(self.released + 1);
        let skip = usize::try_from(from - self.released - 1).unwrap_or(usize::MAX);
        self.store.iter_from(skip).zip(from..).map(|(held, seq)| (seq, held))
    }

    /// Records that the batches up to `seq` are delivered, or reported as a gap.
    pub(super) fn deliver_through(&mut self, seq: u64) {
        invariant!(
            WATERMARKS_RISE,
            [self.released, self.delivered + 1, seq, self.offered, self.have()].is_sorted(),
            "batch {seq} is delivered from {self:?}"
        );
        self.delivered = seq;
    }

    /// Releases one batch, the oldest, if it is not beyond `stable`.
    pub(super) fn release(&mut self, stable: u64) -> Option<StoredBatch> {
        if self.released >= stable.min(self.delivered) {
            return None;
        }
        let held = self.store.pop_front()?;
        self.released += 1;
        self.bytes -= held.cost();
        Some(held)
    }

    /// Skips all batches up to `base`. Returns whether any missing batch was skipped.
    pub(super) fn skip_to(&mut self, base: u64) -> bool {
        if base <= self.have() {
            return false;
        }
        for held in self.store.take().chain(self.arrivals.skip(base).into_values()) {
            self.bytes -= held.cost();
        }
        (self.released, self.offered, self.delivered) = (base, base, base);
        while let Some(held) = self.arrivals.next() {
            self.store.push_back(held);
        }
        true
    }

    pub(super) fn holding(&self, vouches: Vouches) -> StoredRange {
        let have = self.vouched(vouches);
        StoredRange { origin: self.incarnation, base: self.released, have, over: self.ended.is_some() }
    }

    pub(super) fn acked_by(&self, slot: usize) -> u64 {
        self.acked.get(slot).copied().unwrap_or(0)
    }

    /// Records a voter's acknowledgement. Returns whether the number has increased.
    pub(super) fn ack(&mut self, slot: usize, upto: u64) -> bool {
        if self.acked.len() <= slot {
            self.acked.resize(slot + 1, 0);
        }
        let news = self.acked[slot] < upto;
        self.acked[slot] = upto.max(self.acked[slot]);
        news
    }

    pub(super) fn base_of(&self, slot: usize) -> u64 {
        self.bases.get(slot).copied().unwrap_or(0)
    }

    /// Records the last batch that a voter has released.
    pub(super) fn note_base(&mut self, slot: usize, base: u64) {
        if self.bases.len() <= slot {
            self.bases.resize(slot + 1, 0);
        }
        self.bases[slot] = base.max(self.bases[slot]);
    }

    /// Returns whether the prefix is still empty.
    pub(super) fn untouched(&self) -> bool {
        self.have() == 0
    }

    pub(super) fn report(&mut self, slot: usize) {
        if self.reported.len() <= slot {
            self.reported.resize(slot + 1, false);
        }
        self.reported[slot] = true;
    }

    /// Discards the acknowledgements and the report of a voter's previous incarnation.
    pub(super) fn reset_voter(&mut self, slot: usize) {
        if let Some(acked) = self.acked.get_mut(slot) {
            *acked = 0;
        }
        if let Some(base) = self.bases.get_mut(slot) {
            *base = 0;
        }
        if let Some(reported) = self.reported.get_mut(slot) {
            *reported = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec::BatchBuilder;
    use crate::base::id::{Kind, NodeId};
    use crate::component::Timestamps;

    fn held(bytes: usize) -> StoredBatch {
        let mut builder = BatchBuilder::default();
        builder.push(|out| out.resize(out.len() + bytes, 7));
        let batch = builder.take().expect("one message");
        StoredBatch::new(Kind(1), batch, Timestamps::default())
    }

    fn origin() -> OriginLog {
        OriginLog::new(Incarnation::new(NodeId(1), 1))
    }

    #[test]
    fn holds_a_prefix_and_gives_its_bytes_back() {
        let mut origin = origin();
        assert_eq!(origin.arrive(2, held(10), 1000), Insertion::Early);
        assert_eq!(origin.have(), 0);
        assert_eq!(origin.arrive(1, held(10), 1000), Insertion::Grown);
        assert_eq!(origin.have(), 2);
        assert_eq!(origin.arrive(2, held(10), 1000), Insertion::Duplicate);
        assert!(origin.release(2).is_none(), "not delivered yet");
        origin.delivered = 2;
        assert!(origin.release(2).is_some() && origin.release(2).is_some() && origin.release(2).is_none());
        assert_eq!(origin.bytes, 0);
    }

    #[test]
    fn too_far_and_too_much_are_dropped() {
        let mut origin = origin();
        assert_eq!(origin.arrive(EARLY_MAX + 2, held(1), 1 << 20), Insertion::Dropped);
        assert_eq!(origin.arrive(1, held(900), 1000), Insertion::Grown);
        assert_eq!(origin.arrive(2, held(900), 1000), Insertion::Dropped);
        assert_eq!(origin.have(), 1);
    }

    #[test]
    fn a_base_skips_and_keeps_what_follows() {
        let mut origin = origin();
        origin.arrive(1, held(1), 1000);
        origin.arrive(8, held(1), 1000);
        assert!(origin.skip_to(7));
        assert_eq!((origin.have(), origin.released, origin.delivered), (8, 7, 7));
        assert_eq!(origin.get(8).map(|held| held.count()), Some(1));
        assert!(!origin.skip_to(3));
        origin.delivered = 8;
        origin.release(8);
        assert_eq!(origin.bytes, 0);
    }
}
