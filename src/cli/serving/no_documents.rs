//! Keeps documents out of the data directory of a server that has no document store, such as a ring node.
//!
//! That server could not apply an entry with a document, so one mistaken `docs` command would keep it from starting.
//! Each server therefore leaves a marker file, which the `docs` commands check. Users' programs leave none, so their
//! logs are inspected instead.

use crate::node::Running;
use crate::protocol::replicated_log::ReadOutcome;
use crate::runtime::transport::private;
use std::path::Path;
use std::time::Duration;

/// The marker of a server without documents, an empty file.
const MARK: &str = "no-documents";
/// The marker of a server with a document store. It is needed because the log may hold no document yet.
const CONTRARY_MARK: &str = "has-documents";
/// Time limit for a read of the log, and the pause after a failed one.
const RETRY: Duration = Duration::from_secs(2);

/// Updates the marker files. If the node `has_documents`, replaces `MARK` with `CONTRARY_MARK`. Otherwise creates
/// `MARK` in the background.
pub(super) fn update(running: &Running, dir: &Path, has_documents: bool) {
    let (node, mark) = (running.clone(), dir.join(MARK));
    // The mark only guards against a mistake, so the node also serves if the disk refuses the change.
    if has_documents {
        let _ = std::fs::remove_file(mark);
        let _ = private::file_options().create(true).append(true).open(dir.join(CONTRARY_MARK));
    } else if !mark.exists() {
        std::thread::spawn(move || {
            // This server may have been started by mistake on a directory with documents. A successful read proves that
            // it has applied the whole log, so set the marker only then.
            while node.call(ReadOutcome { key: 0 }, RETRY).is_err() {
                if node.handle().has_stopped() {
                    return;
                }
                std::thread::sleep(RETRY);
            }
            let _ = private::file_options().create(true).append(true).open(mark);
        });
    }
}

/// Refuses a folder with the marker `no-documents`. For commands that run a document store and no other service.
#[cfg(feature = "http")]
pub(in crate::cli) fn check(dir: &Path) -> Result<(), crate::cli::CliError> {
    if !dir.join(MARK).exists() {
        return Ok(());
    }
    Err(crate::cli::CliError::failed(format!(
        "{} belongs to another service, such as a ring, which would not start with documents in its log \
         (nothing was done): choose another directory, or run all services with `cloud serve`. If that service is no \
         longer needed, delete the file {MARK} there",
        dir.display()
    )))
}

/// Refuses the folder of `node` if its log has data of another service or program, but has never had documents. This
/// covers users' programs, which leave no marker.
#[cfg(feature = "http")]
pub(in crate::cli) fn check_log(node: &Running, dir: &Path) -> Result<(), crate::cli::CliError> {
    use crate::base::id::Kind;
    use crate::protocol::replicated_log::{self, ReadChannels};
    use crate::protocol::{access_keys, own_machines};
    /// Time limit for loading the log.
    const LOADING: Duration = Duration::from_secs(60);
    // A new leader may not have applied its last entries yet, and a read waits for them.
    let read = node.call(ReadOutcome { key: 0 }, LOADING);
    // If the log does not answer, the write that follows fails too, and reports the cause.
    let channels: Vec<(Kind, bool)> = read.and_then(|_| node.call(ReadChannels, LOADING)).unwrap_or_default();
    // Only users' programs write to these two channels. Data in them counts even in a directory with the marker of a
    // document server, which may have been started there by mistake.
    let is_of_program =
        |channel: Kind| -> bool { [own_machines::CHANNEL, Kind::of(replicated_log::NAME)].contains(&channel) };
    let is_marked: bool = dir.join(CONTRARY_MARK).exists();
    let is_of_others =
        |channel: Kind| -> bool { is_of_program(channel) || !is_marked && channel != access_keys::CHANNEL };
    if channels.iter().any(|(channel, _)| *channel == crate::service::documents::CHANNEL)
        || !channels.iter().any(|(channel, has_data)| *has_data && is_of_others(*channel))
    {
        return Ok(());
    }
    Err(crate::cli::CliError::failed(format!(
        "{} belongs to another service or program, which may not start with documents in its log (nothing was done): \
         choose another directory. If it has documents too, start it, and create the first collection there",
        dir.display()
    )))
}

/// As [`check_log`], before a server starts. Changes no file.
#[cfg(feature = "http")]
pub(in crate::cli) fn check_stopped_log(dir: &Path) -> Result<(), crate::cli::CliError> {
    use crate::protocol::replicated_log::{GroupSource, NewGroup};
    if dir.join(CONTRARY_MARK).exists() || !crate::node::has_group(dir) {
        return Ok(());
    }
    let mut node = crate::node::Node::new("reader", 0, 1);
    node.temporary_credentials().map_err(crate::cli::CliError::failed)?;
    node.opens_any_log(dir).dir_unchanged().founds(NewGroup { index: None, source: GroupSource::Log, replaces: None });
    // The server's own start reports a folder that is locked, and repairs one that is damaged.
    let Ok(reader) = node.start() else { return Ok(()) };
    let checked = check_log(&reader, dir);
    reader.stop();
    checked
}
