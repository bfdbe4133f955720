//! Client requests and their replies, independent of the client protocol.

use super::stats::StegoStats;
use super::task::{Assignment, FencingToken, ImageHash, OwnerHash, OwnerKey, TaskId};
use crate::base::time::Time;
use crate::service::stego::Format;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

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
