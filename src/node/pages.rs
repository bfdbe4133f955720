//! Starts and stops the node's web servers: the page, and the REST API that may share the page's port.

use super::builder::{Node, Pages, Tls};
use super::part::{Part, Serve};
use super::running::Running;
use super::web_servers::WebServers;
use crate::base::address;
use crate::base::error::CallError;
use crate::base::settings::Wrong;
use crate::component::WiringFault;
use crate::protocol::overview::{ClusterHistory, CopiesPage, HistorySpan, NodeGauges, Overview};
use crate::web::pages::{ClusterPage, ClusterSource, OwnFigure, PageServer, Site, StateLists, TOKEN_FILE, page_token};
use crate::web::server::listener::PortRules;
use crate::web::server::origins::WebOrigin;
use crate::web::tls::ServerCertificate;
use crate::web::{BearerToken, KeyChecker, Probes};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard, OnceLock, PoisonError};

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

/// The web servers in a node under construction. They are one part because they may share a port.
#[derive(Default)]
pub(super) struct WebPart {
    service: Option<Box<dyn HttpService>>,
    pub(super) pages: Option<Pages>,
    pub(super) states: StateLists,
    pub(super) tls: Option<Tls>,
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

    /// Warns if the certificate lacks all addresses that the node knows of itself. That is no error: clients may use
    /// a name or a translated address.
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

    fn own_figures(&self) -> Vec<OwnFigure> {
        Running::own_figures(self)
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
