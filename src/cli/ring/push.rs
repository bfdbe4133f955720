//! `nodewright ring push`: uploads files.

use super::connection::{BLOCK_BYTES, RingClientError};
use super::target::{RingArgs, RingTarget};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{OK, PushReceipt};
use crate::service::ring::text::{ExpectedVersion, RingRequest};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Store files
#[derive(clap::Args)]
#[command(after_help = "\
Success means that all copies are written with the reported durability, and that a majority of the nodes has recorded
the file. The hash of the stored file is compared with the hash of the input (BLAKE3, as b3sum prints it).

Examples:
  nodewright ring push photo.jpg notes.txt
  nodewright ring push photo.jpg --name photos/2026/cat.jpg --if-version none
      Only if no file has this name
  tar c docs | nodewright ring push - --size 104857600 --name docs.tar
      A push begins with its size, so standard input needs one")]
pub(super) struct Args {
    /// The files; '-' is standard input
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Name in the ring, for a single file; default: the last segment of its path
    #[arg(long)]
    name: Option<String>,
    /// Number of bytes to read from standard input
    #[arg(long)]
    size: Option<u64>,
    /// Replace the file only if it has this version; 'none': only if the file does not exist
    #[arg(long, value_name = "VERSION|none", value_parser = expected)]
    if_version: Option<ExpectedVersion>,
    #[command(flatten)]
    at: RingArgs,
}

fn expected(text: &str) -> Result<ExpectedVersion, String> {
    match text {
        "none" => Ok(ExpectedVersion::Nothing),
        number => {
            number.parse().map(ExpectedVersion::Version).map_err(|_| format!("'{number}' is not a number or 'none'"))
        }
    }
}

/// Parses a file name for the ring.
pub(super) fn name(text: &str) -> Result<FileName, CliError> {
    FileName::from_bytes(text.as_bytes())
        .map_err(|error| CliError::usage(format!("'{}': {error}", text.escape_debug())))
}

/// Creates a progress bar on standard error. The bar is shown only on a terminal, and never with `json`.
pub(super) fn progress(total: u64, what: &FileName, json: bool) -> ProgressBar {
    let bar = ProgressBar::new(total);
    if json {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    if let Ok(style) = ProgressStyle::with_template("{prefix} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} ({eta})")
    {
        bar.set_style(style);
    }
    bar.with_prefix(what.to_string())
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    if args.name.is_some() && args.files.len() > 1 {
        return Err(CliError::usage("--name needs a single file, but several were given (nothing was done)"));
    }
    let files: Vec<(&PathBuf, FileName)> = args
        .files
        .iter()
        .map(|path| Ok((path, named(path, args.name.as_deref())?)))
        .collect::<Result<_, CliError>>()?;
    let target = args.at.find(terminal)?;
    for (path, name) in files {
        let (input, size) = opened(path, args.size)?;
        let pushed = target.well(push(&target, input, size, &name, args.if_version))?;
        let PushReceipt { size, root, version, copies, durability, .. } = pushed;
        if args.at.json {
            terminal.json(&json!({
                "name": name.as_str(), "size": size, "root": root, "version": version, "copies": copies,
                "durability": durability.name(),
            }));
        } else {
            let copies = if copies == 1 { "1 copy".into() } else { format!("{copies} copies") };
            terminal.line(&format!("{name} stored: {size} bytes, version {version}, {copies}, {durability}, {root}"));
        }
    }
    Ok(())
}

/// Stores files through a node in this process.
pub(in crate::cli) struct Uploader<'t>(RingTarget<'t>);

impl<'t> Uploader<'t> {
    pub(in crate::cli) fn new(address: &str, timeout: std::time::Duration, terminal: &'t Terminal) -> Self {
        Uploader(RingTarget::local(address, timeout, terminal))
    }

    /// Stores `size` bytes of `input` as the file `text`, and returns the hash that the ring has recorded.
    pub(in crate::cli) fn store(&self, text: &str, size: u64, input: impl Read) -> Result<String, CliError> {
        let stored = push(&self.0, input, size, &name(text)?, None);
        stored.map(|receipt| receipt.root).map_err(|why| CliError::failed(format!("{text}: {why}")))
    }
}

fn named(path: &Path, given: Option<&str>) -> Result<FileName, CliError> {
    let own = path.file_name().and_then(|name| name.to_str()).filter(|name| *name != "-");
    let text = given.or(own);
    name(text.ok_or_else(|| CliError::usage(format!("{}: set its name in the ring with --name", path.display())))?)
}

fn opened(path: &Path, size: Option<u64>) -> Result<(Box<dyn Read>, u64), CliError> {
    if path.as_os_str() == "-" {
        let size = size.ok_or_else(|| CliError::usage("a push from standard input needs --size BYTES"))?;
        return Ok((Box::new(std::io::stdin()), size));
    }
    let wrong = |error: &dyn std::fmt::Display| CliError::usage(format!("{}: {error}", path.display()));
    if size.is_some() {
        return Err(wrong(&"--size is for standard input; a file has its own size (nothing was done)"));
    }
    let file = File::open(path).map_err(|error| wrong(&error))?;
    let about = file.metadata().map_err(|error| wrong(&error))?;
    if !about.is_file() {
        return Err(wrong(&"not a regular file"));
    }
    Ok((Box::new(file), about.len()))
}

fn push(
    target: &RingTarget<'_>,
    mut input: impl Read,
    size: u64,
    name: &FileName,
    expected: Option<ExpectedVersion>,
) -> Result<PushReceipt, RingClientError> {
    let request = match expected {
        Some(expected) => RingRequest::PushIf { expected, size, name: name.clone() },
        None => RingRequest::Push { size, name: name.clone() },
    };
    let mut talk = target.talk()?;
    let bar = progress(size, name, target.json);
    let (mut block, mut left, mut hash) = (vec![0; BLOCK_BYTES], size, blake3::Hasher::new());
    let mut sent = talk.say(format!("{request}\n").as_bytes());
    while left > 0 && sent.is_ok() {
        let most = left.min(BLOCK_BYTES as u64) as usize;
        let read = input.read(&mut block[..most]).map_err(|error| RingClientError::Here(format!("{name}: {error}")))?;
        if read == 0 {
            // The node discards an incomplete push.
            return Err(RingClientError::Here(format!("{name} ended {left} bytes early (nothing was done)")));
        }
        hash.update(&block[..read]);
        sent = talk.say(&block[..read]);
        left -= read as u64;
        bar.inc(read as u64);
    }
    bar.finish_and_clear();
    // Read the reply even if sending failed: the node may have sent the reason before closing.
    let unknown = left == 0 && sent.is_ok();
    let earlier = sent.err().map(|error| error.kind());
    let broken = |error| RingClientError::Broken { error: earlier.map_or(error, io::Error::from), unknown };
    let pushed = PushReceipt::read(&talk.lines(|line| line == OK, broken)?)?;
    let own = hash.finalize().to_hex();
    if pushed.root != own.as_str() {
        return Err(RingClientError::Wrong(format!("{name}: the ring has {}, and {own} was sent", pushed.root)));
    }
    Ok(pushed)
}
