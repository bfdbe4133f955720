//! The tables of a configuration file.

use crate::base::settings::Section;
use crate::node::{LeaderElection, Node};
#[cfg(feature = "pages")]
use crate::node::{Pages, Tls};

/// Visits the tables of a configuration file.
pub(super) trait Tables {
    /// `add` is the builder call that takes the settings of the table.
    fn table<S: Section + Default>(&mut self, add: fn(&mut Node, S) -> &mut Node);
}

/// Visits all tables, in the order of the example file and of reported mistakes.
pub(super) fn visit_tables(tables: &mut impl Tables) {
    #[cfg(feature = "documents")]
    tables.table::<crate::service::documents::api::Documents>(Node::has_documents);
    #[cfg(feature = "http")]
    tables.table::<crate::service::documents::api::Http>(Node::has_http);
    #[cfg(feature = "pages")]
    tables.table::<Pages>(Node::has_pages);
    #[cfg(feature = "pages")]
    tables.table::<Tls>(Node::has_tls);
    #[cfg(feature = "ring")]
    tables.table::<crate::service::ring::api::Ring>(Node::has_ring);
    tables.table::<LeaderElection>(Node::has_election);
    #[cfg(feature = "stego_service")]
    tables.table::<crate::service::stego::api::Steganography>(Node::has_steganography);
    #[cfg(feature = "sharing")]
    tables.table::<crate::service::sharing::api::Sharing>(Node::has_sharing_directory);
}
