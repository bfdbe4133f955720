//! What all connections of a gateway share.

use super::nodes::Nodes;
use super::options::GatewayLimits;
use crate::base::connection_limit::NoRoom;
use crate::service::ring::text::ClientError;
use crate::web::server::connections::{AcceptedConnection, RequestInProgress};
use crate::web::server::cutoff::Cutoff;
use crate::web::server::fair_semaphore::{FairSemaphore, Owner};
use crate::web::server::listener::Client;
use crate::web::server::meter::Load;
use crate::web::server::origins::AllowedOrigins;
use crate::web::server::rate::RateLimit;
use crate::web::{BearerToken, LoadMeter};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Interval at which the access key of a running transfer is checked again.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of such a check, which may have to skip a silent node.
const KEY_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct GatewayState {
    pub(super) nodes: Arc<Nodes>,
    pub(super) token: Option<BearerToken>,
    pub(super) origins: AllowedOrigins,
    pub(super) limits: GatewayLimits,
    pub(super) is_tls: bool,
    /// Counts new connections and HTTP requests.
    pub(super) rates: Arc<RateLimit>,
    pub(super) transfers: Arc<FairSemaphore>,
    pub(super) meter: Arc<LoadMeter>,
}

impl GatewayState {
    /// Returns whether the address may open a further connection or send a further request now. Records a refusal
    /// otherwise.
    pub(super) fn is_within_rate(&self, from: IpAddr) -> bool {
        let is_allowed = self.rates.allows(from);
        if !is_allowed {
            self.meter.record(Load::Refused);
        }
        is_allowed
    }

    /// Waits for a free slot for a request. The gateway cannot check an access key itself, so slots are shared out by
    /// client address.
    pub(super) async fn begin_transfer(&self, client: &Client) -> Result<RequestInProgress, NoRoom> {
        client.connection.transfer(&self.transfers, &Owner::new(client.address.ip(), None)).await
    }

    /// Returns the state for the requests of a client with an access key, or `None` if `text` has the wrong length or
    /// characters for a key.
    pub(super) fn with_key(&self, text: &str) -> Option<Arc<Self>> {
        let nodes = Arc::new(self.nodes.with_key(BearerToken::new(text).ok()?));
        Some(Arc::new(GatewayState { nodes, ..self.clone() }))
    }

    /// Closes `connection` when the client's access key is no longer valid. The node stops sending too, but it cannot
    /// recall the megabytes that are already in the socket buffers.
    pub(super) fn cutoff(&self, connection: &AcceptedConnection) -> Option<Cutoff> {
        let nodes = self.nodes.has_key().then(|| self.nodes.clone())?;
        Some(Cutoff::new(connection, async move {
            sleep(KEY_CHECK_INTERVAL).await;
            while timeout(KEY_CHECK_TIMEOUT, is_key_valid(&nodes)).await == Ok(true) {
                sleep(KEY_CHECK_INTERVAL).await;
            }
        }))
    }
}

/// Retries until a node accepts or refuses the key.
async fn is_key_valid(nodes: &Nodes) -> bool {
    loop {
        match nodes.check_key().await {
            Ok(()) => return true,
            Err(ClientError::Denied(_)) => return false,
            Err(_) => sleep(KEY_CHECK_INTERVAL / 10).await,
        }
    }
}
