//! The commands `list`, `rm`, `undo`, `stat` and `explain`.

use super::parallel::{self, Done, FolderArgs, Listed};
use super::target::{RingArgs, RingTarget, folder_prefix, name};
use super::transfer::PartCopy;
use crate::cli::CliError;
use crate::cli::escape::for_spreadsheet;
use crate::cli::several::Outcomes;
use crate::cli::terminal::{Colour, Terminal};
use crate::service::ring::catalog::Barrier;
use crate::service::ring::client_rules::FolderEntry;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::client_replies::{FileRow, FileStat, version};
use crate::service::ring::text::reply::{ErrorCode, error_with_code};
use serde_json::json;

/// List files
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright ring list
  nodewright ring list photos/ --json
  nodewright ring list --by-folder photos
      Only the files and folders directly in photos/
  nodewright ring list --deleted photos/
  nodewright ring list --csv > files.csv
  nodewright ring list --after photos/z --limit 100")]
pub(super) struct ListArgs {
    /// Only list names with this prefix
    #[arg(default_value = "")]
    prefix: String,
    /// Only list names that sort after this name
    #[arg(long, default_value = "")]
    after: String,
    /// Take the prefix for a folder, and show each folder in it as one row
    #[arg(long, short = 'd')]
    by_folder: bool,
    /// List the deleted files that `undo` can still restore
    #[arg(long, conflicts_with = "by_folder")]
    deleted: bool,
    /// Maximum number of rows to list
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print CSV for spreadsheets; a name that looks like a formula gets an apostrophe
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn list(args: &ListArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    let prefix = if args.by_folder { folder_prefix(&args.prefix)? } else { args.prefix.clone() };
    if args.csv {
        // Without the byte order mark, Excel misreads all names outside of ASCII.
        terminal.line("\u{feff}name,start,size,version,parts,copies,mtime_ms,root");
    }
    let entries: Box<dyn Iterator<Item = _>> = match args.deleted {
        true => Box::new(target.client.deleted_entries(&prefix, &args.after)),
        false => Box::new(target.client.entries(&prefix, &args.after, args.by_folder)),
    };
    for (number, entry) in (0..args.limit.unwrap_or(u64::MAX)).zip(entries).take_while(|_| !terminal.has_failed()) {
        let entry = target.or_fail(entry)?;
        if number == 0 && !args.at.json && !args.csv {
            let head =
                format!("{:>14}  {:>7}  {:>5}  {:>6}  {:>5}  name", "bytes", "version", "parts", "copies", "start");
            terminal.line(&terminal.paint(Colour::Dim, &head));
        }
        match entry {
            FolderEntry::File(row) => show_file(row, args, terminal),
            FolderEntry::Folder(name) if args.at.json => terminal.json(&json!({ "name": name, "folder": true })),
            FolderEntry::Folder(name) if args.csv => terminal.line(&format!("{},,,,,,,", for_spreadsheet(&name))),
            FolderEntry::Folder(name) => terminal.line(&format!("{:>14}{:33}{name}", "folder", "")),
        }
    }
    Ok(())
}

fn show_file(row: FileRow, args: &ListArgs, terminal: &Terminal) {
    let FileRow { name, start, size, version, parts, copies, mtime_ms, root } = row;
    if args.at.json {
        terminal.json(&json!({ "name": name, "start": start, "size": size, "version": version, "parts": parts,
            "copies": copies, "mtime_ms": mtime_ms, "root": root }));
    } else if args.csv {
        let [name, start] = [name, start].map(|text| for_spreadsheet(&text));
        terminal.line(&format!("{name},{start},{size},{version},{parts},{copies},{mtime_ms},{root}"));
    } else {
        terminal.line(&format!("{size:>14}  {version:>7}  {parts:>5}  {copies:>6}  {start:>5}  {name}"));
    }
}

/// Delete files; `undo` can restore them for a limited time
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright ring rm photo.jpg
  nodewright ring undo photo.jpg
  nodewright ring rm photo.jpg --if-version 18
  nodewright ring rm -r photos/2025")]
pub(super) struct RmArgs {
    /// The names of files, or with -r of folders
    #[arg(required = true)]
    names: Vec<String>,
    /// Delete the file only if it has this version
    #[arg(long, value_name = "VERSION", conflicts_with = "recursive")]
    if_version: Option<u64>,
    #[command(flatten)]
    folder: FolderArgs,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn rm(args: &RmArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    if args.folder.recursive {
        return rm_folders(args, &target);
    }
    let names = args.names.iter().map(|text| name(text)).collect::<Result<Vec<_>, _>>()?;
    if args.if_version.is_some() && names.len() > 1 {
        return Err(CliError::usage("a version belongs to one file (nothing was done): give --if-version one name"));
    }
    let mut outcomes = Outcomes::new(names.len(), "file");
    for name in names {
        let request = match args.if_version {
            Some(version) => RingRequest::DeleteIf { version, name: name.clone() },
            None => RingRequest::Delete(name.clone()),
        };
        let deleted = target.ask_line(&request).and_then(|line| target.or_fail(version(&line)));
        match outcomes.add(name.as_str(), deleted) {
            Ok(version) => changed(&target, name.as_str(), "deleted", version),
            Err(error) => terminal.complain(&error.message),
        }
        if !outcomes.should_continue() {
            break;
        }
    }
    outcomes.finish("deleted", "`nodewright ring list` shows what is left")
}

fn rm_folders(args: &RmArgs, target: &RingTarget<'_>) -> Result<(), CliError> {
    let mut files = Vec::new();
    for folder in &args.names {
        // An empty variable in a script must not empty the ring.
        let whole = || CliError::usage(format!("'{folder}' is the whole ring (nothing was done): name its folders"));
        let prefix = Some(folder_prefix(folder)?).filter(|prefix| !prefix.is_empty()).ok_or_else(whole)?;
        // A push that an earlier client has abandoned could still create a file after the listing. The barrier cancels
        // it.
        target.or_fail(target.client.barrier(Barrier { place: prefix.clone(), stops_new: true }))?;
        files.append(&mut Listed::in_folder(target, &prefix)?);
    }
    files.sort_by(|a, b| a.name.cmp(&b.name));
    files.dedup_by(|a, b| a.name == b.name);
    parallel::run(
        (target, &args.folder),
        (&files, "deleted"),
        || false,
        |Listed { name, .. }, _| {
            Ok(Done::Changed(json!({ "name": name, "done": "deleted", "version": target.client.delete(name)? })))
        },
    )
}

fn changed(target: &RingTarget<'_>, name: &str, what: &str, version: u64) {
    if target.json {
        target.terminal.json(&json!({ "name": name, "done": what, "version": version }));
    } else {
        target.terminal.line(&format!("{name} {what} (version {version})"));
    }
}

/// Restore a file that was recently deleted or overwritten
#[derive(clap::Args)]
#[command(after_help = "\
A deleted file comes back. A file that exists gets its last different content, and a second undo reverses that.
With -r, only deleted files come back, so you can repeat the command.

Examples:
  nodewright ring undo photo.jpg
  nodewright ring list --deleted photos/
  nodewright ring undo -r photos")]
pub(super) struct UndoArgs {
    /// The name of a file, or with -r of a folder; . is the whole ring
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    folder: FolderArgs,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn undo(args: &UndoArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    if args.folder.recursive {
        return undo_folder(args, &target);
    }
    let name = name(&args.name)?;
    let line = target.ask_line(&RingRequest::Undo(name.clone())).map_err(|mut error| {
        if error.status == 3 {
            error.message += if error.message.is_empty() { "" } else { ". " };
            error.message += "A second undo would reverse the first: look at the file before you repeat it";
        }
        error
    })?;
    changed(&target, name.as_str(), "brought back", target.or_fail(version(&line))?);
    Ok(())
}

fn undo_folder(args: &UndoArgs, target: &RingTarget<'_>) -> Result<(), CliError> {
    let (prefix, listed) = (folder_prefix(&args.name)?, |(name, stat)| Listed { name, stat });
    // A deletion that an earlier client has abandoned could still take effect after the listing. The barrier cancels
    // it.
    target.or_fail(target.client.barrier(Barrier { place: prefix.clone(), stops_new: false }))?;
    let files: Vec<_> =
        target.or_fail(target.client.list_deleted(&prefix).map(|row| Ok(listed(row?.into_stat()))).collect())?;
    if files.is_empty() {
        let advice = "`nodewright ring list --deleted` shows what can still be restored";
        let text = format!("no deleted name begins with '{prefix}' (nothing was done): {advice}");
        return target.or_fail(Err(error_with_code(ErrorCode::NotFound, &text).into()));
    }
    parallel::run(
        (target, &args.folder),
        (&files, "brought back"),
        || false,
        |Listed { name, .. }, _| {
            let version = target.client.undelete(name)?;
            Ok(Done::Changed(json!({ "name": name, "done": "brought back", "version": version })))
        },
    )
}

/// Show the size, version and hash of a file
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright ring stat photo.jpg
  nodewright ring stat photo.jpg --json")]
pub(super) struct StatArgs {
    /// The file's name
    name: String,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn stat(args: &StatArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    let name = name(&args.name)?;
    let stat = target.or_fail(target.client.stat(name.as_str()))?;
    let FileStat { size, root, version, parts, copies, mtime_ms, deleted } = stat;
    if args.at.json {
        terminal.json(&json!({ "name": name.as_str(), "size": size, "root": root, "version": version, "parts": parts,
            "copies": copies, "mtime_ms": mtime_ms, "deleted": deleted }));
    } else {
        let state = if deleted { ", deleted" } else { "" };
        let noun = crate::base::words::form(copies as usize, "copy", "copies");
        terminal.line(&format!("{name}: {size} bytes, version {version}{state}, {parts} parts in {copies} {noun}"));
        terminal.line(&format!("blake3 {root}"));
    }
    Ok(())
}

/// Returns the location and state of all copies of a file's parts.
pub(super) fn copies(target: &RingTarget<'_>, text: &str) -> Result<Vec<PartCopy>, CliError> {
    let lines = target.or_fail(target.client.read(RingRequest::Explain(name(text)?)))?;
    Ok(lines.iter().filter_map(|line| PartCopy::read(line)).collect())
}

/// Show which nodes store the parts of a file
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright ring explain photo.jpg")]
pub(super) struct ExplainArgs {
    /// The file's name
    name: String,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn explain(args: &ExplainArgs, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    for PartCopy { part, role, port, state, verified } in copies(&target, &args.name)? {
        if args.at.json {
            let verified: Option<u64> = verified.parse().ok();
            terminal
                .json(&json!({ "part": part, "role": role, "port": port, "state": state, "verified_ms": verified }));
        } else {
            let paint = if state == "there" { Colour::Green } else { Colour::Red };
            terminal.line(&format!("part {part:<4} {role:<7} {port:>6}  {}", terminal.paint(paint, &state)));
        }
    }
    Ok(())
}
