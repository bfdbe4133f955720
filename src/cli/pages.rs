//! The login addresses that commands print. A build without pages has none.

use super::serving::folder_access::PAGE_TOKEN_FILE;
use super::terminal::Terminal;
use crate::node::Running;
use serde_json::{Map, Value};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Returns a login address, if the node has a page.
#[cfg(feature = "pages")]
pub(super) fn login_of(running: &Running) -> Option<String> {
    running.page_login()
}

#[cfg(not(feature = "pages"))]
pub(super) fn login_of(_: &Running) -> Option<String> {
    None
}

/// Returns the arguments that make a child process serve its page at `address`.
pub(super) fn child_arguments(address: SocketAddr) -> Option<String> {
    cfg!(feature = "pages").then(|| format!("--http={address}"))
}

/// The page of a node that runs as a child process.
pub(super) struct ChildPage {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) token_file: PathBuf,
}

impl ChildPage {
    /// Describes a node whose data directory is `name` in `cluster_dir`.
    pub(super) fn new(cluster_dir: &Path, name: String, address: String) -> Self {
        ChildPage { token_file: cluster_dir.join(&name).join(PAGE_TOKEN_FILE), name, address }
    }

    #[cfg(feature = "pages")]
    fn login(&self) -> Option<String> {
        super::login::login_url(&crate::web::tls::Endpoint::new(&self.address, None), &self.token_file)
            .inspect_err(|error| log::warn!("{}", error.message))
            .ok()
    }

    #[cfg(not(feature = "pages"))]
    fn login(&self) -> Option<String> {
        None
    }
}

/// Returns a login address for each node by its name. Also prints the addresses, unless the output is JSON.
pub(super) fn announce(terminal: &Terminal, json: bool, pages: Vec<ChildPage>) -> Value {
    let mut logins = Map::new();
    for page in pages {
        let Some(url) = page.login() else { continue };
        if !json {
            terminal.line(&format!("{} shows the cluster at {url}", page.name));
        }
        logins.insert(page.name, url.into());
    }
    logins.into()
}
