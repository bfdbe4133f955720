//! `nodewright cluster backup`: writes the replicated state and all files into one file.

use super::archive::{self, Head, Totals, Writer, progress_bar};
use super::backup_files::{FileCopier, Gaps, Stop};
use super::backup_source::Source;
use super::folder::{OUTPUTS_LOST, OpenFolder};
use super::remote::Remote;
use crate::base::words::{counted, size};
use crate::cli::CliError;
use crate::cli::cluster_args::ClusterArgs;
use crate::cli::output_file::{Destination, OutputFile, publish, unwritten};
use crate::cli::scratch_file;
use crate::cli::terminal::Terminal;
use crate::node::cluster::messages::OpenImage;
use crate::protocol::replicated_log::{self as log, ImageReader};
use crate::runtime::stop_signals::on_stop_signal;
use crate::service::ring::catalog::{self, Catalog};
use serde_json::json;
use std::fs::{self, File};
use std::io::{self, Seek};
use std::path::PathBuf;
use std::time::{Instant, UNIX_EPOCH};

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
        Stop::Disk(error) => CliError::failed(format!("{path}: {error} (no backup was written)")),
        Stop::Cluster(error) => CliError::failed(format!("no backup was written: {}", error.message)),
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
        // A stream cannot take back a file that changed while it was read, and cannot be checked.
        Destination::Stream(stream) => {
            let mut file = scratch_file::temporary().map_err(|error| failed(error.into()))?;
            let (written, mut out) = (write(source, &file, json).map_err(failed)?, OutputFile::stream(stream));
            let copied = file.rewind().and_then(|()| io::copy(&mut file, &mut out)).and_then(|_| out.finish());
            copied.map(|()| written).map_err(|error| unwritten(&args.file, &error))?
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
    if missing.is_empty() && newer.is_empty() { Ok(()) } else { Err(CliError::told()) }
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
fn write(mut source: Source, file: &File, json: bool) -> Result<(Totals, Gaps), Stop> {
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
