//! The blocking client of a ring, for other programs and for the commands. [`client`](crate::service::ring::client_rules) has the
//! decisions that it shares with the gateway.
//!
//! | file | content |
//! |---|---|
//! | `client` | the public methods |
//! | `upload` `download` `listing` | sends a file; reads one, also across failures; reads a list page by page |
//! | `pool` `connection` | chooses a node, repeats requests, orders writes, and keeps idle connections; one connection |

mod files;

mod download;
mod listing;
mod upload;

mod connection;
mod pool;

pub use download::Download;
pub use files::Client;
#[cfg(feature = "cli")]
pub(crate) use files::{prefix_of, unchanged};
pub use upload::PushOptions;
