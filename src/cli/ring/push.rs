//! `nodewright ring push`: uploads files.

use super::parallel::FolderArgs;
use super::push_folders;
use super::target::{RingArgs, RingTarget, name};
use super::transfer::{CopyCounts, copies_text, has_root, is_readable, progress, skipped_json, stored_json};
use crate::base::error::Effect;
use crate::cli::CliError;
use crate::cli::input_file::InputFile;
use crate::cli::serving::stop_requests;
use crate::cli::several::Outcomes;
use crate::cli::terminal::Terminal;
use crate::cli::values::size;
use crate::service::ring::catalog::Barrier;
use crate::service::ring::client::{PushOptions, prefix_of};
use crate::service::ring::client_rules::AGAIN_AFTER;
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{FileStat, PushReceipt};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

/// The advice after a push that has stored only some of its files.
const CONTINUE: &str = "to continue, repeat the command with --skip-stored";

/// Store files or folders
#[derive(clap::Args)]
#[command(after_help = "\
Success means that the reported copies are written with the reported durability, and that a majority of the nodes has recorded
the file. The hash of the stored file is compared with the hash of the input (BLAKE3, as b3sum prints it).

After a bad file, the other files are still stored. Two files for one name are refused before anything is stored.

Examples:
  nodewright ring push photo.jpg notes.txt
  nodewright ring push photo.jpg --name photos/2026/cat.jpg --if-version none
      Only if no file has this name
  nodewright ring push cat.jpg dog.jpg --name photos/
  nodewright ring push 2025/*.txt 2026/*.txt --keep-paths --skip-stored
  nodewright ring push -r ~/photos
      ~/photos/2026/cat.jpg becomes photos/2026/cat.jpg. Times and modes are kept, equal files are skipped, and links are left out
  tar c docs | nodewright ring push - --name docs.tar")]
pub(super) struct Args {
    /// The files; '-' is standard input
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Name in the ring, for a single file or folder; default: the last segment of its path, none for . and ..
    ///
    /// A name that ends with / is a folder, in which the files keep their own names. With -r, a folder's own name is
    /// always replaced: `-r 2025 --name old/` stores 2025/a.txt as old/a.txt
    #[arg(long)]
    name: Option<String>,
    /// Use each file's path as its name in the ring, not only the last segment
    #[arg(long, conflicts_with = "name")]
    keep_paths: bool,
    #[command(flatten)]
    folder: FolderArgs,
    /// Leave out files that the ring already has under this name, with the same content
    #[arg(long, conflicts_with = "size")]
    skip_stored: bool,
    /// Exact size of the input from a pipe; an input that differs is not stored. An empty pipe replaces a file's
    /// content only with --size 0
    #[arg(long, conflicts_with = "recursive", value_name = "BYTES", value_parser = size::<u64>)]
    size: Option<u64>,
    /// Replace the file only if it has this version; 'none': only if the file does not exist
    #[arg(long, conflicts_with = "recursive", value_name = "VERSION|none", value_parser = expected)]
    if_version: Option<PushOptions>,
    #[command(flatten)]
    at: RingArgs,
}

fn expected(text: &str) -> Result<PushOptions, String> {
    match (text, text.parse()) {
        ("none", _) => Ok(PushOptions::default().if_absent()),
        (_, Ok(version)) => Ok(PushOptions::default().if_version(version)),
        _ => Err(format!("'{text}' is not a number or 'none'")),
    }
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    // One folder loses its own name. If several kept theirs, the number of a pattern's matches would decide the names.
    if args.folder.recursive
        && args.name.is_some()
        && args.files.len() > 1
        && args.files.iter().any(|path| path.is_dir())
    {
        let why = "--name replaces the name of a folder, so it takes only one (nothing was done)";
        return Err(CliError::usage(format!("{why}: push each folder with its own --name")));
    }
    if args.name.is_some() && named_folder(args).is_none() && args.files.len() > 1 {
        let why = "--name needs a single file, but several were given (nothing was done)";
        return Err(CliError::usage(format!("{why}: end the name with / to store them in that folder")));
    }
    if args.folder.recursive {
        let tops = args.files.iter().map(|path| Ok((path.as_path(), top_name(path, args)?)));
        let tops = tops.collect::<Result<Vec<_>, CliError>>()?;
        return push_folders::run(&args.at.find(terminal)?, &tops, &args.folder, args.at.timeout);
    }
    let names: Vec<_> = args.files.iter().map(|path| named(path, args)).collect();
    check_distinct(&args.files, &names)?;
    let (target, stops) = (args.at.find(terminal)?, stop_requests(false)?);
    let (mut outcomes, mut copies) = (Outcomes::new(names.len(), "file"), CopyCounts::default());
    for (path, name) in args.files.iter().zip(names) {
        let stored = name.and_then(|name| store(&target, path, &name, args, &stops));
        let stored = stored.map(|real| copies.add(real));
        // After Ctrl-C, a file fails at its next block, and the ring discards it.
        if !stops.is_empty() && stored.as_ref().is_err_and(|error| error.status <= 2) {
            return Err(CliError::interrupted(format!("interrupted: {}; {CONTINUE}", outcomes.sum("stored"))));
        }
        outcomes.add(&path.to_string_lossy(), stored).unwrap_or_else(|error| terminal.complain(&error.message));
        if !outcomes.may_go_on() {
            break;
        }
    }
    copies.note_shortfall(&target);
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

fn open(path: &Path) -> Result<InputFile, CliError> {
    match path.is_dir() && path.as_os_str() != "-" {
        true => Err(CliError::usage(format!("{}: this is a folder: name a file, or add -r", path.display()))),
        false => InputFile::open(path),
    }
}

/// Stores one input, and prints the result. Returns the number of copies.
fn store(
    target: &RingTarget<'_>,
    path: &Path,
    name: &FileName,
    args: &Args,
    stops: &flume::Receiver<()>,
) -> Result<u64, CliError> {
    let mut input = open(path)?.until(stops);
    let unreadable = |error| target.failed(&not_read(name, &error), None);
    if args.size.is_some() && input.length().is_some() && args.files.iter().any(|path| path.as_os_str() != "-") {
        return Err(CliError::usage("--size is for standard input; a file has its own size (nothing was done)"));
    }
    // A pipe can be sent only once, and a ring that is starting cannot tell what it has. So both wait for the ring first.
    if args.skip_stored || input.length().is_none() {
        let asked = repeat(args.at.timeout, stops, || stat_once(target, name));
        if let Some(error) = asked.err().filter(ClientError::is_temporary) {
            return Err(target.failed(&error, None));
        }
    }
    if args.skip_stored {
        input = input.with_length().map_err(unreadable)?;
        // A skipped file gets no new version, which would stop an abandoned push of other bytes.
        target.well(target.client.barrier(Barrier { place: name.as_str().into(), stops_new: false }))?;
        if let Some(stat) = stored_alike(target, &mut input, name).map_err(unreadable)? {
            let text = format!("{name} is stored already: version {}, {}", stat.version, copies_text(stat.copies));
            target.terminal.report(target.json, &skipped_json(name, &stat), &text);
            return Ok(stat.copies);
        }
    }
    let options = args.if_version.unwrap_or_default();
    // A writer that fails at once leaves an empty pipe, which must not pass for new content.
    let may_be_empty = args.size.is_some() || path.as_os_str() != "-" && path.is_file();
    let attempt = |input: &mut InputFile, options| send(target, input, name, (args.size, options), may_be_empty);
    let pushed = match input.length() {
        Some(_) => repeat(args.at.timeout, stops, || {
            input.rewind().map_err(|error| not_read(name, &error))?;
            let sent = input.read_one_version(|input| attempt(input, options.once()));
            sent.map_err(|error| not_read(name, &error))?
        }),
        None => attempt(&mut input, options),
    };
    let (receipt, earlier) = target.well(pushed)?;
    let PushReceipt { size, root, version, copies, durability, .. } = &receipt;
    let copies = copies_text(*copies);
    let text = format!("{name} stored: {size} bytes, version {version}, {copies}, {durability}, {root}");
    target.terminal.report(target.json, &stored_json(name, &receipt), &text);
    if earlier.is_some_and(|earlier| earlier.root != receipt.root) {
        target.terminal.note(&format!("the earlier {name} is replaced: `nodewright ring undo` brings it back"));
    }
    Ok(receipt.copies)
}

fn not_read(name: &FileName, error: &io::Error) -> ClientError {
    ClientError::Local(format!("{name}: {error} (nothing was done)"))
}

/// Pushes the input, and also returns the file that had its name before, if that is known. `stated` is the value of `--size`.
fn send(
    target: &RingTarget<'_>,
    input: &mut InputFile,
    name: &FileName,
    (stated, options): (Option<u64>, PushOptions),
    may_be_empty: bool,
) -> Result<(PushReceipt, Option<FileStat>), ClientError> {
    // A pipe is a stream even with `--size`, because only a stream may be silent for long.
    let (mut length, size) = (input.length().filter(|_| stated.is_none()), stated.or(input.length()));
    let mut first_byte = Vec::new();
    if !may_be_empty && length.is_none() {
        input.by_ref().take(1).read_to_end(&mut first_byte).map_err(|error| not_read(name, &error))?;
        length = first_byte.is_empty().then_some(0);
    }
    let earlier = match stat_once(target, name) {
        Err(error) if error.code() == Some(ErrorCode::NotFound) => Ok(None),
        stat => stat.map(Some),
    };
    if !may_be_empty && length == Some(0) && earlier.clone()?.is_some_and(|earlier| earlier.size > 0) {
        let why = format!("{name}: the pipe is empty, so it does not replace the stored file (nothing was done)");
        return Err(ClientError::Local(format!("{why}: check its writer, or add --size 0 to empty the file")));
    }
    let input: Box<dyn Read + '_> = match stated {
        Some(size) => Box::new(Exactly::new(input, size).map_err(|error| not_read(name, &error))?),
        None => Box::new(first_byte.as_slice().chain(input)),
    };
    let options = length.into_iter().fold(options, PushOptions::size);
    let receipt =
        target.client.push_from(name.as_str(), progress(size, name, target.json).wrap_read(input), options)?;
    Ok((receipt, earlier.ok().flatten()))
}

fn stat_once(target: &RingTarget<'_>, name: &FileName) -> Result<FileStat, ClientError> {
    FileStat::read(&target.client.ask_once(&RingRequest::Stat(name.clone()))?.concat())
}

/// Repeats `attempt` after temporary errors without an effect. Unlike the client's own repetitions, these end at Ctrl-C.
fn repeat<T>(
    timeout: Duration,
    stops: &flume::Receiver<()>,
    mut attempt: impl FnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut first_failure = None;
    while stops.is_empty() {
        let result = attempt();
        let may_pass = result.as_ref().is_err_and(|error| error.is_temporary() && error.effect() == Effect::NotDone);
        if !may_pass || first_failure.get_or_insert_with(Instant::now).elapsed() >= timeout {
            return result;
        }
        std::thread::sleep(AGAIN_AFTER);
    }
    Err(ClientError::Local("interrupted (nothing was done)".into()))
}

/// Returns the ring's file `name` if it has the content of `input`. If the ring cannot tell, the push reports why.
fn stored_alike(target: &RingTarget<'_>, input: &mut InputFile, name: &FileName) -> io::Result<Option<FileStat>> {
    let stat = stat_once(target, name);
    let Some(stat) = stat.ok().filter(|stat| Some(stat.size) == input.length()) else { return Ok(None) };
    let is_alike = has_root(&mut *input, &stat.root)? && is_readable(&target.client, name, &stat) == Ok(true);
    input.rewind().map(|()| is_alike.then_some(stat))
}

/// An input whose size the user has stated. Any other size is an error, so the ring never completes a file that was cut off.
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
        if length == 0 && self.left > 0 && !buffer.is_empty() {
            return Err(io::Error::other(format!("the input ended {} bytes early", self.left)));
        }
        self.left -= length as u64;
        self.check_end().map(|()| length)
    }
}

/// Returns the part of a path that becomes its name. A path such as `.` has none.
fn own_name(path: &Path, args: &Args) -> PathBuf {
    match args.keep_paths {
        true => path.components().filter(|part| !matches!(part, Component::RootDir | Component::CurDir)).collect(),
        false => path.file_name().unwrap_or_default().into(),
    }
}

/// Returns the start of all names, if `--name` is a folder.
fn named_folder(args: &Args) -> Option<String> {
    args.name.as_deref().filter(|name| name.ends_with('/')).map(prefix_of)
}

fn named(path: &Path, args: &Args) -> Result<FileName, CliError> {
    let (own, folder) = (own_name(path, args), named_folder(args));
    let own = own.to_str().filter(|own| !own.is_empty() && path.as_os_str() != "-");
    let text = args.name.as_deref().filter(|_| folder.is_none()).or(own);
    let advice = match &folder {
        _ if path.is_dir() => "this is a folder: name a file, or add -r",
        Some(_) => "--name is a folder: add the file's name behind its last /",
        None => "set its name in the ring with --name",
    };
    let text = text.ok_or_else(|| CliError::usage(format!("{}: {advice}", path.display())))?;
    name(&(folder.unwrap_or_default() + text))
}

/// Returns the name of an argument of `-r`. It is empty for a folder whose files go to the top of the ring.
fn top_name(path: &Path, args: &Args) -> Result<PathBuf, CliError> {
    if path.as_os_str() == "-" {
        return Err(CliError::usage("standard input is no folder (nothing was done): leave out -r"));
    }
    let top = match &args.name {
        Some(folder) if path.is_dir() => prefix_of(folder).into(),
        Some(folder) if folder.ends_with('/') => Path::new(&prefix_of(folder)).join(own_name(path, args)),
        Some(file) => file.into(),
        None => own_name(path, args),
    };
    match top.to_string_lossy().as_ref() {
        "" => Ok(PathBuf::new()),
        text => name(text).map(|_| top.clone()),
    }
}
