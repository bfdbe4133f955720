//! What all connections of a gateway share.

use super::nodes::Nodes;
use super::options::GatewayLimits;
use crate::base::connection_limit::NoRoom;
use crate::service::ring::text::ClientError;
use crate::web::server::connections::{AcceptedConnection, RequestInProgress};
use crate::web::server::cutoff::Cutoff;
use crate::web::server::listener::Client;
use crate::web::server::meter::Load;
use crate::web::server::origins::AllowedOrigins;
use crate::web::server::rate::RateLimit;
use crate::web::server::turns::{Owner, Turns};
use crate::web::{BearerToken, LoadMeter};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Time between two checks of the key of a transfer.
const CHECK_PAUSE: Duration = Duration::from_secs(1);
/// Time for such a check, which may have to pass over a silent node.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct GatewayState {
    pub(super) nodes: Arc<Nodes>,
    pub(super) token: Option<BearerToken>,
    pub(super) origins: AllowedOrigins,
    pub(super) limits: GatewayLimits,
    pub(super) is_tls: bool,
    /// Counts new connections and HTTP requests.
    pub(super) rates: Arc<RateLimit>,
    pub(super) transfers: Arc<Turns>,
    pub(super) meter: Arc<LoadMeter>,
}

impl GatewayState {
    /// Counts a connection or a request for the rate of its address, or else as refused.
    pub(super) fn is_within_rate(&self, from: IpAddr) -> bool {
        let is_allowed = self.rates.allows(from);
        if !is_allowed {
            self.meter.record(Load::Refused);
        }
        is_allowed
    }

    /// Waits for the turn of a request. Only a node can check a key, so the request counts for its address.
    pub(super) async fn begin_transfer(&self, client: &Client) -> Result<RequestInProgress, NoRoom> {
        client.connection.transfer(&self.transfers, &Owner::new(client.address.ip(), None)).await
    }

    /// Returns the state for the requests of a client with an access key, or `None` if no node could have that key.
    pub(super) fn with_key(&self, text: &str) -> Option<Arc<Self>> {
        let nodes = Arc::new(self.nodes.with_key(BearerToken::new(text).ok()?));
        Some(Arc::new(GatewayState { nodes, ..self.clone() }))
    }

    /// Closes `connection` when the client's key ends. A node cannot cut the megabytes that are on their way to the gateway.
    pub(super) fn cutoff(&self, connection: &AcceptedConnection) -> Option<Cutoff> {
        let nodes = self.nodes.has_key().then(|| self.nodes.clone())?;
        Some(Cutoff::new(connection, async move {
            sleep(CHECK_PAUSE).await;
            while timeout(CHECK_TIMEOUT, is_key_valid(&nodes)).await == Ok(true) {
                sleep(CHECK_PAUSE).await;
            }
        }))
    }
}

/// Asks until a node decides.
async fn is_key_valid(nodes: &Nodes) -> bool {
    loop {
        match nodes.check_key().await {
            Ok(()) => return true,
            Err(ClientError::Denied(_)) => return false,
            Err(_) => sleep(CHECK_PAUSE / 10).await,
        }
    }
}
