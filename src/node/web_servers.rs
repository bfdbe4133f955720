//! The web servers of a started node.

use crate::web::pages::{PageServer, Site};
use std::net::SocketAddr;
use std::sync::Arc;

/// Dropping this value stops the servers.
#[derive(Default)]
pub(super) struct WebServers {
    /// The page with its address, on either of the two servers.
    pub(super) site: Option<(Arc<Site>, SocketAddr)>,
    pub(super) is_tls: bool,
    pub(super) page: Option<PageServer>,
    /// The server of the [`HttpService`](super::HttpService), with its address.
    pub(super) service: Option<(Box<dyn Send>, SocketAddr)>,
}
