//! `nodewright ring push`: uploads files.

use super::connection::{BLOCK_BYTES, RingClientError};
use super::target::{RingArgs, RingTarget};
use crate::cli::CliError;
use crate::cli::input_file::InputFile;
use crate::cli::serving::stop_requests;
use crate::cli::several::Outcomes;
use crate::cli::terminal::Terminal;
use crate::cli::values::size;
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{FileStat, OK, PushReceipt};
use crate::service::ring::text::{ExpectedVersion, RingRequest};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

/// The advice after a push that has stored only some of its files.
const CONTINUE: &str = "to continue, repeat the command with --skip-stored";

/// Store files
#[derive(clap::Args)]
#[command(after_help = "\
Success means that all copies are written with the reported durability, and that a majority of the nodes has recorded
the file. The hash of the stored file is compared with the hash of the input (BLAKE3, as b3sum prints it).

After a bad file, the other files are still stored. Two files for one name are refused before anything is stored.

Examples:
  nodewright ring push photo.jpg notes.txt
  nodewright ring push photo.jpg --name photos/2026/cat.jpg --if-version none
      Only if no file has this name
  nodewright ring push 2025/*.txt 2026/*.txt --keep-paths --skip-stored
  tar c docs | nodewright ring push - --name docs.tar
      A pipe is first copied into a temporary file (TMPDIR), unless --size gives its exact size")]
pub(super) struct Args {
    /// The files; '-' is standard input
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Name in the ring, for a single file; default: the last segment of its path
    #[arg(long)]
    name: Option<String>,
    /// Use each file's path as its name in the ring, not only the last segment
    #[arg(long, conflicts_with = "name")]
    keep_paths: bool,
    /// Leave out files that the ring already has under this name, with the same content
    #[arg(long, conflicts_with = "size")]
    skip_stored: bool,
    /// Exact size of the input from a pipe; saves the temporary copy
    #[arg(long, value_name = "BYTES", value_parser = size::<u64>)]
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
    let names: Vec<_> = args.files.iter().map(|path| named(path, args)).collect();
    check_distinct(&args.files, &names)?;
    let (target, stops) = (args.at.find(terminal)?, stop_requests(false)?);
    let mut outcomes = Outcomes::new(names.len(), "file");
    for (path, name) in args.files.iter().zip(names) {
        let stored = name.and_then(|name| store(&target, InputFile::open(path)?.until(&stops), &name, args));
        // After Ctrl-C, a file fails at its next block, and the ring discards it.
        if !stops.is_empty() && stored.as_ref().is_err_and(|error| error.status <= 2) {
            return Err(CliError::interrupted(format!("interrupted: {}; {CONTINUE}", outcomes.sum("stored"))));
        }
        outcomes.add(&path.to_string_lossy(), stored).unwrap_or_else(|error| terminal.complain(&error.message));
        if !outcomes.may_go_on() {
            break;
        }
    }
    outcomes.finish("stored", CONTINUE)
}

/// Refuses different files for one name: the second would replace the first.
fn check_distinct(paths: &[PathBuf], names: &[Result<FileName, CliError>]) -> Result<(), CliError> {
    let mut first_paths = BTreeMap::new();
    for (path, name) in paths.iter().zip(names).filter_map(|(path, name)| Some((path, name.as_ref().ok()?))) {
        if let Some(first) = first_paths.insert(name.as_str(), path).filter(|first| *first != path) {
            let (first, path) = (first.display(), path.display());
            return Err(CliError::usage(format!(
                "{first} and {path} would both be '{name}' (nothing was done): add --keep-paths, or push each with --name"
            )));
        }
    }
    Ok(())
}

/// Stores one input, and prints the result.
fn store(target: &RingTarget<'_>, mut input: InputFile, name: &FileName, args: &Args) -> Result<(), CliError> {
    let unreadable = |error| target.failed(&RingClientError::Here(format!("{name}: {error} (nothing was done)")));
    let pushed = match args.size {
        Some(_) if input.length().is_some() && args.files.iter().any(|path| path.as_os_str() != "-") => {
            return Err(CliError::usage("--size is for standard input; a file has its own size (nothing was done)"));
        }
        Some(size) => push(target, Exactly::new(input, size).map_err(unreadable)?, size, name, args.if_version),
        None => {
            input = input.with_length().map_err(unreadable)?;
            let size = input.length().unwrap_or_default();
            if args.skip_stored
                && let Some(stat) = stored_alike(target, &mut input, name).map_err(unreadable)?
            {
                let FileStat { root, version, .. } = stat;
                let told =
                    json!({ "name": name.as_str(), "size": size, "root": root, "version": version, "skipped": true });
                target.terminal.report(target.json, &told, &format!("{name} is stored already: version {version}"));
                return Ok(());
            }
            push(target, input, size, name, args.if_version)
        }
    };
    let PushReceipt { size, root, version, copies, durability, .. } = target.well(pushed)?;
    let told = json!({
        "name": name.as_str(), "size": size, "root": root, "version": version, "copies": copies,
        "durability": durability.name(),
    });
    let copies = if copies == 1 { "1 copy".into() } else { format!("{copies} copies") };
    let text = format!("{name} stored: {size} bytes, version {version}, {copies}, {durability}, {root}");
    target.terminal.report(target.json, &told, &text);
    Ok(())
}

/// Returns the ring's file `name` if it has the content of `input`. If the ring cannot tell, the push reports why.
fn stored_alike(target: &RingTarget<'_>, input: &mut InputFile, name: &FileName) -> io::Result<Option<FileStat>> {
    let lines = target.talk().and_then(|mut talk| talk.ask(&RingRequest::Stat(name.clone()), |_| true));
    let stat = lines.ok().and_then(|lines| FileStat::read(lines.first()?).ok());
    let Some(stat) = stat.filter(|stat| !stat.deleted && Some(stat.size) == input.length()) else { return Ok(None) };
    let root = blake3::Hasher::new().update_reader(&mut *input)?.finalize();
    input.rewind()?;
    Ok((root.to_hex().as_str() == stat.root).then_some(stat))
}

/// An input whose size the user has stated. Its last bytes are returned only if nothing follows, so the ring never
/// completes a file that was cut off.
struct Exactly<R> {
    input: R,
    left: u64,
}

impl<R: Read> Exactly<R> {
    fn new(input: R, size: u64) -> io::Result<Self> {
        let mut exactly = Exactly { input, left: size };
        exactly.check_end().map(|()| exactly)
    }

    fn check_end(&mut self) -> io::Result<()> {
        match self.left == 0 && self.input.read(&mut [0])? > 0 {
            true => Err(io::Error::other("the input is longer than --size; leave that option out")),
            false => Ok(()),
        }
    }
}

impl<R: Read> Read for Exactly<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.by_ref().take(self.left).read(buffer)?;
        self.left -= length as u64;
        self.check_end().map(|()| length)
    }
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

fn named(path: &Path, args: &Args) -> Result<FileName, CliError> {
    let kept: PathBuf =
        path.components().filter(|part| !matches!(part, Component::RootDir | Component::CurDir)).collect();
    let own = if args.keep_paths { Some(kept.as_os_str()) } else { path.file_name() };
    let text = args.name.as_deref().or(own.and_then(|name| name.to_str()).filter(|_| path.as_os_str() != "-"));
    name(text.ok_or_else(|| CliError::usage(format!("{}: set its name in the ring with --name", path.display())))?)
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
    let bar = progress(size, name, target.json).with_finish(indicatif::ProgressFinish::AndClear);
    let (mut block, mut left, mut hash) = (vec![0; BLOCK_BYTES], size, blake3::Hasher::new());
    let mut sent = talk.say(format!("{request}\n").as_bytes());
    while left > 0 && sent.is_ok() {
        let most = left.min(BLOCK_BYTES as u64) as usize;
        let read = input.read(&mut block[..most]);
        let read = read.map_err(|error| RingClientError::Here(format!("{name}: {error} (nothing was done)")))?;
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
