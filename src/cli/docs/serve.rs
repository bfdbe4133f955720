//! `nodewright docs serve`: runs one member of a group.

use crate::cli::CliError;
use crate::cli::origins::OriginArgs;
use crate::cli::serving::{ReadyMessage, listens, serve};
use crate::cli::terminal::Terminal;
use crate::node::{Documents, Http, Node};
use serde_json::json;
use std::path::PathBuf;

/// Run one member of a group, with an HTTP API
#[derive(clap::Args)]
#[command(after_help = "\
Give all initial members of a group the same --peers list. Unless all run on one machine, they also need the same
secret (`nodewright keygen --secret cluster.secret`). A node without peers forms a group of one.

Examples:
  nodewright docs serve --dir store
      A store of one node at 127.0.0.1:8080
  nodewright docs serve --dir store --allow-origin http://localhost:5173
      The same, also for the web pages of a development server
  nodewright docs serve --dir data --listen 10.0.0.1:7000 --peers 10.0.0.1:7000,10.0.0.2:7000,10.0.0.3:7000 \\
      --secret-file cluster.secret --http 10.0.0.1:8080 --token-file http.token
      One of three machines; the same on the others with their addresses
  nodewright docs serve --dir data --listen 10.0.0.4:7000 --join 10.0.0.1:7000 \\
      --secret-file cluster.secret --http 10.0.0.4:8080 --token-file http.token
      A fourth machine joins the running group; the next time --join may be left out
  The same command with an empty directory
      A member whose disk was lost rejoins with a new identity")]
pub(super) struct Args {
    /// Data directory; may be a store created by `nodewright docs add --dir`
    #[arg(long)]
    dir: PathBuf,
    /// Address to listen on for other members
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:0")]
    listen: String,
    /// Addresses of all members; this member's own address is optional
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    peers: Vec<String>,
    /// Join a running group through these members; they are saved in the data directory
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with = "peers")]
    join: Vec<String>,
    /// Address of the HTTP server, for the documents and the web page
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8080")]
    http: String,
    /// File with the token that each HTTP request must carry; required unless HTTP is on loopback only
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    origins: OriginArgs,
    /// File with the cluster secret; required unless the node listens on loopback only
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Node name, unique in the group; default: the listen address. Renaming a node does not change its identity
    #[arg(long)]
    name: Option<String>,
    /// Collections to create if they do not exist
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    collections: Vec<String>,
    /// Move leadership to a much less loaded member, at most four times per hour; set on all members or none
    #[arg(long)]
    leader_by_load: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Exit when standard input closes or the parent process exits
    #[arg(long, hide = true)]
    supervised: bool,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let name = args.name.clone().unwrap_or_else(|| args.listen.clone());
    let mut node = Node::new(name, 0, 16);
    node.id_from(&args.dir).keeps_limits().listen(&args.listen).has_peers(&args.peers).join(&args.join);
    node.has_documents(Documents::from(&args.dir).collections(&args.collections));
    let http = Http::from(&args.http).allow_origins(args.origins.checked(args.token_file.is_some())?);
    node.has_pages(&args.http).has_http(match &args.token_file {
        Some(path) => http.token_file(path),
        None => http,
    });
    if let Some(path) = &args.secret_file {
        node.secret_file(path);
    }
    if args.leader_by_load {
        node.balance_log_leader();
    }
    serve(&mut node, args.supervised, args.json, terminal, |running| {
        let http = running.http_addr().map(|address| address.to_string()).unwrap_or_default();
        let listen = listens(running);
        let line = format!("answers at http://{http} and listens for peers at {listen}");
        ReadyMessage { facts: json!({ "http": http, "listen": listen }), line }
    })
}
