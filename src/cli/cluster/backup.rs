//! `nodewright cluster backup`: writes the replicated state and all files into one file. See `archive` for its format.
//!
//! **Guarantee.** The backup shows one moment, or reports each file for which it does not.
//!
//! 1. The [`Source`] places a *hold*: until it is released or expires, the nodes delete no file content.
//! 2. One node takes a snapshot of the replicated state (an *image*), which is copied into the backup.
//! 3. The ring's catalog in that snapshot lists the files, with their hashes and labels. The [`FileCopier`] reads each
//!    from any node. A file counts as copied only if its bytes have the listed hash, so neither a rename nor a lost hold
//!    goes unnoticed.
//! 4. The finished file is read again and verified before it gets its name.

use super::archive::{self, FileHead, Head, Totals, Writer, progress_bar};
use super::folder::{OUTPUTS_LOST, OpenFolder};
use super::remote::Remote;
use crate::base::words::{counted, size};
use crate::cli::cluster_args::ClusterArgs;
use crate::cli::output_file::{Destination, OutputFile, publish, write_error};
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, scratch_file};
use crate::node::cluster::messages::{ClusterRequest, FileAnswer, FileRequest, OpenImage};
use crate::protocol::replicated_log::{self as log, ImageReader, QueryOutcome, StateMachine};
use crate::runtime::stop_signals::on_stop_signal;
use crate::runtime::transport::Security;
use crate::service::ring::catalog::{self, Answer, Catalog, Description, Labels, Query};
use crate::service::ring::name::FileName;
use bytes::Bytes;
use indicatif::ProgressBar;
use serde_json::json;
use std::fs::{self, File};
use std::io::{self, Seek};
use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Advice for a backup whose files were changed before it could read them.
const NOT_HELD: &str = "The files in this backup are not of one moment. The nodes keep changed files for a backup only \
    while it makes progress: repeat the backup without suspending it, or while no client changes files.";

/// Write everything that a cluster stores into one file, while the cluster runs
#[derive(clap::Args)]
#[command(after_help = "\
The backup holds the documents, the map, your own state machines, the circles and the files of the ring as of one moment.
It is read again and checked before it gets its name. It is not encrypted, and lacks the secret, tokens, certificates,
and the states that actors keep in a database.
--dir also takes the directory of one node that is not running.

Files that are deleted or replaced meanwhile keep their space until up to five minutes after the backup. If a file cannot
be read as it was, the backup is written all the same, the report names the file, and the exit status is 1.

Examples:
  nodewright cluster backup monday.nwc --at 10.0.0.1:7400 --secret-file cluster.secret
  nodewright cluster backup survivor.nwc --dir data")]
pub(super) struct Args {
    /// The file to write, which must not exist; or a pipe, or '-' for standard output
    file: PathBuf,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn run(args: &Args, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let path = args.file.display();
    let destination = match Destination::open(&args.file) {
        Ok(Destination::File(file)) if file.exists() => {
            return Err(CliError::usage(format!("{path} exists (nothing was done): choose a new file name")));
        }
        opened => opened.map_err(|error| CliError::usage(format!("{path}: {error} (nothing was done)")))?,
    };
    let folder =
        args.cluster.dir().filter(|dir| dir.join(log::NAME).is_dir()).map(OpenFolder::unchanged).transpose()?;
    let nodes = match &folder {
        Some(folder) => folder.as_cluster()?,
        None => args.cluster.locate()?,
    };
    let lacks_outputs = folder.as_ref().map_or(Ok(false), OpenFolder::has_own_machines).map_err(CliError::failed)?;
    let (mut remote, _) = Remote::connect(&nodes, true)?;
    let (asked_at, in_databases) = (Instant::now(), remote.actors_in_databases()?);
    let failed = |stop| match stop {
        BackupError::Disk(error) => CliError::failed(format!("{path}: {error} (no backup was written)")),
        BackupError::Cluster(error) => CliError::failed(format!("no backup was written: {}", error.message)),
    };
    let source = Source::new(remote, nodes, folder.is_none());
    let (totals, Gaps { missing, newer, has_lost_race }) = match destination {
        Destination::File(path) => {
            let partial = path.with_added_extension(format!("partial-{}", std::process::id()));
            let (file, partial) = scratch_file::create(&partial).map_err(|error| failed(error.into()))?;
            remove_on_signal(partial.clone());
            let written = write(source, &file, json).and_then(|it| Ok(publish(&file, &partial, &path).map(|()| it)?));
            written.inspect_err(|_| _ = fs::remove_file(&partial)).map_err(failed)?
        }
        // A stream can be neither truncated after a failed file nor read again for the check. So write a temporary file
        // first.
        Destination::Stream(stream) => {
            let mut file = scratch_file::temporary().map_err(|error| failed(error.into()))?;
            let (written, mut out) = (write(source, &file, json).map_err(failed)?, OutputFile::stream(stream));
            let copied = file.rewind().and_then(|()| io::copy(&mut file, &mut out)).and_then(|_| out.finish());
            copied.map(|()| written).map_err(|error| write_error(&args.file, &error))?
        }
    };

    let (state, files) = (size(totals.state_bytes), counted(totals.files, "file"));
    let mut text =
        format!("{path} is written and checked: {state} of state, and {files} with {}.", size(totals.file_bytes));
    if folder.and_then(|folder| folder.founded()).is_some_and(|founded| !founded.others.is_empty()) {
        text += "\nThis is one member's copy, which may lack the newest writes.";
    }
    text.extend(lacks_outputs.then(|| format!("\n{OUTPUTS_LOST}")));
    let mut unpaused = Vec::new();
    for (name, pause) in &in_databases {
        text += &format!("\nNot in the backup: the database of the actors {name:?}. ");
        if let Some(left) = pause.checked_sub(asked_at.elapsed()) {
            text += &format!("A dump fits it if it begins in this pause, which lasts {} s more.", left.as_secs());
        } else {
            text += "No pause lasts, so a new dump may not fit it: see `nodewright actors pause --help`.";
            unpaused.push(name);
        }
    }
    text.extend(missing.iter().map(|(name, why)| format!("\nNot in the backup: {name:?}: {why}")));
    text.extend(newer.iter().map(|name| format!("\nIn the backup with a later content, and without labels: {name:?}")));
    text.extend(has_lost_race.then(|| format!("\n{NOT_HELD}")));
    let names: Vec<&String> = missing.iter().map(|(name, _)| name).collect();
    let result = json!({
        "file": args.file.to_string_lossy(), "state_bytes": totals.state_bytes, "files": totals.files,
        "file_bytes": totals.file_bytes, "missing": names, "newer": newer, "lacks_outputs": lacks_outputs,
        "actors_in_databases": Vec::from_iter(in_databases.iter().map(|it| &it.0)), "unpaused_actors": unpaused,
    });
    terminal.report(json, &result, &text);
    if missing.is_empty() && newer.is_empty() { Ok(()) } else { Err(CliError::already_reported()) }
}

/// Lets SIGINT and SIGTERM remove the unfinished file, which can be as large as all data.
fn remove_on_signal(partial: PathBuf) {
    // An error is ignored: without the handler, the only harm is that the unfinished file stays behind.
    let _ = on_stop_signal(move || {
        let _ = fs::remove_file(&partial); // it may have its final name already
        std::process::exit(130);
    });
}

/// Writes the backup into `file`, and checks it.
fn write(mut source: Source, file: &File, json: bool) -> Result<(Totals, Gaps), BackupError> {
    let made_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let OpenImage { number, head, bytes } = source.open_image()?;
    let (mut writer, bar) =
        (Writer::begin(file.try_clone()?, &Head { made_ms, image: head })?, progress_bar("backing up", bytes, json));
    let (mut catalog, mut state_bytes) = (ImageReader::new(catalog::CHANNEL, || Box::new(Catalog::default())), 0);
    while let part = source.read_image(number)?
        && !part.is_empty()
    {
        writer.state(&part)?;
        catalog.push(&part);
        state_bytes += part.len() as u64;
        bar.inc(part.len() as u64);
    }
    let catalog = catalog.finish().map_err(CliError::failed)?;
    let (totals, gaps) = FileCopier::new(&mut source, &mut writer, &bar).copy_all(&*catalog)?;
    let totals = Totals { state_bytes, ..totals };
    writer.finish(&totals)?;
    drop((source, catalog, bar));

    let bar = progress_bar("checking", file.metadata()?.len(), json);
    archive::verify(file, |position| bar.set_position(position))?;
    Ok((totals, gaps))
}

/// How often a file is read before it counts as missing.
const TRIES_MAX: usize = 4;
const DELETED: &str = "it was deleted or renamed before the backup could read it";
const NO_RING: &str = "this node has no ring: back up through one that has";

/// Why no backup was written.
enum BackupError {
    Disk(io::Error),
    Cluster(CliError),
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        BackupError::Disk(error)
    }
}

impl From<CliError> for BackupError {
    fn from(error: CliError) -> Self {
        BackupError::Cluster(error)
    }
}

/// The files of the snapshot that the backup lacks, or has in another version.
#[derive(Default)]
struct Gaps {
    /// Each name with the reason.
    missing: Vec<(String, String)>,
    /// The backup has a later content of these, without labels.
    newer: Vec<String>,
    /// Whether a file was deleted or replaced before it was copied, which means that the hold has failed.
    has_lost_race: bool,
}

/// Why a content was not copied.
enum ReadFailure {
    /// The file was replaced or deleted.
    Gone,
    Failed(String),
}

/// Copies the files that a catalog lists into the backup.
struct FileCopier<'a> {
    source: &'a mut Source,
    writer: &'a mut Writer,
    bar: &'a ProgressBar,
    totals: Totals,
    gaps: Gaps,
}

/// Calls `visit` for each file, in the order of the names.
fn each_file(
    catalog: &dyn StateMachine,
    mut visit: impl FnMut(&FileName, &catalog::File) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let mut after = Some(Vec::new());
    while let Some(last) = after {
        let page = match catalog.query(0, &catalog::encoded(&Query::Files(last))) {
            QueryOutcome::Now(reply) if let Answer::Files(page) = catalog::answer(&reply) => page,
            _ => {
                return Err(
                    CliError::failed("the list of files cannot be read: use the same version as the node").into()
                );
            }
        };
        page.rows.iter().try_for_each(|(name, file)| visit(name, file))?;
        after = page.rows.last().filter(|_| page.has_more).map(|(name, _)| name.as_str().into());
    }
    Ok(())
}

impl<'a> FileCopier<'a> {
    fn new(source: &'a mut Source, writer: &'a mut Writer, bar: &'a ProgressBar) -> Self {
        FileCopier { source, writer, bar, totals: Totals::default(), gaps: Gaps::default() }
    }

    /// Copies all files of `catalog`. The totals lack the state.
    fn copy_all(mut self, catalog: &dyn StateMachine) -> Result<(Totals, Gaps), BackupError> {
        // Versions are log indexes, but in a ring that has lost its log they can exceed the snapshot's index. So take
        // the highest from the catalog.
        let mut newest = 0;
        each_file(catalog, |_, file| {
            newest = newest.max(file.content.version);
            self.bar.inc_length(file.content.size);
            Ok(())
        })?;
        self.source.hold_through(newest);
        each_file(catalog, |name, file| self.copy(name.as_str(), file))?;
        let (files_missing, files_newer) = (self.gaps.missing.len() as u64, self.gaps.newer.len() as u64);
        Ok((Totals { files_missing, files_newer, ..self.totals }, self.gaps))
    }

    fn copy(&mut self, name: &str, file: &catalog::File) -> Result<(), BackupError> {
        let Description { size, root, labels, .. } = file.content.description();
        let head = FileHead { name: name.into(), size, root, copies: file.copies().into(), labels };
        let by_extent = |offset: u64| {
            let (start, extent) = file.extent_at(offset)?;
            let push = (extent.push.incarnation, extent.push.number);
            Some(FileRequest::ReadExtent { name: name.into(), push, offset: offset - start })
        };
        let (mut outcome, mut has_extents) = (Err(ReadFailure::Gone), true);
        for _ in 0..TRIES_MAX {
            outcome = if has_extents { self.write(&head, by_extent)? } else { self.write_present(&head)? };
            match outcome {
                Ok(()) => return Ok(()),
                Err(ReadFailure::Gone) => has_extents = false,
                Err(ReadFailure::Failed(_)) => {}
            }
        }
        self.gaps.has_lost_race |= matches!(outcome, Err(ReadFailure::Gone));
        let why = if let Err(ReadFailure::Failed(why)) = outcome { why } else { DELETED.into() };
        self.gaps.missing.push((head.name, why));
        Ok(())
    }

    /// Copies the present content of the file, by its name. That is the `wanted` content, unless the file was replaced.
    fn write_present(&mut self, wanted: &FileHead) -> Result<Result<(), ReadFailure>, BackupError> {
        let name = &wanted.name;
        let by_name = |offset: u64| Some(FileRequest::Read { name: name.clone(), offset });
        let head = match self.source.ask(FileRequest::Describe { name: name.clone() })? {
            FileAnswer::File { root, .. } if root == wanted.root => return self.write(wanted, by_name),
            FileAnswer::File { size, root, copies } => {
                FileHead { name: name.clone(), size, root, copies, labels: Labels::default() }
            }
            other => return Ok(Err(read_failure(other))),
        };
        let outcome = self.write(&head, by_name)?;
        if outcome.is_ok() {
            self.gaps.has_lost_race = true;
            self.gaps.newer.push(head.name);
        }
        Ok(outcome)
    }

    /// Appends a file to the backup, and removes it again unless its bytes have the hash in `head`. `request` builds
    /// the read for each offset.
    fn write(
        &mut self,
        head: &FileHead,
        request: impl Fn(u64) -> Option<FileRequest>,
    ) -> Result<Result<(), ReadFailure>, BackupError> {
        let (position, mut hash, mut problem) = (self.writer.file(head)?, blake3::Hasher::new(), ReadFailure::Gone);
        while let Some(request) = request(hash.count()).filter(|_| hash.count() < head.size) {
            match self.source.ask(request)? {
                FileAnswer::Range(bytes) if !bytes.is_empty() => {
                    hash.update(&bytes);
                    self.writer.data(&bytes)?;
                    self.bar.inc(bytes.len() as u64);
                }
                other => {
                    problem = read_failure(other);
                    break;
                }
            }
        }
        if hash.finalize().to_hex().as_str() != head.root {
            self.bar.dec(hash.count());
            self.writer.drop_from(position)?;
            return Ok(Err(problem));
        }
        self.totals.files += 1;
        self.totals.file_bytes += head.size;
        Ok(Ok(()))
    }
}

fn read_failure(answer: FileAnswer) -> ReadFailure {
    match answer {
        FileAnswer::Unreadable(why) => ReadFailure::Failed(why),
        FileAnswer::NoRing => ReadFailure::Failed(NO_RING.into()),
        _ => ReadFailure::Gone,
    }
}

/// The interval at which the hold is renewed. A hold expires after five minutes.
const RENEW_AFTER: Duration = Duration::from_secs(30);
/// How long the backup looks for a node that answers, and the pause between two attempts.
const SEARCH_MAX: Duration = Duration::from_secs(60);
const SEARCH_PAUSE: Duration = Duration::from_millis(500);

/// The cluster as a backup reads it. Renews the hold, and changes to another node if one fails. Dropping the value
/// releases the hold.
struct Source {
    remote: Remote,
    nodes: (Vec<String>, Security),
    hold: Option<Hold>,
}

/// Keeps the nodes from deleting the contents up to a version.
struct Hold {
    backup: u64,
    through: u64,
    renewed_at: Option<Instant>,
}

impl Source {
    /// `is_live` says that the cluster is running, so clients may change files. Only then is a hold needed.
    fn new(remote: Remote, nodes: (Vec<String>, Security), is_live: bool) -> Self {
        // The id needs to be only nearly unique. Two backups with the same id would release each other's hold early,
        // and then report the files that they lack.
        let backup = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64 ^ u64::from(std::process::id()) << 40;
        let hold = is_live.then_some(Hold { backup, through: u64::MAX, renewed_at: None });
        Source { remote, nodes, hold }
    }

    /// Makes the node take a snapshot. The hold comes first, so that no content that the snapshot lists is deleted in
    /// between.
    fn open_image(&mut self) -> Result<OpenImage, CliError> {
        // A ring in the first storage format refuses to list its files, because they are not in the catalog yet. That
        // error ends the backup. A node without a ring needs no hold.
        if let FileAnswer::NoRing = self.remote.files(FileRequest::List { after: Vec::new() })? {
            self.hold = None;
        }
        self.renew();
        self.remote.ask(&ClusterRequest::OpenImage)
    }

    /// Returns the next bytes of a snapshot, or none at its end. Only the node that has taken it can answer.
    fn read_image(&mut self, number: u64) -> Result<Bytes, CliError> {
        self.renew();
        self.remote.ask(&ClusterRequest::ReadImage(number))
    }

    /// Lets the nodes delete the contents above this version again.
    fn hold_through(&mut self, version: u64) {
        if let Some(hold) = &mut self.hold {
            (hold.through, hold.renewed_at) = (version, None);
        }
        self.renew();
    }

    /// Places or renews the hold, if that is due. A refusal does not stop the backup, because a changed content is
    /// detected by its hash.
    fn renew(&mut self) {
        if let Some(hold) = self.hold.as_mut().filter(|it| it.renewed_at.is_none_or(|at| at.elapsed() >= RENEW_AFTER)) {
            hold.renewed_at = Some(Instant::now());
            let _ = self.remote.files(FileRequest::Hold { backup: hold.backup, through: Some(hold.through) });
        }
    }

    /// Asks about a file, at another node if this one fails.
    fn ask(&mut self, request: FileRequest) -> Result<FileAnswer, CliError> {
        let (request, mut until) = (ClusterRequest::Files(request), None);
        loop {
            self.renew();
            let answer = match self.remote.ask(&request) {
                // A node that was removed or is partitioned calls every file unreadable. Believe it only if it reaches
                // a majority.
                Ok(answer @ FileAnswer::Unreadable(_)) => self.remote.confirmed_members().map(|_| answer),
                answer => answer,
            };
            if answer.is_ok() || Instant::now() >= *until.get_or_insert_with(|| Instant::now() + SEARCH_MAX) {
                return answer;
            }
            self.reconnect();
        }
    }

    fn reconnect(&mut self) {
        std::thread::sleep(SEARCH_PAUSE);
        // The failed node may still accept the connection, so try the others first.
        self.nodes.0.rotate_left(1);
        if let Ok((remote, _)) = Remote::connect(&self.nodes, true) {
            self.remote = remote;
            self.hold.iter_mut().for_each(|hold| hold.renewed_at = None);
        }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Some(Hold { backup, .. }) = self.hold {
            // If this release fails, the hold expires by itself.
            let _ = self.remote.files(FileRequest::Hold { backup, through: None });
        }
    }
}
