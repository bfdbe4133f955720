//! `nodewright ring push -r`: stores the files of folders that the ring does not have yet.
//!
//! Each push names the version that it replaces. After an attempt without an answer, the command ends that attempt's session,
//! and then reads whether it was done.

use super::file_labels;
use super::parallel::{self, Done, FolderArgs, Job, Share};
use super::target::RingTarget;
use super::transfer::{has_root, is_readable, local, one_line, skipped_json, stored_json};
use crate::base::error::Effect;
use crate::base::words::counted;
use crate::cli::CliError;
use crate::cli::input_file::InputFile;
use crate::cli::serving::stop_requests;
use crate::service::ring::catalog::{Barrier, Labels};
use crate::service::ring::client::{Client, PushOptions, prefix_of};
use crate::service::ring::client_rules::AGAIN_AFTER;
use crate::service::ring::name::FileName;
use crate::service::ring::text::ClientError;
use crate::service::ring::text::client_replies::FileStat;
use crate::service::ring::text::reply::ErrorCode;
use serde_json::json;
use std::borrow::Cow;
use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A local file, or a folder that cannot be read.
struct Found {
    path: PathBuf,
    /// Its name in the ring, or why it cannot be stored.
    name: Result<FileName, Box<str>>,
    bytes: u64,
    /// The ring's file of that name, if it has the same size.
    stored: Option<Box<FileStat>>,
    /// The version of the ring's file of that name.
    version: Option<u64>,
}

impl Job for Found {
    fn name(&self) -> Cow<'_, str> {
        self.name.as_ref().map_or_else(|_| one_line(&self.path).into(), |name| name.as_str().into())
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Stores each path under its name. The files of a folder get that name and `/` in front, unless it is empty.
pub(super) fn run(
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
        // A skipped file gets no new version, which would stop an abandoned push of other bytes.
        target.well(target.client.barrier(Barrier { place: place.clone(), stops_new: false }))?;
        compare(&place, &mut files, target)?;
    }
    target.terminal.progress_done();
    let stops = stop_requests(false)?;
    let (unlabelled, replaced) = (OnceLock::new(), AtomicU64::new(0));
    let work = |file: &Found, share: &Share<'_>| {
        let mut unanswered = None;
        let done = store(&target.client, file, (&stops, timeout), share, (&mut unanswered, &unlabelled));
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
fn walk(top: (PathBuf, PathBuf, io::Result<Metadata>), files: &mut Vec<Found>, target: &RingTarget<'_>) {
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
        files.push(Found { path, name: name.map_err(Into::into), bytes, stored: None, version: None });
        if files.len().is_multiple_of(10_000) && !target.json {
            target.terminal.progress(&format!("{} files found", files.len()));
        }
    }
}

/// Notes which of the sorted `files` the ring has. Warns of names that become both file and folder.
fn compare(prefix: &str, files: &mut [Found], target: &RingTarget<'_>) -> Result<(), CliError> {
    let named = files.partition_point(|file| file.name.is_ok());
    for row in target.client.list(prefix) {
        let (name, stat) = target.well(row)?.into_stat();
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

/// Stores one file. `unanswered` gets the error of the last attempt with an unknown outcome, which no later failure
/// disproves. `unlabelled` gets the first reason why only the bytes of a file were stored.
fn store(
    client: &Client,
    file: &Found,
    (stops, timeout): (&flume::Receiver<()>, Duration),
    share: &Share<'_>,
    (unanswered, unlabelled): (&mut Option<ClientError>, &OnceLock<String>),
) -> Result<Done, ClientError> {
    let name = file.name.as_ref().map_err(|why| local(&file.path, why))?;
    let open =
        || InputFile::open(&file.path).map(|input| input.until(stops)).map_err(|it| ClientError::Local(it.message));
    let is_equal = |stat: &FileStat| has_root(open()?, &stat.root).map_err(|error| local(&file.path, error));
    // The file may have grown since the attempt.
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
        // A second version of the same bytes would displace the content that an undo can bring back.
        if is_conflict || error.effect() == Effect::Unknown {
            match client.stat(name.as_str()) {
                Ok(stat) if is_equal(&stat)? && is_readable(client, name, &stat)? => return skip(&stat, &labels),
                // Another writer may have seen an unanswered attempt, so a repetition would undo that writer's work.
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
    share: &'s Share<'s>,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, block: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(block)?;
        self.bytes += read as u64;
        self.share.reach(self.bytes);
        Ok(read)
    }
}
