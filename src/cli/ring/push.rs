//! `nodewright ring push`: uploads files, and with `-r` those files of a folder that the ring does not have yet.
//!
//! With `-r`, each upload is conditional on the version that it replaces. After an attempt with an unknown outcome, the
//! command ends that attempt's session, so that it cannot take effect later, and then reads whether it has taken
//! effect.

use super::file_labels;
use super::parallel::{self, Done, FileProgress, FolderArgs, Job};
use super::target::{RingArgs, RingTarget, name};
use super::transfer::{
    CopyCounts, copies_text, has_root, is_readable, local, one_line, progress, skipped_json, stored_json,
};
use crate::base::error::Effect;
use crate::base::words::counted;
use crate::cli::CliError;
use crate::cli::input_file::InputFile;
use crate::cli::serving::stop_requests;
use crate::cli::several::Outcomes;
use crate::cli::terminal::Terminal;
use crate::cli::values::size;
use crate::service::ring::catalog::{Barrier, Labels};
use crate::service::ring::client::{Client, PushOptions, prefix_of};
use crate::service::ring::client_rules::AGAIN_AFTER;
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{FileStat, PushReceipt};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use serde_json::json;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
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
    // `--name` replaces the name of a single folder. If it were a prefix for several, the stored names would depend on
    // how many folders a shell pattern matches.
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
        return push_folders(&args.at.find(terminal)?, &tops, &args.folder, args.at.timeout);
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
            return Err(CliError::interrupted(format!("interrupted: {}; {CONTINUE}", outcomes.summary("stored"))));
        }
        outcomes.add(&path.to_string_lossy(), stored).unwrap_or_else(|error| terminal.complain(&error.message));
        if !outcomes.should_continue() {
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
    // Wait until the ring answers. A pipe can be sent only once, so its push cannot be retried, and `--skip-stored`
    // needs to know what the ring has, which a starting ring cannot tell.
    if args.skip_stored || input.length().is_none() {
        let asked = repeat(args.at.timeout, stops, || stat_once(target, name));
        if let Some(error) = asked.err().filter(ClientError::is_temporary) {
            return Err(target.failed(&error, None));
        }
    }
    if args.skip_stored {
        input = input.with_length().map_err(unreadable)?;
        // A push that an earlier client has abandoned could still overwrite the file. Storing the file would prevent
        // that, but skipping it does not. So the barrier cancels such pushes.
        target.or_fail(target.client.barrier(Barrier { place: name.as_str().into(), stops_new: false }))?;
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
    let (receipt, earlier) = target.or_fail(pushed)?;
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
    // Send a pipe as a stream of unknown length even with `--size`, because the ring tolerates long pauses only in such
    // a stream.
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

/// A local file, or a folder that cannot be read.
struct LocalFile {
    path: PathBuf,
    /// Its name in the ring, or why it cannot be stored.
    name: Result<FileName, Box<str>>,
    bytes: u64,
    /// The ring's file of that name, if it has the same size.
    stored: Option<Box<FileStat>>,
    /// The version of the ring's file of that name.
    version: Option<u64>,
}

impl Job for LocalFile {
    fn name(&self) -> Cow<'_, str> {
        self.name.as_ref().map_or_else(|_| one_line(&self.path).into(), |name| name.as_str().into())
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Stores each path under its name. The files of a folder get that name and `/` in front, unless it is empty.
fn push_folders(
    target: &RingTarget<'_>,
    tops: &[(&Path, PathBuf)],
    args: &FolderArgs,
    timeout: Duration,
) -> Result<(), CliError> {
    let mut files = Vec::new();
    for (path, name) in tops {
        let about = fs::metadata(path)
            .map_err(|error| CliError::usage(format!("{}: {error} (nothing was done)", path.display())))?;
        walk((path.to_path_buf(), name.clone(), Ok(about)), &mut files, target);
    }
    files.sort_by(|a, b| a.name.cmp(&b.name));
    files.dedup_by(|a, b| a.path == b.path && a.name == b.name);
    if let Some([first, second]) = files.array_windows().find(|[a, b]| a.name.is_ok() && a.name == b.name) {
        let (name, first, second) = (first.name(), first.path.display(), second.path.display());
        return Err(CliError::usage(format!(
            "{first} and {second} would both be '{name}' (nothing was done): add --keep-paths, or push each with --name"
        )));
    }
    for (path, name) in tops {
        let name = name.to_string_lossy();
        let place = if path.is_dir() { prefix_of(&name) } else { name.into() };
        // A push that an earlier client has abandoned could still overwrite the file. Storing the file would prevent
        // that, but skipping it does not. So the barrier cancels such pushes.
        target.or_fail(target.client.barrier(Barrier { place: place.clone(), stops_new: false }))?;
        compare(&place, &mut files, target)?;
    }
    target.terminal.progress_done();
    let stops = stop_requests(false)?;
    let (unlabelled, replaced) = (OnceLock::new(), AtomicU64::new(0));
    let work = |file: &LocalFile, share: &FileProgress<'_>| {
        let mut unanswered = None;
        let done = store_local_file(&target.client, file, (&stops, timeout), share, (&mut unanswered, &unlabelled));
        if file.version.is_some() && matches!(done, Ok(Done::Changed(_))) {
            replaced.fetch_add(1, Ordering::Relaxed);
        }
        done.map_err(|last| unanswered.unwrap_or(last))
    };
    let outcome = parallel::run((target, args), (&files, "stored"), || !stops.is_empty(), work);
    if let replaced @ 1.. = replaced.into_inner() {
        let advice = "`nodewright ring undo NAME` brings an earlier content back";
        target.terminal.note(&format!("{} replaced: {advice}", counted(replaced, "file")));
    }
    if let Some(why) = unlabelled.get() {
        target.terminal.note(&format!("the ring has not taken the time and the mode of each file: {why}"));
    }
    outcome
}

/// Adds all regular files below a path. Links are not followed: they could lead out of the folder, or in a circle.
fn walk(top: (PathBuf, PathBuf, io::Result<Metadata>), files: &mut Vec<LocalFile>, target: &RingTarget<'_>) {
    let mut open = vec![top];
    while let Some((path, name, about)) = open.pop() {
        let mut enter = || -> io::Result<()> {
            for entry in fs::read_dir(&path)? {
                open.push(entry.map(|it| (it.path(), name.join(it.file_name()), it.metadata()))?);
            }
            Ok(())
        };
        let (name, bytes) = match about {
            Ok(about) if about.is_dir() => match enter() {
                Ok(()) => continue,
                Err(error) => (Err(error.to_string()), 0),
            },
            Ok(about) if about.is_file() => (
                FileName::from_bytes(name.as_os_str().as_bytes()).map_err(|why| format!("{why}; rename it")),
                about.len(),
            ),
            Ok(about) => {
                let what = if about.is_symlink() { "a symbolic link" } else { "no regular file" };
                target.terminal.progress_done();
                match target.json {
                    true => target.terminal.json(&json!({ "file": path.to_string_lossy(), "left_out": what })),
                    false => target.terminal.note(&format!("{} is left out: it is {what}", one_line(&path))),
                }
                continue;
            }
            Err(error) => (Err(error.to_string()), 0),
        };
        files.push(LocalFile { path, name: name.map_err(Into::into), bytes, stored: None, version: None });
        if files.len().is_multiple_of(10_000) && !target.json {
            target.terminal.progress(&format!("{} files found", files.len()));
        }
    }
}

/// Notes which of the sorted `files` the ring has. Warns of names that become both file and folder.
fn compare(prefix: &str, files: &mut [LocalFile], target: &RingTarget<'_>) -> Result<(), CliError> {
    let named = files.partition_point(|file| file.name.is_ok());
    for row in target.client.list(prefix) {
        let (name, stat) = target.or_fail(row)?.into_stat();
        let find = |name: &str| files[..named].binary_search_by(|file| (*file.name()).cmp(name));
        let below = format!("{name}/");
        let is_folder_here =
            files[..named].get(find(&below).unwrap_or_else(|at| at)).is_some_and(|it| it.name().starts_with(&below));
        if is_folder_here || name.match_indices('/').any(|(end, _)| find(&name[..end]).is_ok()) {
            let effect =
                "`pull -r` cannot restore a file and a folder of one name: delete it with `nodewright ring rm`";
            target.terminal.note(&format!("the ring keeps '{name}', which this folder no longer has. {effect}"));
        }
        if let Ok(at) = find(&name) {
            files[at].version = Some(stat.version);
            files[at].stored = (files[at].bytes == stat.size).then(|| stat.into());
        }
    }
    Ok(())
}

/// Stores one file, with retries. `unanswered` gets the error of the last attempt with an unknown outcome; the caller
/// reports that one, because a later refusal does not prove that nothing was stored. `unlabelled` gets the first reason
/// why a file's time and mode were not stored.
fn store_local_file(
    client: &Client,
    file: &LocalFile,
    (stops, timeout): (&flume::Receiver<()>, Duration),
    share: &FileProgress<'_>,
    (unanswered, unlabelled): (&mut Option<ClientError>, &OnceLock<String>),
) -> Result<Done, ClientError> {
    let name = file.name.as_ref().map_err(|why| local(&file.path, why))?;
    let open =
        || InputFile::open(&file.path).map(|input| input.until(stops)).map_err(|it| ClientError::Local(it.message));
    let is_equal = |stat: &FileStat| has_root(open()?, &stat.root).map_err(|error| local(&file.path, error));
    // Whether the stored file is what an earlier attempt has sent. The local file may have grown since, so only its
    // start is compared.
    let is_own = |stat: &FileStat| -> Result<bool, ClientError> {
        Ok(stat.size >= file.bytes && has_root(open()?.take(stat.size), &stat.root).is_ok_and(|it| it))
    };
    // The time is read before the bytes, so a file that changes meanwhile never gets a time that is too new.
    let labels = file_labels::labels_of(&fs::metadata(&file.path).map_err(|error| local(&file.path, error))?);
    let skip = |stat: &FileStat, labels: &Labels| {
        match file_labels::update(client, name, stat, labels) {
            Err(error) if error.is_temporary() => return Err(error),
            Err(error) => _ = unlabelled.set(error.to_string()),
            Ok(()) => {}
        }
        Ok(Done::Equal(skipped_json(name, stat)))
    };
    if let Some(stat) = &file.stored
        && is_equal(stat)?
        && is_readable(client, name, stat)?
    {
        return skip(stat, &labels);
    }
    let (mut first_failure, mut version) = (None, file.version);
    loop {
        let once = PushOptions::default().once();
        let options = version.map_or(once.if_absent(), |version| once.if_version(version));
        let sent = open()?.read_one_version(|input| {
            let options = input.length().into_iter().fold(options, PushOptions::size);
            client.push_labelled(name.as_str(), Counted { input, bytes: 0, share }, options, &labels)
        });
        let error = match sent.map_err(|error| local(&file.path, error))? {
            Ok(receipt) => return Ok(Done::Changed(stored_json(name, &receipt))),
            Err(error) => error,
        };
        if error.effect() == Effect::Unknown {
            *unanswered = Some(error.clone());
            client.settle_writes()?;
        }
        let is_conflict = error.code() == Some(ErrorCode::Conflict);
        if !(is_conflict || error.is_temporary()) || first_failure.get_or_insert_with(Instant::now).elapsed() >= timeout
        {
            return Err(error);
        }
        std::thread::sleep(AGAIN_AFTER);
        // Check before the retry. Storing the same bytes twice would replace the earlier content that `ring undo` can
        // restore.
        if is_conflict || error.effect() == Effect::Unknown {
            match client.stat(name.as_str()) {
                Ok(stat) if is_equal(&stat)? && is_readable(client, name, &stat)? => return skip(&stat, &labels),
                // The unanswered attempt may have succeeded, and another writer may have replaced it since. A retry
                // would undo that write.
                Ok(stat) if unanswered.is_some() && version != Some(stat.version) && !is_own(&stat)? => {
                    return Err(error);
                }
                Ok(stat) => version = Some(stat.version),
                Err(gone) if gone.code() == Some(ErrorCode::NotFound) => {
                    if unanswered.is_some() && (version.is_some() || may_be_deleted(client, name)) {
                        return Err(error);
                    }
                    version = None;
                }
                Err(silent) if silent.is_temporary() => return Err(error),
                _ => {}
            }
        }
    }
}

/// Returns false if the ring says that it keeps no deleted file of this name.
fn may_be_deleted(client: &Client, name: &FileName) -> bool {
    // A name precedes all longer names that begin with it.
    let first = client.list_deleted(name.as_str()).next();
    first.is_some_and(|row| row.ok().is_none_or(|row| row.into_stat().0 == name.as_str()))
}

/// Shows on the progress bar how much of an input was read.
struct Counted<'s, R> {
    input: R,
    bytes: u64,
    share: &'s FileProgress<'s>,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, block: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(block)?;
        self.bytes += read as u64;
        self.share.reach(self.bytes);
        Ok(read)
    }
}
