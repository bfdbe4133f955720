//! `nodewright ring serve` and `nodewright ring join`: run one member of a ring.
//!
//! In OuroborosFS, nodes start separately, and a client links them with `NODE NEXT`. For that case, a node with an
//! empty ring can delete its directory and restart as a member of the other node's ring; see [`watch_meetings`].

use crate::cli::CliError;
use crate::cli::serving::folder_access::read_token;
use crate::cli::serving::{ReadyMessage, Server, ServerArgs, listens, time};
use crate::cli::terminal::Terminal;
use crate::cli::values::duration;
use crate::node::{Guard, Running};
use crate::service::ring::api::Ring;
use crate::service::ring::chunk_store::PACKS;
use crate::service::ring::client::Client;
use crate::service::ring::client_rules::AGAIN_AFTER;
use crate::service::ring::durability::Durability;
use crate::service::ring::member::Meeting;
use crate::service::ring::text::RingRequest;
use clap::Parser;
use serde_json::json;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Run one member of a ring; clients use the text protocol on its port
#[derive(clap::Args)]
#[command(after_help = "\
Give all initial members of a ring the same --peers list, the same secret and the same token
(`nodewright keygen --secret cluster.secret --token client.token`). A node without peers forms a ring of one, and makes
both in its directory. --dir and --listen are required.

Examples:
  nodewright ring serve --listen 127.0.0.1:7000 --dir nodes/7000
      A ring of one node
  nodewright ring serve --listen 127.0.0.1:7000 --dir nodes/7000 --peers 127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002 \\
      --secret-file cluster.secret --token-file client.token
      One of three on this machine; the same for 7001 and 7002
  nodewright ring serve --config ring.toml --listen 0.0.0.0:7000 --advertise 10.0.0.1:7000
      One of several machines; the file has dir, peers, secret_file and token_file")]
pub(super) struct Args {
    /// Number of copies of each part; default: 3 in a ring that was founded by five or more nodes, otherwise 2
    #[arg(long)]
    replicas: Option<u8>,
    /// Store a file even if only one of several nodes can take it; the loss of that node may then lose the file
    #[arg(long)]
    allow_one_copy: bool,
    /// Minimum size of a part; small files are split into fewer parts. Default: 0
    #[arg(long, value_name = "BYTES", value_parser = crate::cli::values::size::<u64>)]
    min_part: Option<u64>,
    /// Split files into parts of equal length, to the byte
    #[arg(long)]
    exact_split: bool,
    /// When to acknowledge a push. strict (the default): all copies are synced to disk; group: all copies are written,
    /// and synced within 100 ms; none: all copies are written
    #[arg(long, value_name = "LEVEL")]
    durability: Option<Durability>,
    /// Reject files larger than this
    #[arg(long, value_name = "BYTES", value_parser = crate::cli::values::size::<u64>)]
    max_file_size: Option<u64>,
    /// How long deleted and overwritten files can be restored; default: 10m
    #[arg(long, value_parser = duration)]
    undo: Option<Duration>,
    /// Time after which other nodes get the copies of a node that stays dead; 0s for never. Default: 10m
    #[arg(long, value_name = "TIME", value_parser = duration)]
    repair_after: Option<Duration>,
    /// Also show parts below 64 KiB as files in content/ and backup/
    #[arg(long)]
    visible_parts: bool,
    /// The same as --heartbeat
    #[arg(long, value_parser = duration, conflicts_with = "heartbeat")]
    wait_time: Option<Duration>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Act as a node of OuroborosFS: `NODE NEXT` connects it to nodes that were started separately, and clients on this
    /// machine need no token unless one is given
    #[arg(long, hide = true)]
    may_join: bool,
    #[command(flatten)]
    server: Box<ServerArgs>,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    run_joining(args, &[], terminal)
}

/// Runs the node. If there are `members`, the node joins their ring.
fn run_joining(args: &Args, members: &[String], terminal: &Terminal) -> Result<(), CliError> {
    let mut config = args.server.over(args.server.file()?);
    if !members.is_empty() {
        config.remove("has_peers");
        config.flag("ring join", "join", Some(members.join(",")));
    }
    config.add_part(&Ring::default());
    config.flag("--replicas", "ring.copies", args.replicas);
    config.flag("--allow-one-copy", "ring.allow_one_copy", args.allow_one_copy.then_some(true));
    config.flag("--min-part", "ring.min_part", args.min_part);
    config.flag("--exact-split", "ring.exact_split", args.exact_split.then_some(true));
    config.flag("--durability", "ring.durability", args.durability);
    config.flag("--max-file-size", "ring.max_file_size", args.max_file_size);
    config.flag("--undo", "ring.undo", time(args.undo));
    config.flag("--repair-after", "ring.repair_after", time(args.repair_after));
    config.flag("--visible-parts", "ring.visible_parts", args.visible_parts.then_some(true));
    config.flag("--wait-time", "heartbeat", time(args.wait_time));
    config.or_default("heartbeat", "500ms");
    config.or_default("most_peers", 64);
    if args.may_join {
        // This is `nodewright run`, which keeps the two copies of OuroborosFS in a ring of any size.
        config.or_default("ring.copies", 2);
    }
    let config = config.resolved();
    let (dir, token_file) = (config.get::<PathBuf>("ring.dir").unwrap_or_default(), config.get("ring.token_file"));
    let advertised = config.get("advertise");
    let mut server = Server::of_service(config)?;
    let (mut token_of_others, mut joins) = (None, None);
    if args.may_join {
        server.node.allow_cluster_change();
        server.node.guard(Guard::WithToken);
        token_of_others = read_token(token_file.as_ref())?;
    }
    server.serve(args.server.supervised, args.json, terminal, |running| {
        let listen = listens(running);
        if args.may_join {
            joins = Some(watch_meetings(running, advertised.unwrap_or(listen.clone()), token_of_others));
        }
        ReadyMessage { facts: json!({}), line: format!("answers at {listen}") }
    })?;
    match joins.and_then(|joins| joins.get().cloned()) {
        Some(address) => Err(restart_in_other_ring(&dir, &address)),
        None => Ok(()),
    }
}

/// Run a node that joins a running ring (same as `ring serve --join`)
#[derive(clap::Args)]
#[command(after_help = "\
Existing files stay on their nodes until you run `ring rebalance`. New files also use the new node.

Examples:
  nodewright ring join 127.0.0.1:7000 --listen 127.0.0.1:7005 --dir nodes/7005 --secret-file nodes/cluster.secret \\
      --token-file nodes/client.token
      Join a ring started by `ring up`")]
#[command(mut_arg("peers", |it| it.hide(true)), mut_arg("join", |it| it.hide(true)))]
#[group(skip)]
pub(super) struct JoinArgs {
    /// Addresses of one or more members of the ring
    #[arg(value_name = "HOST:PORT", value_delimiter = ',', required = true, conflicts_with_all = ["peers", "join"])]
    members: Vec<String>,
    /// More options, as before the `--`
    #[arg(last = true)]
    more: Vec<OsString>,
    #[command(flatten)]
    serve: Args,
}

/// The arguments of `ring join`, read as from a command line.
#[derive(Parser)]
struct JoinLine {
    #[command(flatten)]
    args: JoinArgs,
}

pub(super) fn join(args: &JoinArgs, terminal: &Terminal) -> Result<(), CliError> {
    if args.more.is_empty() {
        return run_joining(&args.serve, &args.members, terminal);
    }
    // The word `join` takes the place of the program's name.
    let words = std::env::args_os().skip(2).filter(|word| word != "--");
    let args = JoinLine::try_parse_from(words).map_err(CliError::usage)?.args;
    run_joining(&args.serve, &args.members, terminal)
}

/// How long an invited node may take to start and to answer.
const INVITED_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay before the node stops, so that the client receives its reply.
const REPLY_DELAY: Duration = Duration::from_millis(200);

/// Handles the node's [`Meeting`] events, which `NODE NEXT` causes. When the node has stopped, the result holds the
/// address of the ring that it should join, if there is one.
fn watch_meetings(running: &Running, own: String, token: Option<String>) -> Arc<OnceLock<String>> {
    let (meetings, running, joins) = (running.events::<Meeting>(), running.clone(), Arc::new(OnceLock::new()));
    let join = joins.clone();
    std::thread::spawn(move || {
        for meeting in meetings {
            match meeting {
                Meeting::Invite(address) => invite(&address, &own, token.as_deref()),
                Meeting::Join(address) => {
                    std::thread::sleep(REPLY_DELAY);
                    let _ = join.set(address); // only once: the loop ends here
                    return running.stop();
                }
            }
        }
    });
    joins
}

/// Asks another node to join this ring. Tries again while that node starts.
fn invite(address: &str, own: &str, token: Option<&str>) {
    let until = Instant::now() + INVITED_TIMEOUT;
    let client = token.into_iter().fold(Client::new([address]).timeout(INVITED_TIMEOUT), Client::token);
    loop {
        match client.ask_once(&RingRequest::Next(own.to_owned())) {
            Err(error) if error.is_temporary() && Instant::now() < until => std::thread::sleep(AGAIN_AFTER),
            Err(why) => return log::warn!("{address} does not join the ring of {own}: {why}"),
            Ok(_) => return,
        }
    }
}

/// Deletes the directory of an empty ring, and starts this program again as a member of another ring.
fn restart_in_other_ring(dir: &Path, address: &str) -> CliError {
    // A ring that has lost its log looks empty, although its parts are there.
    let has_files = |folder| std::fs::read_dir(dir.join(folder)).is_ok_and(|mut files| files.next().is_some());
    if ["content", "backup", "unlisted", PACKS].into_iter().any(has_files) {
        return CliError::failed(format!(
            "{} holds parts of files that its ring does not list, so this node does not join {address} (nothing was \
             deleted): start it again and run `ring rebuild`, or move the directory aside",
            dir.display()
        ));
    }
    if let Err(error) = std::fs::remove_dir_all(dir) {
        return CliError::failed(format!("{}: {error}", dir.display()));
    }
    let program = std::env::current_exe().map_err(CliError::failed);
    let started =
        program.map(|program| Command::new(program).args(std::env::args_os().skip(1)).args(["--join", address]).exec());
    match started {
        Ok(error) => CliError::failed(error), // `exec` returns only if it fails
        Err(failure) => failure,
    }
}
