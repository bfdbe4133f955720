//! What operators do with a cluster as a whole, whichever services it runs: list, add and remove members, back up.
//!
//! | file | content |
//! |---|---|
//! | `members` | the one list of members; the steps of a removal |
//! | `files`, `no_files` | the ring's share in all this; its replacement in a build without the ring |
//! | `images` | the copies of the replicated state that backups are reading |
//! | `messages`, `service` | the requests of `nodewright cluster`; their handler |

#[cfg(feature = "ring")]
mod files;
mod images;
mod members;
pub mod messages;
#[cfg(not(feature = "ring"))]
mod no_files;
mod service;

pub use members::{ClusterMember, Removal, named};
#[cfg(not(feature = "ring"))]
use no_files as files;
#[cfg(feature = "http")]
pub(crate) use {files::has_files, members::REMOVAL_STEP};
