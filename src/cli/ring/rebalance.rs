//! `nodewright ring rebalance`: moves files to nodes that joined later.

use super::target::{RingArgs, RingTarget};
use crate::base::words::counted;
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::service::ring::text::{RebalanceRate, RingRequest};
use indicatif::{ProgressBar, ProgressDrawTarget};
use serde_json::json;
use std::time::Duration;

/// Interval between progress requests.
const LOOK: Duration = Duration::from_millis(500);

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
pub(super) struct Args {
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
        let told = || {
            Some(RebalanceLine {
                state: field("state")?.to_owned(),
                moved: number("moved")?,
                bytes: number("bytes")?,
                left: number("left")?,
                rate: number("rate")?,
            })
        };
        told().ok_or_else(|| CliError::failed(format!("unexpected reply '{line}'")))
    }

    fn show(&self, target: &RingTarget<'_>) {
        let RebalanceLine { state, moved, bytes, left, rate } = self;
        if target.json {
            let told = json!({ "state": state, "moved": moved, "bytes": bytes, "left": left, "rate": rate });
            return target.terminal.json(&told);
        }
        let state = if state == "none" { "never started" } else { state };
        let later = if *left > 0 { format!(", {left} files are left") } else { String::new() };
        target.terminal.line(&format!("{state}: {moved} files moved, {bytes} bytes{later}"));
    }
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    let rate = match args.rate {
        _ if args.status => RebalanceRate::Status,
        _ if args.stop => RebalanceRate::Stop,
        Some(bytes) => RebalanceRate::Bytes(bytes),
        None => RebalanceRate::Usual,
    };
    // The request is idempotent, so retries are safe.
    let mut told = RebalanceLine::read(&target.ask_line(&RingRequest::Rebalance(rate))?)?;
    let bar = ProgressBar::new_spinner();
    if target.json {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    while told.state == "running" && !(args.status || args.background) {
        bar.set_message(format!("{} files moved, {} bytes; continues after Ctrl-C", told.moved, told.bytes));
        bar.tick();
        std::thread::sleep(LOOK);
        told = RebalanceLine::read(&target.ask_line(&RingRequest::Rebalance(RebalanceRate::Status))?)?;
    }
    bar.finish_and_clear();
    told.show(&target);
    if told.state == "done" && told.left > 0 && !(args.status || args.background || args.stop) {
        let advice: &str = "their parts are damaged, or a node lacks room. See `ring scrub` and `nodewright status`";
        return Err(CliError::failed(format!("{} could not be moved: {advice}", counted(told.left, "file"))));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_tells_is_read_or_refused() {
        let told = RebalanceLine::read("OK state=running moved=3 bytes=77 left=1 rate=5").ok();
        assert_eq!(told, Some(RebalanceLine { state: "running".into(), moved: 3, bytes: 77, left: 1, rate: 5 }));
        assert!(
            RebalanceLine::read("OK").is_err()
                && RebalanceLine::read("OK state=done moved=x bytes=0 left=0 rate=0").is_err()
        );
    }
}
