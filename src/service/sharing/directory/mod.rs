//! The directory: people, pictures, requests, grants and used views, on the replicated log.
//!
//! ```text
//! peer --channel--> component --checked entry--> log --> state --> circle --> feed --changes--> all peers
//!                       '--pieces of copies--> file ring
//! ```
//!
//! The component checks signatures, and adds the time. The state machine checks all other rules. Nodes trust each other,
//! so only the node that receives a command spends time on its signature.
//!
//! | file | content |
//! |---|---|
//! | `component` | answers peers, and cleans up |
//! | `state` | the state machine: the cluster's key and all circles; its snapshot |
//! | `circle` | the rules of one circle: members, invitations, pictures, grants and views; applies each command once |
//! | `feed` | a circle's records in the order of their changes, from which peers read |

mod circle;
mod component;
mod feed;
mod state;

pub use component::{CHANNEL, Config, CopyJob, CopyOperation, CopyStore, CreateCircle, Directory, NAME, Signal};
pub use state::{DirectoryChange, DirectoryCounts, DirectoryEntry, DirectoryQuery, DirectoryState};

/// Bugs for the tests to catch.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// Two devices can open the same ticket.
    TicketOpensTwice,
    /// A reservation is not recorded.
    ShareWithoutCount,
    /// A new version of a grant starts with no used view.
    GrantResetsCount,
    /// A revocation is acknowledged, but ignored.
    RevocationIgnored,
    /// A repeated command is applied again.
    RepetitionApplied,
    /// Waiting requests never expire.
    RequestsWaitForever,
}

/// A node has sent a cluster share to a viewer.
#[cfg(feature = "lab")]
#[derive(Clone, Debug)]
pub struct ShareReleased {
    pub picture: super::identity::PictureId,
    pub ticket: u32,
}

#[cfg(feature = "lab")]
impl crate::base::event::Event for ShareReleased {
    const NAME: &'static str = "share_released";
}

/// The context in which one log entry is applied: its index, the cluster level, and the values that its proposer added.
#[derive(Clone, Copy)]
struct EntryContext {
    index: u64,
    level: u8,
    now: u64,
    /// Bytes of copies that one person may store. `None` if the cluster stores no copies.
    copy_quota: Option<u64>,
    precondition: Option<super::wire::Precondition>,
    #[cfg(feature = "lab")]
    mutant: Option<Mutant>,
}
