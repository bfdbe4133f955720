//! What all route handlers share: the options, the limits and access to the store.

use super::backend::StoreBackend;
use super::body::Budgets;
use super::feed::{self, Feeds};
use super::problem::Problem;
use super::replies::{ReceiptBody, WriteReply, answer, answer_lost, receipt_headers};
use super::request::HttpRequest;
use super::worker;
use crate::base::access_key::{Need, Right};
use crate::base::error::ErrorKind;
use crate::protocol::access_keys::fence_of;
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::{
    BatchWrite, CommandResult, DocumentError, QueryAnswer, StoreCommand, StoreQuery, StoreReadResult, Write,
    WriteReceipt, Written,
};
use crate::web::pages::Site;
use crate::web::server::auth::{AccessError, BearerToken};
use crate::web::server::budget::SendBudget;
use crate::web::server::fair_semaphore::FairSemaphore;
use crate::web::server::keys::KeyChecker;
use crate::web::server::limits::HttpLimits;
use crate::web::server::meter::LoadMeter;
use crate::web::server::origins::AllowedOrigins;
use crate::web::server::probes::Probes;
use crate::web::tls::ServerCertificate;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use std::sync::Arc;
use tokio::sync::watch;

/// The configuration of an HTTP server.
#[derive(Clone, Debug, Default)]
pub struct HttpOptions {
    /// The token that every request must include. Required unless the server listens on a loopback address.
    pub token: Option<BearerToken>,
    /// The access keys that requests may send in place of the token.
    pub keys: Option<Arc<KeyChecker>>,
    /// Answers `/livez` and `/readyz`.
    pub probes: Option<Arc<Probes>>,
    /// The origins whose web pages may use the REST API.
    pub origins: AllowedOrigins,
    /// Resource limits and timeouts.
    pub limits: HttpLimits,
    /// Counts the load and the refusals.
    pub meter: Arc<LoadMeter>,
    /// A page that shares the port.
    pub site: Option<Arc<Site>>,
    /// With a certificate, the port accepts only TLS.
    pub certificate: Option<ServerCertificate>,
}

impl HttpOptions {
    /// Returns the most memory that a server with these limits takes, in bytes.
    pub(crate) fn memory_ceiling(limits: &HttpLimits) -> u64 {
        /// The buffers of a connection or watch, and the bodies that no budget counts. The worst case was measured.
        const CONNECTION_BYTES: u64 = 256 << 10;
        let large = u64::from(limits.transit_bytes);
        // One budget is for requests. Responses and events each have one for large bodies, and one for ordinary ones.
        let bodies = large + 2 * (large + u64::from(SendBudget::ORDINARY_TOTAL)) + u64::from(feed::TOTAL_BYTES_MAX);
        let connections = limits.connections.saturating_add(limits.watches) as u64;
        connections.saturating_mul(CONNECTION_BYTES).saturating_add(bodies)
    }
}

/// The slots for concurrent work in the store. Each kind of request has its own, so slow queries delay neither writes
/// nor the status.
pub(super) struct WorkPermits {
    pub(super) writes: FairSemaphore,
    pub(super) reads: FairSemaphore,
    pub(super) others: FairSemaphore,
    /// For the queries of watches that read their state, or are behind their feed.
    pub(super) catching_up: FairSemaphore,
}

impl Default for WorkPermits {
    /// The sum is below the 1,024 calls that the store's mailbox takes without blocking. 384 writes fill one round of
    /// the log, and more would only wait there.
    fn default() -> Self {
        let [writes, reads, others, catching_up] = [384, 256, 128, 32].map(FairSemaphore::new);
        WorkPermits { writes, reads, others, catching_up }
    }
}

/// State that all route handlers share.
pub(super) struct AppState {
    pub(super) store: Arc<dyn StoreBackend>,
    pub(super) options: HttpOptions,
    /// The OpenAPI document, as JSON.
    pub(super) description: String,
    pub(super) permits: WorkPermits,
    pub(super) feeds: Feeds,
    pub(super) budgets: Budgets,
    /// Changes when the server stops: streams end then.
    pub(super) stopping: watch::Receiver<bool>,
}

impl AppState {
    /// Commits a command. The log refuses it if the caller's access key is removed first.
    pub(super) async fn commit(
        &self,
        command: StoreCommand,
        request: &HttpRequest,
    ) -> Result<WriteReceipt<CommandResult>, Problem> {
        let fence = request.caller.key().map(|key| fence_of(key));
        match self.store.commit(command, request.key()?, fence, request.timeout()?).await {
            Err(error) if error.kind() == ErrorKind::LockLost => Err(AccessError::WrongKey.into()),
            outcome => Ok(outcome?),
        }
    }

    /// Commits writes.
    pub(super) async fn write(
        &self,
        steps: Vec<BatchWrite>,
        request: &HttpRequest,
    ) -> Result<(ReceiptBody, Vec<Written>), Problem> {
        steps.iter().try_for_each(|step| request.caller.check(Need::Collection(Right::Write, &step.collection)))?;
        let receipt = self.commit(StoreCommand::Write(steps), request).await?;
        worker::move_if_large(worker::result_bytes(&receipt.value)).await;
        let synced = ReceiptBody::from(&receipt);
        match receipt.value {
            CommandResult::Written(written) => Ok((synced, written)),
            CommandResult::Changed(_) => Err(answer_lost("an answer of another kind")),
        }
    }

    /// Commits one write. The answer has this `status`, or 201 if there is a new document.
    pub(super) async fn write_one(
        &self,
        write: Write,
        request: &HttpRequest,
        status: u16,
    ) -> Result<Response, Problem> {
        let step = BatchWrite { collection: request.param("collection"), write };
        let (receipt, mut written) = self.write(vec![step], request).await?;
        let written = written.pop().unwrap_or_default();
        let status = if written.inserted > 0 { 201 } else { status };
        let mut headers = receipt_headers(receipt);
        if written.revision > 0
            && let Ok(tag) = HeaderValue::from_str(&format!("\"{}\"", written.revision))
        {
            headers.insert(header::ETAG, tag);
        }
        answer(status, headers, &WriteReply { written, receipt })
    }

    /// Runs a query. A missing result is reported as a timeout.
    pub(super) async fn ask(
        &self,
        query: StoreQuery,
        level: Consistency,
        request: &HttpRequest,
    ) -> Result<StoreReadResult<QueryAnswer>, Problem> {
        match self.store.ask(query, level, request.timeout()?).await? {
            Some(result) => {
                worker::move_if_large(worker::answer_bytes(&result.value)).await;
                Ok(result)
            }
            None => Err(DocumentError::NotDone("nothing was read in time".into()).into()),
        }
    }
}
