//! The effects that a component can cause.
//!
//! Effects are performed in the order of their creation, and the node may crash after any effect. So a component
//! must sync data to disk before it acknowledges that data.

use super::call::AnyCall;
use super::input::{DeliveredBatch, Lane, Progress, Target, To};
use super::timers::TimerId;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use bytes::Bytes;
use std::any::Any;

/// A value whose type the receiving component knows.
pub type Erased = Box<dyn Any + Send>;

/// Identifies a pending call, job or disk operation of one component.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token(pub u64);

/// The receiver of a call's answer: a component of this node, or the user
/// ([`ReplyTo::USER`]).
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplyTo {
    /// The calling component.
    pub component: Kind,
    /// Identifies the call within the calling component.
    pub token: Token,
}

impl ReplyTo {
    /// The component kind used for calls from the node's handle.
    pub const USER: Kind = Kind(0);
}

/// Identifies a stream of one component.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u64);

impl StreamId {
    /// Returns whether a peer or a client has opened the stream.
    pub fn is_incoming(self) -> bool {
        self.0.is_multiple_of(2)
    }
}

/// A job with its types erased: runs on the worker pool, or inline in the
/// simulator.
pub type ErasedJob = Box<dyn FnOnce() -> Erased + Send>;

/// A disk operation inside the component's own directory.
///
/// Names are relative paths with `/` as the separator, at most 254 bytes per segment and 1024 bytes in total.
/// A segment must not be empty, be `.` or `..`, or end with `~`, which is reserved for the driver. Invalid names fail
/// with `InvalidInput`. Writing a file creates its missing parent directories durably.
///
/// A component may rely only on the documented guarantees, both on a real disk and in the simulator
/// ([`crate::sim::DiskFaults`]):
///
/// - After a crash, each unsynced write may independently be complete, partial, missing, or replaced by zeros.
/// - After a failed sync, the same applies to all writes that the sync covered, *even if a later sync succeeds*.
///   Write the data again to another file (Rebello et al., *Can Applications Recover from fsync Failures?*, ATC 2020).
/// - After a failed write, the file may contain any part of the data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskOp {
    /// Appends to a file, and creates the file if necessary. Not durable.
    Append {
        /// Path of the file, relative to the component's directory.
        name: String,
        /// The data to append.
        bytes: Bytes,
    },
    /// Writes at an offset. A shorter file is first extended with zeros.
    /// Not durable.
    WriteAt {
        /// Path of the file, relative to the component's directory.
        name: String,
        /// Position in the file, in bytes.
        offset: u64,
        /// The data to write.
        bytes: Bytes,
    },
    /// Makes all earlier writes to the file durable (fdatasync). The name of a new file becomes durable only after
    /// [`DiskOp::SyncDir`].
    Sync {
        /// Path of the file, relative to the component's directory.
        name: String,
    },
    /// Sets the file's length. A growing file is extended with zeros. Not durable.
    ///
    /// Disk space for the zeros is reserved if the file system supports preallocation. A file named `ballast` is
    /// special: it serves to reserve space, so it occupies its whole length on any file system, and its content is
    /// unspecified.
    Allocate {
        /// Path of the file, relative to the component's directory.
        name: String,
        /// The new length in bytes.
        bytes: u64,
    },
    /// Replaces the file's content atomically and durably, and syncs its directory. After an error, the file has
    /// either the old or the new content, and a crash may still restore the old content.
    Replace {
        /// Path of the file, relative to the component's directory.
        name: String,
        /// The new content.
        bytes: Bytes,
    },
    /// Atomically renames a file within the component's directory, replacing any file with the new name. The rename
    /// is durable once the directories of both names are synced.
    Rename {
        /// Old name.
        from: String,
        /// New name.
        to: String,
    },
    /// Makes creations, renames and removals in a directory durable.
    SyncDir {
        /// Directory; empty for the component's own.
        name: String,
    },
    /// Reads `bytes` bytes from `offset`, but at most [`DiskOp::READ_BYTES_MAX`]. Apart from this limit, a short read
    /// happens only at the end of the file.
    Read {
        /// Path of the file, relative to the component's directory.
        name: String,
        /// Position in the file, in bytes.
        offset: u64,
        /// Maximum number of bytes to read.
        bytes: u64,
    },
    /// Lists the files of a directory by name, skipping subdirectories. A missing directory gives an empty list.
    List {
        /// Directory; empty for the component's own.
        name: String,
    },
    /// Removes a file. Succeeds also if the file does not exist.
    Remove {
        /// Path of the file, relative to the component's directory.
        name: String,
    },
}

/// An operation of a component on a stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StreamOp {
    /// Opens a stream to the same component of a peer.
    OpenPeer {
        /// The peer to open the stream to.
        incarnation: Incarnation,
        /// The stream's name, which the peer receives.
        name: String,
    },
    /// Connects to a server as a client, without encryption. The stream begins with `Opened`, or ends with `Reset`.
    /// Before `Opened`, the only allowed operation is `Reset`. A connection can become silent, so set a timer.
    Connect {
        /// `host:port`. In the simulator: the name of a node.
        address: String,
        /// The first bytes that the component will write. The simulator connects to the component that has these
        /// bytes in [`Manifest::client_protocols`](super::Manifest::client_protocols).
        protocol: &'static [u8],
    },
    /// Opens a file of the component's directory for reading from `offset`.
    OpenFile {
        /// Path of the file, relative to the component's directory.
        name: String,
        /// Position of the first byte to read.
        offset: u64,
    },
    /// Writes bytes, at most as many as `StreamInput::Writable` has allowed.
    Write(Bytes),
    /// Grants the other side this many more bytes.
    Grant(u64),
    /// No more bytes follow.
    Finish,
    /// Aborts the stream and sends the reason to the other side.
    Reset(String),
}

/// Receives a component's effects. The runtime passes them to threads; the simulator and tests collect them in a list.
pub trait Outbox {
    /// Sends a message to the same component on other nodes. `write` encodes the message directly into the lane's
    /// block, once for all receivers.
    /// Never blocks. Returns the bytes counted by [`super::Input::Credit`]. Discards the message if they exceed
    /// the largest block of a link.
    fn send(&mut self, to: To, lane: Lane, write: &mut dyn FnMut(&mut Vec<u8>)) -> u64;
    /// Delivers a batch to the component with kind `channel`.
    fn deliver(&mut self, channel: Kind, batch: DeliveredBatch);
    /// Reports to the delivery component `via` that `bytes` delivered bytes on `channel` were handled.
    fn consumed(&mut self, via: Kind, channel: Kind, bytes: u64);
    /// Requests that the delivery component `via` broadcasts the message encoded by `write`.
    fn request(&mut self, via: Kind, target: Target, write: &mut dyn FnMut(&mut Vec<u8>));
    /// Reports to the component `to` the progress of its requests.
    fn progress(&mut self, to: Kind, progress: Progress);
    /// Calls a component of this node. If there is no answer, the driver answers with
    /// [`CallError::TimedOut`](crate::base::error::CallError) [`SLACK`](super::SLACK) after
    /// `deadline`, which is in the node's time.
    fn call(&mut self, token: Token, call: AnyCall, deadline: Time);
    /// Answers a call.
    fn reply(&mut self, to: ReplyTo, value: Erased);
    /// Publishes an event on this node.
    fn publish(&mut self, event: AnyEvent);
    /// Sets (or with `None` cancels) a timer.
    fn timer(&mut self, timer: TimerId, at: Option<Time>);
    /// Starts a job.
    fn job(&mut self, token: Token, job: ErasedJob);
    /// Starts a disk operation. One component's operations are performed in
    /// order.
    fn disk(&mut self, token: Token, op: DiskOp);
    /// Performs an operation on a stream. Streams that the component opens have odd ids; incoming streams have
    /// even ids.
    fn stream(&mut self, id: StreamId, op: StreamOp);
    /// Excludes a peer's incarnation on this node: closes its session, rejects it from now on, and notifies all
    /// components.
    fn exclude(&mut self, incarnation: Incarnation);
    /// Returns when data from this incarnation was last received. Link acknowledgements do not count.
    fn last_heard(&self, incarnation: Incarnation) -> Option<Time>;
    /// Performs the pending effects at once, so that they do not wait for long work that the component is about to
    /// begin. Drivers in which work takes no time ignore the call.
    #[cfg_attr(not(feature = "replicated_log"), allow(dead_code, reason = "only the log works for long"))]
    fn perform_effects(&mut self) {}
    /// Returns the wall clock in milliseconds since 1970. Virtual time begins in 1970.
    #[cfg_attr(not(feature = "replicated_log"), allow(dead_code, reason = "only the log needs it"))]
    fn wall_ms(&self, now: Time) -> u64 {
        now.0 / 1_000_000
    }
    /// Sets the claim about this node's cluster that its handshakes carry. Drivers without handshakes ignore the call.
    #[cfg_attr(not(feature = "replicated_log"), allow(dead_code, reason = "only the log needs it"))]
    fn announce(&mut self, _: &super::ClusterClaim) {}
    /// Tells the driver about a claim that `peer` has made after its handshake. Drivers without handshakes ignore the
    /// call.
    #[cfg_attr(not(feature = "replicated_log"), allow(dead_code, reason = "only the log needs it"))]
    fn note_claim(&mut self, _peer: Incarnation, _: &super::ClusterClaim) {}
    /// Restarts the node with an incarnation number above that of `earlier`. This is needed if the number comes from a
    /// clock that has gone back since that earlier run. Drivers that take no numbers from a clock ignore the call.
    #[cfg_attr(not(feature = "replicated_log"), allow(dead_code, reason = "only the log needs it"))]
    fn restart_above(&mut self, _earlier: Incarnation) {}
    /// Shows the message that is sent next, for transcripts of the simulator. Other drivers ignore it.
    fn show_sent(&mut self, text: &dyn Fn() -> Option<String>) {
        let _ = text;
    }
    /// Shows a message that the component receives now. Other drivers ignore it.
    fn show_received(&mut self, from: Incarnation, text: &dyn Fn() -> Option<String>) {
        let _ = (from, text);
    }
}

/// An effect as a value.
#[cfg(feature = "lab")]
pub enum ComponentEffect {
    /// See [`Outbox::send`]. `message` is one encoded message, without the length prefix that it has in a block.
    Send {
        /// The receivers.
        to: To,
        /// The lane that carries the message.
        lane: Lane,
        /// The encoded message.
        message: Bytes,
    },
    /// See [`Outbox::deliver`].
    Deliver(Kind, DeliveredBatch),
    /// See [`Outbox::consumed`].
    Consumed {
        /// The delivery component.
        via: Kind,
        /// The channel.
        channel: Kind,
        /// Number of bytes handled.
        bytes: u64,
    },
    /// See [`Outbox::request`].
    Request {
        /// The delivery component.
        via: Kind,
        /// The receivers.
        target: Target,
        /// The encoded message.
        message: Bytes,
    },
    /// See [`Outbox::progress`].
    Progress(Kind, Progress),
    /// See [`Outbox::call`].
    Call {
        /// The caller's token.
        token: Token,
        /// The type-erased call.
        call: AnyCall,
        /// The caller's deadline, in the node's time.
        deadline: Time,
    },
    /// See [`Outbox::reply`].
    Reply(ReplyTo, Erased),
    /// See [`Outbox::publish`].
    Publish(AnyEvent),
    /// See [`Outbox::timer`].
    Timer(TimerId, Option<Time>),
    /// See [`Outbox::job`].
    Job(Token, ErasedJob),
    /// See [`Outbox::disk`].
    Disk(Token, DiskOp),
    /// See [`Outbox::stream`].
    Stream(StreamId, StreamOp),
    /// See [`Outbox::exclude`].
    Exclude(Incarnation),
}

/// An outbox that collects effects in a list. The owner can truncate the list to simulate a crash.
#[cfg(feature = "lab")]
#[derive(Default)]
pub struct Effects {
    /// The effects so far, in order.
    pub list: Vec<ComponentEffect>,
    /// The times that [`Outbox::last_heard`] returns.
    pub heard: std::collections::BTreeMap<Incarnation, Time>,
}

/// Runs `write` and returns its output as shared bytes.
#[cfg(feature = "lab")]
fn encoded(write: &mut dyn FnMut(&mut Vec<u8>)) -> Bytes {
    let mut message = Vec::new();
    write(&mut message);
    Bytes::from(message)
}

#[cfg(feature = "lab")]
impl Outbox for Effects {
    fn send(&mut self, to: To, lane: Lane, write: &mut dyn FnMut(&mut Vec<u8>)) -> u64 {
        let message = encoded(write);
        let bytes = message.len() as u64;
        self.list.push(ComponentEffect::Send { to, lane, message });
        bytes
    }
    fn deliver(&mut self, channel: Kind, batch: DeliveredBatch) {
        self.list.push(ComponentEffect::Deliver(channel, batch));
    }
    fn consumed(&mut self, via: Kind, channel: Kind, bytes: u64) {
        self.list.push(ComponentEffect::Consumed { via, channel, bytes });
    }
    fn request(&mut self, via: Kind, target: Target, write: &mut dyn FnMut(&mut Vec<u8>)) {
        let message = encoded(write);
        self.list.push(ComponentEffect::Request { via, target, message });
    }
    fn progress(&mut self, to: Kind, progress: Progress) {
        self.list.push(ComponentEffect::Progress(to, progress));
    }
    fn call(&mut self, token: Token, call: AnyCall, deadline: Time) {
        self.list.push(ComponentEffect::Call { token, call, deadline });
    }
    fn reply(&mut self, to: ReplyTo, value: Erased) {
        self.list.push(ComponentEffect::Reply(to, value));
    }
    fn publish(&mut self, event: AnyEvent) {
        self.list.push(ComponentEffect::Publish(event));
    }
    fn timer(&mut self, timer: TimerId, at: Option<Time>) {
        self.list.push(ComponentEffect::Timer(timer, at));
    }
    fn job(&mut self, token: Token, job: ErasedJob) {
        self.list.push(ComponentEffect::Job(token, job));
    }
    fn disk(&mut self, token: Token, op: DiskOp) {
        self.list.push(ComponentEffect::Disk(token, op));
    }
    fn stream(&mut self, id: StreamId, op: StreamOp) {
        self.list.push(ComponentEffect::Stream(id, op));
    }
    fn exclude(&mut self, incarnation: Incarnation) {
        self.list.push(ComponentEffect::Exclude(incarnation));
    }
    fn last_heard(&self, incarnation: Incarnation) -> Option<Time> {
        self.heard.get(&incarnation).copied()
    }
}
