//! The store as a program sees it: the settings and builder calls of a node, and the handle of a running node.

mod document_iter;
mod handle;
#[cfg(feature = "http")]
mod http_server;
#[cfg(feature = "http")]
mod http_settings;
mod settings;
mod watch;

pub use document_iter::{DocumentIter, WriteProgress};
pub use handle::{DocumentsHandle, WriteBatch};
#[cfg(feature = "http")]
pub use http_settings::Http;
pub use settings::Documents;
pub(crate) use settings::{add_state_machine, probe_collections};
pub use watch::{AsyncChanges, Changes, CollectionEvent, CollectionStream};
