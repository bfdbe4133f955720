//! The start commands of OuroborosFS, with the same flags: `set-network` and `run`.

use super::{serve, up};
use crate::cli::CliError;
use crate::cli::supervise::POLL_INTERVAL;
use crate::cli::terminal::Terminal;
use crate::cli::values::duration;
use crate::service::ring::durability::Durability;
use clap::Parser;
use serde_json::{Value, json};
use std::fs::File;
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Run a ring of processes on this machine (as `ring up`, with OuroborosFS's flags)
#[derive(clap::Args)]
#[command(after_help = "\
Parts are of equal length to the byte, in nodes/PORT/content/NAME.part-001-of-005. Ctrl-C or TERM ends all; the end of
standard input does not. Without --token-file, each user of this machine can read and change all files.

Examples:
  nodewright set-network --nodes 5 --base-port 7000 --dns-port 8000 --dns-poll 5000
  nodewright set-network -n 3 -p 9000
  nodewright set-network --dns-port 8000 --allow-origin http://localhost:5173
      With the web dashboard of OuroborosFS")]
pub(crate) struct SetNetworkArgs {
    /// Number of nodes
    #[arg(long, short, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=64))]
    nodes: u16,
    /// The first node's port
    #[arg(long, short = 'p', value_name = "PORT", default_value_t = 7000)]
    base_port: u16,
    /// Local IP address that the nodes listen on
    #[arg(long, default_value = "127.0.0.1")]
    host: IpAddr,
    /// Period of the nodes' heartbeats, in milliseconds; 0: the default
    #[arg(long, short = 'w', value_name = "MS", default_value = "5000", value_parser = milliseconds)]
    wait_time: Duration,
    /// Accepted without effect: the command always waits until the nodes are ready
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    wait_ms: Option<Duration>,
    /// Return when the ring is ready; the ring runs until you kill the printed process id
    #[arg(long)]
    no_block: bool,
    /// Delete the nodes' directory first, with all files of the ring
    #[arg(long, short)]
    overwrite_nodes_dir: bool,
    /// Refuse larger files, in bytes; 0: no limit
    #[arg(long, short, value_name = "BYTES", default_value_t = 0)]
    file_size: u64,
    /// Port of the gateway; default: no gateway
    #[arg(long, value_name = "PORT")]
    dns_port: Option<u16>,
    /// How often the gateway asks for the nodes' states, in milliseconds
    #[arg(long, value_name = "MS", default_value = "5000", value_parser = milliseconds)]
    dns_poll: Duration,
    /// Web origins that may use the gateway, such as http://localhost:5173
    #[cfg(feature = "http")]
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',')]
    allow_origin: Vec<crate::service::ring::gateway::WebOrigin>,
    /// Directory for the data and logs of all nodes
    #[arg(long, default_value = "nodes")]
    dir: PathBuf,
    /// File with the token that clients must send; required unless the nodes listen on loopback only
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Parses plain milliseconds, as OuroborosFS does, or a duration with a unit.
fn milliseconds(text: &str) -> Result<Duration, String> {
    match text.parse() {
        Ok(milliseconds) => Ok(Duration::from_millis(milliseconds)),
        Err(_) => duration(text),
    }
}

/// The period of the heartbeats. The failure detector cannot be switched off, so 0 means the default.
fn heartbeats(wait_time: Duration) -> Duration {
    if wait_time.is_zero() { Duration::from_secs(5) } else { wait_time }
}

pub(crate) fn set_network(args: &SetNetworkArgs, terminal: &Terminal) -> Result<(), CliError> {
    if args.no_block {
        return background(args, terminal);
    }
    let args = up::Args {
        nodes: args.nodes,
        base_port: args.base_port,
        gateway_port: args.dns_port,
        no_gateway: args.dns_port.is_none(),
        poll: args.dns_poll,
        dir: args.dir.clone(),
        replicas: Some(2),
        allow_one_copy: false,
        min_part: 0,
        exact_split: true,
        durability: Durability::Strict,
        wait_time: heartbeats(args.wait_time),
        host: args.host,
        plain_http: true,
        token_file: args.token_file.clone(),
        // The clients of OuroborosFS send no token.
        insecure: true,
        #[cfg(feature = "http")]
        allow_origin: args.allow_origin.clone(),
        #[cfg(feature = "s3")]
        s3: Default::default(),
        max_file_size: Some(args.file_size).filter(|bytes| *bytes > 0),
        overwrite: args.overwrite_nodes_dir,
        respawn_limit: 10,
        json: args.json,
    };
    up::run(&args, terminal)
}

/// Runs the same command without `--no-block` as a process of its own, and returns when its ring is ready.
fn background(args: &SetNetworkArgs, terminal: &Terminal) -> Result<(), CliError> {
    let log = args.dir.with_extension("log"); // not in the directory, which the other process may delete
    let wrong = |error| CliError::usage(format!("{}: {error}", log.display()));
    let output = File::options().create(true).append(true).open(&log).map_err(wrong)?;
    // Skip the output of earlier runs in the same log.
    let earlier = output.metadata().map_err(wrong)?.len() as usize;
    let errors = output.try_clone().map_err(CliError::failed)?;
    let mut command = Command::new(std::env::current_exe().map_err(CliError::failed)?);
    command.args(std::env::args_os().skip(1).filter(|word| word != "--no-block" && word != "--json")).arg("--json");
    // Use a separate process group, so that Ctrl-C in this terminal does not stop the ring.
    command.stdin(Stdio::null()).stdout(output).stderr(errors).process_group(0);
    let mut ring = command.spawn().map_err(CliError::failed)?;
    loop {
        let text = std::fs::read(&log).unwrap_or_default();
        let text = String::from_utf8_lossy(text.get(earlier..).unwrap_or_default());
        let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        if let Some(ready) = events.into_iter().find(|event| event["event"] == "ready") {
            let pid = ring.id();
            if args.json {
                terminal.json(&json!({ "event": "ready", "pid": pid, "gateway": ready["gateway"], "log": log }));
            } else {
                terminal.line(&format!("{} nodes are ready; kill {pid} ends them; log: {}", args.nodes, log.display()));
            }
            return Ok(());
        }
        if let Some(status) = ring.try_wait().map_err(CliError::failed)? {
            return Err(CliError::failed(format!("the ring did not start ({status}): {}", text.trim_end())));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Run one node by hand (as `ring serve`, with OuroborosFS's flags)
#[derive(clap::Args)]
#[command(after_help = "\
The node is not restarted if it exits. Its default directory is nodes/PORT. NODE NEXT connects nodes
that were started separately: the node with the higher address joins the ring of the other one, if it has no files.

Examples:
  nodewright run --addr 127.0.0.1:7000
      A ring of one; --addr 7000 and -p 7000 mean the same
  nodewright run --addr 127.0.0.1:7001 --peers 127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002")]
pub(crate) struct RunArgs {
    /// Address to listen on, or only a port on 127.0.0.1; default: --port, then $PORT, then 9000
    #[arg(long, short, value_name = "HOST:PORT")]
    addr: Option<String>,
    /// Port to listen on at 127.0.0.1
    #[arg(long, short, conflicts_with = "addr")]
    port: Option<u16>,
    /// Addresses of all initial members of the ring
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    peers: Vec<String>,
    /// Join a running ring through these members
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with = "peers")]
    join: Vec<String>,
    /// The node's directory
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Heartbeat interval, in milliseconds; 0: the default
    #[arg(long, short = 'w', value_name = "MS", default_value = "5000", value_parser = milliseconds)]
    wait_time: Duration,
    /// Refuse larger files, in bytes; 0: no limit
    #[arg(long, short, value_name = "BYTES", default_value_t = 0)]
    file_size: u64,
    /// File with the cluster secret; required unless the node listens on loopback only
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// File with the token that every client must send first; without it, only clients on this machine are served
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

impl RunArgs {
    /// Returns the address where the node listens, as `host:port`.
    fn listen(&self) -> String {
        let port = self.port.map(|port| port.to_string());
        let text = self.addr.clone().or(port).or_else(|| std::env::var("PORT").ok());
        let text = text.unwrap_or_else(|| "9000".into());
        if text.contains(':') { text } else { format!("127.0.0.1:{text}") }
    }
}

/// The arguments of `ring serve`, read as from a command line.
#[derive(Parser)]
struct ServeArgs {
    #[command(flatten)]
    args: serve::Args,
}

pub(crate) fn run(args: &RunArgs, terminal: &Terminal) -> Result<(), CliError> {
    let listen = args.listen();
    let port = crate::base::address::split(&listen).1.unwrap_or_default();
    let dir = args.dir.clone().unwrap_or_else(|| PathBuf::from("nodes").join(port));
    let mut words: Vec<std::ffi::OsString> =
        ["serve", "--exact-split", "--visible-parts", "--may-join", "--listen", &listen, "--dir"]
            .map(Into::into)
            .into();
    words.push(dir.into());
    words.extend(["--wait-time".into(), format!("{}ms", heartbeats(args.wait_time).as_millis()).into()]);
    if args.file_size > 0 {
        words.extend(["--max-file-size".into(), args.file_size.to_string().into()]);
    }
    if !args.peers.is_empty() {
        words.extend(["--peers".into(), args.peers.join(",").into()]);
    }
    if !args.join.is_empty() {
        words.extend(["--join".into(), args.join.join(",").into()]);
    }
    for (flag, file) in [("--secret-file", &args.secret_file), ("--token-file", &args.token_file)] {
        if let Some(file) = file {
            words.extend([flag.into(), file.into()]);
        }
    }
    if args.json {
        words.push("--json".into());
    }
    serve::run(&ServeArgs::try_parse_from(words).map_err(CliError::usage)?.args, terminal)
}
