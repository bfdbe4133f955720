//! What removals, backups and recoveries need from a service that stores files outside of the log.

use super::super::running::Running;
use super::messages::{FileRequest, OwnCopies};
use crate::base::error::CallError;
use crate::base::id::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// A service that stores copies of files on the members' disks, such as the ring. All methods may block.
pub(crate) trait FileStore {
    /// Returns whether `node` runs the service. The other methods are called even if it does not, because other members
    /// may run the service.
    fn runs_on(&self, node: &Running) -> bool;

    /// Returns the nodes that the service knows, also those that have left it.
    fn nodes(&self, node: &Running) -> Result<BTreeMap<NodeId, StorageNode>, CallError>;

    /// With `has_left`, takes the node `id` out of the service at once, without moving its copies first. Otherwise lets
    /// that node store files again. Ignores a node that the service does not know.
    fn mark(&self, node: &Running, id: NodeId, has_left: bool) -> Result<(), CallError>;

    /// Returns whether `node` has all its copies, judged by what the other nodes have told it within `age`.
    fn own_copies(&self, node: &Running, age: Duration) -> Result<OwnCopies, CallError>;

    /// Moves the copies off the node `id`, for at most `timeout`. Returns a description of the remaining work, or
    /// `None` when it is done.
    fn drain(&self, node: &Running, id: NodeId, timeout: Duration) -> Result<Option<String>, CallError>;

    /// Answers a request about the files with an encoded [`FileAnswer`](super::messages::FileAnswer).
    fn answer(&self, node: &Running, request: FileRequest, timeout: Duration) -> Result<Vec<u8>, CallError>;
}

/// A node as a [`FileStore`] knows it.
pub(crate) struct StorageNode {
    pub(crate) address: String,
    pub(crate) stores_files: bool,
}

impl Running {
    /// Returns whether this node stores files outside of the log. Before a member is removed, its files must then be
    /// copied to other nodes.
    pub(crate) fn has_files(&self) -> bool {
        self.files().runs_on(self)
    }

    pub(super) fn files(&self) -> &dyn FileStore {
        self.node.shared.parts.iter().find_map(|part| part.file_store()).unwrap_or(&NoFiles)
    }
}

/// The store of a program that was built without a service for files.
struct NoFiles;

impl FileStore for NoFiles {
    fn runs_on(&self, _: &Running) -> bool {
        false
    }

    fn nodes(&self, _: &Running) -> Result<BTreeMap<NodeId, StorageNode>, CallError> {
        Ok(BTreeMap::new())
    }

    fn mark(&self, _: &Running, _: NodeId, _: bool) -> Result<(), CallError> {
        Ok(())
    }

    fn own_copies(&self, _: &Running, _: Duration) -> Result<OwnCopies, CallError> {
        Ok(OwnCopies { has_all: true, fetched_bytes: 0 })
    }

    fn drain(&self, _: &Running, _: NodeId, _: Duration) -> Result<Option<String>, CallError> {
        Ok(None)
    }

    fn answer(&self, _: &Running, _: FileRequest, _: Duration) -> Result<Vec<u8>, CallError> {
        Err(CallError::Refused("this program was built without the ring".into()))
    }
}
