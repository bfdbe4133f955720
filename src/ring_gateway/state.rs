//! What all connections of a gateway share.

use super::nodes::Nodes;
use super::options::GatewayLimits;
use crate::http::BearerToken;
use crate::http::server::origins::AllowedOrigins;
use crate::http::server::rate::RateLimit;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct GatewayState {
    pub(super) nodes: Arc<Nodes>,
    pub(super) token: Option<BearerToken>,
    pub(super) origins: AllowedOrigins,
    pub(super) limits: GatewayLimits,
    pub(super) is_tls: bool,
    /// Counts new connections and HTTP requests.
    pub(super) rates: Arc<RateLimit>,
}

impl GatewayState {
    /// Returns the state for the requests of a client with an access key, or `None` if no node could have that key.
    pub(super) fn with_key(&self, text: &str) -> Option<Arc<Self>> {
        let nodes = Arc::new(self.nodes.with_key(BearerToken::new(text).ok()?));
        Some(Arc::new(GatewayState { nodes, ..self.clone() }))
    }
}
