//! `nodewright cloud`: a cluster with all services, as one node (`serve`) or as processes on this machine (`up`).

use super::CliError;
use super::local_cluster::{LocalCluster, PagePort};
use super::rest_args::{HttpLimitArgs, OriginArgs};
use super::serving::folder_access::ServerAccess;
use super::serving::{ReadyMessage, Server, ServerArgs, listens, stop_requests};
use super::store_folder::{Layout, START_TIMEOUT, await_cluster};
use super::supervise::{ChildEvent, Restart, Supervisor};
use super::terminal::Terminal;
use super::values::duration;
use crate::base::error::{CallError, Effect};
use crate::node::NodeClient;
use crate::node::credentials::{SECRET_FILE, TOKEN_FILE};
use crate::runtime::transport::client::ClientLink;
use crate::runtime::transport::keys::ClusterSecret;
use crate::runtime::transport::{Security, private};
use crate::service::cloud::Cloud;
use crate::service::documents::api::Documents;
use crate::service::sharing::api::Sharing;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::invitation::Invitation;
use crate::service::stego::api::Steganography;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fs;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Run a cluster with all services: documents, files, image tasks and picture sharing
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright cloud up --nodes 3
      A cluster on this machine, in the folder `cloud`. Prints an invitation for `nodewright peer`
  nodewright cloud call CreateCollection --data notes
  nodewright cloud call AddDocument collection=notes --data '{\"text\":\"hello\"}'
  nodewright cloud call ReadCollection collection=notes
      Named services of that cluster

Exit status: 0 done, 1 refused (not done), 2 wrong usage, 3 unknown whether done, 4 no node is reachable,
6 done but not reported")]
pub(super) struct Args {
    #[command(subcommand)]
    command: CloudCommand,
    /// Print one JSON object per line
    #[arg(long, global = true)]
    json: bool,
}

impl Args {
    /// Returns whether the command may change the data of a cluster.
    pub(super) fn writes(&self) -> bool {
        match &self.command {
            CloudCommand::Call(call) => !["Stats", "Encrypt", "ReadCollection"].contains(&call.service.as_str()),
            command => matches!(command, CloudCommand::Circle { .. }),
        }
    }
}

#[derive(clap::Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one value of this type")]
enum CloudCommand {
    Up(UpArgs),
    Serve(ServeArgs),
    /// Create a new circle of people, and print its first invitation
    #[command(after_help = "\
To invite people to an existing circle, a member runs `nodewright peer invite`.

Example:
  nodewright cloud circle --at 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400 --secret-file cluster.secret")]
    Circle {
        #[command(flatten)]
        target: CloudTarget,
        #[command(flatten)]
        invitation: InvitationArgs,
    },
    Call(CallArgs),
}

/// Run a cluster of processes on this machine
#[derive(clap::Args)]
#[command(after_help = "\
The first start prints an invitation. The cluster cannot print it again, because the cluster must not know the key in it.
Later starts use the same ports for the nodes, but need --s3 and its options again.
Nodes that exit are restarted.

Example:
  nodewright cloud up --nodes 3 --dir cloud --base-port 7400")]
struct UpArgs {
    /// Number of nodes; default: as before, or 3
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=5))]
    nodes: Option<u16>,
    /// Directory for the data, the logs and the secrets of all nodes
    #[arg(long, default_value = "cloud")]
    dir: PathBuf,
    /// First port to use; default: the system chooses free ports at the first start
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: Option<u16>,
    #[cfg(feature = "s3")]
    #[command(flatten)]
    s3: super::s3::S3Args,
    #[command(flatten)]
    origins: OriginArgs,
    #[command(flatten)]
    invitation: InvitationArgs,
}

/// Run one node of a cluster
#[derive(clap::Args)]
#[command(after_help = "\
--dir is required. The default of --listen is 127.0.0.1:7400. A lone node makes its secret and its token in its
directory. Nodes with peers need --secret-file. Without --token-file, they reject all clients of files and image tasks,
also on this machine, and cannot serve --http.

Example:
  nodewright keygen --secret cluster.secret
  nodewright cloud serve --dir data --listen 10.0.0.1:7400 --peers 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400 \\
      --secret-file cluster.secret
      One of three machines, all with the same secret. Then `nodewright cloud circle` prints an invitation")]
struct ServeArgs {
    #[command(flatten)]
    origins: OriginArgs,
    #[command(flatten)]
    http_limits: HttpLimitArgs,
    #[command(flatten)]
    server: Box<ServerArgs>,
}

/// Call a named service, and write its answer to standard output
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright cloud call Stats
  nodewright cloud call Encrypt --data - < photo.jpg > hidden.png")]
struct CallArgs {
    /// Stats, Encrypt, CreateCollection, AddDocument, DeleteDocument, ReadCollection or DeleteCollection
    service: String,
    /// Parameters of the service
    #[arg(value_name = "NAME=VALUE")]
    params: Vec<String>,
    /// The data to send; `-` reads standard input
    #[arg(long, default_value = "", hide_default_value = true)]
    data: String,
    #[command(flatten)]
    target: CloudTarget,
}

#[derive(clap::Args)]
struct CloudTarget {
    /// Directory of a cluster that `cloud up` runs, or of a lone `cloud serve`
    #[arg(long, default_value = "cloud", conflicts_with = "at")]
    dir: PathBuf,
    /// Addresses of the cluster's nodes
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    at: Vec<String>,
    /// File with the cluster secret
    #[arg(long, value_name = "FILE", requires = "at")]
    secret_file: Option<PathBuf>,
}

#[derive(clap::Args, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct InvitationArgs {
    /// Number of people who can join with the invitation
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) people: u32,
    /// Time after which the invitation ends
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = duration)]
    pub(super) valid_for: Duration,
}

impl CloudTarget {
    fn connect(&self) -> Result<NodeClient, CliError> {
        if self.at.is_empty() { client_of(&self.dir) } else { connect(self.at.clone(), self.secret_file.as_deref()) }
    }
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    match &args.command {
        CloudCommand::Up(up_args) => up(up_args, args.json, terminal),
        CloudCommand::Serve(serve_args) => serve_node(serve_args, args.json, terminal),
        CloudCommand::Call(call_args) => call(call_args, terminal),
        CloudCommand::Circle { target, invitation } => {
            let created =
                target.connect()?.create_circle(invitation.people, invitation.valid_for).map_err(no_circle)?;
            terminal.report(
                args.json,
                &json!({ "invitation": created.to_string() }),
                &how_to_join(&created, invitation.people),
            );
            Ok(())
        }
    }
}

pub(super) fn how_to_join(invitation: &Invitation, people: u32) -> String {
    let who = if people == 1 { "One person".into() } else { format!("Up to {people} people") };
    format!(
        "{who} can join with this command. Treat it like a password.\n\n  nodewright peer --profile NAME --invitation {invitation}\n"
    )
}

/// Converts an error of creating a circle. After an unknown outcome, a retry is safe: nobody can join a circle whose
/// invitation is lost.
fn no_circle(error: SharingError) -> CliError {
    match error {
        SharingError::Unknown => CliError {
            message: "the cluster has not answered in time, so there is no invitation: run the command again".into(),
            ..error.into()
        },
        _ => error.into(),
    }
}

fn up(args: &UpArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    super::local_cluster::refuse_node_variables()?;
    let stop = stop_requests(false)?;
    let report = |event: &serde_json::Value, text: &str| terminal.report(json, event, text);
    let origins = args.origins.checked(true)?;
    let mut cloud = LocalCloud::open(&args.dir, args.nodes, args.base_port)?;
    cloud.local.allow_origins(&origins);
    cloud.start_nodes(&report)?;
    // Start S3 before the circle is created. A failure afterwards would lose the invitation, which can be printed only
    // once.
    #[cfg(feature = "s3")]
    let s3 = args.s3.start(std::net::Ipv4Addr::LOCALHOST.into(), cloud.addresses(), cloud.local.token_file())?;
    let invitation = cloud.first_circle(args.invitation.people, args.invitation.valid_for)?;
    let advice = match &invitation {
        Some(invitation) => how_to_join(invitation, args.invitation.people),
        None => "Members invite people with `nodewright peer invite`. `nodewright cloud circle` creates a new circle."
            .into(),
    };
    let pages = cloud.local.announce_pages(terminal, json);
    #[cfg(feature = "s3")]
    s3.iter().for_each(|s3| s3.announce(&args.dir, json, terminal));
    let event = json!({ "event": "ready", "pages": pages, "dir": args.dir.to_string_lossy(), "invitation": invitation.map(|it| it.to_string()) });
    report(&event, &format!("ready; Ctrl-C stops the cluster\n\n{advice}"));
    cloud.supervise(&stop, &report)
}

fn serve_node(args: &ServeArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let mut config = args.server.over(args.server.file()?);
    config.add_part(&Cloud::ring());
    config.add_part(&Steganography::default());
    config.add_part(&Documents::default());
    config.add_part(&Sharing::default());
    config.or_default("port", 7400);
    args.origins.apply(&mut config);
    args.http_limits.apply(&mut config);
    args.server.serve_documents(&mut config);
    let mut server = Server::of_service(config)?;
    server.node.has_cloud_services();
    server.serve(args.server.supervised, json, terminal, |running| ReadyMessage {
        line: format!("answers at {}", listens(running)),
        facts: json!({ "http": running.http_addr() }),
    })
}

fn call(args: &CallArgs, terminal: &Terminal) -> Result<(), CliError> {
    let params: Option<Vec<_>> = args.params.iter().map(|param| param.split_once('=')).collect();
    let params =
        params.ok_or_else(|| CliError::usage("write each parameter as NAME=VALUE, and the data after --data"))?;
    let mut data = args.data.clone().into_bytes();
    if args.data == "-" {
        data.clear();
        // The limit is larger than any request may be. So an input that is truncated here is refused by the client, and
        // never sent in part.
        std::io::stdin().take(64 << 20).read_to_end(&mut data).map_err(CliError::usage)?;
    }
    let failed = |error: CallError| CliError {
        status: if error.effect() == Effect::NotDone { 1 } else { 3 },
        message: error.to_string(),
    };
    let answer = args.target.connect()?.send_data_with_params(&data, &args.service, &params).map_err(failed)?;
    let end = if str::from_utf8(&answer).is_ok() { "\n" } else { "" };
    terminal.bytes(&[&answer, end.as_bytes()].concat());
    Ok(())
}

const CLOUD_FILE: &str = "cloud.json";
/// The restart rule of `cloud up`. While one node keeps crashing, the others may still be a majority. So the cloud
/// keeps running, and after too many exits that node is retried every two minutes.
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
    local: LocalCluster,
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
    fn addresses(&self) -> Vec<String> {
        self.file.listen.iter().map(ToString::to_string).collect()
    }

    /// Creates a circle, unless an earlier start has created one.
    pub fn first_circle(&mut self, people: u32, valid_for: Duration) -> Result<Option<Invitation>, CliError> {
        if self.file.has_circle {
            return Ok(None);
        }
        let invitation =
            connect_in(self.local.dir())?.timeout(START_TIMEOUT).create_circle(people, valid_for).map_err(no_circle)?;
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
fn client_of(dir: &Path) -> Result<NodeClient, CliError> {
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

fn connect(addresses: Vec<String>, secret_file: Option<&Path>) -> Result<NodeClient, CliError> {
    let security = match secret_file.map(ClusterSecret::load).transpose().map_err(CliError::usage)? {
        Some(secret) => ClientLink::credentials(secret).map_err(CliError::failed)?,
        None => Security::LoopbackOnly,
    };
    NodeClient::connect(addresses, security).map_err(|error| CliError { status: 4, message: error.to_string() })
}

fn unusable(path: &Path, error: std::io::Error) -> CliError {
    CliError::usage(format!("{}: {error}", path.display()))
}
