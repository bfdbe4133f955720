//! `nodewright ring serve`: runs one member of a ring.

use super::meeting;
use crate::cli::CliError;
use crate::cli::pages::PageArgs;
use crate::cli::serving::{ReadyMessage, listens, serve};
use crate::cli::terminal::Terminal;
use crate::cli::token::token;
use crate::cli::values::duration;
use crate::node::{Node, Ring};
use crate::service::ring::durability::Durability;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// Run one member of a ring; clients use the text protocol on its port
#[derive(clap::Args)]
#[command(after_help = "\
Give all initial members of a ring the same --peers list. Unless all run on one machine, they also need the same
secret (`nodewright keygen --secret cluster.secret`). A node without peers forms a ring of one.

Examples:
  nodewright ring serve --listen 127.0.0.1:7000 --dir nodes/7000
      A ring of one node
  nodewright ring serve --listen 127.0.0.1:7000 --dir nodes/7000 --peers 127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002
      One of three on this machine; the same for 7001 and 7002")]
pub(super) struct Args {
    /// Address to listen on for clients and other members
    #[arg(long, value_name = "HOST:PORT")]
    listen: String,
    /// Data directory
    #[arg(long)]
    dir: PathBuf,
    /// Addresses of all members; this member's own address is optional
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    peers: Vec<String>,
    /// Join a running ring through these members
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with = "peers")]
    join: Vec<String>,
    /// Number of copies of each part
    #[arg(long, default_value_t = 2)]
    replicas: u8,
    /// Minimum size of a part; small files are split into fewer parts
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    min_part: u64,
    /// Split files into parts of equal length, to the byte
    #[arg(long)]
    exact_split: bool,
    /// When to acknowledge a push. strict: all copies are synced to disk; group: all copies are written, and synced
    /// within 100 ms; none: all copies are written
    #[arg(long, value_name = "LEVEL", default_value = "strict")]
    durability: Durability,
    /// Reject files larger than this
    #[arg(long, value_name = "BYTES")]
    max_file_size: Option<u64>,
    /// How long deleted and overwritten files can be restored
    #[arg(long, value_parser = duration, default_value = "10m")]
    undo: Duration,
    /// Interval between heartbeats
    #[arg(long, value_parser = duration, default_value = "500ms")]
    wait_time: Duration,
    /// File with the token that clients on other machines must send first
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// File with the cluster secret; required unless the node listens on loopback only
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Node name, unique in the ring; default: the listen address
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    page: PageArgs,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Allow `NODE NEXT` to connect this node to nodes that were started separately
    #[arg(long, hide = true)]
    may_join: bool,
    /// Exit when standard input closes or the parent process exits
    #[arg(long, hide = true)]
    supervised: bool,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let name = args.name.clone().unwrap_or_else(|| args.listen.clone());
    let mut node = Node::new(name, 0, 64);
    node.listen(&args.listen).has_phi_detector(8.0, args.wait_time);
    let mut ring = Ring::from(&args.dir).copies(args.replicas).min_part(args.min_part).exact_split(args.exact_split);
    ring = ring.durability(args.durability).undo(args.undo);
    if args.join.is_empty() {
        node.has_peers(&args.peers)
    } else {
        node.join(&args.join)
    };
    if let Some(bytes) = args.max_file_size {
        ring = ring.max_file_size(bytes);
    }
    if let Some(path) = &args.token_file {
        ring = ring.token_file(path);
    }
    node.has_ring(ring);
    args.page.apply(&mut node);
    if let Some(path) = &args.secret_file {
        node.secret_file(path);
    }
    let token = token(args.token_file.as_ref())?;
    let mut joins = None;
    if args.may_join {
        node.ring_may_join();
    }
    serve(&mut node, args.supervised, args.json, terminal, |running| {
        let listen = listens(running);
        if args.may_join {
            joins = Some(meeting::watch(running, listen.clone(), token));
        }
        ReadyMessage { facts: json!({ "listen": listen }), line: format!("answers at {listen}") }
    })?;
    match joins.and_then(|joins| joins.get().cloned()) {
        Some(address) => Err(meeting::join(&args.dir, &address)),
        None => Ok(()),
    }
}
