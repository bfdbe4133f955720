//! Finds the nodes of a running cluster by the options of a command, and connects to one of them.

use super::CliError;
use super::serving::folder_access::ServerAccess;
use crate::base::error::CallError;
use crate::node::credentials::SECRET_FILE;
use crate::node::{NodeClient, are_several_nodes};
use crate::protocol::overview::Situation;
use crate::runtime::transport::Security;
use crate::runtime::transport::client::ClientLink;
use crate::runtime::transport::keys::ClusterSecret;
use serde_json::Value;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(super) struct ClusterArgs {
    /// Addresses of nodes, separated by commas; the first node that answers is asked
    #[arg(long, env = "NODEWRIGHT_LISTEN", value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:8888")]
    at: Vec<String>,
    /// File with the cluster secret, if the nodes use one
    #[arg(long, env = "NODEWRIGHT_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Directory of `mesh`, of the `up` command of docs, ring, stego or cloud, or of a running server; replaces --at and --secret-file
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl ClusterArgs {
    /// Returns the directory of `--dir`, or `None` if a server runs in it. The command must then ask that server, and
    /// not open the directory itself.
    #[cfg(feature = "replicated_log")]
    pub(super) fn dir(&self) -> Option<&Path> {
        self.dir.as_deref().filter(|dir| ServerAccess::in_folder(dir).is_none())
    }

    /// Returns the addresses of the nodes, and the credentials for them.
    pub(super) fn locate(&self) -> Result<(Vec<String>, Security), CliError> {
        let addresses = match &self.dir {
            Some(dir) => {
                #[cfg(feature = "replicated_log")]
                super::store_folder::await_cluster(dir, super::store_folder::START_TIMEOUT);
                let missing = || CliError::usage(format!("{} has no cluster: start one, or use --at", dir.display()));
                addresses_in(dir).ok_or_else(missing)?
            }
            None => self.at.clone(),
        };
        Ok((addresses, security_of(self.secret_file().as_deref())?))
    }

    /// Reads the secret again, because it may have been rotated. Returns `None` if it came from a pipe, which can be
    /// read only once.
    pub(super) fn present_security(&self) -> Option<Security> {
        security_of(Some(&self.secret_file().filter(|file| file.is_file())?)).ok()
    }

    fn secret_file(&self) -> Option<PathBuf> {
        if let Some(server) = self.dir.as_deref().and_then(ServerAccess::in_folder) {
            return server.secret_file.or_else(|| self.secret_file.clone());
        }
        let in_dir = self.dir.as_ref().map(|dir| dir.join(SECRET_FILE));
        in_dir.filter(|file| file.exists() || self.secret_file.is_none()).or_else(|| self.secret_file.clone())
    }
}

/// Returns the credentials of a client that has this file.
pub(super) fn security_of(secret_file: Option<&Path>) -> Result<Security, CliError> {
    let Some(path) = secret_file else { return Ok(Security::LoopbackOnly) };
    ClientLink::credentials(ClusterSecret::load(path).map_err(CliError::usage)?).map_err(CliError::failed)
}

/// Returns one address for each node. A host name that resolves to several nodes is expanded; any other stays as it is.
pub(super) fn each_node(addresses: &[String]) -> impl Iterator<Item = String> {
    addresses.iter().flat_map(|address| match address.to_socket_addrs().map(Vec::from_iter) {
        Ok(nodes) if are_several_nodes(&nodes) => Vec::from_iter(nodes.iter().map(ToString::to_string)),
        _ => vec![address.clone()],
    })
}

/// Connects to the first node that answers. If that node has been removed or reaches no majority, prefers another one
/// that does.
pub(super) fn connect(addresses: &[String], security: &Security) -> Result<NodeClient, CallError> {
    let lacks_majority = |client: &mut NodeClient| {
        client.overview().map(|it| match it.verdict.situation {
            Situation::LogDisabled => it.verdict.nodes.contains(&it.seen_from),
            situation => situation == Situation::MajorityLost,
        })
    };
    let mut first = NodeClient::connect(addresses, security.clone())?;
    let is_only_node = matches!(addresses, [only] if only.parse::<std::net::SocketAddr>().is_ok());
    if is_only_node || lacks_majority(&mut first) != Ok(true) {
        return Ok(first);
    }
    let others = each_node(addresses).filter_map(|node| NodeClient::connect([node], security.clone()).ok());
    let mut better = others.filter_map(|mut other| (lacks_majority(&mut other) == Ok(false)).then_some(other));
    Ok(better.next().unwrap_or(first))
}

pub(super) fn no_answer_message(error: &CallError) -> String {
    format!(
        "no node answers: {error}. Start the cluster, or check --dir, --at and --secret-file. --at takes the address of --listen, not of --http"
    )
}

/// Reads the addresses of the nodes from the file that the starting command has written.
fn addresses_in(dir: &Path) -> Option<Vec<String>> {
    if let Some(server) = ServerAccess::in_folder(dir) {
        return Some(vec![server.listen]);
    }
    let read = |name| std::fs::read_to_string(dir.join(name)).ok();
    if let Some(text) = ["cluster.json", "ring.json", "cloud.json", "mesh.json"].into_iter().find_map(read) {
        let file: Value = serde_json::from_str(&text).ok()?;
        let nodes = file.get("nodes").or(file.get("listen"))?.as_array()?;
        return nodes.iter().map(|node| node.get("listen").unwrap_or(node).as_str().map(String::from)).collect();
    }
    let file: toml::Table = read("client.toml")?.parse().ok()?;
    let servers = file.get("client")?.get("server_addresses")?.as_array()?;
    servers.iter().map(|server| server.as_str().map(String::from)).collect()
}

/// Lists the node's types of actors, each with whether its states are in a database.
pub(super) fn actor_types(stats: &Value) -> impl Iterator<Item = (&str, bool)> {
    let components = stats["components"].as_object().into_iter().flatten();
    components.filter_map(|(name, rows)| Some((name.strip_prefix("actor.")?, rows["uses a database"] == "true")))
}
