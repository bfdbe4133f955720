//! `nodewright cluster unfence`: lets a fenced node serve its data again.

use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::protocol::replicated_log::{ClusterFence, FENCE, NAME};
use crate::transport::private;
use serde_json::json;
use std::io::{Error, ErrorKind};
use std::path::PathBuf;

/// Let a node serve again that has stopped for another cluster
#[derive(clap::Args)]
#[command(after_help = "\
A node is fenced when another cluster serves in the place of its own: after a recovery or a restore, or after a start
with an empty directory. First stop the other cluster for good, or both will take writes. Then run this command on each
fenced node, and restart the node. That cluster never fences it again.
A node is also fenced when another one runs with its id. Stop that one for good first. Never unfence a copy of a directory.

Example:
  nodewright cluster unfence --dir data")]
pub(super) struct Args {
    /// The directory of the fenced node
    #[arg(long)]
    dir: PathBuf,
}

pub(super) fn run(args: &Args, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let file = args.dir.join(NAME).join(FENCE);
    let failed = |error: Error| CliError::failed(format!("{}: {error} (nothing was done)", file.display()));
    let fence = match std::fs::read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some(ClusterFence::read(&read.map_err(failed)?).ok_or_else(|| {
            failed(Error::other("it is damaged: copy it from another node, or delete it to serve this data"))
        })?),
    };
    let Some(mut fence) = fence else {
        return Err(CliError::failed(format!(
            "{} has no fence (nothing was done): name the directory of a node that `nodewright health` calls fenced",
            args.dir.display()
        )));
    };
    let cause = fence.lift();
    private::replace(&file, fence.text().as_bytes()).map_err(failed)?;
    terminal.report(json, &json!({ "lifted": true, "cause": cause }), "The fence is lifted. Restart the node.");
    Ok(())
}
