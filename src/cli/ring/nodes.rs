//! Commands that maintain a ring: `topology`, `heal`, `scrub`, `whatif`, `drain`, `forget`, `rebuild` and `rebalance`.

use super::target::{RingArgs, RingTarget, name};
use crate::base::words::counted;
use crate::cli::CliError;
use crate::cli::terminal::{Colour, Terminal};
use crate::service::ring::text::{RebalanceRate, RingRequest};
use indicatif::{ProgressBar, ProgressDrawTarget};
use serde_json::{Map, Value, json};
use std::time::Duration;

/// Show the order of the nodes in the ring
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright ring topology")]
pub(super) struct TopologyArgs {
    #[command(flatten)]
    at: RingArgs,
}

/// Returns each node with its successor in the ring.
pub(super) fn hops(target: &RingTarget<'_>) -> Result<Vec<(String, String)>, CliError> {
    // A ring of one node refuses the walk.
    if let [only, _ok] = &target.ask(&RingRequest::Netmap { all: true })?[..]
        && let Some((port, _)) = only.split_once('=')
    {
        return Ok(vec![(port.to_owned(), port.to_owned())]);
    }
    let lines = target.ask(&RingRequest::Walk)?;
    let hop = |line: &String| line.split_once("->").map(|(from, to)| (from.to_owned(), to.to_owned()));
    Ok(lines.iter().filter_map(hop).collect())
}

pub(super) fn topology(args: &TopologyArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    for (from, to) in hops(&target)? {
        if args.at.json {
            terminal.json(&json!({ "from": from, "to": to }));
        } else {
            terminal.line(&format!("{from} -> {to}"));
        }
    }
    Ok(())
}

/// Returns the fields `key=number` of a reply.
fn numbers(line: &str) -> Map<String, Value> {
    let fields = line.split(' ').filter_map(|field| field.split_once('='));
    fields.filter_map(|(key, value)| Some((key.to_owned(), value.parse::<u64>().ok()?.into()))).collect()
}

/// Prints a one-line reply as text or JSON.
fn print_reply(target: &RingTarget<'_>, line: &str) {
    let text = line.trim_start_matches("OK").trim();
    if target.json {
        let fields = numbers(text);
        let value = if fields.is_empty() { json!({ "done": text }) } else { Value::Object(fields) };
        target.terminal.json(&value);
    } else {
        target.terminal.line(if text.is_empty() { "done" } else { text });
    }
}

/// Make every node check its stored parts and fetch missing ones
#[derive(clap::Args)]
#[command(after_help = "\
The exit status is 0 once all files have their copies, and 1 if some still lack a copy after 10 s. The repair goes on.

Examples:
  nodewright ring heal")]
pub(super) struct HealArgs {
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn heal(args: &HealArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    print_reply(&target, &target.ask_line(&RingRequest::Heal)?);
    Ok(())
}

/// Read all copies, of one file or of all, and compare them with their hashes
#[derive(clap::Args)]
#[command(after_help = "\
Bad copies are replaced: corrupt, missing and unreadable ones. The exit status is 1 if a copy was bad, if its node did
not answer (silent), or if no node has taken it yet (unplaced). The first 1,000 such copies are named.

Examples:
  nodewright ring scrub --timeout 10m
  nodewright ring scrub photo.jpg")]
pub(super) struct ScrubArgs {
    /// File to check; default: all files
    name: Option<String>,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn scrub(args: &ScrubArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    let file = args.name.as_deref().map(name).transpose()?;
    let mut lines = target.ask(&RingRequest::ScrubList(file))?;
    let sum = lines.pop().unwrap_or_default();
    let faults = lines.iter().filter_map(|line| <[&str; 4]>::try_from(Vec::from_iter(line.splitn(4, ' '))).ok());
    if args.at.json {
        let describe = |[state, part, port, name]: [&str; 4]| {
            let part = part.parse::<u64>().ok();
            json!({ "name": name, "part": part, "port": port, "state": state })
        };
        let mut all = numbers(&sum);
        all.insert("faults".into(), faults.map(describe).collect());
        terminal.json(&Value::Object(all));
    } else {
        for [state, part, port, name] in faults {
            terminal.line(&format!("{state:<10} {port:>6}  part {part} of {name}"));
        }
        print_reply(&target, &sum);
    }
    if lines.is_empty() && sum.ends_with(" bad=0") { Ok(()) } else { Err(CliError::already_reported()) }
}

/// Show how many files would be unreadable if the given nodes were down
#[derive(clap::Args)]
#[command(after_help = "\
Nodes that are down already, and copies that are known to be bad, do not count.
The exit status is 1 if any file would be unreadable. Reads also need a majority of the voters, which this command does
not check: before you stop a node, ask `nodewright status`.

Examples:
  nodewright ring whatif 7001,7002")]
pub(super) struct WhatifArgs {
    /// Addresses of the nodes; a port is enough if only one node has it
    #[arg(value_delimiter = ',', required = true)]
    ports: Vec<String>,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn whatif(args: &WhatifArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    let lines = target.ask(&RingRequest::WhatIf(args.ports.clone()))?;
    let line = lines.first().cloned().unwrap_or_default();
    if args.at.json {
        print_reply(&target, &line);
    } else {
        let number = |key: &str| {
            let field = line.split(' ').find_map(|field| field.strip_prefix(key));
            field.and_then(|value| value.parse::<u64>().ok()).unwrap_or(0)
        };
        let (unreadable, degraded) = (number("unreadable="), number("degraded="));
        let paint = if unreadable > 0 { Colour::Red } else { Colour::Green };
        let (files, bytes, ports) = (number("files="), number("bytes="), args.ports.join(" and "));
        let words = format!("{unreadable} of {files} files ({bytes} bytes) would be unreadable");
        terminal.line(&format!("without {ports}: {}, {degraded} short of copies", terminal.paint(paint, &words)));
    }
    if line.contains(" unreadable=0 ") { Ok(()) } else { Err(CliError::already_reported()) }
}

/// Move all parts off a node, and wait until it can be switched off
#[derive(clap::Args)]
#[command(after_help = "\
The exit status is 0 when all parts of the node have their copies on other nodes: only then switch it off. Otherwise the
message says how many parts are left. Copying continues, and you can repeat the command. Old versions that `undo` can
still restore count too, for at most 10 minutes.

At last the node loses its vote, and serves no clients any more. It keeps the vote if it also runs other services, as in
a cloud; the answer then says how to remove the vote.

Examples:
  nodewright ring drain 127.0.0.1:7004 --timeout 10m")]
pub(super) struct DrainArgs {
    /// Address of the node to drain
    #[arg(value_name = "HOST:PORT")]
    node: String,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn drain(args: &DrainArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    print_reply(&target, &target.ask_line(&RingRequest::Drain(args.node.clone()))?);
    Ok(())
}

/// Remove a permanently lost node from the ring
#[derive(clap::Args)]
#[command(after_help = "\
The node's parts are restored from their backups. Do not use this command for a node that is only temporarily down.
The node also loses its vote, unless it runs other services, as in a cloud; the answer then says how to remove the vote.
You can repeat the command.

Examples:
  nodewright ring forget 127.0.0.1:7004")]
pub(super) struct ForgetArgs {
    /// Address of the node to remove
    #[arg(value_name = "HOST:PORT")]
    node: String,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn forget(args: &ForgetArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    print_reply(&target, &target.ask_line(&RingRequest::Forget(args.node.clone()))?);
    Ok(())
}

/// Restore files from a node's disk after the ring has lost its logs
#[derive(clap::Args)]
#[command(after_help = "\
Use this if the nodes have lost their logs but still have their parts. The ring must have a leader: if a minority
still has its log, run `nodewright cluster recover` there first. Run this once for each node, and name the node
itself, not a gateway. What clients have stored since the loss stays. If a recovery has left an older content, the
newer one replaces it, also if `push -r` has found it equal since, and `ring undo` gives the older one for a day. A
file that was deleted while this node was down, or before this rebuild, can return, so check the list afterwards.
Nodes must have the names under which they stored their parts. The exit status is 1 if it is unknown which of two
contents is newer, as after two losses of all logs.

Examples:
  nodewright ring rebuild --at 127.0.0.1:7000")]
pub(super) struct RebuildArgs {
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn rebuild(args: &RebuildArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    // Without a leader, a node that still has its log would find nothing to rebuild. So list the files first, which
    // fails without a majority.
    let listed = target.or_fail(target.client.list("").next().transpose());
    let line = listed.and_then(|_| target.ask_line(&RingRequest::Rebuild)).map_err(|mut error| {
        // With `--json`, the error is printed already, and the message is empty.
        error.message += if error.message.is_empty() { "" } else { ". " };
        error.message += "If only a minority of the nodes has its log, run `nodewright cluster recover` first";
        error
    })?;
    print_reply(&target, &line);
    terminal
        .note("only one node's disk was read: repeat this for each other node, because a file may have no part here");
    match numbers(&line).get("doubts") {
        None => Ok(()),
        Some(doubts) => Err(CliError::failed(format!(
            "the right content of {doubts} of the files is not known; the node's log names them, and all their bytes are \
             kept. Check each: `nodewright ring undo NAME` gives its other content. If neither is right, save both, \
             delete the file or abort its upload, and rebuild again when its undo time is over"
        ))),
    }
}

/// Interval between progress requests.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Spread existing files over all current nodes, including nodes that joined later
#[derive(clap::Args)]
#[command(after_help = "\
The rebalance continues even if this command or the node that moves the files stops. Files stay readable all the time.
It waits for repairs, and while a node is down or full. The exit status is 1 if some files cannot be moved.
A moved file keeps its version.

Examples:
  nodewright ring rebalance --rate 100000000
  nodewright ring rebalance --background
  nodewright ring rebalance --status --json
  nodewright ring rebalance --stop")]
pub(super) struct RebalanceArgs {
    /// Maximum bytes to move per second (default: 32 MiB); also changes the rate of a running rebalance
    #[arg(long, value_name = "BYTES", value_parser = crate::cli::values::positive_size)]
    rate: Option<u64>,
    /// Stop a running rebalance; the file that is being moved stays on its old nodes
    #[arg(long, conflicts_with_all = ["rate", "status", "background"])]
    stop: bool,
    /// Only show the progress
    #[arg(long, conflicts_with_all = ["rate", "background"])]
    pub(super) status: bool,
    /// Start the rebalance and return without waiting
    #[arg(long)]
    background: bool,
    #[command(flatten)]
    at: RingArgs,
}

/// Progress of a rebalance, as reported by a node.
#[derive(Clone, PartialEq, Eq, Debug)]
struct RebalanceLine {
    state: String,
    moved: u64,
    bytes: u64,
    left: u64,
    rate: u64,
}

impl RebalanceLine {
    fn read(line: &str) -> Result<Self, CliError> {
        let field = |key: &str| line.split(' ').find_map(|field| field.strip_prefix(key)?.strip_prefix('='));
        let number = |key: &str| field(key).and_then(|value| value.parse().ok());
        let parse = || {
            Some(RebalanceLine {
                state: field("state")?.to_owned(),
                moved: number("moved")?,
                bytes: number("bytes")?,
                left: number("left")?,
                rate: number("rate")?,
            })
        };
        parse().ok_or_else(|| CliError::failed(format!("unexpected reply '{line}'")))
    }

    fn show(&self, target: &RingTarget<'_>) {
        let RebalanceLine { state, moved, bytes, left, rate } = self;
        if target.json {
            let progress = json!({ "state": state, "moved": moved, "bytes": bytes, "left": left, "rate": rate });
            return target.terminal.json(&progress);
        }
        let state = if state == "none" { "never started" } else { state };
        let later = if *left > 0 { format!(", {left} files are left") } else { String::new() };
        target.terminal.line(&format!("{state}: {moved} files moved, {bytes} bytes{later}"));
    }
}

pub(super) fn rebalance(args: &RebalanceArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    let rate = match args.rate {
        _ if args.status => RebalanceRate::Status,
        _ if args.stop => RebalanceRate::Stop,
        Some(bytes) => RebalanceRate::Bytes(bytes),
        None => RebalanceRate::Usual,
    };
    // The request is idempotent, so retries are safe.
    let mut progress = RebalanceLine::read(&target.ask_line(&RingRequest::Rebalance(rate))?)?;
    let bar = ProgressBar::new_spinner();
    if target.json {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    while progress.state == "running" && !(args.status || args.background) {
        bar.set_message(format!("{} files moved, {} bytes; continues after Ctrl-C", progress.moved, progress.bytes));
        bar.tick();
        std::thread::sleep(POLL_INTERVAL);
        progress = RebalanceLine::read(&target.ask_line(&RingRequest::Rebalance(RebalanceRate::Status))?)?;
    }
    bar.finish_and_clear();
    progress.show(&target);
    if progress.state == "done" && progress.left > 0 && !(args.status || args.background || args.stop) {
        let advice: &str = "their parts are damaged, or a node lacks room. See `ring scrub` and `nodewright status`";
        return Err(CliError::failed(format!("{} could not be moved: {advice}", counted(progress.left, "file"))));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_tells_is_read_or_refused() {
        let progress = RebalanceLine::read("OK state=running moved=3 bytes=77 left=1 rate=5").ok();
        assert_eq!(progress, Some(RebalanceLine { state: "running".into(), moved: 3, bytes: 77, left: 1, rate: 5 }));
        assert!(
            RebalanceLine::read("OK").is_err()
                && RebalanceLine::read("OK state=done moved=x bytes=0 left=0 rate=0").is_err()
        );
    }
}
