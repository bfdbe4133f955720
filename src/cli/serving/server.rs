//! A server's life: creates the node from a configuration, starts it, prints its startup message, and runs it until
//! Ctrl-C.
//!
//! Errors name the option, variable or key that the user has written, not the builder call behind it.

use super::folder_access::{PublishedAccess, ServerAccess, WebAccess};
use crate::cli::CliError;
use crate::cli::process::die_with_parent;
#[cfg(feature = "replicated_log")]
use crate::cli::store_folder::{FolderClaim, Layout};
use crate::cli::terminal::Terminal;
use crate::component::Plan;
use crate::node::credentials::{SECRET_FILE, TOKEN_FILE};
use crate::node::{Guard, Node, Running, StartError};
use crate::runtime::stop_signals::on_stop_signal;
use crate::runtime::transport::PeerAddr;
use crate::service::config::{Config, Wording};
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

pub(in crate::cli) struct Server {
    /// The command may add callbacks before the start.
    pub(in crate::cli) node: Node,
    wording: Wording,
    /// The resolved configuration from which the node was built.
    config: Config,
    #[cfg(feature = "replicated_log")]
    _claim: Option<FolderClaim>,
    /// Set while clients find this server by its folder.
    _published: Option<PublishedAccess>,
    /// Whether the node has started with the token in its own directory.
    has_own_token: bool,
}

/// Returns a login address for the node's web page, if it has one.
#[cfg_attr(not(feature = "pages"), allow(unused_variables, reason = "a build without pages has none"))]
pub(in crate::cli) fn page_login(running: &Running) -> Option<String> {
    cfg_select! {
        feature = "pages" => running.page_login(),
        _ => None,
    }
}

impl Server {
    /// Creates the node. It has the overview, keeps the identity that is stored in its directory, and requires
    /// credentials.
    pub(in crate::cli) fn new(config: &Config) -> Result<Self, CliError> {
        let mut node = config.clone().node().map_err(CliError::usage)?;
        node.has_overview().guard(Guard::Always);
        let file = |key| config.get::<String>(key).and_then(|path| std::fs::canonicalize(path).ok());
        if file("secret_file").is_some_and(|secret| file("token_file") == Some(secret)) {
            log::warn!("the token is the cluster's secret, so each client could act as a node: use a file of its own");
        }
        #[cfg(feature = "replicated_log")]
        {
            node.keep_identity();
            if node.has_log() {
                crate::runtime::use_one_arena();
            }
        }
        Ok(Server {
            node,
            wording: config.wording(),
            config: config.clone().resolved(),
            #[cfg(feature = "replicated_log")]
            _claim: None,
            _published: None,
            has_own_token: false,
        })
    }

    /// Runs all checks of the start. Starts and writes nothing.
    pub(in crate::cli) fn check(&mut self) -> Result<Plan, CliError> {
        #[cfg(feature = "replicated_log")]
        self.node.log_dir().map_or(Ok(()), |dir| Layout::Node.check(dir))?;
        self.node.check().map_err(|error| self.refused(&error))
    }

    pub(in crate::cli) fn start(&mut self) -> Result<Running, CliError> {
        #[cfg(feature = "replicated_log")]
        if let Some(dir) = self.node.log_dir() {
            self._claim = Some(FolderClaim::take(dir, Layout::Node)?);
        }
        let log_dir = cfg_select! {
            feature = "replicated_log" => self.node.log_dir().map(PathBuf::from),
            _ => None::<PathBuf>,
        };
        let bound = self.node.bind().map_err(|error| self.refused(&error))?;
        self.has_own_token = bound.has_own_token();
        let listen = bound.local_addr().to_string();
        let running = bound.start().map_err(|error| self.refused(&error))?;
        #[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
        if let Some(dir) = &log_dir {
            super::no_documents::update(&running, dir, self.config.has_part("documents"));
        }
        if let Some(dir) = log_dir.or_else(|| self.config.get("dir")) {
            // Failing to write the addresses is only a warning: a server must also start on a full disk, so that its
            // users can delete data.
            let unpublished =
                |error: &std::io::Error| log::warn!("{}: {error}: clients need --at, not --dir", dir.display());
            self._published = self.access(&running, listen, &dir).publish(&dir).inspect_err(unpublished).ok();
        }
        Ok(running)
    }

    #[cfg_attr(not(feature = "pages"), allow(unused_variables, reason = "only pages have further addresses"))]
    fn access(&self, running: &Running, listen: String, dir: &Path) -> ServerAccess {
        // List only regular files, because a client could not read a credential from a pipe a second time.
        let readable = |path: PathBuf| std::path::absolute(path).ok().filter(|file| file.is_file());
        let file = |key: &str, default: &str| readable(self.config.get(key).unwrap_or_else(|| dir.join(default)));
        let documents: Option<WebAccess> = cfg_select! {
            feature = "http" => running.http_addr().map(|address| WebAccess {
                url: format!("{}://{address}", running.web_scheme()),
                token_file: file("http.token_file", TOKEN_FILE),
            }),
            _ => None,
        };
        let page = cfg_select! {
            feature = "pages" => running.page_addr().map(|address| {
                let url = format!("{}://{address}", running.web_scheme());
                // On the port of the REST API, the page takes that token, unless it has its own.
                let shared = documents.as_ref().filter(|it| it.url == url && !self.config.has("pages.token_file"));
                let shared = shared.and_then(|it| it.token_file.clone());
                WebAccess { url, token_file: shared.or_else(|| file("pages.token_file", super::folder_access::PAGE_TOKEN_FILE)) }
            }),
            _ => None,
        };
        let (secret_file, ring_token_file) = (file("secret_file", SECRET_FILE), file("ring.token_file", TOKEN_FILE));
        ServerAccess { listen, secret_file, ring_token_file, documents, page }
    }

    /// A wrong configuration is wrong usage; everything else is a failure.
    fn refused(&self, error: &StartError) -> CliError {
        match error {
            StartError::Wiring(_) => CliError::usage(self.wording.of(error)),
            _ => CliError::failed(self.wording.of(error)),
        }
    }
}

/// Startup message. JSON output contains `facts`, the node's name and address, and the process id; text output
/// contains `line`.
pub(in crate::cli) struct ReadyMessage {
    pub(in crate::cli) facts: Value,
    pub(in crate::cli) line: String,
}

#[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
impl Server {
    /// Creates the node of a service. It needs a directory and an address, and is named after that address by default.
    pub(in crate::cli) fn of_service(mut config: Config) -> Result<Self, CliError> {
        let missing = |key: &str, what: &str| {
            let variable = key.to_uppercase();
            CliError::usage(format!("--{key} is missing: name {what}, or set NODEWRIGHT_{variable} or the key '{key}'"))
        };
        let list = |key| config.get::<Vec<String>>(key).unwrap_or_default();
        let (joins, others) = (!list("join").is_empty(), [list("has_peers"), list("join")].concat());
        let (is_named, listen) = (config.has("name") || config.has("advertise"), config.listen_address());
        config.or_default("name", config.get("advertise").unwrap_or(listen.clone()));
        // Report mistakes in the configuration before missing values, because a mistake may be why a value is missing.
        let mut server = Server::new(&config)?;
        if !config.has_dir() {
            return Err(missing("dir", "the node's directory"));
        }
        if !config.has("listen") && !config.has("port") {
            return Err(missing("listen", "the address for nodes and clients"));
        }
        // An unset variable in a script gives an empty list. That is only a warning, because scripts do it on purpose
        // for the first node.
        if let Some(key) = ["join", "has_peers"].into_iter().find(|key| config.has(key) && others.is_empty()) {
            log::warn!("'{key}' is given but empty, so with a new directory this node founds a cluster of its own");
        }
        let wildcard = listen.parse::<SocketAddr>().ok().filter(|it| it.ip().is_unspecified());
        if let Some(wildcard) = wildcard.filter(|_| !config.has("advertise") && !others.is_empty()) {
            let advice = "add --advertise HOST:PORT with the address at which the others reach this machine";
            let same_port = |other: &&String| other.parse::<PeerAddr>().is_ok_and(|it| it.port == wildcard.port());
            if !is_named
                && !server.node.keep_identity()
                && others.iter().filter(same_port).count() > usize::from(!joins)
            {
                let problem = "all nodes with this address would have the same name (nothing was started)";
                return Err(CliError::usage(format!("--listen {listen}: {problem}: {advice}")));
            }
            if config.has_part("ring") || config.has_part("stego_service") && !config.has("stego_service.address") {
                log::warn!("this node tells clients the address {listen}, which other machines cannot reach: {advice}");
            }
        }
        if !config.has("documents.bytes_max") {
            server.node.keeps_limits();
        }
        Ok(server)
    }

    /// Starts the node, prints the startup message, and blocks until the node stops. Ctrl-C stops the node. A
    /// `supervised` node also stops when its standard input closes or its parent exits.
    pub(in crate::cli) fn serve(
        mut self,
        supervised: bool,
        json: bool,
        terminal: &Terminal,
        up: impl FnOnce(&Running) -> ReadyMessage,
    ) -> Result<(), CliError> {
        if supervised {
            die_with_parent().map_err(CliError::failed)?;
        }
        let dir = self.node.log_dir().map(PathBuf::from);
        let running = self.start()?;
        let own_dir = dir.filter(|_| self.has_own_token);
        let ReadyMessage { facts, line } = up(&running);
        // In text output, the login address is a second line. Omit it for a supervisor, which reads only one line, and
        // requests login addresses itself.
        let page = page_login(&running).filter(|_| json || !supervised);
        if json {
            let mut all = Map::new();
            all.insert("event".into(), json!("up"));
            all.insert("node".into(), json!(running.name()));
            all.insert("pid".into(), json!(std::process::id()));
            all.insert("listen".into(), json!(listens(&running)));
            all.extend(facts.as_object().cloned().unwrap_or_default());
            all.extend(own_dir.map(|dir| ("token_file".into(), dir.join(TOKEN_FILE).to_string_lossy().into())));
            all.extend(page.map(|url| ("page".into(), url.into())));
            terminal.json(&Value::Object(all));
        } else {
            let page = page.map(|url| format!("\n{} shows the cluster at {url}", running.name())).unwrap_or_default();
            let token = own_dir.filter(|_| !supervised).map_or_else(String::new, |dir| {
                let (dir, file) = (dir.display(), dir.join(TOKEN_FILE));
                format!("\nCommands reach it with --dir {dir}; other clients need the token in {}", file.display())
            });
            terminal.line(&format!("{} {line}; Ctrl-C stops it{token}{page}", running.name()));
        }
        running.stop_on_ctrl_c().map_err(CliError::failed)?;
        if supervised {
            let stopped = running.clone();
            at_end_of_input(move || stopped.stop());
        }
        running.join().map_err(CliError::failed)
    }
}

/// Calls `act` when standard input closes, which means that the parent has exited or requests a stop.
/// This also works if the parent exited before [`die_with_parent`] was called.
fn at_end_of_input(act: impl FnOnce() + Send + 'static) {
    std::thread::spawn(move || {
        // The content has no meaning.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        act();
    });
}

/// Returns a channel that receives a value on Ctrl-C or SIGTERM. A `supervised` process also stops with its parent.
pub(in crate::cli) fn stop_requests(supervised: bool) -> Result<flume::Receiver<()>, CliError> {
    let (request, requests) = flume::bounded(1);
    let stop = move || _ = request.try_send(()); // once is enough
    if supervised {
        die_with_parent().map_err(CliError::failed)?;
        at_end_of_input(stop.clone());
    }
    on_stop_signal(stop).map_err(CliError::failed)?;
    Ok(requests)
}

/// Returns the address that the node actually listens on.
pub(in crate::cli) fn listens(running: &Running) -> String {
    running.local_addr().map(|address| address.to_string()).unwrap_or_default()
}
