//! A ring member executes client requests, using the catalog and the chunk stores of all nodes.
//!
//! | file | content |
//! |---|---|
//! | `component` `signal` `env` `config` | the order of the machines; their inputs; what they share; settings |
//! | `connections` `caller` `keys` `memory` | clients: requests, replies and flow control; clients in the process; their rights; their memory |
//! | `guard` | keeps this node from repeating a write for a client that has gone |
//! | `pushes` `puts` `stream` `entry` | receives files; sends their chunks; files of unknown length; the numbers of this node's pushes |
//! | `pulls` `view` `sources` | sends files; the formats of the replies; reads from the holders |
//! | `file_commands` `audits` `node_commands` | stat, list, delete; explain, scrub, rebuild; order, drain, rebalance |
//! | `json_commands` `new_uploads` `assembly` | labels and folders; begins a client's upload; completes it |
//! | `reconciler` `fetches` `collector` `readers` `scrubber` | makes this disk match the catalog: fetches chunks, deletes those that no download needs, and verifies them |
//! | `default_copies` `holders` `copy_counts` `copy_report` `disk_watch` | how many copies a ring keeps; enough copies for a push; what-if and heal; states of copies; faults of this disk |
//! | `moves` `agenda` `steward` `deputy` | mostly on the log's leader: new holders; which move is next; states of nodes; a leader without a ring |
//! | `topology` `spread` `chunk_client` `read_windows` `message` | the nodes as this one sees them; their zones; requests to them, and their flow control |

mod component;
mod config;
pub(super) mod env;
pub(super) mod signal;

mod caller;
mod connections;
mod guard;
mod keys;
mod memory;

pub(super) mod default_copies;
mod entry;
mod holders;
mod new_uploads;
mod pushes;
mod puts;
mod stream;

mod agenda;
mod assembly;
mod pulls;
mod sources;
mod spread;
mod view;

mod audits;
mod copy_counts;
mod copy_report;
mod file_commands;
mod json_commands;
mod node_commands;

mod collector;
mod disk_watch;
mod fetches;
mod readers;
mod reconciler;
mod scrubber;

mod deputy;
mod moves;
mod steward;

mod chunk_client;
mod message;
mod read_windows;
mod topology;

pub use caller::{ConnectionReset, Execute, RingCallError, Talk};
pub use component::{CheckOwnCopies, MarkNode, MemberStatus, NAME, ReadMemberStatus, RingMember};
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use message::Message;
pub use node_commands::Meeting;
