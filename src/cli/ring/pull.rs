//! `nodewright ring pull`: downloads a file.

use super::file_labels;
use super::parallel::FolderArgs;
use super::pull_folder::{self, TargetFolder};
use super::target::{RingArgs, RingTarget, folder_prefix, name};
use super::transfer::{download, fetched_json, is_fetched, progress};
use crate::cli::CliError;
use crate::cli::output_file::{Destination, OutputFile, unwritten};
use crate::cli::terminal::Terminal;
use crate::service::ring::client::unchanged;
use crate::service::ring::client_rules::BLOCK_BYTES;
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::FileStat;
use std::io::Write;
use std::path::{Path, PathBuf};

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
    // The ring's name must not lead into a link, a pipe or a device. Only the user may choose such a destination.
    let destination =
        if is_named { Destination::open(&output).map_err(unusable)? } else { Destination::File(output.clone()) };
    let (stat, is_skipped) = match destination {
        Destination::Stream(_) if args.preserve => {
            return Err(CliError::usage("a pipe has no time and no mode (nothing was done): leave out --preserve"));
        }
        Destination::Stream(stream) => (fill_stream(&target, &name, OutputFile::stream(stream), &output)?, false),
        Destination::File(path) => target.well(unchanged(|| {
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
        let (mut told, verb) =
            (fetched_json(&name, &output, &stat), if is_skipped { "is up to date" } else { "fetched" });
        if is_skipped {
            told["skipped"] = true.into();
        }
        let text = format!("{} {verb}: {size} bytes, version {version}, {root}", output.display());
        terminal.report(target.json, &told, &text);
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
    pull_folder::run(&find(args, terminal)?, &folder, &args.folder)
}

fn fill_stream(
    target: &RingTarget<'_>,
    name: &FileName,
    mut out: impl Write,
    path: &Path,
) -> Result<FileStat, CliError> {
    let (mut file, mut block) = (target.well(target.client.open(name.as_str()))?, vec![0; BLOCK_BYTES]);
    let bar = progress(Some(file.stat().size), name, target.json);
    while let read @ 1.. = target.well(file.next(&mut block))? {
        out.write_all(&block[..read]).map_err(|error| unwritten(path, &error))?;
        bar.inc(read as u64);
    }
    out.flush().map_err(|error| unwritten(path, &error))?;
    Ok(file.stat().clone())
}
