//! The server: authenticates each request, and passes it to its operation.

use super::super::bodies::discard;
use super::super::metrics;
use super::super::nodes::Nodes;
use super::super::options::{GatewayLimits, GatewayOptions, TRANSFERS_MAX};
use super::error::{S3Error, S3Result};
use super::operation::Operation;
use super::payload::{Incoming, Payload, Source, no_length};
use super::request::{HostName, S3Request};
use super::response::{Response, empty, of_error, with_keepalive};
use super::signature::{Claim, SigningKeys};
use super::store::Store;
use super::{buckets, multipart, objects};
use crate::base::access_key::{AccessKey, Right};
use crate::service::ring::netmap::NodeStatus;
use crate::web::server::auth::AccessError;
use crate::web::server::cutoff::Cutoff;
use crate::web::server::exchange::{self, AfterClose, ExchangeRules};
use crate::web::server::fair_semaphore::{FairSemaphore, Owner};
use crate::web::server::listener::{self, Client, Front};
use crate::web::server::probes::Probe;
use crate::web::server::socket::Socket;
use crate::web::server::thread::ServerThread;
use crate::web::{BearerToken, LoadMeter};
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Frame;
use hyper::http::request::Parts;
use hyper::{Request, StatusCode, header};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::SystemTime;

/// The most threads that serve connections.
const THREADS_MAX: usize = 4;

/// A running S3 front. Stops when dropped.
pub struct S3Front(ServerThread);

/// What all connections share.
struct FrontState {
    nodes: Arc<Nodes>,
    keys: SigningKeys,
    limits: GatewayLimits,
    own_names: Vec<HostName>,
    transfers: FairSemaphore,
    /// The gateway's token. On this port, it gives clients access only to `/metrics`.
    token: Option<BearerToken>,
    meter: Arc<LoadMeter>,
}

impl S3Front {
    /// Serves on a bound listener, on threads of its own. The token of `options` goes to the nodes and opens
    /// `/metrics`; its origins are not used. A host name with a dot may contain a bucket, so it is accepted only if it
    /// is an IP address, one of `own_names`, or a subdomain of one of these names or of `localhost`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(listener: TcpListener, options: GatewayOptions, own_names: Vec<HostName>) -> io::Result<Self> {
        let GatewayOptions { nodes, poll, token, certificate, node_encryption, limits, .. } = options;
        let threads_max = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
        let rules = limits.port_rules(certificate, threads_max);
        let nodes =
            Arc::new(Nodes::new(nodes, token.clone(), node_encryption, limits.clone(), poll).keeping_connections());
        let state = Arc::new(FrontState {
            keys: SigningKeys::new(&nodes),
            nodes: nodes.clone(),
            limits,
            own_names,
            transfers: FairSemaphore::new(TRANSFERS_MAX),
            token,
            meter: rules.meter.clone(),
        });
        let serve = move |listener, stopping| async move {
            tokio::spawn(async move { nodes.keep_polling().await });
            listener::serve(listener, stopping, rules, state).await;
        };
        ServerThread::start_without_token("s3", listener, serve).map(S3Front)
    }

    /// Returns the address that the front listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.address()
    }
}

impl std::fmt::Debug for S3Front {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "S3Front({})", self.0.address())
    }
}

impl Front for FrontState {
    async fn serve(self: Arc<Self>, socket: Socket, client: Client) -> io::Result<()> {
        let GatewayLimits { head_timeout, idle_timeout, stall_timeout, .. } = self.limits;
        let rules = ExchangeRules {
            head_timeout,
            idle_timeout,
            write_timeout: stall_timeout,
            after_close: AfterClose::by_method,
        };
        exchange::serve(socket, &client, rules, |request| self.respond(request, &client)).await
    }
}

impl FrontState {
    async fn respond(&self, request: Request<Body>, client: &Client) -> hyper::Response<Body> {
        // A signed request for `/livez` or `/readyz` is no probe: it means the bucket of that name.
        let is_plain = request.uri().query().is_none() && !request.headers().contains_key(header::AUTHORIZATION);
        if let Some(probe) = Probe::of(&request).filter(|_| is_plain) {
            let nodes = self.nodes.netmap().0;
            let alive = nodes.values().filter(|status| status.plain() == NodeStatus::Alive).count();
            return empty(probe.status(2 * alive > nodes.len())).map(Body::new);
        }
        let is_signed = request.uri().query().is_some()
            || request.headers().get(header::AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"AWS"));
        let wants_metrics = metrics::is_requested(&request) && !is_signed;
        let (head, mut body) = request.into_parts();
        if wants_metrics {
            let answer = metrics::answer(&head.headers, client, self.token.as_ref(), &self.nodes, &self.meter).await;
            let denied = |why: AccessError| of_error(&S3Error::new(why.status().0, "AccessDenied", why.to_string()));
            return answer.unwrap_or_else(denied).map(Body::new);
        }
        match self.answer(&head, &mut body, client).await {
            Ok(response) => response,
            Err(error) => {
                log::debug!(target: "nodewright::s3", "{} {}: {}: {}", head.method, head.uri.path(), error.code, error.message);
                discard(Request::from_parts(head, body)).await;
                of_error(&error).map(Body::new)
            }
        }
    }

    async fn answer(&self, head: &Parts, body: &mut Body, client: &Client) -> S3Result<hyper::Response<Body>> {
        let request = S3Request::read(head, &self.own_names)?;
        let claim = Claim::read(&request, SystemTime::now())?;
        let key = self.keys.signer_of(&claim).await?;
        // The slot is taken only after authentication. Until then the connection counts as idle and can be evicted, so
        // unauthenticated clients cannot fill the server.
        let owner = Owner::new(client.address.ip(), Some(key.name()));
        let in_progress = client.connection.transfer(&self.transfers, &owner).await.map_err(|_| {
            S3Error::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "SlowDown",
                "too many other requests are being answered: nothing was done",
            )
        })?;
        let source = Source::Client(body, self.limits.stall_timeout);
        let store = Store::new(key.clone(), &self.nodes);
        let mut response = perform(store, request, (&claim, &key), source).await?;
        if response.body().size_hint().exact().is_none() {
            // If the key is removed during a download, close the connection here. The node cannot recall the megabytes
            // that are buffered for a slow client.
            let keys = self.keys.checker(&claim).clone();
            let cutoff = Arc::new(Cutoff::new(&client.connection, async move { _ = keys.ended(&key).await }));
            let guard = move |frame: Frame<Bytes>| frame.map_data(|content| cutoff.clone().attach(content));
            response = response.map(|body| body.map_frame(guard).boxed_unsync());
        }
        Ok(response.map(|body| Body::new(in_progress.until_sent(body))))
    }
}

async fn perform(
    store: Store,
    request: S3Request,
    (claim, key): (&Claim, &AccessKey),
    source: Source<'_>,
) -> S3Result<Response> {
    let signed = || Payload::of(&request, &claim.payload, || claim.chunk_signer(key.secret()));
    let summed = || signed()?.with_checksum_of(&request);
    // By HTTP's rules a request without a length has no body. Its client may have sent one anyway, and would then store
    // an empty object.
    let content = || match ["content-length", "transfer-encoding"].iter().any(|it| request.header(it).is_some()) {
        true => summed(),
        false => Err(no_length("Content-Length")),
    };
    match Operation::of(&request)? {
        Operation::ListBuckets => buckets::list(&store, &request).await,
        Operation::CreateBucket => buckets::create(&store, &request.bucket()?, Incoming::new(source, summed()?)).await,
        Operation::HeadBucket => buckets::head(&store, &request.bucket()?).await,
        Operation::DeleteBucket => buckets::delete(&store, &request.bucket()?).await,
        Operation::GetBucketLocation => {
            buckets::default_setting(&store, &request.bucket()?, "LocationConstraint").await
        }
        Operation::GetBucketVersioning => {
            buckets::default_setting(&store, &request.bucket()?, "VersioningConfiguration").await
        }
        Operation::ListObjects => buckets::list_objects(&store, &request).await,
        Operation::ListObjectsV2 => buckets::list_objects_v2(&store, &request).await,
        Operation::GetObject => objects::get(&store, &request).await,
        Operation::GetObjectTagging => objects::tagging(&store, &request.object()?).await,
        Operation::PutObject => objects::put(&store, &request, Incoming::new(source, content()?)).await,
        Operation::CopyObject => with_keepalive(async move { objects::copy(&store, &request).await }).await,
        Operation::DeleteObject => objects::delete(&store, &request).await,
        Operation::DeleteObjects => {
            objects::delete_many(&store, &request.bucket()?, Incoming::new(source, summed()?)).await
        }
        Operation::CreateMultipartUpload => multipart::create(&store, &request).await,
        Operation::UploadPart => multipart::put_part(&store, &request, source, content()?).await,
        Operation::UploadPartCopy => with_keepalive(async move { multipart::copy_part(&store, &request).await }).await,
        Operation::ListParts => multipart::list_parts(&store, &request).await,
        Operation::ListMultipartUploads => multipart::list_uploads(&store, &request).await,
        Operation::AbortMultipartUpload => multipart::abort(&store, &request).await,
        Operation::CompleteMultipartUpload => {
            store.check(Right::Write, request.object()?.name.as_str())?;
            // The checksum header of a completion describes the whole object, so the XML body is not checked against
            // it.
            let chosen =
                multipart::chosen_parts(&Incoming::new(source, signed()?).xml("CompleteMultipartUpload").await?)?;
            with_keepalive(async move { multipart::complete(&store, &request, &chosen).await }).await
        }
    }
}
