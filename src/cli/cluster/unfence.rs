//! `nodewright cluster unfence`: lets a fenced node, or one whose directory is in doubt, serve its data again.

use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::node::LogFiles;
use crate::protocol::replicated_log::{ClusterFence, FENCE, FileFacts, NAME, WITNESS, vouch_for};
use crate::runtime::transport::private;
use serde_json::json;
use std::fs::File;
use std::io::{Error, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// Let a node serve again that has stopped for another cluster, or because its directory may be old
#[derive(clap::Args)]
#[command(after_help = "\
A node is fenced when another cluster serves in the place of its own: after a recovery or a restore, or after a start
with an empty directory. First stop the other cluster for good, or both will take writes. Then run this command on each
fenced node, and restart the node. That cluster never fences it again.
A node is also fenced when another one runs with its id. Stop that one for good first.

A directory that was copied, restored or rolled back waits for all other voters. If one is lost for good, stop the node
and run this command, but only if the directory is the last state of its member, and the original will never run again.
Otherwise acknowledged writes can be lost: use `nodewright cluster recover` on the newest directory then.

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
    // If the directory is both fenced and a copy, lift only the fence: the other voters may still confirm the copy.
    if fence.clone().and_then(|mut fence| fence.lift()).is_none() && accept_copy(&args.dir)? {
        let text: &str = "This copy now counts as the member. Restart the node.";
        terminal.report(json, &json!({ "lifted": true, "cause": "the directory is a copy" }), text);
        return Ok(());
    }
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

/// Records that the copied directory `dir` counts as the original from the next start on. Returns whether it was a
/// copy.
fn accept_copy(dir: &Path) -> Result<bool, CliError> {
    let file: PathBuf = dir.join(NAME).join(WITNESS);
    let failed = |error: Error| CliError::failed(format!("{}: {error} (nothing was done)", file.display()));
    let recorded: Vec<u8> = match std::fs::read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        read => read.map_err(failed)?,
    };
    // Open the file for writing before its creation time is read: on overlayfs, the first such open gives the file a
    // new creation time.
    let open: File = File::options().write(true).open(&file).map_err(failed)?;
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let Some(content) = vouch_for(&recorded, LogFiles::of(dir).created(WITNESS), now_ms) else { return Ok(false) };
    // Write in place: copies are detected by the file's creation time, which a new file would change.
    open.write_all_at(&content, 0).and_then(|()| open.sync_all()).map_err(failed)?;
    Ok(true)
}
