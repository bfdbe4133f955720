//! Reads the two signs that tell a log's directory from a copy: a file's creation time, and the machine's id.

use crate::protocol::replicated_log::{NAME, Place, PlaceFinder};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

const MACHINE_ID: &str = "/etc/machine-id";

/// Returns the function that finds the files of the log in the node's directory `dir`.
pub(crate) fn log_place(dir: &Path) -> PlaceFinder {
    let log: PathBuf = dir.join(NAME);
    Arc::new(move |name| place_of(&log.join(name)))
}

fn place_of(file: &Path) -> Place {
    // A move within one file system keeps this time. Linux lets no program set it.
    let born = fs::metadata(file).and_then(|file| file.created()).ok();
    Place::new(born.and_then(|time| u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()), machine())
}

/// Returns a checksum of the machine's id, because the id itself is confidential.
fn machine() -> Option<u64> {
    let device = |path: &str| -> Option<u64> { Some(fs::metadata(path).ok()?.dev()) };
    // An id that is mounted there lasts for one boot, or belongs to the host of a container.
    let id: String = fs::read_to_string(MACHINE_ID).ok().filter(|_| device(MACHINE_ID) == device("/etc"))?;
    (id.trim().len() == 32).then(|| crc32c::crc32c(id.trim().as_bytes()).into())
}
