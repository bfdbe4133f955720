//! `nodewright ring pull`: downloads a file, and with `-r` those files of a folder that this machine does not have yet.
//!
//! **Guarantee.** With `-r`, nothing is written outside the target folder, whatever names the ring has: a name becomes
//! a path only segment by segment, and no symbolic link below the target folder is followed.

use super::file_labels;
use super::parallel::{self, Done, FileProgress, FolderArgs, Listed};
use super::target::{RingArgs, RingTarget, folder_prefix, name};
use super::transfer::{download, fetched_json, is_fetched, local, progress};
use crate::cli::CliError;
use crate::cli::output_file::{Destination, OutputFile, write_error};
use crate::cli::terminal::Terminal;
use crate::service::ring::client::{Client, unchanged};
use crate::service::ring::client_rules::BLOCK_BYTES;
use crate::service::ring::name::FileName;
use crate::service::ring::text::ClientError;
use crate::service::ring::text::client_replies::FileStat;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Fetch a file or a folder
#[derive(clap::Args)]
#[command(after_help = "\
The file gets its final name when it is complete and its BLAKE3 hash matches. Until then it is named
NAME.<root>.partial. Repeat the command to resume an interrupted download.

A local file with other content is replaced only if --output names that file, or with --overwrite.

Examples:
  nodewright ring pull photo.jpg
  nodewright ring pull photos/2026/cat.jpg --output cat.jpg
  nodewright ring pull docs.tar --output - | tar x
  nodewright ring pull -r photos/2026 --output last-year
      photos/2026/cat.jpg becomes last-year/cat.jpg. Equal files are skipped; '.' is the whole ring")]
pub(super) struct Args {
    /// The file's name in the ring, or with -r a folder's
    name: String,
    /// Output file, a folder, or '-' for standard output; default: the last segment of the name, in the current directory
    #[arg(long, short)]
    output: Option<PathBuf>,
    #[command(flatten)]
    folder: FolderArgs,
    /// Replace local files that have other content
    #[arg(long)]
    overwrite: bool,
    /// Give each file the time and the permissions that `push -r` or rclone has stored with it
    #[arg(long)]
    preserve: bool,
    /// Read even without a majority of the nodes; the file may then be outdated or reported as missing
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    if args.folder.recursive {
        return run_folder(args, terminal);
    }
    let name = name(&args.name)?;
    let own = || PathBuf::from(args.name.rsplit('/').find(|part| !part.is_empty()).unwrap_or("file"));
    let (output, is_named) = match &args.output {
        Some(folder) if folder.is_dir() && folder.as_os_str() != "-" => (folder.join(own()), false),
        Some(path) => (path.clone(), true),
        // A file in the ring may have the name `-`.
        None if own().as_os_str() == "-" => ("./-".into(), false),
        None => (own(), false),
    };
    let target = find(args, terminal)?;
    let unusable = |error| CliError::failed(format!("{}: {error} (nothing was done)", output.display()));
    // A path that is derived from the name in the ring must not write through a link, or into a pipe or a device. Only
    // the user may choose such a destination.
    let destination =
        if is_named { Destination::open(&output).map_err(unusable)? } else { Destination::File(output.clone()) };
    let (stat, is_skipped) = match destination {
        Destination::Stream(_) if args.preserve => {
            return Err(CliError::usage("a pipe has no time and no mode (nothing was done): leave out --preserve"));
        }
        Destination::Stream(stream) => (fill_stream(&target, &name, OutputFile::stream(stream), &output)?, false),
        Destination::File(path) => target.or_fail(unchanged(|| {
            let stat = target.client.stat(name.as_str())?;
            let is_skipped = !is_named && is_fetched(&path, &stat, args.overwrite)?;
            if !is_skipped {
                let bar = progress(Some(stat.size), &name, target.json);
                let to = (&*path, is_named || args.overwrite);
                download(&target.client, (&name, &stat), to, |_| false, |bytes| bar.set_position(bytes))?;
            }
            if args.preserve {
                file_labels::restore(&target.client, &name, &stat, &path)?;
            }
            Ok((stat, is_skipped))
        }))?,
    };
    if output.as_os_str() != "-" {
        let FileStat { size, root, version, .. } = &stat;
        let (mut report, verb) =
            (fetched_json(&name, &output, &stat), if is_skipped { "is up to date" } else { "fetched" });
        if is_skipped {
            report["skipped"] = true.into();
        }
        let text = format!("{} {verb}: {size} bytes, version {version}, {root}", output.display());
        terminal.report(target.json, &report, &text);
    }
    Ok(())
}

fn find<'t>(args: &Args, terminal: &'t Terminal) -> Result<RingTarget<'t>, CliError> {
    args.at.find(terminal).map(|target| if args.stale { target.accepting_older() } else { target })
}

fn run_folder(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let prefix = folder_prefix(&args.name)?;
    if args.output.as_ref().is_some_and(|output| output.as_os_str() == "-") {
        return Err(CliError::usage("a folder cannot go to standard output (nothing was done): name a folder"));
    }
    let own = Path::new(prefix.rsplit('/').find(|part| !part.is_empty()).unwrap_or("."));
    let folder = TargetFolder {
        path: args.output.as_deref().unwrap_or(own),
        prefix: &prefix,
        overwrites: args.overwrite,
        preserves: args.preserve,
    };
    pull_folder(&find(args, terminal)?, &folder, &args.folder)
}

fn fill_stream(
    target: &RingTarget<'_>,
    name: &FileName,
    mut out: impl Write,
    path: &Path,
) -> Result<FileStat, CliError> {
    let (mut file, mut block) = (target.or_fail(target.client.open(name.as_str()))?, vec![0; BLOCK_BYTES]);
    let bar = progress(Some(file.stat().size), name, target.json);
    while let read @ 1.. = target.or_fail(file.next(&mut block))? {
        out.write_all(&block[..read]).map_err(|error| write_error(path, &error))?;
        bar.inc(read as u64);
    }
    out.flush().map_err(|error| write_error(path, &error))?;
    Ok(file.stat().clone())
}

/// Where the files go.
struct TargetFolder<'a> {
    path: &'a Path,
    /// The start of all names, which their paths leave out.
    prefix: &'a str,
    /// Whether files with other content are replaced.
    overwrites: bool,
    /// Whether the files get their stored times and modes.
    preserves: bool,
}

fn pull_folder(target: &RingTarget<'_>, folder: &TargetFolder<'_>, args: &FolderArgs) -> Result<(), CliError> {
    let files = Listed::in_folder(target, folder.prefix)?;
    let unusable = |error| local(folder.path, format!("no folder can be made here: {error} (nothing was done)"));
    target.or_fail(fs::create_dir_all(folder.path).map_err(unusable))?;
    let (hasty, has_waited) = (target.client.clone().without_waiting_for_parts(), AtomicBool::new(false));
    let fetch = |file: &Listed, share: &FileProgress<'_>| {
        if has_prefix(&format!("{}/", file.name), &files) {
            let advice = "pull it alone with --output FILE, or delete one of them";
            return Err(ClientError::Local(format!("'{}' is also a folder in the ring: {advice}", file.name)));
        }
        // Nodes that were missing for a whole timeout are not awaited again for each further file.
        let client = if has_waited.load(Ordering::Relaxed) { &hasty } else { &target.client };
        folder
            .fetch(client, (file, &files), share)
            .inspect_err(|error| _ = has_waited.fetch_or(error.lacks_part(), Ordering::Relaxed))
    };
    // Ctrl-C needs no handler: a repeated command continues the partial files.
    parallel::run((target, args), (&files, "fetched"), || false, fetch)
}

fn has_prefix(prefix: &str, sorted: &[Listed]) -> bool {
    let next = sorted.get(sorted.partition_point(|file| file.name.as_str() < prefix));
    next.is_some_and(|next| next.name.starts_with(prefix))
}

impl TargetFolder<'_> {
    fn fetch(
        &self,
        client: &Client,
        (file, all): (&Listed, &[Listed]),
        share: &FileProgress<'_>,
    ) -> Result<Done, ClientError> {
        let name = FileName::from_bytes(file.name.as_bytes())?;
        let path = self.prepare(&name)?;
        let report = |stat: &FileStat| fetched_json(&name, &path, stat);
        let preserve = |stat: &FileStat| match self.preserves && !file.name.ends_with('/') {
            true => file_labels::restore(client, &name, stat, &path),
            false => Ok(()),
        };
        // Some programs mark a folder by an empty file with its name.
        let is_folder = file.name.ends_with('/') && file.stat.size == 0;
        if is_folder || is_fetched(&path, &file.stat, self.overwrites)? {
            preserve(&file.stat)?;
            let mut report = report(&file.stat);
            report["skipped"] = true.into();
            return Ok(Done::Equal(report));
        }
        let folder = file.name.rfind('/').map_or("", |end| &file.name[..=end]);
        let is_wanted =
            |scratch: &Path| has_prefix(&format!("{folder}{}", scratch.file_name().unwrap_or_default().display()), all);
        let mut listed = Some(file.stat.clone());
        unchanged(|| {
            let stat = listed.take().map_or_else(|| client.stat(name.as_str()), Ok)?;
            download(client, (&name, &stat), (&path, self.overwrites), is_wanted, |bytes| share.reach(bytes))?;
            preserve(&stat).map(|()| Done::Changed(report(&stat)))
        })
    }

    /// Returns the path of a file, and makes the folders above it.
    fn prepare(&self, name: &FileName) -> Result<PathBuf, ClientError> {
        // A valid name has no `.` and `..`. But with an empty segment, two names would share a path.
        let rest =
            name.as_str().strip_prefix(self.prefix).filter(|rest| !rest.starts_with('/') && !rest.contains("//"));
        let no_path = || ClientError::Local(format!("'{name}' is no path: pull it alone, with --output FILE"));
        let (mut path, mut segments) = (self.path.to_path_buf(), rest.ok_or_else(no_path)?.split('/'));
        let last = segments.next_back().unwrap_or_default();
        for segment in segments {
            path.push(segment);
            let made = fs::create_dir(&path);
            if !path.symlink_metadata().is_ok_and(|about| about.is_dir()) {
                let why = made.err().filter(|error| error.kind() != ErrorKind::AlreadyExists).map(|it| it.to_string());
                return Err(local(&path, why.as_deref().unwrap_or("a file or a link stands in place of this folder")));
            }
        }
        Ok(path.join(last))
    }
}
