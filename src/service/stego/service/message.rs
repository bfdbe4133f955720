//! Messages between servers, and the events of a server.

use super::request::TaskRejection;
use super::servers::ServerLoad;
use super::task::{Assignment, ImageHash, OwnerHash, TaskId};
use crate::base::event::Event;
use crate::base::id::Incarnation;
use crate::base::time::Time;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A message between two servers, sent over their authenticated link.
///
/// ```text
///   Load(address, score, active)      ->  all         periodically
///   Assign(token, task)  -> leader    <-  Assigned(token, assignment)
///   Move(task, attempt)  -> leader                    from a server whose queue is full
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Message {
    /// The sender's load, and the time on its clock.
    Load(ServerLoad, Time),
    /// An assignment request that the sender forwards for a client.
    Assign {
        /// Chosen by the sender to match the reply.
        token: u64,
        /// The task.
        task: TaskId,
        /// Hash of the task's cover.
        image: Option<ImageHash>,
        /// The attempt whose server was full.
        refused: Option<u32>,
        /// Hash of the key that will acknowledge the task.
        owner: Option<OwnerHash>,
        /// Time on the leader's clock after which the sender no longer waits. The leader then ignores the
        /// request: the client may have finished the task through another server.
        deadline: Time,
    },
    /// Asks the leader to assign a task to another server, unless it has been moved or acknowledged since.
    Move {
        /// The task.
        task: TaskId,
        /// The attempt that found no room.
        attempt: u32,
    },
    /// The leader's decision.
    Assigned {
        /// The token of the request.
        token: u64,
        /// The server that does the task, or the reason why the request was refused.
        decision: Result<Assignment, TaskRejection>,
    },
}

/// A task has produced its image. Published only if
/// [`publish_results`](crate::stego::Steganography::publish_results) is set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskDone {
    /// The task.
    pub task: TaskId,
    /// The resulting PNG file.
    pub image: Bytes,
}

impl Event for TaskDone {
    const NAME: &'static str = "task_done";
}

/// This node assigned a task; published for checkers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskAssigned {
    /// The task.
    pub task: TaskId,
    /// The chosen server and the attempt.
    pub assignment: Assignment,
    /// Log index of the assignment.
    pub version: u64,
}

impl Event for TaskAssigned {
    const NAME: &'static str = "task_assigned";
}

/// A server accepted a task; published for checkers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskTaken {
    /// The task.
    pub task: TaskId,
    /// The attempt number in the client's request.
    pub attempt: u32,
    /// The assigned server and attempt, according to the local history.
    pub known: Option<(Incarnation, u32)>,
}

impl Event for TaskTaken {
    const NAME: &'static str = "task_taken";
}

/// This node recorded an acknowledgement; published for checkers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskRecorded {
    /// The task.
    pub task: TaskId,
    /// Version (log index) of the removed history entry.
    pub version: u64,
}

impl Event for TaskRecorded {
    const NAME: &'static str = "task_recorded";
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(stego_message: Message);
