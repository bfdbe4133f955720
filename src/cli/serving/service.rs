//! The server of a service: its defaults, and its life in the foreground.

use super::server::{Server, page_login};
use crate::cli::CliError;
use crate::cli::process::die_with_parent;
use crate::cli::terminal::Terminal;
use crate::node::Running;
use crate::node::credentials::TOKEN_FILE;
use crate::runtime::stop_signals::on_stop_signal;
use crate::runtime::transport::PeerAddr;
use crate::service::config::Config;
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Startup message. JSON output contains `facts`, the node's name and address, and the process id; text output
/// contains `line`.
pub(in crate::cli) struct ReadyMessage {
    pub(in crate::cli) facts: Value,
    pub(in crate::cli) line: String,
}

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
        // A mistake in the file may be the reason why a value is missing, so it comes first.
        let mut server = Server::new(&config)?;
        if !config.has_dir() {
            return Err(missing("dir", "the node's directory"));
        }
        if !config.has("listen") && !config.has("port") {
            return Err(missing("listen", "the address for nodes and clients"));
        }
        // A variable that a script has left unset looks like this. Scripts for the first node do it on purpose.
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
        let own_dir = dir.filter(|_| self.has_own_token());
        let ReadyMessage { facts, line } = up(&running);
        // A supervisor reads one line only, and asks for its own login addresses.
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
