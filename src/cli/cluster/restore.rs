//! `nodewright cluster restore`: makes the directory of a new cluster's first node from a backup.

use super::archive::{self, Reader, Verified, progress_bar};
use super::folder::{OpenFolder, TIMEOUT, folder_failed};
use crate::base::access_key::AccessKey;
use crate::base::error::CallError;
use crate::base::id::NodeId;
use crate::base::words::{ago, counted, size};
use crate::cli::CliError;
use crate::cli::input_file::InputFile;
use crate::cli::new_group::new_group;
use crate::cli::terminal::Terminal;
use crate::node::Running;
use crate::node::credentials::{SECRET_FILE, TOKEN_FILE};
use crate::protocol::replicated_log::{self as log, Consistency, GroupSource, ImageHead};
use crate::protocol::replicated_map::{Transaction, TxnOutcome};
use crate::runtime::UNFINISHED_RESTORE;
use crate::service::ring::api::Ring;
use crate::service::ring::catalog::{self, Answer, Command, Query};
use crate::service::ring::client::PushOptions;
use serde_json::json;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// Make the first node of a new cluster from a backup
#[derive(clap::Args)]
#[command(after_help = "\
Run this on one machine, before any node starts. Then start that node, and start the others with empty directories: they
copy the data, and the files get their copies. The first machine needs room for one copy of all files.

Without --replace, the restore is a trial: it never stops the old cluster. The new versions and fencing tokens are higher
than the old ones. Files get a new version and a new time, and deleted files cannot be brought back.

Examples:
  nodewright cluster restore monday.nwc --dir data --name alpha --replace
  nodewright cluster restore monday.nwc --dry-run
      Only check the backup")]
pub(super) struct Args {
    /// A file of `cluster backup`; '-' is standard input
    file: PathBuf,
    /// The node's directory; it must be empty or new
    #[arg(long, required_unless_present = "dry_run")]
    dir: Option<PathBuf>,
    /// The name with which the node will start; for a server without --name, its address
    #[arg(long, required_unless_present = "dry_run")]
    name: Option<String>,
    /// Declare the old cluster lost: if its nodes start again and find the new cluster, they stop serving
    #[arg(long)]
    replace: bool,
    /// Give out only versions above this one; needed if a wrong clock has given the old cluster versions of the future
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u64).range(..1 << 59))]
    above: Option<u64>,
    /// Check the backup, and write nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

pub(super) fn run(args: &Args, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.dir.as_deref().zip(args.name.as_deref()).filter(|_| !args.dry_run);
    target.map(|(dir, _)| check_empty(dir)).transpose()?;
    let unreadable = |error| CliError::failed(format!("{}: {error} (nothing was done)", args.file.display()));
    let input = InputFile::open(&args.file)
        .map_err(|error| CliError::failed(error.message))?
        .with_length()
        .map_err(unreadable)?;
    let file = input.file();
    let bar = progress_bar("checking", file.metadata().map_err(unreadable)?.len(), json);
    let backup = archive::verify(file, |position| bar.set_position(position)).map_err(unreadable)?;
    drop(bar);

    let Verified { head, totals, .. } = &backup;
    let age = ago((UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64).saturating_sub(head.made_ms));
    let (state, files) = (size(totals.state_bytes), counted(totals.files, "file"));
    let mut text = format!(
        "The backup is intact, and was made {age}: {state} of state, and {files} with {}.",
        size(totals.file_bytes)
    );
    if totals.files_missing > 0 {
        text += &format!("\nIt lacks {} that could not be read.", counted(totals.files_missing, "file"));
    }
    if totals.files_newer > 0 {
        text += &format!(
            "\nIt has a later content of {}, so it is not of one moment.",
            counted(totals.files_newer, "file")
        );
    }
    let mut revived = None;
    if let Some((dir, name)) = target {
        let unfinished = dir.join(UNFINISHED_RESTORE);
        let restored =
            build(args, file, &backup, &unfinished, NodeId::from_name(name), json, terminal).and_then(|keys| {
                input.check_unchanged().map_err(unreadable)?;
                publish(&unfinished, dir).map_err(|error| CliError::failed(format!("{}: {error}", dir.display())))?;
                Ok(keys)
            });
        let keys = restored.map_err(|error| {
            // The empty folder stays, so that no node starts here without the data.
            let _ = fs::remove_dir_all(&unfinished).and_then(|()| fs::create_dir(&unfinished));
            CliError::failed(format!("the restore has failed: {}. Repeat it", error.message))
        })?;
        text += &format!(
            "\nRestored into {}. Start {name} there, and the other nodes with empty directories.",
            dir.display()
        );
        if !keys.is_empty() {
            text += "\nThese access keys are valid again, even if they were removed after the backup:\n";
            text += &super::keys::lines(&keys);
        }
        revived = Some(Vec::from_iter(keys.iter().map(super::keys::to_json)));
    }
    let result = json!({
        "restored": target.is_some(), "made_ms": head.made_ms, "state_bytes": totals.state_bytes, "files": totals.files,
        "file_bytes": totals.file_bytes, "files_missing": totals.files_missing, "files_newer": totals.files_newer,
        "keys": revived,
    });
    terminal.report(json, &result, &text);
    Ok(())
}

fn check_empty(dir: &Path) -> Result<(), CliError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other.map_err(|error| CliError::failed(format!("{}: {error} (nothing was done)", dir.display())))?,
    };
    // A server creates its key and its credentials before it finds that the restore is unfinished.
    let is_of_server = |name: &OsString| ["node.key", SECRET_FILE, TOKEN_FILE].iter().any(|own| name == own);
    let is_repeated = dir.join(UNFINISHED_RESTORE).exists();
    let is_harmless =
        |name: &OsString| name == UNFINISHED_RESTORE || name == "lost+found" || is_repeated && is_of_server(name);
    match entries.flatten().map(|entry| entry.file_name()).find(|name| !is_harmless(name)) {
        Some(name) => Err(CliError::failed(format!(
            "{} is not empty, it holds {name:?} (nothing was done): stop its node and move the directory aside",
            dir.display()
        ))),
        None => Ok(()),
    }
}

/// Builds the data directory of `node` in `dir`: loads the backup's snapshot, founds a new Raft group, and pushes the
/// files into a new ring. Returns the access keys of the restored cluster.
fn build(
    args: &Args,
    file: &File,
    backup: &Verified,
    dir: &Path,
    node: NodeId,
    json: bool,
    terminal: &Terminal,
) -> Result<Vec<AccessKey>, CliError> {
    let unreadable = |error| CliError::failed(format!("the backup cannot be read: {error}"));
    let (mut reader, head) = Reader::open(file).map_err(unreadable)?;
    terminal.progress("loading the state");
    write_log(&mut reader, &head.image, dir, node)
        .map_err(|error| CliError::failed(format!("{}: {error}", dir.display())))?;
    let failed = |error: CallError| folder_failed(dir, &error);
    let group = new_group(GroupSource::Backup, head.image.index.max(args.above.unwrap_or(0)), None);
    let folder = OpenFolder::open(dir, |node| _ = node.founds(group))?;
    let founded = folder.founded().ok_or_else(|| CliError::failed("the node has restarted after a disk error"))?;
    let replaces = args.replace.then_some(founded.predecessor);
    let keys = folder.node().access_keys(TIMEOUT).map_err(failed)?;
    forget_ring(folder.node()).map_err(failed)?;
    let group = folder.into_successor(replaces).map_err(failed)?;

    // Bootstrap a group again, which writes a snapshot with these deletions. Otherwise each start would load the old
    // ring before it replays them.
    let folder = OpenFolder::open(dir, |node| {
        node.founds(group);
        if backup.totals.files > 0 {
            node.has_ring(Ring::from(dir).copies(backup.copies.clamp(1, 8) as u8));
        }
    })?;
    terminal.progress_done();
    let ring = folder.ring_client();
    // The catalog's memory limit may have been lowered below its size. Lift it while the files are pushed, or some
    // would be refused.
    let budget = folder.node().level_status().map_err(failed)?.limits.get(catalog::BYTES_MAX).copied();
    let budget: Option<u64> = budget.filter(|_| backup.totals.files > 0);
    let set_budget = |bytes: u64| folder.node().set_limit(catalog::BYTES_MAX, bytes, TIMEOUT).map(drop).map_err(failed);
    budget.map_or(Ok(()), |_| set_budget(i64::MAX as u64))?;
    let bar = progress_bar("restoring files", backup.totals.file_bytes, json);
    while let Some((file, content)) = reader.next_file().map_err(unreadable)? {
        let options = PushOptions::default().size(file.size);
        let stored = ring.push_labelled(&file.name, bar.wrap_read(content), options, &file.labels);
        if stored.map_err(|why| CliError::failed(format!("{}: {why}", file.name)))?.root != file.root {
            return Err(CliError::failed(format!("{:?} has another hash than in the backup", file.name)));
        }
    }
    budget.map_or(Ok(()), set_budget)?;
    if backup.totals.files > 0 {
        // Bootstrap once more. Otherwise these pushes would count as writes of clients, and a trial cluster with such
        // writes is never fenced.
        let group = folder.into_successor(replaces).map_err(failed)?;
        OpenFolder::open(dir, |node| _ = node.founds(group))?;
    }
    Ok(keys)
}

/// Writes a log that consists of the backup's snapshot.
fn write_log(reader: &mut Reader, image: &ImageHead, dir: &Path, node: NodeId) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    let log = dir.join(log::NAME);
    fs::create_dir_all(log.join(log::SNAPSHOTS))?;
    let mut snapshot = File::create(log.join(image.file()))?;
    io::copy(&mut reader.state(), &mut snapshot)?;
    snapshot.sync_all()?;
    let random = crate::runtime::transport::keys::random().map_err(io::Error::other)?;
    let replica = random.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte)).max(1);
    for (name, bytes) in image.other_files(node, replica) {
        let mut file = File::create(log.join(name))?;
        file.write_all(&bytes).and_then(|()| file.sync_all())?;
    }
    File::open(log)?.sync_all()
}

/// Deletes the ring's records from the catalog, or from the map of an earlier release. They describe the disks of the old cluster.
fn forget_ring(node: &Running) -> Result<(), CallError> {
    let reply = node.call(catalog::question(&Query::Overview, Consistency::Linearizable), TIMEOUT)?.reply;
    if matches!(catalog::answer(&reply), Answer::Overview(overview) if overview.is_open || overview.bytes > 0) {
        node.call(catalog::proposal(&Command::Clear), TIMEOUT)?;
    }
    // Delete the keys under `ring/` only if the map holds a ring. Otherwise, they may be a user's own keys.
    let has_ring = node.map().get("ring/topology", TIMEOUT)?.is_some();
    while has_ring
        && let keys = node.map().list("ring/", None, 128, Consistency::Linearizable, TIMEOUT)?.value.entries
        && !keys.is_empty()
    {
        let transaction = keys.into_iter().fold(Transaction::default(), |all, entry| all.delete(entry.key));
        if let TxnOutcome::Refused(why) = node.map().commit(transaction, TIMEOUT)? {
            return Err(CallError::Refused(format!("{why:?}")));
        }
    }
    Ok(())
}

/// Moves the finished directory into place. No node starts until the last step has removed `unfinished`.
fn publish(unfinished: &Path, dir: &Path) -> io::Result<()> {
    let names: Vec<_> = fs::read_dir(unfinished)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    for name in names {
        fs::rename(unfinished.join(&name), dir.join(&name))?;
        File::open(dir)?.sync_all()?;
    }
    fs::remove_dir(unfinished)?;
    File::open(dir)?.sync_all()
}
