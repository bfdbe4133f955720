//! `nodewright cluster backup`: writes the replicated state and all files into one file.

use super::archive::{self, FileHead, Head, Totals, Writer, progress_bar};
use super::folder::{OUTPUTS_LOST, OpenFolder};
use super::remote::Remote;
use crate::cli::CliError;
use crate::cli::cluster_args::ClusterArgs;
use crate::cli::output_file::{Destination, OutputFile, publish, unwritten};
use crate::cli::scratch_file;
use crate::cli::terminal::Terminal;
use crate::node::cluster::messages::{ClusterRequest, FileAnswer, FileRequest, OpenImage};
use crate::protocol::replicated_log as log;
use crate::runtime::stop_signals::on_stop_signal;
use crate::service::ring::catalog::Labels;
use crate::transport::Security;
use crate::words::{counted, size};
use bytes::Bytes;
use indicatif::ProgressBar;
use serde_json::json;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Seek};
use std::path::PathBuf;
use std::time::{Instant, UNIX_EPOCH};

/// How often a file is read before it counts as missing.
const TRIES_MAX: usize = 4;
/// The most rounds of reading. A file that is written all the time is in the backup once for each but the last.
const ROUNDS_MAX: usize = 4;

/// Write everything that a cluster stores into one file, while the cluster runs
#[derive(clap::Args)]
#[command(after_help = "\
The backup holds the documents, the map, your own state machines and the circles as of one moment, and then each file of
the ring as it was when it was read. It is read again and checked before it gets its name. It is not encrypted, and
lacks the secret, tokens, certificates, and the states that actors keep in a database.
--dir also takes the directory of one node that is not running.

Files that are added, changed or renamed meanwhile are read in up to three further rounds. If a file cannot be read, the
backup is written without it, and the exit status is 1.

Examples:
  nodewright cluster backup monday.nwc --at 10.0.0.1:7400 --secret-file cluster.secret
  nodewright cluster backup survivor.nwc --dir data")]
pub(super) struct Args {
    /// The file to write, which must not exist; or a pipe, or '-' for standard output
    file: PathBuf,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// A backup under construction.
struct Backup {
    remote: Remote,
    writer: Writer,
    totals: Totals,
    /// The files that could not be read, each with the reason.
    missing: Vec<(String, String)>,
    changes: Changes,
    /// The hash of the last copy of each name.
    roots: BTreeMap<String, String>,
    bar: ProgressBar,
    /// False if the node's version gives no labels.
    has_labels: bool,
}

/// The numbers of files that were not left alone during a backup.
#[derive(Default)]
struct Changes {
    /// They were listed, but gone when their turn came.
    vanished: u64,
    /// They had changed again in the last list.
    still_changing: u64,
}

enum FileOutcome {
    Copied,
    Gone,
    Failed(String),
}

/// What a finished backup holds, and what it lacks.
struct Written {
    totals: Totals,
    missing: Vec<(String, String)>,
    /// The number of distinct names.
    names: u64,
    changes: Changes,
    lacks_labels: bool,
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Stop::Disk(error)
    }
}

impl From<CliError> for Stop {
    fn from(error: CliError) -> Self {
        Stop::Cluster(error)
    }
}

/// Why no backup was written.
enum Stop {
    Disk(io::Error),
    Cluster(CliError),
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
        Some(folder) => (vec![folder.address()], Security::LoopbackOnly),
        None => args.cluster.locate()?,
    };
    let lacks_outputs = folder.as_ref().map_or(Ok(false), OpenFolder::has_own_machines).map_err(CliError::failed)?;
    let (mut remote, _) = Remote::connect(&nodes, true)?;
    let (asked_at, in_databases) = (Instant::now(), remote.actors_in_databases()?);
    let failed = |stop| match stop {
        Stop::Disk(error) => CliError::failed(format!("{path}: {error} (no backup was written)")),
        Stop::Cluster(error) => CliError::failed(format!("no backup was written: {}", error.message)),
    };
    let Written { totals, missing, names: files_written, changes, lacks_labels } = match destination {
        Destination::File(path) => {
            let partial = path.with_added_extension(format!("partial-{}", std::process::id()));
            let (file, partial) = scratch_file::create(&partial).map_err(|error| failed(error.into()))?;
            remove_on_signal(partial.clone());
            let written = write(remote, &file, json).and_then(|it| Ok(publish(&file, &partial, &path).map(|()| it)?));
            written.inspect_err(|_| _ = fs::remove_file(&partial)).map_err(failed)?
        }
        // A stream cannot take back a file that changed while it was read, and cannot be checked.
        Destination::Stream(stream) => {
            let mut file = scratch_file::temporary().map_err(|error| failed(error.into()))?;
            let (written, mut out) = (write(remote, &file, json).map_err(failed)?, OutputFile::stream(stream));
            let copied = file.rewind().and_then(|()| io::copy(&mut file, &mut out)).and_then(|_| out.finish());
            copied.map(|()| written).map_err(|error| unwritten(&args.file, &error))?
        }
    };

    let (state, files) = (size(totals.state_bytes), counted(files_written, "file"));
    let mut text =
        format!("{path} is written and checked: {state} of state, and {files} with {}.", size(totals.file_bytes));
    if folder.and_then(|folder| folder.founded()).is_some_and(|founded| !founded.others.is_empty()) {
        text += "\nThis is one member's copy, which may lack the newest writes.";
    }
    text.extend(lacks_outputs.then(|| format!("\n{OUTPUTS_LOST}")));
    if lacks_labels {
        text += "\nNot in the backup: the content types, times and permissions of files, if they have any. \
            This node's version cannot give them: to keep them, back up through a node of version 0.3 or later.";
    }
    let Changes { vanished, still_changing } = changes;
    if vanished > 0 {
        text += &format!(
            "\nDeleted or renamed before the backup could read them: {}. After a restore, an index of files, as restic \
             keeps one, may need a repair.",
            counted(vanished, "file")
        );
    }
    if still_changing > 0 {
        text += &format!(
            "\nWritten again and again during the backup, which lacks their newest content: {}.",
            counted(still_changing, "file")
        );
    }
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
    let names: Vec<&String> = missing.iter().map(|(name, _)| name).collect();
    let result = json!({
        "file": args.file.to_string_lossy(), "state_bytes": totals.state_bytes, "files": files_written,
        "file_bytes": totals.file_bytes, "missing": names, "vanished": vanished,
        "still_changing": still_changing, "lacks_outputs": lacks_outputs, "lacks_labels": lacks_labels,
        "actors_in_databases": Vec::from_iter(in_databases.iter().map(|it| &it.0)), "unpaused_actors": unpaused,
    });
    terminal.report(json, &result, &text);
    if missing.is_empty() { Ok(()) } else { Err(CliError::told()) }
}

/// Lets SIGINT and SIGTERM remove the unfinished file, which can be as large as all data.
fn remove_on_signal(partial: PathBuf) {
    // Without a handler, only the file stays behind.
    let _ = on_stop_signal(move || {
        let _ = fs::remove_file(&partial); // it may have its final name already
        std::process::exit(130);
    });
}

/// Writes the backup into `file`, and checks it.
fn write(mut remote: Remote, file: &File, json: bool) -> Result<Written, Stop> {
    let made_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    // The state comes first, so every picture that it lists has its file by the time the files are read.
    let OpenImage { number, head, bytes } = remote.ask(&ClusterRequest::OpenImage)?;
    let (writer, bar) =
        (Writer::begin(file.try_clone()?, &Head { made_ms, image: head })?, progress_bar("backing up", bytes, json));
    let mut backup = Backup {
        remote,
        writer,
        totals: Totals::default(),
        missing: Vec::new(),
        changes: Changes::default(),
        roots: BTreeMap::new(),
        bar,
        has_labels: true,
    };
    backup.copy_state(number)?;
    backup.copy_files()?;
    let Backup { writer, totals, missing, changes, bar, has_labels, .. } = backup;
    let totals = Totals { files_missing: missing.len() as u64, ..totals };
    writer.finish(&totals)?;
    drop(bar);

    let bar = progress_bar("checking", file.metadata()?.len(), json);
    let names = archive::verify(file, |position| bar.set_position(position))?.names;
    Ok(Written { totals, missing, names, changes, lacks_labels: !has_labels })
}

impl Backup {
    fn copy_state(&mut self, number: u64) -> Result<(), Stop> {
        loop {
            let part: Bytes = self.remote.ask(&ClusterRequest::ReadImage(number))?;
            if part.is_empty() {
                return Ok(());
            }
            self.writer.state(&part)?;
            self.totals.state_bytes += part.len() as u64;
            self.bar.inc(part.len() as u64);
        }
    }

    /// Content can move from a name that is not read yet to any other. So the files are listed again, and the new and changed
    /// ones are read, until a list shows none.
    fn copy_files(&mut self) -> Result<(), Stop> {
        for round in 1..=ROUNDS_MAX {
            let mut due = self.due_files()?;
            if due.is_empty() {
                break;
            }
            // A file that is read again may point to a file that is newer than this list, and no later round would get that.
            if round == ROUNDS_MAX {
                self.changes.still_changing = due.extract_if(.., |name| self.roots.contains_key(name)).count() as u64;
            }
            for name in &due {
                let mut outcome = self.copy_file(name)?;
                for _ in 1..TRIES_MAX {
                    outcome = if let FileOutcome::Failed(_) = outcome { self.copy_file(name)? } else { break };
                }
                match outcome {
                    FileOutcome::Copied => {}
                    FileOutcome::Gone => self.changes.vanished += 1,
                    // The backup has an earlier content of this name.
                    FileOutcome::Failed(_) if self.roots.contains_key(name) => {}
                    FileOutcome::Failed(why) => self.missing.push((name.clone(), why)),
                }
            }
        }
        Ok(())
    }

    /// Lists the files whose present content the backup lacks, except those that cannot be read.
    fn due_files(&mut self) -> Result<Vec<String>, Stop> {
        let missing = BTreeSet::from_iter(self.missing.iter().map(|(name, _)| name.clone()));
        let (mut due, mut after) = (Vec::new(), Some(Vec::new()));
        while let Some(last) = after.take() {
            let files;
            (files, after) = match self.list(last)? {
                FileAnswer::Rooted { files, next } => (files, next),
                // Without a hash, each known name counts as unchanged.
                FileAnswer::Names { files, next } => {
                    let known = |name: &String| self.roots.get(name).cloned().unwrap_or_default();
                    (Vec::from_iter(files.into_iter().map(|(name, size)| (name.clone(), size, known(&name)))), next)
                }
                _ => break,
            };
            for (name, size, root) in files {
                if self.roots.get(&name) != Some(&root) && !missing.contains(&name) {
                    self.bar.inc_length(size);
                    due.push(name);
                }
            }
        }
        Ok(due)
    }

    fn list(&mut self, after: Vec<u8>) -> Result<FileAnswer, CliError> {
        match self.remote.ask_if_known(&ClusterRequest::Files(FileRequest::Roots { after: after.clone() }))? {
            Some(answer) => Ok(answer),
            None => self.remote.files(FileRequest::List { after }),
        }
    }

    fn describe(&mut self, name: &str) -> Result<FileAnswer, CliError> {
        if self.has_labels {
            match self.remote.ask_if_known(&ClusterRequest::Files(FileRequest::Labels { name: name.into() }))? {
                Some(answer) => return Ok(answer),
                None => self.has_labels = false,
            }
        }
        self.remote.files(FileRequest::Describe { name: name.into() })
    }

    /// Copies the present content of a file.
    fn copy_file(&mut self, name: &str) -> Result<FileOutcome, Stop> {
        let head = match self.describe(name)? {
            FileAnswer::File { size, root, copies } => {
                FileHead { name: name.into(), size, root, copies, labels: Labels::default() }
            }
            FileAnswer::Labelled { size, root, copies, tag, attributes } => {
                FileHead { name: name.into(), size, root, copies, labels: Labels { tag, attributes } }
            }
            FileAnswer::Unreadable(why) => return Ok(FileOutcome::Failed(why)),
            _ => return Ok(FileOutcome::Gone),
        };
        if self.roots.get(name) == Some(&head.root) {
            self.bar.inc(head.size);
            return Ok(FileOutcome::Copied);
        }
        let (position, mut hash) = (self.writer.file(&head)?, blake3::Hasher::new());
        let mut problem = "it changed each time while it was read".to_string();
        // The hash decides, because a file gets a new version also when it only moves to other nodes.
        while hash.count() < head.size {
            match self.remote.files(FileRequest::Read { name: name.into(), offset: hash.count() })? {
                FileAnswer::Range(bytes) if !bytes.is_empty() => {
                    hash.update(&bytes);
                    self.writer.data(&bytes)?;
                    self.bar.inc(bytes.len() as u64);
                }
                FileAnswer::Unreadable(why) => {
                    problem = why;
                    break;
                }
                _ => break,
            }
        }
        if hash.finalize().to_hex().as_str() != head.root {
            self.bar.dec(hash.count());
            self.writer.drop_from(position)?;
            return Ok(FileOutcome::Failed(problem));
        }
        self.roots.insert(head.name, head.root);
        self.totals.files += 1;
        self.totals.file_bytes += head.size;
        Ok(FileOutcome::Copied)
    }
}
