//! What all connections of a gateway share.

use super::nodes::Nodes;
use super::options::GatewayLimits;
use crate::http::BearerToken;
use crate::http::server::origins::AllowedOrigins;
use crate::http::server::rate::RateLimit;
use std::sync::Arc;

pub(super) struct GatewayState {
    pub(super) nodes: Arc<Nodes>,
    pub(super) token: Option<BearerToken>,
    pub(super) origins: AllowedOrigins,
    pub(super) limits: GatewayLimits,
    pub(super) is_tls: bool,
    /// Counts new connections and HTTP requests.
    pub(super) rates: RateLimit,
}
