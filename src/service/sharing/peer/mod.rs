//! The peer: the component on a person's machine. The peer has no user interface; commands and programs call it.
//!
//! The directory has all shared state. The peer mirrors that state, and makes its disk match the mirror: it fetches granted
//! pictures, uploads own pictures, and deletes files that may no longer be viewed. So a crash or an old copy of the profile
//! needs no special recovery.
//!
//! | file | content |
//! |---|---|
//! | `component` | passes inputs to the parts below |
//! | `profile` `calls` `catalog` | settings, operations and lists |
//! | `connection` `outbox` | channels to the cluster and to other peers; the commands that wait for the cluster |
//! | `guards` | keeps a command that waits from undoing a later decision |
//! | `mirror` | the local copy of the directory's records, and the keys that this peer trusts |
//! | `files` | names of files, and sequences of disk operations |
//! | `transfers` | makes the disk match the mirror: downloads, uploads and deletions |
//! | `publishing` `viewing` | a picture's way into the directory, and onto the screen |
//! | `resources` | what the parts share, and which part waits for each result |

mod calls;
mod catalog;
mod component;
mod connection;
mod files;
mod guards;
mod mirror;
mod outbox;
mod profile;
mod publishing;
mod resources;
mod transfers;
mod viewing;

pub use calls::{
    AwaitChange, AwaitTransfer, GrantCondition, GrantOptions, GrantStart, Handover, Invite, Look, LookMode,
    OpenPicture, OwnerDecisions, PeerOperation, Publish, ReadCatalog, ReadGrantStart, ReadPeerStatus, StagedLook,
    TakeView,
};
pub use catalog::{
    Catalog, FolderStatus, GrantInfo, KeyTrust, PeerStatus, PersonInfo, PictureInfo, RequestInfo, SkippedFile,
    Transfer, TransferRoute,
};
pub use component::{NAME, SharingPeer};
pub use files::MIRROR;
pub use profile::{Config, PictureCodec, Profile};

/// Bugs for the tests to catch.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// The picture is displayed although the directory refused to open the ticket.
    RefusalIgnored,
    /// A view that opens after its caller's deadline is dropped.
    LateViewDropped,
    /// A kept view stays after it was taken.
    ViewTakenTwice,

    /// The owner's mirror ignores loans with used views.
    StaleCounts,
}

/// A peer has queued an `Open` command (`true`), or has learned that the command failed (`false`).
#[cfg(feature = "lab")]
#[derive(Clone, Debug)]
pub struct ViewOpening(pub super::identity::PictureId, pub bool);

#[cfg(feature = "lab")]
impl crate::base::event::Event for ViewOpening {
    const NAME: &'static str = "view_opening";
}
