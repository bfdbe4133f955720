//! Users' state machines on the [replicated log](super::replicated_log).
//!
//! The log has one machine, the [`MachineHost`], for all of them. The host never fails because of a user's code, and
//! its hash does not depend on that code. So the log and its other services go on, whatever a user's machine does.
//!
//! ```text
//!   base (the last snapshot that a majority has confirmed) + journal (the later commands) = live state
//!
//!   Command ..  Check -> each replica encodes its state -> Report(digest) ..
//!                        a majority agrees: that snapshot becomes the base
//!                        two differ: the machine stops, until a later check succeeds
//! ```
//!
//! A snapshot of the log holds base and journal, never the live state. So a replica that panics, lacks the machine or
//! cannot decode a command loses nothing: the next program builds the live state again.
//!
//! | file | content |
//! |---|---|
//! | `machine` | the users' trait; migrations of its state |
//! | `component` | proposals and reads of this node; proposes checks and reports |
//! | `entry` | the commands in the log, and their replies |
//! | `host` `slot` | all machines; the base, journal, live state and checks of one machine |
//! | `instance` `digest` | runs a user's code; hashes states for their comparison |

mod component;
mod digest;
mod entry;
mod host;
mod instance;
mod machine;
mod slot;
#[cfg(test)]
mod tests;

pub use component::{Committed, MachineStopped, OwnMachines, Propose, Read, ReadCluster, ReadTime};
pub(crate) use digest::content_hash;
pub use host::MachineHost;
pub(crate) use instance::guarded;
pub use instance::{MachineType, MachineTypes};
pub use machine::{Applied, StateMachine, Versions};

use crate::base::id::Kind;

/// The component's name.
pub const NAME: &str = "state_machines";
/// The channel of all users' machines in the log.
pub const CHANNEL: Kind = Kind::of(NAME);
