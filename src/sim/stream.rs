//! The state of a node's simulated streams. `world::streams` moves their bytes.

use super::disk::SimFileRead;
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{StreamId, StreamInput};
use std::collections::BTreeMap;

/// Where a stream's other side is.
#[derive(Clone)]
pub(super) enum StreamPeer {
    /// A peer's component's stream.
    Peer { node: usize, run: u32, id: StreamId },
    /// The other end of a connection between a client and a server.
    Connection { node: usize, run: u32, component: Kind, id: StreamId },
    /// A connection that has lost bytes in a partition. Nothing more arrives at the other end.
    Silent,
    /// A file of the component's directory.
    File(SimFileRead),
}

/// One side of an open stream.
pub(super) struct SimStreamEnd {
    pub(super) far: StreamPeer,
    /// Arrival time of the last input scheduled for this side. Keeps the inputs in order.
    pub(super) arrives_at: Time,
}

/// The streams of one incarnation.
#[derive(Default)]
pub(super) struct SimStreams {
    pub(super) ends: BTreeMap<(Kind, StreamId), SimStreamEnd>,
    next_incoming: u64,
}

impl SimStreams {
    /// Returns the id for a stream that another node opens. Such ids have the lowest bit clear.
    pub(super) fn incoming_id(&mut self) -> StreamId {
        self.next_incoming += 2;
        StreamId(self.next_incoming)
    }
}

/// Something that arrives on a stream.
pub(super) struct StreamArrival {
    pub(super) component: Kind,
    pub(super) id: StreamId,
    pub(super) input: StreamInput,
    /// Whether to drop the input if the receiving side is already closed.
    pub(super) needs_end: bool,
}
