//! Reads a node's identity from the replicated log in its directory.

use super::builder::Node;
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{IDENTITY, NAME, read_identity};
use std::fs;
use std::path::Path;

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

/// Whether the replicated log in `dir` is part of a group. A log has its first snapshot from then on.
pub(crate) fn has_group(dir: &Path) -> bool {
    fs::read_dir(dir.join(NAME).join(crate::protocol::replicated_log::SNAPSHOTS))
        .is_ok_and(|mut files| files.next().is_some())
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
