//! A configured node that reports its mistakes in the words of its configuration.

use super::folder_access::{PublishedAccess, ServerAccess, WebAccess};
use crate::cli::CliError;
#[cfg(feature = "replicated_log")]
use crate::cli::store_folder::{FolderClaim, Layout};
use crate::component::Plan;
use crate::node::credentials::{SECRET_FILE, TOKEN_FILE};
use crate::node::{Guard, Node, Running, StartError};
use crate::service::config::{Config, Wording};
use std::path::{Path, PathBuf};

pub(in crate::cli) struct Server {
    /// The command may add callbacks before the start.
    pub(in crate::cli) node: Node,
    wording: Wording,
    /// The values as the node has got them.
    config: Config,
    #[cfg(feature = "replicated_log")]
    _claim: Option<FolderClaim>,
    /// Set while clients find this server by its folder.
    _published: Option<PublishedAccess>,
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
    /// Creates the node. It has the overview and the identity that its directory holds, and it demands credentials.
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
            // A server must also start on a full disk, so that its users can delete data.
            let unpublished =
                |error: &std::io::Error| log::warn!("{}: {error}: clients need --at, not --dir", dir.display());
            self._published = self.access(&running, listen, &dir).publish(&dir).inspect_err(unpublished).ok();
        }
        Ok(running)
    }

    /// Returns whether the node has started with the token in its own directory.
    #[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
    pub(super) fn has_own_token(&self) -> bool {
        self.has_own_token
    }

    #[cfg_attr(not(feature = "pages"), allow(unused_variables, reason = "only pages have further addresses"))]
    fn access(&self, running: &Running, listen: String, dir: &Path) -> ServerAccess {
        // A credential from a pipe cannot be read again.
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
