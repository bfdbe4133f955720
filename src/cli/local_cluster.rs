//! A cluster of child processes on this machine: the common part of `docs up`, `ring up`, `stego up` and `cloud up`.
//!
//! Each command takes these steps, and supplies the options of its nodes, its test for readiness and its output:
//!
//! 1. [`LocalCluster::claim`] locks the folder. Commands with the same `--dir` now wait.
//! 2. [`LocalCluster::reserve_port`] and [`LocalCluster::provide_credentials`] prepare what the nodes need.
//! 3. [`LocalCluster::add_node`] describes each node. Its data goes to `DIR/NAME`, and its log to `DIR/NAME.log`.
//! 4. The [`Supervisor`] starts the nodes, and [`LocalCluster::await_ready`] waits until they can serve.
//! 5. [`LocalCluster::supervise`] restarts nodes until Ctrl-C, and then stops them.

use super::CliError;
use super::serving::OTHER_VARIABLES;
use super::serving::folder_access::PAGE_TOKEN_FILE;
use super::store_folder::{FolderClaim, Layout, START_TIMEOUT};
use super::supervise::{ChildEvent, POLL_INTERVAL, Restart, Supervisor, WATCH_INTERVAL, reserve_port};
use super::terminal::Terminal;
use crate::node::credentials::{self, SECRET_FILE, TOKEN_FILE};
use crate::runtime::transport::keys::{ClusterSecret, KeyError};
use crate::service::config::Config;
use serde_json::{Map, Value};
use socket2::Socket;
use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// The only `NODEWRIGHT_` variables that the nodes inherit. The command chooses all their other settings.
const INHERITED: [&str; 2] = ["NODEWRIGHT_DISK_WARNING_BYTES", "NODEWRIGHT_INSECURE"];

/// The nodes of one `up` command, with their folder and their ports. Dropping it kills the nodes.
pub struct LocalCluster {
    /// Declared first, so that the nodes are dead before their ports and their folder are released.
    pub processes: Supervisor,
    /// Bound sockets that do not listen. They reserve the ports, also while a node is down.
    ports: Vec<Socket>,
    claim: FolderClaim,
    dir: PathBuf,
    /// `None` if clients need no token.
    token_file: Option<PathBuf>,
    pages: Vec<NodePage>,
}

/// Where a node serves its web page.
pub(super) enum PagePort {
    /// On a free port, with a token of its own.
    Own,
    /// On this port of the REST API, with the clients' token if there is one.
    Shared(SocketAddr),
}

struct NodePage {
    node: String,
    address: SocketAddr,
    token_file: PathBuf,
}

impl LocalCluster {
    /// Locks `dir` for a cluster of this `layout`, and creates it if necessary.
    pub(super) fn claim(dir: &Path, layout: Layout) -> Result<Self, CliError> {
        let (claim, processes) = (FolderClaim::take(dir, layout)?, Supervisor::default());
        Ok(LocalCluster { processes, ports: Vec::new(), claim, dir: dir.into(), token_file: None, pages: Vec::new() })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the file with the clients' token, if they need one.
    pub(super) fn token_file(&self) -> Option<&PathBuf> {
        self.token_file.as_ref()
    }

    /// Reserves a port for as long as the cluster exists, and returns its address. Port 0 lets the system choose.
    pub(super) fn reserve_port(&mut self, address: impl Into<SocketAddr>) -> io::Result<SocketAddr> {
        let (socket, address) = reserve_port(address.into())?;
        self.ports.push(socket);
        Ok(address)
    }

    /// Creates the cluster's secret at the first start. Also creates the clients' token, unless the user has given one,
    /// or has asked for an `insecure` cluster.
    pub(super) fn provide_credentials(&mut self, given_token: Option<&Path>, insecure: bool) -> Result<(), CliError> {
        provide(self.dir.join(SECRET_FILE), || ClusterSecret::generate().map(|secret| secret.to_string()))?;
        self.token_file = match given_token {
            Some(file) => Some(file.into()),
            None if insecure => None,
            None => Some(provide(self.dir.join(TOKEN_FILE), credentials::new_token)?),
        };
        Ok(())
    }

    /// Returns the options that give the node `name` its data directory and the cluster's credentials.
    pub(super) fn folder_options(&self, name: &str) -> Vec<OsString> {
        let paths = [("--dir", self.dir.join(name)), ("--secret-file", self.dir.join(SECRET_FILE))];
        let token = self.token_file.clone().map(|file| ("--token-file", file));
        paths.into_iter().chain(token).flat_map(|(option, path)| [option.into(), path.into()]).collect()
    }

    /// Adds a node that will run `nodewright SERVICE serve`, and returns its command for further options.
    pub(super) fn add_node(&mut self, service: &str, name: &str, page: PagePort) -> Result<&mut Command, CliError> {
        let mut command = Command::new(std::env::current_exe().map_err(CliError::failed)?);
        for (variable, _) in std::env::vars_os() {
            if variable.as_encoded_bytes().starts_with(b"NODEWRIGHT_") && !INHERITED.iter().any(|it| variable == *it) {
                command.env_remove(variable);
            }
        }
        let own_token = self.dir.join(name).join(PAGE_TOKEN_FILE);
        let (address, token_file) = match page {
            PagePort::Own => (self.reserve_port((Ipv4Addr::LOCALHOST, 0)).map_err(CliError::failed)?, own_token),
            PagePort::Shared(address) => (address, self.token_file.clone().unwrap_or(own_token)),
        };
        command.args([service, "serve", "--supervised"]);
        if cfg!(feature = "pages") {
            command.args(["--http", &address.to_string()]);
        }
        self.pages.push(NodePage { node: name.into(), address, token_file });
        Ok(self.processes.add(name, command, self.dir.join(format!("{name}.log"))))
    }

    /// Lets the web pages of these origins use the documents. Call it before the nodes start.
    pub(super) fn allow_origins(&mut self, origins: &[String]) {
        origins.iter().for_each(|origin| self.processes.add_arguments(&["--allow-origin", origin]));
    }

    /// Marks the cluster as ready, which unblocks the commands that wait for its folder.
    pub(super) fn mark_ready(&self) {
        self.claim.ready();
    }

    /// Repeats `probe` until it succeeds, and then marks the cluster as ready. Returns `None` if `is_stopped` becomes true
    /// first.
    ///
    /// # Errors
    /// The cluster is not ready within [`START_TIMEOUT`]. The message is the last error of `probe`.
    pub(super) fn await_ready<T>(
        &self,
        is_stopped: impl Fn() -> bool,
        mut probe: impl FnMut() -> Result<T, String>,
    ) -> Result<Option<T>, CliError> {
        let until = Instant::now() + START_TIMEOUT;
        loop {
            match probe() {
                Ok(ready) => {
                    self.mark_ready();
                    return Ok(Some(ready));
                }
                Err(_) if is_stopped() => return Ok(None),
                Err(why) if Instant::now() > until => return Err(CliError::failed(why)),
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Returns a login address for the page of each node, by its name. Also prints them, unless the output is JSON.
    pub(super) fn announce_pages(&self, terminal: &Terminal, json: bool) -> Value {
        let mut logins = Map::new();
        for page in &self.pages {
            let Some(url) = page.login() else { continue };
            if !json {
                terminal.line(&format!("{} shows the cluster at {url}", page.node));
            }
            logins.insert(page.node.clone(), url.into());
        }
        logins.into()
    }

    /// Restarts nodes by `rule`, until `stop` receives a value or `report` fails. Then stops all nodes. `report` gets each
    /// event with the number of its node.
    pub(super) fn supervise(
        &mut self,
        rule: Restart,
        stop: &flume::Receiver<()>,
        mut report: impl FnMut(&Supervisor, usize, ChildEvent) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let watched = loop {
            let events = self.processes.poll(rule);
            let reported = events.into_iter().try_for_each(|(number, event)| report(&self.processes, number, event));
            if reported.is_err() || stop.recv_timeout(WATCH_INTERVAL).is_ok() {
                break reported;
            }
        };
        self.processes.stop();
        watched
    }
}

impl NodePage {
    #[cfg(feature = "pages")]
    fn login(&self) -> Option<String> {
        let page = crate::web::tls::Endpoint::new(&self.address.to_string(), None);
        super::login::login_url(&page, &self.token_file).inspect_err(|error| log::warn!("{}", error.message)).ok()
    }

    #[cfg(not(feature = "pages"))]
    fn login(&self) -> Option<String> {
        None
    }
}

/// Refuses to run a local cluster while the environment has settings that its nodes would not get. The user would
/// otherwise rely on a setting, such as a token, that has no effect.
pub(super) fn refuse_node_variables() -> Result<(), CliError> {
    let mut ignored = Config::variables(&OTHER_VARIABLES);
    ignored.retain(|name| !INHERITED.contains(&name.as_str()));
    if ignored.is_empty() {
        return Ok(());
    }
    Err(CliError::usage(format!(
        "{} would have no effect, because this command chooses the settings of its nodes (nothing was started): \
         unset each variable and use the options of this command, or start the nodes with `serve`",
        ignored.join(", ")
    )))
}

/// Stores the credential that `make` returns, unless `file` exists.
fn provide(file: PathBuf, make: impl FnOnce() -> Result<String, KeyError>) -> Result<PathBuf, CliError> {
    if !file.exists() {
        credentials::store(&file, &make().map_err(CliError::failed)?).map_err(CliError::failed)?;
    }
    Ok(file)
}
