//! `nodewright cloud`: a cluster with all services.

mod local;

pub use local::LocalCloud;

use super::CliError;
use super::http_limits::HttpLimitArgs;
use super::origins::OriginArgs;
use super::serving::{ReadyMessage, Server, ServerArgs, listens, stop_requests};
use super::terminal::Terminal;
use super::values::duration;
use crate::base::error::{CallError, Effect};
use crate::node::NodeClient;
use crate::service::cloud::Cloud;
use crate::service::documents::api::Documents;
use crate::service::sharing::api::Sharing;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::invitation::Invitation;
use crate::service::stego::api::Steganography;
use serde_json::json;
use std::io::Read;
use std::path::PathBuf;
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
        if self.at.is_empty() {
            local::client_of(&self.dir)
        } else {
            local::connect(self.at.clone(), self.secret_file.as_deref())
        }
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

/// Nobody can join a circle without its invitation, so a second attempt does no harm.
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
    // Before the circle: its invitation can be printed only once.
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
        // More than any request can carry, so the client refuses an input that was cut here.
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
