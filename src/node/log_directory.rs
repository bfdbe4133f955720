//! Reads the log's directory directly: before the log runs, and for facts that a component's disk operations do not give.

use super::builder::Node;
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{FileFacts, IDENTITY, NAME, read_identity};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

impl Node {
    /// Takes the id that the replicated log in `dir` belongs to. The node may then have a new name or address. Without
    /// this call, the id follows from the name, and a log with another id is refused.
    ///
    /// The id stays unchanged if the directory contains no log.
    pub fn id_from(&mut self, dir: impl AsRef<Path>) -> &mut Self {
        match owner(dir.as_ref()) {
            Some(id) => self.id(id),
            None => self,
        }
    }

    /// Calls [`Node::id_from`] with the directory of the node's log. Returns whether the directory has an identity.
    pub(crate) fn keep_identity(&mut self) -> bool {
        let owner = self.log_dir().and_then(owner);
        owner.map(|id| self.id(id)).is_some()
    }

    /// Returns the node's directory, if the node has a log.
    pub(crate) fn log_dir(&self) -> Option<&Path> {
        self.dir.as_deref().filter(|_| self.has_log())
    }
}

/// The node that the replicated log in `dir` belongs to. The log itself reports a damaged file.
fn owner(dir: &Path) -> Option<NodeId> {
    let identity = fs::read(dir.join(NAME).join(IDENTITY)).ok()?;
    read_identity(&identity).map(|(node, _)| node)
}

/// Returns whether the replicated log in `dir` belongs to a cluster. A log writes its first snapshot when it bootstraps
/// or joins one.
pub(crate) fn has_group(dir: &Path) -> bool {
    fs::read_dir(dir.join(NAME).join(crate::protocol::replicated_log::SNAPSHOTS))
        .is_ok_and(|mut files| files.next().is_some())
}

/// The files of the log in a node's directory.
pub(crate) struct LogFiles(PathBuf);

impl LogFiles {
    pub(crate) fn of(node_dir: &Path) -> Self {
        LogFiles(node_dir.join(NAME))
    }
}

impl FileFacts for LogFiles {
    /// Returns the file's creation time, by which the log detects a copied directory. A copy gets a new time, because
    /// Linux lets no program set it, while a move within one file system keeps the time.
    fn created(&self, name: &str) -> Option<u64> {
        let created = fs::metadata(self.0.join(name)).and_then(|file| file.created()).ok()?;
        u64::try_from(created.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()
    }

    fn bytes_in(&self, folder: &str) -> u64 {
        bytes_below(&self.0.join(folder))
    }
}

fn bytes_below(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sized = entries.filter_map(|entry| Some((entry.metadata().ok()?, entry)));
    sized.map(|(facts, entry)| if facts.is_dir() { bytes_below(&entry.path()) } else { facts.len() }).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_without_a_log_has_no_owner() {
        let dir = std::env::temp_dir().join(format!("nodewright-identity-{}", std::process::id()));
        assert!(owner(&dir).is_none() && !has_group(&dir));
        assert_eq!(Node::new("alpha", 0, 1).id_from(&dir).id, None);
    }
}
