//! A ring member executes client requests, using the replicated map and the part stores of all nodes.
//!
//! | file | contents |
//! |---|---|
//! | `config` | settings |
//! | `component` | dispatch of all inputs |
//! | `connections` | client connections: requests, replies, flow control |
//! | `caller` | calls: a client inside the process |
//! | `memory` | memory limits for transfers; suspends slow transfers |
//! | `push` `push_commit` | receiving a file; committing it |
//! | `pull_session` `view` | sending a file; reply formats |
//! | `commands` | commands that need only the map |
//! | `cluster_commands` | commands that involve all members: heal, scrub, what-if |
//! | `meeting` | connects nodes that were started separately |
//! | `drain` | a node leaves, and the client learns when it may be switched off |
//! | `vote` | a node that has left also leaves the replicated log |
//! | `forgetting` | members that stay down are forgotten only if their parts exist elsewhere |
//! | `topology` | the ring's order, its members and their states |
//! | `reconciler` | makes this node's disk match the map |
//! | `unknown` | contents on this node's disk that the map does not know |
//! | `rebalance` `file_move` | moving all files to the current ring at a limited rate; moving one file |
//! | `cleanup` | aborts abandoned pushes, deletes expired versions |
//! | `repair` `status` | fetches parts that are missing on this node; reports the progress |
//! | `part_client` `message` | requests to local and remote part stores |
//! | `metadata_client` | requests to the map |

mod caller;
mod cleanup;
mod cluster_commands;
mod commands;
mod component;
mod config;
mod connections;
mod drain;
mod file_move;
mod forgetting;
mod meeting;
mod memory;
mod message;
mod metadata_client;
mod part_client;
mod pull_session;
mod push;
mod push_commit;
mod rebalance;
mod reconciler;
mod repair;
mod roster;
mod status;
mod topology;
mod unknown;
mod view;
mod vote;

use super::manifest::PushId;
use super::part_store;

pub use caller::{Execute, RingCallError, Talk};
pub use component::{NAME, RingMember};
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use connections::ConnectionReset;
pub use meeting::Meeting;
pub use message::{Message, PartReply, PartRequest};
pub use status::{MarkNode, MemberStatus, ReadMemberStatus};

/// Identifies a client connection, or a call from inside the process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClientId(u64);

/// The reserved client id for the push of a file move. Real clients are numbered from 1.
const MOVER: ClientId = ClientId(0);
