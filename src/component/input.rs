//! The inputs that a component can receive.

use super::NetComponent;
use super::effect::{StreamId, Token};
use super::members::PeerChange;
use crate::base::codec::Batch;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use bytes::Bytes;
use std::io;
use std::sync::Arc;

/// Information that a component receives when an incarnation of its node starts.
#[derive(Clone, Debug)]
pub struct StartInfo {
    /// This node's current incarnation.
    pub me: Incarnation,
    /// The node's name.
    pub name: Arc<str>,
    /// Number of configured voters, including this node if it is a voter. With a replicated log, this is only the size
    /// of the initial voter set.
    pub voters: usize,
    /// Whether this node is a configured voter. False for observers and joining nodes.
    pub voter: bool,
}

impl StartInfo {
    /// Returns the size of a majority of the configured voters.
    pub fn majority(&self) -> usize {
        self.voters / 2 + 1
    }
}

/// The receivers of a frame.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum To {
    /// All other voters. Messages for a voter that has never connected are queued for its first incarnation.
    All,
    /// One incarnation. The message is dropped if that incarnation has ended or was never connected.
    Incarnation(Incarnation),
}

/// A channel within a link. Messages keep their order within a lane, but not between lanes.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Lane {
    /// Heartbeats. This lane is unordered and unreliable: messages are sent once, and dropped while the link is down.
    Probe = 0,
    /// Acknowledgements, votes, small requests.
    Control = 1,
    /// Broadcast payloads.
    Data = 2,
    /// Bulk transfers.
    Bulk = 3,
}

impl Lane {
    /// All lanes, the most urgent first.
    pub const ALL: [Lane; 4] = [Lane::Probe, Lane::Control, Lane::Data, Lane::Bulk];

    /// The lane with this number.
    pub fn from_u8(n: u8) -> Option<Lane> {
        Lane::ALL.get(n as usize).copied()
    }
}

/// The receivers of a broadcast request.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash, PartialOrd, Ord)]
pub enum Target {
    /// All members, this node included.
    All,
    /// One node only (best effort).
    Node(NodeId),
}

/// Logical timestamps of a delivered batch, if the node has clocks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash)]
pub struct Timestamps {
    /// Lamport time of the batch's first message; message i has this plus i. In total order, this is the log index
    /// of the whole batch instead: see [`Delivered::log_index`].
    pub lamport: Option<u64>,
    /// Vector time of the batch's last message.
    pub vector: Option<Arc<[(Incarnation, u64)]>>,
}

/// A batch that a delivery component passes to the component, or the user, on whose channel it was broadcast.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeliveredBatch {
    /// The first message's id; the others differ in `index`.
    pub id: MessageId,
    /// The delivery component that carried the batch. It gets an `Input::Consumed` once the batch is handled.
    pub via: Kind,
    /// Logical times of the broadcast.
    pub stamp: Timestamps,
    /// The messages.
    pub batch: Batch,
}

/// One delivered message.
#[derive(Debug)]
pub struct Delivered<'a> {
    /// Identifies the message in the whole cluster.
    pub id: MessageId,
    /// The delivery component that carried the message.
    pub via: Kind,
    /// Timestamps of the message's batch.
    pub stamp: &'a Timestamps,
    /// The message's bytes as they were broadcast.
    pub body: &'a [u8],
    /// The batch that contains the message. Use it to keep the bytes without copying.
    pub batch: &'a Batch,
}

impl Delivered<'_> {
    /// Returns the index of the message's entry in the replicated log, or `None` unless it was broadcast in total order.
    ///
    /// The index is equal on all nodes and after a restart. The messages of one batch share an entry, so the pair of
    /// this index and `id.index` rises with each message. Other entries of the log lie between the indexes.
    pub fn log_index(&self) -> Option<u64> {
        self.stamp.lamport.filter(|_| self.via == LOG)
    }
}

impl DeliveredBatch {
    /// Returns the Lamport time of the first message. A batch in total order has a log index instead.
    pub(crate) fn lamport(&self) -> Option<u64> {
        self.stamp.lamport.filter(|_| self.via != LOG)
    }
}

/// The component that delivers in total order.
const LOG: Kind = Kind::of("replicated_log");

/// Progress of a component's requests to one delivery and target. All counts are cumulative within an incarnation,
/// so reports can safely be lost or merged.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub struct Progress {
    /// The delivery component.
    pub via: Kind,
    /// The target whose requests are counted.
    pub target: Target,
    /// Messages for which the guarantee is met.
    pub delivered: u64,
    /// Messages that all live nodes have.
    pub stable: u64,
    /// Bytes of batches whose stored copy was released, which frees space in the window.
    pub released_bytes: u64,
    /// Messages that were refused or whose target has ended. They also count in `delivered` and `stable`, to keep
    /// these counts cumulative.
    pub failed: Option<FailedRange>,
}

/// Identifies one requested broadcast.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub struct RequestNumber {
    /// The component that requested it.
    pub channel: Kind,
    /// The target.
    pub target: Target,
    /// The number among the requests of this component for this target, from 1, as [`Progress`] counts them.
    pub number: u64,
}

/// The state of a broadcast in progress, as reported by its delivery component.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestState {
    /// The message's id, if already assigned.
    pub id: Option<MessageId>,
    /// A human-readable reason for the delay.
    pub waits_for: String,
}

/// The most recent range of failed requests.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub struct FailedRange {
    /// First failed request, counted from 1.
    pub first: u64,
    /// Last failed request.
    pub last: u64,
    /// The reason for the failure.
    pub why: FailureReason,
}

/// Why a request failed.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum FailureReason {
    /// The target incarnation ended, or this node was removed from the voters. Other nodes may have received the
    /// message.
    Ended,
    /// Only voters can broadcast. This node is an observer, or is missing from the log's voter set.
    NotAVoter,
    /// This delivery does not support the target.
    Target,
}

/// A sample of this machine's load, provided by the driver.
#[derive(Copy, Clone, PartialEq, Debug)]
pub struct LoadSample {
    /// Processor use, 0 to 100.
    pub cpu_percent: f64,
    /// Memory use, 0 to 100.
    pub memory_percent: f64,
}

/// The result of a successful disk operation.
#[derive(Debug)]
pub enum DiskDone {
    /// The operation completed. After a sync or an atomic replace, the data is durable.
    Ok,
    /// The bytes read (shorter than asked at the end of the file).
    Read(Bytes),
    /// Names and sizes of a directory's files.
    List(Vec<(String, u64)>),
}

/// An event on a stream. The sender may write only as many bytes as the receiver has granted.
#[derive(Debug)]
pub enum StreamInput {
    /// The stream is open. For an incoming stream, the fields give the opener and the name.
    Opened {
        /// The peer, or `None` for a client's connection or a file.
        peer: Option<Incarnation>,
        /// Name given by the opener (client protocol, file or transfer).
        name: String,
    },
    /// The next bytes.
    Chunk(Bytes),
    /// This many more bytes may be written.
    Writable(u64),
    /// The other side wrote its last byte; all bytes arrived.
    Finished,
    /// The stream was aborted. Bytes that the other side has not acknowledged may be lost.
    Reset(String),
}

/// One input, typed for the component `C`.
#[non_exhaustive]
pub enum Input<'a, C: NetComponent> {
    /// The incarnation has started. Always the first input.
    Started(&'a StartInfo),
    /// A message from the same component on another node.
    Message {
        /// The sender.
        from: Incarnation,
        /// The message that the peer passed to [`Context::send`](super::Context::send).
        head: C::Message,
        /// The raw bytes after the header.
        body: Bytes,
    },
    /// A request from a component above, to broadcast a batch (deliveries only).
    Request {
        /// The requesting component: the channel of the broadcast.
        from: Kind,
        /// The receivers.
        target: Target,
        /// The messages.
        batch: Batch,
    },
    /// A message was delivered on this component's channel.
    Delivered(Delivered<'a>),
    /// The progress of this component's broadcasts.
    Progress(Progress),
    /// An event to which the component's manifest subscribes.
    Event(&'a AnyEvent),
    /// A timer has fired, a call has its outcome, or a job is done.
    Signal(C::Signal),
    /// A disk operation is done.
    Disk {
        /// The operation's token.
        token: Token,
        /// Its result.
        result: io::Result<DiskDone>,
    },
    /// An event on a stream.
    Stream {
        /// The affected stream.
        id: StreamId,
        /// The stream event.
        input: StreamInput,
    },
    /// An incarnation of a peer has become known, has connected or disconnected, or has ended.
    Peer(&'a PeerChange),
    /// A peer's link acknowledged bytes that this component sent. Needs `wants_credit` in the manifest.
    Credit {
        /// The peer that acknowledged.
        incarnation: Incarnation,
        /// Bytes, counted as they were sent.
        bytes: u64,
    },
    /// A component above has handled delivered batches of this many bytes.
    Consumed {
        /// The component that has handled the batches. Its kind names the channel of their broadcasts.
        channel: Kind,
        /// Number of bytes handled. It is 0 if that component only shows that it is still working.
        bytes: u64,
    },
    /// A sample of the machine's load.
    Load(LoadSample),
    /// The node stops; the last input.
    Stop,
}
