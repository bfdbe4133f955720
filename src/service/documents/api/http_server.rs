//! Connects the HTTP server to the node's document store.

use super::Http;
use crate::base::error::CallError;
use crate::base::error::Effect;
use crate::base::id::NodeId;
use crate::base::settings::Wrong;
use crate::component::{AnyCall, Call, WiringFault};
use crate::node::cluster::REMOVAL_STEP;
use crate::node::credentials::TOKEN_FILE;
use crate::node::{BoundHttpService, HttpService, Node, Part, Running};
use crate::protocol::replicated_log::{
    Consistency, FencingToken, IdempotencyKey, ReadDate, ReadStatus, RemoveMember, ReplicaStatus,
};
use crate::runtime::Pending;
use crate::service::documents::http::{HttpOptions, HttpServer, StoreBackend, StoreFuture};
use crate::service::documents::{
    CommandResult, DocumentError, QueryAnswer, ReadCommandOutcome, RunCommand, RunQuery, StoreCommand, StoreQuery,
    StoreReadResult, WriteReceipt,
};
use crate::web::pages::Site;
use crate::web::tls::ServerCertificate;
use crate::web::{AllowedOrigins, BearerToken, HttpLimits, TokenError};
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Timeout for reading the status of the replica.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

impl Part for Http {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let problem = "the HTTP server is for the document store, and this node has none";
        let wrong = || Wrong::new(format!(".has_http({:?})", self.listen), problem, ".has_documents(\"data\")");
        Vec::from_iter((!node.has_part(super::settings::PART)).then(wrong))
    }

    /// The token of a page on the same port does not count: a page always has one, and it opens no data.
    fn has_token(&self) -> bool {
        self.token.is_some() || self.token_file.is_some()
    }

    fn lacks_token(&self) -> bool {
        !self.has_token()
    }

    fn missing_token(&self) -> Option<Wrong> {
        let problem = "the rest of this node is guarded, but without a token each user of this machine could read and \
                       change the documents";
        self.lacks_token().then(|| Wrong::new(".has_http(..)", problem, "Http::token_file(\"http.token\")"))
    }

    /// The server is no component, so its memory counts towards the store's.
    fn memory_ceiling(&self, component: &str) -> Option<u64> {
        (component == crate::service::documents::NAME).then(|| HttpOptions::memory_ceiling(&self.limits()))
    }
}

impl HttpService for Http {
    fn builder_call(&self) -> &'static str {
        "has_http"
    }

    fn address(&self) -> &str {
        &self.listen
    }

    fn host_faults(&self, node: &Node) -> Vec<WiringFault> {
        self.options(node).err().unwrap_or_default()
    }

    fn bind_port(&self, node: &Node) -> Result<Box<dyn BoundHttpService>, Vec<WiringFault>> {
        let (address, options) = self.options(node)?;
        let listener = TcpListener::bind(address).map_err(|error| {
            let (call, problem) = (format!(".has_http(\"{address}\")"), error.to_string());
            vec![WiringFault::BadValue { call, problem, fix: ".has_http(\"127.0.0.1:8080\")".into() }]
        })?;
        Ok(Box::new(BoundHttpServer { listener, options }))
    }
}

impl Http {
    /// Checks the address, the token and the origins, and returns them as the server takes them.
    fn options(&self, node: &Node) -> Result<(SocketAddr, HttpOptions), Vec<WiringFault>> {
        let call = &format!(".has_http({:?})", self.listen);
        let bad = |call: &str, problem: String, fix: &str| {
            vec![WiringFault::BadValue { call: call.into(), problem, fix: fix.into() }]
        };
        let token = match (&self.token, &self.token_file) {
            (Some(token), _) => Some(token.clone()),
            (None, Some(path)) => {
                let call = format!("Http::token_file({path:?})");
                let no_token = |error: TokenError| bad(&call, error.to_string(), "a file with one line, the token");
                Some(BearerToken::load(path).map_err(no_token)?)
            }
            (None, None) => {
                let malformed =
                    |error: TokenError| bad(TOKEN_FILE, error.to_string(), "a file with one line, the token");
                node.own_token().map(BearerToken::new).transpose().map_err(malformed)?
            }
        };
        let refused = |problem: String| bad(call, problem, ".has_http(\"127.0.0.1:8080\")");
        let addresses =
            std::net::ToSocketAddrs::to_socket_addrs(&self.listen).map_err(|error| refused(error.to_string()))?;
        let address = addresses.into_iter().next().ok_or_else(|| refused("the host has no address".into()))?;
        if token.is_none() && !address.ip().is_loopback() {
            let problem = "others can reach this address, and there is no token".to_string();
            return Err(bad(call, problem, "Http::token_file(\"http.token\"), or a loopback address"));
        }
        let origins = AllowedOrigins::parse(&self.allow_origins, token.is_some()).map_err(|problem| {
            let call = format!("Http::allow_origins({:?})", self.allow_origins);
            bad(&call, problem, "Http::allow_origins([\"https://app.example\"])")
        })?;
        Ok((address, HttpOptions { token, origins, limits: self.limits(), ..HttpOptions::default() }))
    }

    fn limits(&self) -> HttpLimits {
        let usual = HttpLimits::default();
        let (connections, watches) =
            (self.connections.unwrap_or(usual.connections), self.watches.unwrap_or(usual.watches));
        HttpLimits { connections, watches, ..usual }
    }
}

/// An HTTP server that has bound its port but does not serve yet.
struct BoundHttpServer {
    listener: TcpListener,
    options: HttpOptions,
}

impl BoundHttpService for BoundHttpServer {
    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn token(&self) -> Option<&BearerToken> {
        self.options.token.as_ref()
    }

    fn serve(
        self: Box<Self>,
        node: &Running,
        site: Option<Arc<Site>>,
        certificate: Option<ServerCertificate>,
    ) -> std::io::Result<Box<dyn Send>> {
        let scheme = if certificate.is_some() { "https" } else { "http" };
        let (keys, probes) = (node.key_checker(), Some(node.probes(certificate.clone())));
        let options = HttpOptions { keys, probes, meter: node.http_load(), site, certificate, ..self.options };
        let server = HttpServer::start(self.listener, options, Arc::new(node.clone()))?;
        log::info!(target: "nodewright::http", "{} answers at {scheme}://{}", node.name(), server.local_addr());
        Ok(Box::new(server))
    }
}

impl Running {
    /// Returns the address of the node's HTTP server, if one is running.
    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.http_service_addr()
    }

    /// Calls a component of the node for the HTTP server.
    fn later<Q: Call<Error: Into<DocumentError>>>(&self, call: Q, timeout: Duration) -> StoreFuture<Q::Reply> {
        let answer = self.call_with_others(call, timeout).answer();
        Box::pin(async move { answer.await.map_err(Into::into) })
    }

    /// Starts a call, but lets its component handle it only after the server has read the other requests that have
    /// already arrived. The component then gets their calls as one batch.
    fn call_with_others<Q: Call>(&self, call: Q, timeout: Duration) -> Pending<Q> {
        let (answered, gathered) = self.handle().call_gathered(AnyCall::new(call), timeout);
        if let Some(gathered) = gathered
            && let Ok(server) = tokio::runtime::Handle::try_current()
        {
            // Dropping `gathered` lets the component run. A new task does that, because it runs after all ready tasks.
            server.spawn(async move { drop(gathered) });
        }
        Pending::new(answered)
    }

    async fn remove_vote(&self, node: NodeId, timeout: Duration) -> Result<(), CallError> {
        let (until, mut has_begun) = (Instant::now() + timeout, false);
        loop {
            let step = until.saturating_duration_since(Instant::now()).min(REMOVAL_STEP);
            match self.call_later(RemoveMember { node }, step).answer().await {
                Err(CallError::TimedOut(_)) if Instant::now() < until => has_begun = true,
                Err(CallError::TimedOut(_)) => return Err(CallError::TimedOut(timeout)),
                Err(error) if has_begun => return Err(CallError::Failed(error.to_string())),
                outcome => return outcome,
            }
        }
    }
}

impl StoreBackend for Running {
    fn commit(
        &self,
        command: StoreCommand,
        key: Option<IdempotencyKey>,
        fence: Option<FencingToken>,
        timeout: Duration,
    ) -> StoreFuture<WriteReceipt<CommandResult>> {
        self.later(RunCommand { command, key, fence }, timeout)
    }

    fn ask(
        &self,
        question: StoreQuery,
        level: Consistency,
        timeout: Duration,
    ) -> StoreFuture<Option<StoreReadResult<QueryAnswer>>> {
        let waits = matches!(question, StoreQuery::Watch(_));
        let answer = self.call_with_others(RunQuery { query: question, level }, timeout).answer();
        Box::pin(async move {
            match answer.await {
                Ok(got) => Ok(Some(got)),
                Err(error) if waits && error.effect() == Effect::Unknown => Ok(None),
                // A read changes no data, so a failed read always counts as not done.
                Err(DocumentError::Unknown(why)) => Err(DocumentError::NotDone(format!("nothing was read: {why}"))),
                Err(error) => Err(error),
            }
        })
    }

    fn outcome(&self, key: IdempotencyKey, timeout: Duration) -> StoreFuture<Option<WriteReceipt<CommandResult>>> {
        self.later(ReadCommandOutcome { key }, timeout)
    }

    fn status(&self) -> StoreFuture<ReplicaStatus> {
        self.later(ReadStatus, STATUS_TIMEOUT)
    }

    fn date(&self, timeout: Duration) -> StoreFuture<u64> {
        self.later(ReadDate, timeout)
    }

    fn about(&self) -> Value {
        let counters = self.handle().counters();
        let load = crate::node::overview::host::load_average();
        let peers: Vec<Value> = self
            .peers()
            .iter()
            .filter(|peer| peer.alive)
            .map(|peer| json!({ "name": &*peer.name, "suspected": peer.suspected }))
            .collect();
        json!({
            "name": self.name(),
            "id": self.incarnation().node.0.to_string(),
            "incarnation": self.incarnation().number.0,
            "load_1m": load,
            "lives": counters.incarnations,
            "linked": peers,
            "version": env!("CARGO_PKG_VERSION"),
        })
    }

    fn name_of(&self, node: NodeId) -> Option<String> {
        if node == self.incarnation().node {
            return Some(self.name().to_string());
        }
        self.peers().into_iter().find(|peer| peer.incarnation.node == node).map(|peer| peer.name.to_string())
    }

    fn remove(&self, node: NodeId, timeout: Duration) -> StoreFuture<()> {
        // The removal runs in short steps, and stops when the request is dropped. So it does not continue after the
        // caller's access key has been removed.
        let running = self.clone();
        if !self.has_files() {
            return Box::pin(async move { Ok(running.remove_vote(node, timeout).await?) });
        }
        Box::pin(async move {
            let (_waits, caller) = flume::bounded::<()>(0);
            let remove = move || running.remove_member_while(&node.to_string(), timeout, || !caller.is_disconnected());
            Ok(tokio::task::spawn_blocking(remove).await.map_err(|_| CallError::Stopping)??)
        })
    }
}
