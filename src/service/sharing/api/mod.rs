//! Picture sharing on threads: the builder call for the directory, and the handle of a peer.
//!
//! | file | content |
//! |---|---|
//! | `directory_part` | the directory's settings, and its connection to the file ring |
//! | `circles` | adds the directory to a node, and creates circles |
//! | `options` `addresses` `profile_folder` `launch` | starts a peer |
//! | `peer` `page` | the peer's handle; its web page |
//! | `watched_folder` `folder_plan` `folder_report` | scans a folder; decides what to publish and withdraw; tells the user |
//! | `images` `erased` | checks and prepares pictures, and hides them in covers; removes the colours of erased pixels |

mod addresses;
mod circles;
mod directory_part;
mod erased;
mod folder_plan;
mod folder_report;
mod images;
mod launch;
mod options;
#[cfg(feature = "pages")]
mod page;
mod peer;
mod profile_folder;
mod watched_folder;

pub(crate) use directory_part::add_state_machine;
pub use directory_part::{Sharing, copies_in_ring};
#[cfg(feature = "cloud")]
pub use images::draw_landscape;
pub use images::read_picture_file;
pub use options::{PeerOptions, PublishOptions};
pub use peer::Peer;
#[cfg(all(feature = "cli", feature = "cloud"))]
pub(crate) use peer::RemoteCaller;

use crate::service::sharing::error::SharingError;
use crate::service::sharing::secret::Entropy;

/// Returns a random number generator with a seed from the operating system.
pub(crate) fn system_entropy() -> Result<Entropy, SharingError> {
    crate::runtime::transport::keys::random().map(Entropy::new).map_err(local)
}

fn local(error: impl ToString) -> SharingError {
    SharingError::Local(error.to_string())
}
