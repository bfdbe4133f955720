//! One server of the service.

use super::config::{ServerFile, seconds};
use super::files;
use crate::cli::CliError;
use crate::cli::pages::PageArgs;
use crate::cli::serving::{ReadyMessage, serve};
use crate::cli::terminal::Terminal;
use crate::id::NodeId;
use crate::node::{LeaderElection, Node, Steganography};
use crate::protocol::election::RankBy;
use crate::service::stego::service::TaskDone;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Run one server of the service
#[derive(clap::Args)]
#[command(after_help = "\
The file has the format of existing servers: [server] id, address, cover_image; [peers] peers; [election]
heartbeat_interval_secs, election_timeout_secs, failure_timeout_secs, monitor_interval_secs; [encryption]
thread_pool_size, max_queue_size. Other servers and clients connect to the same address. Clients can use this program's
own protocol or the JSON protocol of existing clients. The task history is stored in a directory. A majority of the
configured servers must be up.

Examples:
  nodewright stego serve -c server1.toml
  nodewright stego serve -c server1.toml --secret-file cluster.secret --token-file client.token
      For several machines: clients send the token in client.token, 16 or more characters")]
pub(super) struct Args {
    /// Configuration file of the server
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// Directory for the task history [default: stego-data/server<ID>]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Keep a copy of each result here
    #[arg(long, value_name = "DIR")]
    save_dir: Option<PathBuf>,
    /// File with the cluster secret; required unless the server listens on loopback only
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// File with the token that clients on other machines must send; without it they are rejected
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    page: PageArgs,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Exit when standard input closes or the parent process exits
    #[arg(long, hide = true)]
    supervised: bool,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let file = ServerFile::load(&args.config)?;
    let address = file.server.address.clone();
    serve(&mut node(args, &file)?, args.supervised, args.json, terminal, |_| {
        let line = format!("answers at {address}");
        ReadyMessage { facts: json!({ "address": address }), line }
    })
}

fn node(args: &Args, file: &ServerFile) -> Result<Node, CliError> {
    let (server, election) = (&file.server, &file.election);
    let name = format!("server{}", server.id);
    let dir = args.dir.clone().unwrap_or_else(|| Path::new("stego-data").join(&name));
    let settings = Steganography {
        dir,
        address: Some(server.address.clone()),
        workers: file.encryption.thread_pool_size as usize,
        max_queued: file.encryption.max_queue_size as usize,
        report_every: seconds(election.heartbeat_interval_secs),
        check_every: seconds(election.monitor_interval_secs),
        report_timeout: seconds(election.failure_timeout_secs.max(2.0 * election.heartbeat_interval_secs)),
        cover_file: server.cover_image.clone(),
        token_file: args.token_file.clone(),
        publish_results: args.save_dir.is_some(),
        ..Steganography::default()
    };
    let mut node = Node::new(&name, 0, file.peers.peers.len().max(1));
    node.id(NodeId(server.id.into()))
        .listen(&server.address)
        .has_peers(file.peers.peers.iter().map(|peer| &peer.address))
        .has_failure_detector(seconds(election.failure_timeout_secs), seconds(election.heartbeat_interval_secs))
        .has_election(LeaderElection::from(RankBy::Load).timeout(seconds(election.election_timeout_secs)))
        .has_steganography(settings);
    args.page.apply(&mut node);
    if let Some(path) = &args.secret_file {
        node.secret_file(path);
    }
    if let Some(folder) = args.save_dir.clone() {
        files::folder(&folder)?;
        node.on_event::<TaskDone>(move |done| {
            let place = folder.join(file_name(&done.task.client, done.task.request));
            if let Err(failure) = files::write(&place, &done.image) {
                log::error!("{}: {}", place.display(), failure.message);
            }
        });
    }
    Ok(node)
}

/// Returns the file name for a result. Sanitizes the client name, which is untrusted input.
pub(super) fn file_name(client: &str, request: u64) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' || c == '_' { c } else { '_' };
    format!("{}-{request}.png", client.chars().map(plain).take(64).collect::<String>())
}
