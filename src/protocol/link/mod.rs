//! Perfect point-to-point links between two incarnations, over connections that may break.
//!
//! **Idea.** Each lane numbers its blocks from 1 for every pair of incarnations. The sender keeps a block until
//! the receiver has acknowledged it. After a reconnect, the sender repeats all unacknowledged blocks in order
//! (go-back-N); where sessions can lose frames, also after a timeout.
//! The receiver accepts only the next number, and drops duplicate and early blocks.
//!
//! **Guarantee.** The control, data and bulk lanes are perfect links (Cachin, Guerraoui, Rodrigues, *Introduction
//! to Reliable and Secure Distributed Programming*, section 2.4). While both incarnations are correct, they provide:
//!
//! - *Reliable delivery*: every pushed block is delivered once sessions last long enough.
//! - *No duplication* and *no creation* of blocks.
//! - First-in first-out order within a lane, but not between lanes.
//!
//! This holds even if a session loses, repeats or reorders frames. The probe lane is best effort: probes are
//! unnumbered, sent only once, and dropped while there is no session.
//!
//! A **new incarnation** of the peer means that the old one has crashed. Blocks queued for the old incarnation are
//! dropped, and the numbering restarts. Blocks pushed before the first contact go to the first incarnation that
//! connects.
//!
//! ```text
//!   component           link of a to b                     link of b to a        component
//!     push(block) -> queue [acked+1 ..]
//!                    transmit -> frame(seq, ack of the lane) -> receive: next number?
//!                                                               yes -> Deliver ---> block
//!                    receive  <- frame(ack)                  <- transmit: ack owed
//!     credit      <- queue drops all up to ack
//! ```
//!
//! Each lane stores its queue, the amount in flight, the last received number and any pending acknowledgement.
//! The link uses no threads, sockets or clocks, so the transport ([`crate::runtime::transport`]) and the simulator
//! ([`crate::sim`]) drive the same link.
//!
//! **Bound.** [`Link::push`] always returns immediately, because a component must not wait for a peer. The
//! components must bound the queue. For example, a delivery component limits its unstable bytes and receives
//! credit for acknowledged bytes. [`Link::queued_bytes`] returns the queue size.

mod endpoint;
mod frame;
#[cfg(test)]
mod property;

pub use endpoint::{FrameVerdict, Link};
pub use frame::{BLOCK_BYTES_MAX, FrameHeader, FrameKind, Malformed};

use crate::base::id::Incarnation;
use std::time::Duration;

/// A link's settings.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub struct Config {
    /// Maximum bytes in flight on each lane. Below about 1 MiB a fast link waits
    /// for acknowledgements; above 4 MiB only memory grows.
    pub window_bytes: usize,
    /// Time without an acknowledgement after which blocks are sent again. Doubles with each resend, up to 16 times
    /// this value. Must be well above the round-trip time.
    pub resend_after: Duration,
    /// How long an acknowledgement may wait for a block that carries it. Must be far below `resend_after`.
    pub ack_after: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Config { window_bytes: 4 << 20, resend_after: Duration::from_secs(2), ack_after: Duration::from_millis(10) }
    }
}

/// How a new session relates to the link's previous sessions.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum SessionKind {
    /// The peer's first incarnation, which receives the blocks queued so far.
    First,
    /// The same incarnation reconnected. All unacknowledged blocks are sent again.
    Resumed,
    /// A new incarnation connected. The blocks queued for the old incarnation are dropped.
    NodeRestarted {
        /// The incarnation that has ended.
        old: Incarnation,
    },
    /// The incarnation is outdated or was ended, so no session was opened.
    Superseded {
        /// The newest known incarnation.
        by: Incarnation,
    },
}

/// A planted bug, for the tests that must catch it.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum Mutant {
    /// A repeated block is delivered again.
    DedupeDropped,
    /// When the peer restarts, the link keeps the old incarnation's sequence numbers and queue.
    IncarnationForgotten,
    /// A block is delivered before its predecessors.
    EarlyTaken,
    /// The link accepts frames of ended sessions, even those of an earlier incarnation.
    EarlierIncarnationHeard,
}

/// Counters of a link, for monitoring.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Hash)]
pub struct LinkCounters {
    /// Blocks written again.
    pub resent: u64,
    /// Blocks received again.
    pub duplicates: u64,
    /// Blocks received before their predecessors.
    pub early: u64,
    /// Frames of sessions that had already ended.
    pub stale: u64,
    /// Probes dropped: no session, or too many.
    pub probes_dropped: u64,
    /// Acknowledgements for blocks that were never written.
    pub impossible_acks: u64,
}
