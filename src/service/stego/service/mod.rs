//! The fault-tolerant steganography service. Servers embed payloads for clients, and each task is completed
//! even if servers fail.
//!
//! ```text
//!   client --Assign(task, hash)--> any --> leader      one log entry names the server
//!   client --Submit(fence, cover, payload)--> that server --> queue --> worker
//!   client <--Image--
//!   client --Ack(task)--> any                          the entry is deleted: recorded
//! ```
//!
//! **Guarantee.** An assigned task runs at least once, and its acknowledgement is recorded at most once. This holds
//! under partitions, pauses, restarts and crashes, even if the leader and the assigned server crash together.
//! The guarantee assumes that a majority of the voters is eventually up and that the client keeps retrying.
//! Only one leader can assign tasks. The client keeps the image until it has the result, so server failures lose
//! work but never a task. Servers never write images to files.
//!
//! **The steps of a task.**
//!
//! 1. The client requests an assignment from any server. That server checks its local history (`history`)
//!    and forwards the request to the leader.
//! 2. The leader picks the least loaded server, based on load reports and its own assignments (`servers`).
//! 3. The leader stores (server, epoch, attempt, hash) in one transaction (`assignment`). The election key must be
//!    unchanged, and the task's key must be absent. The first condition is the fence: it stops a deposed leader.
//! 4. The client sends the cover, the payload and the fencing token to the assigned server
//!    (`connections`, `frame`, `binary`).
//! 5. The server checks token and hash against its history, and reads the map if the history is older than the
//!    token. Then it queues the task (`workers`). A full server rejects the task and requests a reassignment.
//! 6. A worker embeds the payload, and the server returns the PNG as raw bytes.
//! 7. The client extracts and verifies the payload, then sends an acknowledgement to any server. That server
//!    deletes the entry *only at its known version*, so a duplicate acknowledgement has no effect.
//!
//! **When a server fails**, the leader's failure detector suspects it. The leader reassigns the server's tasks with
//! a higher attempt number. The client loses its connection and polls for the new assignment (`task_client`).
//! A server that was only slow finds the higher attempt in its history and rejects the task.
//! **When the leader fails**, a new leader is elected. It reads the history up to its own epoch before it assigns
//! tasks.
//!
//! **Why a leader instead of a distributed hash table.** An assignment costs only one log entry. The log handles
//! thousands per second (`nodewright bench stego` measures this), while one core processes a few hundred images.
//! So assignment is not a bottleneck, and a hash table would ignore the servers' load.
//!
//! **Access control.** If the server has a token, each client sends it first
//! ([`ClientAccess`](crate::protocol::client_access::ClientAccess)). Each client has a secret key. A task is
//! stored with the key's hash, and only a client that knows the key can acknowledge the task.
//!
//! **Requests that arrive late.** A connection can be interrupted for minutes and then deliver a request whose
//! client has finished the task through another server. So each request carries a deadline on the clock of its
//! receiver ([`RemoteClock`]), and has no effect after it. Servers remember finished tasks for longer than a
//! request is valid. If a client gets no answer in time, the outcome is reported as unknown.
//!
//! **Two client protocols on the node's port.** [`binary`] is the native protocol; [`json`] serves existing
//! clients. Messages between servers are rejected in both. The JSON protocol has neither keys nor deadlines: the
//! connection that received a result acknowledges it, and a late request can start a task again.
//!
//! | file | contents |
//! |---|---|
//! | `component` | the server: passes each input through the parts below, and makes the calls to the map |
//! | `connections` | clients' connections: access, limits, timeouts, one request at a time |
//! | `frame` `binary` `json` | the wire formats of clients |
//! | `task` `request` `message` | data types: tasks and assignments; requests, replies and deadlines; messages and events |
//! | `servers` `assignment` | the load of all servers; the leader's decisions, and the requests that wait for them |
//! | `history` | the local copy of the open tasks, updated by a watch |
//! | `workers` `jobs` | the queue of tasks; the work on a worker thread, and its memory |
//! | `config` | the settings |
//! | `task_client` | the client's state machine, without I/O |

mod assignment;
pub mod binary;
mod component;
mod config;
mod connections;
pub mod frame;
mod history;
mod jobs;
pub mod json;
mod message;
mod request;
mod servers;
mod task;
pub mod task_client;
#[cfg(test)]
mod tests;
mod workers;

#[cfg(feature = "lab")]
pub use component::factory;
pub use component::{NAME, StegoService, Timer};
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use jobs::{JobResult, StegoJob};
pub use message::{Message, TaskAssigned, TaskDone, TaskRecorded, TaskTaken};
pub use request::{RemoteClock, StegoStats, TaskInput, TaskRejection, TaskReply, TaskRequest};
pub use servers::ServerLoad;
pub use task::{Assignment, CLIENT_BYTES_MAX, FencingToken, ImageHash, OwnerHash, OwnerKey, PREFIX, TaskId};
pub use task_client::{ClientAction, ClientEvent, TaskClient};
