//! Client requests and their replies, independent of the client protocol.

use super::task::{Assignment, FencingToken, ImageHash, OwnerHash, OwnerKey, TaskId};
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::component::{Reply, StreamId};
use crate::service::stego::Format;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A request of a client.
///
/// ```text
///   Hello(token)         ->  any     Welcome(clock)               first on each connection
///   Assign(task, image)  ->  any     Assigned(server, fence)      one entry of the log
///   Submit(fence, cover) ->  server  Image, or Failed: for example, the payload does not fit
///   Ack(task, key)       ->  any     Acked: the task leaves the history, it is recorded
///   Where(task)          ->  any     Assigned: the new server, if the old server failed
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TaskRequest {
    /// Begins a connection. If the server has a token, the client must send it.
    Hello {
        /// The token, if the client has one.
        token: Option<String>,
    },
    /// Requests the current leader.
    Leader,
    /// Requests a server for a task. The assignment stays the same until the task is acknowledged, unless the server
    /// fails or is full (`refused`).
    Assign {
        /// The task.
        task: TaskId,
        /// Hash of the task's cover.
        image: Option<ImageHash>,
        /// The attempt whose server was full.
        refused: Option<u32>,
        /// Hash of the key that will acknowledge the task; `None` for clients of the JSON protocol.
        owner: Option<OwnerHash>,
    },
    /// Submits a task to its server for processing.
    Submit {
        /// The task.
        task: TaskId,
        /// The assignment's fencing token; `None` for clients of the JSON protocol.
        fence: Option<FencingToken>,
        /// The cover and the payload.
        work: TaskInput,
    },
    /// The client has its result and has verified it, or the task has failed permanently.
    Ack {
        /// The task.
        task: TaskId,
        /// The key of the task's owner. `None` for clients of the JSON protocol, which have no key: their
        /// connection must have received the result.
        key: Option<OwnerKey>,
    },
    /// Requests the current assignment of a task.
    Where {
        /// The task.
        task: TaskId,
    },
    /// Requests this server's statistics. Each server answers locally.
    Stats,
    /// A client sent a message that only servers may send, over authenticated links. Always rejected.
    ServerVerb(&'static str),
}

/// The input of a task: a payload and its cover.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskInput {
    /// An image file; `None` selects the server's own cover.
    pub cover: Option<Bytes>,
    /// The data to embed.
    pub payload: Bytes,
    /// Whether the payload is text.
    pub is_text: bool,
    /// The payload format: raw or boxed. Sealed is unsupported, because passwords stay with the client.
    pub format: Format,
}

impl TaskInput {
    /// Returns the hash of everything that determines the result. `image` is the hash of the cover.
    pub(super) fn digest(&self, image: Option<&ImageHash>) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&[image.is_some(), self.is_text, self.format == Format::Raw].map(u8::from));
        hasher.update(image.map_or(&[], |image| &image[..]));
        hasher.update(&self.payload);
        *hasher.finalize().as_bytes()
    }
}

/// The answer to a [`TaskRequest`].
#[derive(Clone, PartialEq, Debug)]
pub enum TaskReply {
    /// The client may send requests. Their deadlines refer to the server's clock, which shows this time.
    Welcome(Time),
    /// The leader's id, its address for clients, and its epoch.
    Leader(u64, String, u64),
    /// The current assignment of the task.
    Assigned(Assignment),
    /// The resulting PNG file.
    Image(Bytes),
    /// The task failed permanently; retrying on another server gives the same error.
    Failed(String),
    /// This server's queue is full: request a new assignment.
    Full,
    /// The acknowledgement is recorded; `false` if an earlier acknowledgement was recorded first.
    Acked(bool),
    /// This server's statistics.
    Stats(Box<StegoStats>),
    /// The request was rejected and had no effect.
    Refused(TaskRejection),
    /// The other servers did not answer in time, so the outcome is unknown. The request is safe to repeat.
    Unknown,
}

/// The reason why a request was rejected.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum TaskRejection {
    /// The task is unknown: it was never assigned, or is already acknowledged.
    #[error("no such task: it was never assigned, or its result is acknowledged")]
    NoSuchTask,
    /// This server cannot reach a leader: retry the request.
    #[error("no leader answers now (not done): ask again")]
    NoLeader,
    /// The same client uses the request id for another image or payload.
    #[error(
        "not done: this request id is in use for another image or payload; take a new id, or acknowledge that task first"
    )]
    OtherImage,
    /// The task belongs to a client with another key.
    #[error(
        "not done: this task belongs to another client of the same name; use another client name or another request id"
    )]
    OtherClient,
    /// The client is on another machine and has not sent the server's token.
    #[error(
        "not done: clients on other machines must send this server's token (--token-file FILE); a server without a token \
         accepts only clients on its own machine"
    )]
    NoToken,
    /// The request arrived after its deadline, when the client no longer waited.
    #[error("not done: the request arrived after its deadline; send it again")]
    TooLate,
    /// The client has finished a task with this request id a short time ago. A request that was delayed in the
    /// network looks the same, so it must not start the task again.
    #[error("not done: a task with this request id was finished a moment ago; take a new id, or ask again in 10 s")]
    JustFinished,
    /// The history has reached its limit of open tasks.
    #[error("too many tasks are open (not done): try again later")]
    Busy,
    /// A client sent a message that only servers may send, over authenticated links.
    #[error("only servers may send '{0}', over their authenticated links: not done")]
    ServerVerb(String),
    /// The request is malformed.
    #[error("not understood: {0}")]
    Bad(String),
}

/// Where the answer to a request goes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplyRecipient {
    Client(StreamId),
    /// A component or a user of this node.
    Caller(Reply<TaskRequest>),
    /// A server that has forwarded the request, and its token.
    Peer(Incarnation, u64),
    /// No answer is wanted.
    Nobody,
}

/// Statistics of one server. They are available even without a leader.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct StegoStats {
    /// The server's id.
    pub server: u64,
    /// The server's name.
    pub name: String,
    /// The server's address for clients.
    pub address: String,
    /// The load score, 0 to 100; none before the first sample.
    pub load: Option<f64>,
    /// Tasks that run.
    pub running: u32,
    /// Tasks that wait for a worker.
    pub queued: u32,
    /// Maximum number of waiting tasks.
    pub queued_max: u32,
    /// Worker threads.
    pub workers: u32,
    /// Tasks that completed successfully.
    pub served: u64,
    /// Tasks that failed, for example because the payload did not fit.
    pub failed: u64,
    /// Tasks rejected because the queue was full.
    pub full: u64,
    /// Tasks rejected because of a stale fencing token or a reassignment.
    pub fenced: u64,
    /// Acknowledgements that this server recorded.
    pub recorded: u64,
    /// Tasks that this server assigned as the leader.
    pub assigned: u64,
    /// Tasks that this server reassigned because their server failed or was full.
    pub reassigned: u64,
    /// Open tasks in the history.
    pub open: u64,
    /// The leader's id, as known here.
    pub leader: Option<u64>,
    /// The leader's epoch.
    pub epoch: Option<u64>,
    /// Connected clients.
    pub clients: u64,
    /// Aborted connections, for example after a late, oversized or malformed frame.
    pub cut: u64,
    /// Messages that a client may not send: those of servers, and acknowledgements of other clients' tasks.
    pub forged: u64,
    /// Connections that were closed because the token was missing or wrong.
    pub unauthorized: u64,
    /// Requests that had no effect because they arrived after their deadline, or named a task that had just finished.
    pub late: u64,
}

/// A reading of another machine's clock, and when it arrived here.
///
/// A request can be stuck in a connection for minutes. When it arrives, its sender may have finished the task through
/// another server. The clocks of two machines cannot be compared, so each request carries a deadline on the clock of
/// its receiver, which ignores a request that arrives later.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct RemoteClock {
    reading: Time,
    arrived: Time,
}

impl RemoteClock {
    /// Stores a reading that arrived at `now`.
    pub fn new(reading: Time, now: Time) -> Self {
        RemoteClock { reading, arrived: now }
    }

    /// Returns the time on the other clock after which a request has no effect, for a sender that
    /// waits for `timeout` from `now` on.
    ///
    /// The reading took some time to arrive, so the deadline is earlier than the sender's own, never
    /// later. This holds while both clocks run at the same speed.
    pub fn deadline(&self, now: Time, timeout: Duration) -> Time {
        self.reading + now.since(self.arrived) + timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_never_later_than_its_sender_waits() {
        let second = Duration::from_secs(1);
        let (reading, sent) = (Time(500), Time::ZERO + second * 70);
        for delay in [Duration::ZERO, second, second * 5] {
            let clock = RemoteClock::new(reading, sent + delay);
            let asked = sent + delay + second * 10;
            // The time on the other clock when the sender stops waiting.
            let given_up = reading + delay + second * 10 + second * 2;
            assert!(clock.deadline(asked, second * 2) <= given_up);
            assert_eq!(clock.deadline(asked, second * 2) + delay, given_up);
        }
    }
}
