//! The node's web servers: its page, and the HTTP server of a service, which may share one port and one certificate.
//!
//! They start in three steps. The checks resolve the addresses and read the certificate. The ports are bound before the
//! node starts, so that a port in use fails the start early. Serving begins when the node runs, because the servers
//! ask the running node for its state, its access keys and its readiness.

use super::builder::Node;
use super::overview::health;
use super::part::{Part, Serve};
use super::running::{Running, WebServers};
use crate::base::address;
use crate::base::error::CallError;
use crate::base::settings::{Wrong, settings};
use crate::component::WiringFault;
use crate::protocol::overview::{ClusterHistory, CopiesPage, HistorySpan, NodeGauges, Overview};
use crate::web::pages::{
    ClusterPage, ClusterSource, LocalMetric, PageServer, Site, StateLists, TOKEN_FILE, page_token,
};
use crate::web::server::listener::PortRules;
use crate::web::server::origins::WebOrigin;
use crate::web::tls::ServerCertificate;
use crate::web::{BearerToken, KeyChecker, LoadMeter, Probes};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

/// Timeout of the readiness check. It is below the one second that container engines wait for a probe by default.
const READY_TIMEOUT: Duration = Duration::from_millis(800);

settings! {
    /// The web page that shows the state of the cluster, with JSON and metrics.
    Pages = "pages" {
        /// Address to listen on, `host:port`. If the document store's HTTP server has the same address, both share it.
        /// An address that other machines can reach needs TLS or 'plain_http'.
        listen: String = "127.0.0.1:8080".into(), from |address: impl Into<String>| address.into();
        /// File with the token; created if it is missing. Default: the token of the shared HTTP server, or else
        /// 'pages.token' in the node's directory, or else a token in memory.
        token_file: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into()), as "\"pages.token\"";
        /// Host names under which the page may be opened, besides 'localhost' and IP addresses.
        hosts: Vec<String> = Vec::new(),
            from |names: impl IntoIterator<Item: Into<String>>| names.into_iter().map(Into::into).collect();
        /// The address under which browsers reach the page, for example through a proxy. Login addresses begin with it.
        public_url: Option<String> = None, from |url: impl Into<String>| Some(url.into()), as "\"https://alpha.example\"";
        /// Open connections, and also open streams of events, if the page has a port of its own. Default: an eighth of the
        /// limit of open files, and at most 2048.
        connections: Option<usize> = None, from |count: usize| Some(count), as "2048";
    }
}

settings! {
    /// TLS for the HTTP server, the web page, and clients of files and image tasks. The node reads both files again when they change.
    Tls = "tls" {
        /// PEM file with the server's certificate, followed by the intermediate certificates.
        cert: PathBuf = "tls.crt".into(), from |path: impl Into<PathBuf>| path.into();
        /// PEM file with the certificate's private key, without a password.
        key: PathBuf = "tls.key".into(), from |path: impl Into<PathBuf>| path.into();
    }
}

/// The page at this address.
impl<A: Into<String>> From<A> for Pages {
    fn from(address: A) -> Self {
        Pages::default().listen(address)
    }
}

/// The HTTP server of a service. The node's page shares its port if both have the same address, and the node's
/// settings for TLS hold for both.
pub(crate) trait HttpService: Send + Sync {
    /// Returns the name of the builder call that adds the server, for error messages.
    fn builder_call(&self) -> &'static str;

    /// Returns the address to listen on, as it was configured.
    fn address(&self) -> &str;

    /// Returns the faults that depend on this machine, as [`Part::check_host`] does.
    fn host_faults(&self, node: &Node) -> Vec<WiringFault>;

    /// Binds the port, before the node starts.
    fn bind_port(&self, node: &Node) -> Result<Box<dyn BoundHttpService>, Vec<WiringFault>>;
}

/// An [`HttpService`] that has bound its port but does not serve yet.
pub(crate) trait BoundHttpService: Send + Sync {
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Returns the token of the server's clients. A page on the same port takes it, unless the page has its own.
    fn token(&self) -> Option<&BearerToken>;

    /// Starts serving, also the `page` that shares the port. Dropping the result stops the server.
    fn serve(
        self: Box<Self>,
        node: &Running,
        page: Option<Arc<Site>>,
        certificate: Option<ServerCertificate>,
    ) -> io::Result<Box<dyn Send>>;
}

impl Node {
    /// Adds the HTTP server of a service, in place of an earlier one.
    pub(crate) fn add_http_service(&mut self, service: impl HttpService + 'static) -> &mut Self {
        self.parts.web.service = Some(Box::new(service));
        self
    }

    /// Returns the address of the page, if the page needs a port of its own.
    fn own_page_address(&self) -> Option<&str> {
        let address = &self.parts.web.pages.as_ref()?.listen;
        if self.parts.web.service.as_ref().is_some_and(|service| service.address() == address) {
            return None;
        }
        Some(address)
    }

    /// Warns if the certificate names none of the hosts in the node's own settings. That is not an error: clients may
    /// reach the node under another name, or through address translation.
    fn check_names(&self, certificate: &ServerCertificate) {
        let web = &self.parts.web;
        let mut addresses: Vec<&str> = self.advertise.as_deref().into_iter().collect();
        addresses
            .extend(web.pages.iter().flat_map(|pages| pages.hosts.iter().chain([&pages.listen])).map(String::as_str));
        addresses.extend(web.service.iter().map(|service| service.address()));
        let host = |it: &str| address::host(it).to_owned();
        let is_wildcard = |host: &String| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        let hosts: Vec<String> = addresses.into_iter().map(host).filter(|host| !is_wildcard(host)).collect();
        if let Some(host) = hosts.first().filter(|_| !hosts.iter().any(|host| certificate.names(host))) {
            log::warn!(
                target: "nodewright::tls",
                "the certificate does not name {host}: clients must use a name from its subjectAltName"
            );
        }
    }

    fn bind_web_servers(&self) -> Result<BoundWebServers, Vec<WiringFault>> {
        let bind = |address| TcpListener::bind(address).map_err(|error| bad_address(address, &error));
        let listener = self.own_page_address().map(bind).transpose()?;
        let page = self.parts.web.pages.clone().map(|mut pages| {
            if let (host, Some(_)) = address::split(&pages.listen) {
                pages.hosts.push(host.to_owned());
            }
            BoundPage {
                listener,
                token_file: pages.token_file,
                dir: self.dir.clone(),
                hosts: pages.hosts,
                public_url: pages.public_url,
                connections: pages.connections,
                states: self.parts.web.states.clone(),
            }
        });
        let certificate = self.parts.web.certificate()?;
        if let Some(certificate) = &certificate {
            self.check_names(certificate);
            self.parts.web.in_use.get_or_init(|| certificate.clone());
        }
        Ok(BoundWebServers {
            certificate,
            page,
            service: self.parts.web.service.as_ref().map(|service| service.bind_port(self)).transpose()?,
        })
    }

    /// Adds a [web page](crate::guide::pages) that shows the state of the cluster. The other nodes need a page, too, or
    /// [`Node::has_overview`]. Needs the feature `pages`, which is on by default.
    ///
    /// ```
    /// let node = nodewright::Node::new("alpha", 0, 2).has_pages("127.0.0.1:0").start()?;
    /// println!("open {}", node.page_login().ok_or("no page")?);
    /// node.stop();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn has_pages(&mut self, pages: impl Into<Pages>) -> &mut Self {
        self.parts.web.pages = Some(pages.into());
        self.has_overview()
    }

    /// Makes the ports of [`Node::has_pages`] and of the document store's HTTP server accept only TLS. On the node's
    /// own port, clients of the ring and of image tasks may then use TLS, too. Needs the feature `tls`, which is on by default.
    ///
    /// New connections get a new certificate about a second after the files have changed. If the new files cannot be
    /// used, the previous certificate stays, and the node logs a warning.
    ///
    /// [`Node::start`] fails if a file cannot be read or parsed, if the key does not belong to the certificate, if the
    /// node serves no such clients, or if the feature is off. An expired certificate only causes a warning, so that the
    /// node still serves its cluster. [The guide](crate::guide::security) shows how to make the files.
    ///
    /// ```
    /// use nodewright::{Node, Tls};
    ///
    /// let tls = Tls::default().cert("alpha.crt").key("alpha.key");
    /// assert!(Node::new("alpha", 0, 2).has_pages("0.0.0.0:8443").has_tls(tls).plan().is_ok());
    /// ```
    pub fn has_tls(&mut self, tls: Tls) -> &mut Self {
        self.parts.web.tls = Some(tls);
        self
    }

    /// Returns whether clients of other protocols use the node's own port.
    pub(super) fn has_port_clients(&self) -> bool {
        self.parts.iter().any(|part| part.has_port_clients())
    }
}

impl Running {
    /// Returns the address of the node's web page, if the node serves one.
    pub fn page_addr(&self) -> Option<SocketAddr> {
        self.web_servers().site.as_ref().map(|(_, address)| *address)
    }

    /// Returns a new URL that opens the node's web page, if the node serves one. The URL works once, within 24 hours.
    pub fn page_login(&self) -> Option<String> {
        let servers = self.web_servers();
        servers.site.as_ref().and_then(|(site, address)| site.login_url(*address, servers.is_tls).ok())
    }

    /// Returns the scheme of the node's web servers: `http` or `https`.
    pub(crate) fn web_scheme(&self) -> &'static str {
        if self.web_servers().is_tls { "https" } else { "http" }
    }

    /// Returns the address of the node's [`HttpService`], while it serves.
    pub(crate) fn http_service_addr(&self) -> Option<SocketAddr> {
        self.web_servers().service.as_ref().map(|(_, address)| *address)
    }

    fn web_servers(&self) -> MutexGuard<'_, WebServers> {
        self.node.serving.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops accepting requests. Requests in progress get a grace period to finish.
    pub(super) fn stop_web_servers(&self) {
        // The lock is released before the wait for the requests.
        let servers = std::mem::take(&mut *self.web_servers());
        drop(servers);
    }

    /// Returns the handler of `/livez` and `/readyz`. The probes of container engines do not verify certificates, so
    /// the node reports itself as not ready if clients would refuse `certificate`.
    pub(crate) fn probes(&self, certificate: Option<ServerCertificate>) -> Arc<Probes> {
        let node = self.clone();
        let is_trusted = move || certificate.as_ref().and_then(ServerCertificate::refusal).is_none();
        Probes::new(move || {
            is_trusted() && health::answers_clients(node.handle(), &node.node.shared.parts, READY_TIMEOUT)
        })
    }

    /// Returns the checker of access keys, or `None` if the node has no log to store them.
    pub(crate) fn key_checker(&self) -> Option<Arc<KeyChecker>> {
        #[cfg(feature = "replicated_log")]
        return health::has_log(self.handle()).then(|| KeyChecker::new(self.clone()));
        #[cfg(not(feature = "replicated_log"))]
        None
    }

    pub(crate) fn http_load(&self) -> Arc<LoadMeter> {
        self.node.shared.http_load.clone()
    }

    pub(super) fn local_metrics(&self) -> Vec<LocalMetric> {
        let mut metrics = LocalMetric::of_load(&self.http_load());
        for (peer, sent, received) in self.handle().links().map(|links| links.traffic()).unwrap_or_default() {
            let of_peer =
                |name, help, bytes: u64| LocalMetric { name, help, peer: Some(peer.to_string()), value: bytes as f64 };
            metrics.push(of_peer("peer_sent_bytes_total", "Bytes written to the link.", sent));
            metrics.push(of_peer("peer_received_bytes_total", "Bytes read from the link.", received));
        }
        #[cfg(feature = "replicated_log")]
        metrics.extend(
            self.call(crate::protocol::replicated_log::ReadFigures, READY_TIMEOUT).into_iter().flat_map(log_metrics),
        );
        let of_parts = self.node.shared.parts.iter().flat_map(|part| part.metrics(self, READY_TIMEOUT));
        metrics.extend(of_parts.map(|(name, help, value)| LocalMetric { name, help, peer: None, value: value as f64 }));
        metrics
    }
}

impl ClusterSource for Running {
    fn name(&self) -> &str {
        Running::name(self)
    }

    fn overview(&self) -> Result<Overview, CallError> {
        Running::overview(self)
    }

    fn gauges(&self) -> Vec<NodeGauges> {
        self.last_gauges().unwrap_or_default()
    }

    fn history(&self, span: HistorySpan) -> Result<ClusterHistory, CallError> {
        Running::history(self, span)
    }

    fn copies(&self, after: &str, limit: usize) -> Result<CopiesPage, CallError> {
        Running::copies(self, after, limit)
    }

    fn local_metrics(&self) -> Vec<LocalMetric> {
        Running::local_metrics(self)
    }

    fn keys(&self) -> Option<Arc<KeyChecker>> {
        self.key_checker()
    }

    fn probes(&self) -> Option<Arc<Probes>> {
        Some(Running::probes(self, None))
    }

    fn sharing(&self) -> Vec<(&'static str, u64)> {
        self.node.shared.parts.iter().flat_map(|part| part.sharing_counts(self)).collect()
    }
}

#[cfg(feature = "replicated_log")]
impl crate::web::KeySource for Running {
    fn read_keys(&self, confirmed: bool, timeout: Duration) -> crate::web::KeysFuture {
        use crate::base::access_key::KeyRing;
        use crate::protocol::access_keys::question;
        use crate::protocol::replicated_log::Consistency;
        let level = if confirmed { Consistency::Linearizable } else { Consistency::Stale };
        let answer = self.call_later(question(level), timeout).answer();
        Box::pin(async move { KeyRing::decode(&answer.await.ok()?.reply) })
    }
}

/// The web servers in a node under construction. They are one part because they may share a port.
#[derive(Default)]
pub(super) struct WebPart {
    service: Option<Box<dyn HttpService>>,
    pages: Option<Pages>,
    pub(super) states: StateLists,
    tls: Option<Tls>,
    /// The certificate of all ports, once the node has bound them.
    pub(super) in_use: Arc<OnceLock<ServerCertificate>>,
}

impl WebPart {
    fn has_server(&self) -> bool {
        self.service.is_some() || self.pages.is_some()
    }

    fn certificate(&self) -> Result<Option<ServerCertificate>, Vec<WiringFault>> {
        let Some(Tls { cert, key }) = &self.tls else { return Ok(None) };
        ServerCertificate::load(cert, key).map(Some).map_err(|error| {
            let fix = "a certificate and its private key, each in a PEM file".into();
            vec![WiringFault::BadValue { call: format!("Tls::cert({cert:?})"), problem: error.to_string(), fix }]
        })
    }
}

impl Part for WebPart {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let mut wrong = Vec::new();
        if let Some(tls) = self.tls.as_ref().filter(|_| !self.has_server() && !node.has_port_clients()) {
            let problem = "TLS is for the clients of pages, documents, files and image tasks, and this node has none";
            wrong.push(Wrong::new(format!("Tls::cert({:?})", tls.cert), problem, ".has_pages(\"127.0.0.1:8080\")"));
        }
        if let Some(url) = self.pages.as_ref().and_then(|pages| pages.public_url.as_ref())
            && let Err(problem) = WebOrigin::of_public_url(url)
        {
            let fix = "Pages::public_url(\"https://alpha.example\")";
            wrong.push(Wrong::new(format!("Pages::public_url({url:?})"), problem, fix));
        }
        wrong
    }

    fn check_host(&self, node: &Node) -> Vec<WiringFault> {
        let mut faults = Vec::new();
        if let Some(address) = node.own_page_address()
            && let Err(error) = address.to_socket_addrs()
        {
            faults = bad_address(address, &error);
        }
        faults.extend(self.service.iter().flat_map(|service| service.host_faults(node)));
        faults.extend(self.certificate().err().unwrap_or_default());
        if self.tls.is_none() && !node.plain_http && !node.insecure {
            faults.extend(node.own_page_address().and_then(|address| unencrypted("has_pages", address)));
            faults.extend(self.service.as_ref().and_then(|it| unencrypted(it.builder_call(), it.address())));
        }
        faults
    }

    fn bind(&self, node: &Node) -> Result<Option<Serve>, Vec<WiringFault>> {
        let servers = node.bind_web_servers()?;
        Ok(Some(Box::new(|running| servers.serve(running))))
    }
}

/// Web servers that have bound their ports but do not serve yet.
struct BoundWebServers {
    certificate: Option<ServerCertificate>,
    page: Option<BoundPage>,
    service: Option<Box<dyn BoundHttpService>>,
}

struct BoundPage {
    /// `None` if the page uses the port of the REST API.
    listener: Option<TcpListener>,
    token_file: Option<PathBuf>,
    dir: Option<PathBuf>,
    hosts: Vec<String>,
    public_url: Option<String>,
    connections: Option<usize>,
    states: StateLists,
}

/// Returns the fault of a server without TLS, if other machines can reach its `address`.
fn unencrypted(call: &str, address: &str) -> Option<WiringFault> {
    address.to_socket_addrs().ok()?.any(|address| !address.ip().is_loopback()).then(|| WiringFault::BadValue {
        call: format!(".{call}({address:?})"),
        problem: "others can reach this address, and without TLS the token and the data would cross the network \
                  unencrypted"
            .into(),
        fix: "Tls::cert(\"tls.crt\") and Tls::key(\"tls.key\"); behind a proxy or in a private network, .plain_http()"
            .into(),
    })
}

fn bad_address(address: &str, error: &io::Error) -> Vec<WiringFault> {
    let (call, fix) = (format!(".has_pages({address:?})"), ".has_pages(\"127.0.0.1:8080\")".into());
    vec![WiringFault::BadValue { call, problem: error.to_string(), fix }]
}

impl BoundPage {
    fn site(self, node: &Running, shared_token: Option<&BearerToken>) -> io::Result<Arc<Site>> {
        let token = match (self.token_file, shared_token) {
            (None, Some(token)) => token.clone(),
            (file, _) => page_token(file.or(self.dir.map(|dir| dir.join(TOKEN_FILE))).as_deref())?,
        };
        let public_url =
            self.public_url.as_deref().map(WebOrigin::of_public_url).transpose().map_err(io::Error::other)?;
        Ok(Site::new(Arc::new(ClusterPage(Box::new(node.clone()), self.states)), token, self.hosts, public_url))
    }
}

impl BoundWebServers {
    /// Starts serving. The node runs already, so its directory exists for the token file.
    fn serve(mut self, node: &Running) -> io::Result<()> {
        let mut servers = WebServers { is_tls: self.certificate.is_some(), ..WebServers::default() };
        if let Some(listener) = self.page.as_mut().and_then(|page| page.listener.take())
            && let Some(page) = self.page.take()
        {
            let rules =
                PortRules { meter: node.http_load(), ..PortRules::of_page(page.connections, self.certificate.clone()) };
            let site = page.site(node, None)?;
            let server = servers.page.insert(PageServer::start(listener, site.clone(), rules)?);
            servers.site = Some((site, server.local_addr()));
        }
        if let Some(service) = self.service {
            let address = service.local_addr()?;
            let site = self.page.map(|page| page.site(node, service.token())).transpose()?;
            if let Some(site) = &site {
                servers.site = Some((site.clone(), address));
            }
            servers.service = Some((service.serve(node, site, self.certificate)?, address));
        }
        *node.web_servers() = servers;
        Ok(())
    }
}

#[cfg(feature = "replicated_log")]
fn log_metrics(log: crate::protocol::replicated_log::LogFigures) -> impl Iterator<Item = LocalMetric> {
    let counts = [
        ("log_leader_changes_total", "New leaders that this node has seen.", log.leader_changes),
        ("log_snapshots_written_total", "Snapshots written to the disk.", log.snapshots_written),
        ("log_snapshots_sent_total", "Transfers of a snapshot that were begun.", log.snapshots_sent),
        ("log_snapshots_received_total", "Snapshots that have arrived whole.", log.snapshots_received),
        ("log_snapshot_loops", "Followers that get one snapshot after the other.", log.snapshot_loops),
        ("log_syncs_total", "Writes of the log, each with its sync.", log.syncs),
        ("log_queries_pooled", "Queries that wait for the worker pool, or run on it.", log.queries_pooled),
        ("log_queries_cancelled_total", "Long queries that lost their client or their time.", log.queries_cancelled),
        ("log_reads_overloaded_total", "Reads that were refused because of overload.", log.reads_overloaded),
        ("log_writes_overloaded_total", "Writes that were refused because of overload.", log.writes_overloaded),
        ("log_reads_slow_total", "Reads whose closure has held up the log for 100 ms or more.", log.reads_slow),
    ];
    let offset = log.clock_offset_ms.map(|ms| ms as f64 / 1000.0);
    let others = [
        ("log_sync_seconds_total", "Time of the log's writes with their syncs.", Some(log.sync_time.as_secs_f64())),
        ("clock_offset_seconds", "Lead of the wall clock over the cluster's time; 0 within a second.", offset),
    ];
    let all = counts.into_iter().map(|(name, help, count)| (name, help, Some(count as f64))).chain(others);
    all.filter_map(|(name, help, value)| Some(LocalMetric { name, help, peer: None, value: value? }))
}
