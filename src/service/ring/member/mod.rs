//! The member is the component that runs the ring on one node. It executes the requests of clients with the help of the
//! [catalog](super::catalog) and the [chunk stores](super::chunk_store) of all nodes, and keeps its own disk in line
//! with the catalog.
//!
//! It consists of small state machines, one for each job. They share an `Env`, through which they propose commands,
//! query the catalog, and send requests to nodes. Each such call names a `Requester`, by which `component` routes the
//! result back: to `on_outcome` for a command, `on_query_result` for a query, and `on_answer` for a node's answer.
//! Requests to the local store take the same way as those to other nodes.
//!
//! | file | content |
//! |---|---|
//! | `component` | routes each input to its machine; only its `flush` knows their order |
//! | `env` `signal` `config` | what the machines share; their inputs; the settings |
//! | `topology` | the ring's nodes, and whether they answer |
//! | `message` `chunk_client` | the messages between members; open requests, their timeouts and flow control |
//! | **serving clients** | |
//! | `connections` `keys` `memory` | reads requests and writes replies; checks access keys; shares memory between transfers |
//! | `pushes` `puts` | receives files; chooses holders and sends them the chunks |
//! | `pulls` `sources` | sends files; reads blocks from the holders |
//! | `file_commands` | requests that need only the catalog: stat, list, delete, labels |
//! | `audits` | requests that examine the real copies: explain, scrub, what-if, heal, rebuild |
//! | `node_commands` | the order of the nodes, drain, forget, rebalance |
//! | `guard` | keeps a resent proposal from overwriting a later write |
//! | **on every node, in the background** | |
//! | `reconciler` | compares this disk with the catalog |
//! | `fetches` `collector` | fetches missing chunks; deletes needless ones |
//! | `disk_health` | scrubs the chunks, and reports the faults of this disk |
//! | `default_copies` | the replication factor if the operator has chosen none |
//! | **mostly on the log's leader** | |
//! | `membership_sync` | keeps the catalog's nodes in line with the log's members |
//! | `moves` | gives chunks new holders, for repairs, drains and rebalances |
//! | `acting_leader` | chooses who does this work if the log's leader runs no ring |

mod component;
mod config;
pub(super) mod env;
pub(super) mod signal;

mod connections;
mod guard;
mod keys;
mod memory;

pub(super) mod default_copies;
mod pushes;
mod puts;

mod pulls;
mod sources;

mod audits;
mod file_commands;
mod node_commands;

mod collector;
mod disk_health;
mod fetches;
mod reconciler;

mod acting_leader;
mod membership_sync;
mod moves;

mod chunk_client;
mod message;
mod topology;

pub use component::{CheckOwnCopies, MarkNode, MemberStatus, NAME, ReadMemberStatus, RingMember};
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use connections::{ConnectionReset, Execute, RingCallError, Talk};
pub use message::Message;
pub use node_commands::Meeting;
