//! What operators do with a cluster as a whole, whichever services it runs: list, add and remove members, back up.
//!
//! | file | content |
//! |---|---|
//! | `members` | the one list of members; the steps of a removal |
//! | `files` | the interface to the service that stores files outside of the log |
//! | `levels` | the cluster level and the limits |
//! | `messages`, `service` | the requests of `nodewright cluster`; their handler, also for backups |

mod files;
mod levels;
mod members;
pub mod messages;
mod service;

pub(crate) use files::{FileStore, StorageNode};
pub(crate) use members::REMOVAL_STEP;
pub use members::{ClusterMember, Removal, named};
