//! The web servers of a started node.

use crate::web::pages::{PageServer, Site};
use std::net::SocketAddr;
use std::sync::Arc;

/// Dropping this value stops the servers.
#[derive(Default)]
pub(crate) struct WebServers {
    /// The page with its address, on either of the two servers.
    pub(crate) site: Option<(Arc<Site>, SocketAddr)>,
    pub(crate) is_tls: bool,
    pub(crate) page: Option<PageServer>,
    #[cfg(feature = "http")]
    pub(crate) rest: Option<crate::service::documents::http::HttpServer>,
}
