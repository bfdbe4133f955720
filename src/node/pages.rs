//! Starts and stops the node's web servers: the page, and the REST API that may share the page's port.

use super::builder::{Node, Pages, Tls};
use super::part::{Part, Serve, Tables};
use super::running::Running;
use super::web_servers::WebServers;
use crate::base::error::CallError;
use crate::base::settings::Wrong;
use crate::component::WiringFault;
use crate::protocol::overview::{ClusterHistory, CopiesPage, HistorySpan, NodeGauges, Overview};
#[cfg(feature = "http")]
use crate::service::documents::api::Http;
use crate::web::pages::{ClusterPage, ClusterSource, OwnFigure, PageServer, Site, StateLists, TOKEN_FILE, page_token};
use crate::web::server::listener::PortRules;
use crate::web::server::origins::WebOrigin;
use crate::web::tls::ServerCertificate;
use crate::web::{BearerToken, KeyChecker, Probes};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard, OnceLock, PoisonError};

/// The web servers in a node under construction. They are one part because they may share a port.
#[derive(Default)]
pub(crate) struct WebPart {
    #[cfg(feature = "http")]
    pub(crate) http: Option<Http>,
    pub(crate) pages: Option<Pages>,
    pub(crate) states: StateLists,
    pub(crate) tls: Option<Tls>,
    /// The certificate of all ports, once the node has bound them.
    pub(crate) in_use: Arc<OnceLock<ServerCertificate>>,
}

impl WebPart {
    fn has_server(&self) -> bool {
        #[cfg(feature = "http")]
        if self.http.is_some() {
            return true;
        }
        self.pages.is_some()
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
    fn tables(tables: &mut impl Tables) {
        #[cfg(feature = "http")]
        tables.table::<Http>(Node::has_http);
        tables.table::<Pages>(Node::has_pages);
        tables.table::<Tls>(Node::has_tls);
    }

    #[cfg_attr(not(feature = "http"), allow(unused_variables))]
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let mut wrong = Vec::new();
        #[cfg(feature = "http")]
        if let Some(http) = self.http.as_ref().filter(|_| !node.parts.documents.is_added()) {
            let problem = "the HTTP server is for the document store, and this node has none";
            wrong.push(Wrong::new(format!(".has_http({:?})", http.listen), problem, ".has_documents(\"data\")"));
        }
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

    #[cfg(feature = "http")]
    fn has_token(&self) -> bool {
        // The page's token does not count: the page has one in any case, and it opens no data.
        self.http.as_ref().is_some_and(|http| http.token.is_some() || http.token_file.is_some())
    }

    #[cfg(feature = "http")]
    fn lacks_token(&self) -> bool {
        self.http.is_some() && !self.has_token()
    }

    fn check_host(&self, node: &Node) -> Vec<WiringFault> {
        let mut faults = Vec::new();
        if let Some(address) = node.own_page_address()
            && let Err(error) = address.to_socket_addrs()
        {
            faults = bad_address(address, &error);
        }
        #[cfg(feature = "http")]
        faults.extend(node.check_http().err().unwrap_or_default());
        faults.extend(self.certificate().err().unwrap_or_default());
        if self.tls.is_none() && !node.plain_http && !node.insecure {
            faults.extend(node.own_page_address().and_then(|address| unencrypted("has_pages", address)));
            #[cfg(feature = "http")]
            faults.extend(self.http.as_ref().and_then(|http| unencrypted("has_http", &http.listen)));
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
    #[cfg(feature = "http")]
    rest: Option<crate::service::documents::api::http_server::BoundHttpServer>,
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
    /// Returns the address of the page, if the page needs a port of its own.
    fn own_page_address(&self) -> Option<&str> {
        let address = &self.parts.web.pages.as_ref()?.listen;
        #[cfg(feature = "http")]
        if self.parts.web.http.as_ref().is_some_and(|http| http.listen == *address) {
            return None;
        }
        Some(address)
    }

    /// Warns if the certificate lacks all addresses that the node knows of itself. That is no error: clients may use
    /// a name or a translated address.
    fn check_names(&self, certificate: &ServerCertificate) {
        let web = &self.parts.web;
        let mut addresses: Vec<&String> = self.advertise.iter().collect();
        addresses.extend(web.pages.iter().flat_map(|pages| pages.hosts.iter().chain([&pages.listen])));
        #[cfg(feature = "http")]
        addresses.extend(web.http.iter().map(|http| &http.listen));
        let host =
            |it: &String| it.rsplit_once(':').map_or(&**it, |(host, _)| host).trim_matches(['[', ']']).to_owned();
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
            pages.hosts.extend(pages.listen.rsplit_once(':').map(|(host, _)| host.to_owned()));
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
            #[cfg(feature = "http")]
            rest: self.bind_http()?,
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
        #[cfg(feature = "http")]
        if let Some(mut rest) = self.rest {
            if let Some(page) = self.page {
                let site = page.site(node, rest.options.token.as_ref())?;
                servers.site = Some((site.clone(), rest.listener.local_addr()?));
                rest.options.site = Some(site);
            }
            rest.options.certificate = self.certificate;
            servers.rest = Some(rest.serve(node)?);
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

    pub(crate) fn web_servers(&self) -> MutexGuard<'_, WebServers> {
        self.node.serving.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops accepting requests. Requests in progress get a grace period to finish.
    pub(crate) fn stop_web_servers(&self) {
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

    #[cfg(feature = "sharing")]
    fn sharing(&self) -> Vec<(&'static str, u64)> {
        use crate::protocol::replicated_log::{Consistency, Query};
        use crate::service::sharing::directory::{CHANNEL, DirectoryCounts, DirectoryQuery};
        let query = crate::service::sharing::secret::encode(&DirectoryQuery::Counts).into();
        let answer = self
            .call(Query { channel: CHANNEL, query, level: Consistency::Stale }, std::time::Duration::from_millis(200));
        // Some nodes have the directory's state although they serve no peers.
        let counts = answer.ok().and_then(|answer| postcard::from_bytes::<DirectoryCounts>(&answer.reply).ok());
        counts.filter(|counts| counts.people > 0).map_or_else(Vec::new, |counts| {
            vec![
                ("People", counts.people),
                ("Pictures", counts.pictures),
                ("Waiting requests", counts.waiting_requests),
                ("Open grants", counts.open_grants),
            ]
        })
    }

    #[cfg(not(feature = "sharing"))]
    fn sharing(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}
