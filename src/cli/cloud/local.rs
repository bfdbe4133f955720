//! A cloud of processes on this machine.

use crate::cli::CliError;
use crate::cli::local_cluster::{LocalCluster, PagePort};
use crate::cli::serving::folder_access::ServerAccess;
use crate::cli::store_folder::{Layout, START_TIMEOUT, await_cluster};
use crate::cli::supervise::{ChildEvent, Restart, Supervisor};
use crate::node::NodeClient;
use crate::node::credentials::{SECRET_FILE, TOKEN_FILE};
use crate::runtime::transport::client::ClientLink;
use crate::runtime::transport::keys::ClusterSecret;
use crate::runtime::transport::{Security, private};
use crate::service::sharing::invitation::Invitation;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

const CLOUD_FILE: &str = "cloud.json";
/// The other nodes may still be a majority, so one broken node neither stops the cloud nor stays down for ever.
const RESTART: Restart = Restart::WithPauses { limit: 10, then: Some(Duration::from_secs(120)) };

/// Receives each event as JSON and as text.
type Report<'a> = &'a dyn Fn(&Value, &str);

/// Content of `cloud.json`. The ports must stay the same, because invitations contain them.
#[derive(Default, Serialize, Deserialize)]
struct CloudFile {
    listen: Vec<SocketAddr>,
    http: Vec<SocketAddr>,
    has_circle: bool,
}

impl CloudFile {
    fn report_up(&self, number: usize, nodes: &Supervisor, report: Report<'_>) {
        let (name, listen, http) = (name_of(number), self.listen[number], self.http[number]);
        let event = json!({ "event": "up", "node": name, "listen": listen, "http": http, "pid": nodes.pid(number) });
        report(&event, &format!("{name} answers at {listen}, and for documents at http://{http}"));
    }

    fn load(dir: &Path) -> Result<Option<Self>, CliError> {
        let path = dir.join(CLOUD_FILE);
        let read = || Ok(serde_json::from_slice(&fs::read(&path)?)?);
        path.exists().then(read).transpose().map_err(|error| unusable(&path, error))
    }

    fn save(&self, dir: &Path) -> Result<(), CliError> {
        private::replace(&dir.join(CLOUD_FILE), json!(self).to_string().as_bytes())
            .map_err(|error| unusable(dir, error))
    }
}

/// The nodes of a cloud; killed when dropped.
pub struct LocalCloud {
    file: CloudFile,
    pub(super) local: LocalCluster,
}

impl LocalCloud {
    /// Creates or opens the directory of a cloud. Does not start the nodes.
    pub fn open(dir: &Path, nodes: Option<u16>, base_port: Option<u16>) -> Result<Self, CliError> {
        let mut local = LocalCluster::claim(dir, Layout::Cloud)?;
        let mut file = CloudFile::load(dir)?.unwrap_or_else(|| {
            let count = nodes.unwrap_or(3);
            let address = |number| SocketAddr::from((Ipv4Addr::LOCALHOST, base_port.map_or(0, |base| base + number)));
            let (listen, http) = ((0..count).map(address).collect(), (count..2 * count).map(address).collect());
            CloudFile { listen, http, has_circle: false }
        });
        let (count, first_port) = (file.listen.len(), file.listen.first().map_or(0, SocketAddr::port));
        if nodes.is_some_and(|nodes| usize::from(nodes) != count) || base_port.is_some_and(|port| port != first_port) {
            let problem =
                format!("this cloud has {count} nodes from port {first_port}: leave out --nodes and --base-port");
            return Err(CliError::usage(format!("{}: {problem}", dir.display())));
        }
        for address in file.listen.iter_mut().chain(&mut file.http) {
            let in_use = |error| CliError::failed(format!("{address}: {error}; is this cloud running already?"));
            *address = local.reserve_port(*address).map_err(in_use)?;
        }
        local.provide_credentials(None, false)?;
        file.save(dir)?;
        let peers = file.listen.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        for (number, (listen, http)) in file.listen.iter().zip(&file.http).enumerate() {
            let name = name_of(number);
            local
                .add_node("cloud", &name, PagePort::Shared(*http))?
                .current_dir(dir)
                .args(["--name", &name, "--listen", &listen.to_string(), "--peers", &peers])
                .args(["--dir", &name, "--secret-file", SECRET_FILE, "--token-file", TOKEN_FILE]);
        }
        Ok(LocalCloud { file, local })
    }

    /// Starts all nodes. They die with the calling thread.
    pub fn start_nodes(&mut self, report: Report<'_>) -> Result<(), CliError> {
        self.local.processes.start_all().map_err(CliError::failed)?;
        (0..self.file.listen.len()).for_each(|number| self.file.report_up(number, &self.local.processes, report));
        Ok(())
    }

    #[cfg(feature = "s3")]
    pub(super) fn addresses(&self) -> Vec<String> {
        self.file.listen.iter().map(ToString::to_string).collect()
    }

    /// Creates a circle, unless an earlier start has created one.
    pub fn first_circle(&mut self, people: u32, valid_for: Duration) -> Result<Option<Invitation>, CliError> {
        if self.file.has_circle {
            return Ok(None);
        }
        let invitation = connect_in(self.local.dir())?
            .timeout(START_TIMEOUT)
            .create_circle(people, valid_for)
            .map_err(super::no_circle)?;
        self.file.has_circle = true;
        self.file.save(self.local.dir()).map(|()| Some(invitation))
    }

    /// Restarts nodes until `stop` receives a value. Then stops all nodes.
    pub fn supervise(mut self, stop: &flume::Receiver<()>, report: Report<'_>) -> Result<(), CliError> {
        self.local.mark_ready();
        self.local.supervise(RESTART, stop, |nodes, number, event| {
            match event {
                ChildEvent::Up => self.file.report_up(number, nodes, report),
                ChildEvent::Ended { failure: Some(why), .. } => {
                    report(&json!({ "event": "failed", "error": why }), &why)
                }
                ChildEvent::Ended { status, .. } => {
                    let name = name_of(number);
                    let event = json!({ "event": "ended", "node": name, "status": status });
                    report(&event, &format!("{name} has ended: {status}"));
                }
            }
            Ok(())
        })
    }
}

fn name_of(number: usize) -> String {
    format!("n{}", number + 1)
}

/// Connects to the cloud in this directory. Waits for a cloud that is starting.
pub(super) fn client_of(dir: &Path) -> Result<NodeClient, CliError> {
    if let Some(server) = ServerAccess::in_folder(dir) {
        return connect(vec![server.listen], server.secret_file.as_deref());
    }
    await_cluster(dir, START_TIMEOUT);
    connect_in(dir)
}

fn connect_in(dir: &Path) -> Result<NodeClient, CliError> {
    let missing = || CliError::usage(format!("{} has no cloud: run `nodewright cloud up`, or use --at", dir.display()));
    let addresses = CloudFile::load(dir)?.ok_or_else(missing)?.listen.iter().map(ToString::to_string).collect();
    connect(addresses, Some(&dir.join(SECRET_FILE)))
}

pub(super) fn connect(addresses: Vec<String>, secret_file: Option<&Path>) -> Result<NodeClient, CliError> {
    let security = match secret_file.map(ClusterSecret::load).transpose().map_err(CliError::usage)? {
        Some(secret) => ClientLink::credentials(secret).map_err(CliError::failed)?,
        None => Security::LoopbackOnly,
    };
    NodeClient::connect(addresses, security).map_err(|error| CliError { status: 4, message: error.to_string() })
}

fn unusable(path: &Path, error: std::io::Error) -> CliError {
    CliError::usage(format!("{}: {error}", path.display()))
}
