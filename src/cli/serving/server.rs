//! A configured node that reports its mistakes in the words of its configuration.

#[cfg(feature = "replicated_log")]
use super::folder_access::{PublishedAddresses, ServerAddresses};
use crate::cli::CliError;
#[cfg(feature = "replicated_log")]
use crate::cli::store_folder::{FolderClaim, Layout};
use crate::component::Plan;
use crate::node::Guard;
use crate::node::{Config, Node, Running, StartError, Wording};

pub(in crate::cli) struct Server {
    /// The command may add callbacks before the start.
    pub(in crate::cli) node: Node,
    wording: Wording,
    #[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
    has_documents: bool,
    #[cfg(feature = "replicated_log")]
    _claim: Option<FolderClaim>,
    /// Set while clients find this server, and its token, by its folder.
    #[cfg(feature = "replicated_log")]
    #[cfg_attr(not(feature = "cloud"), allow(dead_code, reason = "only the server of a service reads it"))]
    pub(super) published: Option<PublishedAddresses>,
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
            #[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
            has_documents: config.has_part("documents"),
            #[cfg(feature = "replicated_log")]
            _claim: None,
            #[cfg(feature = "replicated_log")]
            published: None,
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
        #[cfg(feature = "replicated_log")]
        let dir = self.node.log_dir().map(std::path::PathBuf::from);
        let bound = self.node.bind().map_err(|error| self.refused(&error))?;
        #[cfg(feature = "replicated_log")]
        let (has_own_token, listen) = (bound.has_own_token(), bound.local_addr().to_string());
        let running = bound.start().map_err(|error| self.refused(&error))?;
        #[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
        if let Some(dir) = &dir {
            super::no_documents::update(&running, dir, self.has_documents);
        }
        #[cfg(feature = "replicated_log")]
        if let Some(dir) = dir.filter(|_| has_own_token) {
            let http = cfg_select! {
                feature = "http" => running.http_addr().map(|address| format!("{}://{address}", running.web_scheme())),
                _ => None,
            };
            // A server must also start on a full disk, so that its users can delete data.
            let unpublished =
                |error: &std::io::Error| log::warn!("{}: {error}: clients need --at, not --dir", dir.display());
            self.published = ServerAddresses { listen, http }.publish(&dir).inspect_err(unpublished).ok();
        }
        Ok(running)
    }

    /// A wrong configuration is wrong usage; everything else is a failure.
    fn refused(&self, error: &StartError) -> CliError {
        match error {
            StartError::Wiring(_) => CliError::usage(self.wording.of(error)),
            _ => CliError::failed(self.wording.of(error)),
        }
    }
}
