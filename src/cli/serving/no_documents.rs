//! Marks the folder of a server without documents. One document in its log would keep that server from starting.

use crate::node::Running;
use crate::protocol::replicated_log::ReadOutcome;
use crate::transport::private;
use std::path::Path;
use std::time::Duration;

/// The name of the mark, an empty file.
const MARK: &str = "no-documents";
/// Time limit for a read of the log, and the pause after a failed one.
const RETRY: Duration = Duration::from_secs(2);

/// Removes the mark if the node `has_documents`. Otherwise sets it in the background.
pub(super) fn update(running: &Running, dir: &Path, has_documents: bool) {
    let (node, mark) = (running.clone(), dir.join(MARK));
    // The mark only guards against a mistake, so the node also serves if the disk refuses the change.
    if has_documents {
        let _ = std::fs::remove_file(mark);
    } else if !mark.exists() {
        std::thread::spawn(move || {
            // This server may be the mistake. Only a read proves that it can apply the whole log.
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

/// Refuses a marked folder, for a command that has only documents.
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
