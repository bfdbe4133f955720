//! The one way to start a server: `node`, `docs serve`, `ring serve`, `ring join`, `stego serve` and `cloud serve`.
//!
//! ```text
//! file, variables, shared options --> Config <-- the command's own options, its service, its defaults
//!                                       '--> Server --> Running
//! ```

#[cfg_attr(not(feature = "cloud"), allow(dead_code, reason = "each command needs some of the calls"))]
pub(super) mod folder_access;
#[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
pub(super) mod no_documents;
mod options;
mod server;

#[cfg(feature = "http")]
pub(super) use options::list;
#[cfg(feature = "ring")]
pub(super) use options::time;
pub(super) use options::{OTHER_VARIABLES, ServerArgs};
#[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
pub(super) use server::{ReadyMessage, listens, stop_requests};
pub(super) use server::{Server, page_login};
