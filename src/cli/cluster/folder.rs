//! Runs the directory of a stopped node in this process, as a cluster of one.

use crate::base::error::{CallError, texts};
use crate::cli::CliError;
use crate::cli::new_group::new_group;
use crate::cli::store_folder::Layout;
use crate::node::{Node, Running, StartError, has_group};
use crate::protocol::own_machines::{self, MachineHost};
use crate::protocol::replicated_log::{
    self as log, Consistency, GroupFounded, GroupSource, NewGroup, ReadOutcome, StateMachine, Visit,
};
use crate::runtime::transport::Security;
use crate::runtime::transport::client::ClientLink;
use crate::runtime::transport::keys::ClusterSecret;
use crate::service::ring::chunk_store;
use crate::service::ring::client::Client;
use crate::service::ring::old_data::adoption::FIRST_LOG;
use std::path::Path;
use std::time::Duration;

/// Time for a request to the node. Only the local disk can delay the answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(600);

/// The warning for a directory with users' state machines. The log holds only their commands, and this program lacks
/// the code to compute the outputs.
pub(super) const OUTPUTS_LOST: &str = "This program cannot run your own state machines. Their commands are all kept, but \
    not the outputs since the last snapshot: repeating such a command with its idempotency key gives an error, and no \
    second effect. A backup of a running node has the outputs.";

/// A node that runs on the directory. Dropping the value stops the node.
pub(super) struct OpenFolder {
    node: Running,
    /// The node listens on loopback. Only this process has its credentials, so other users cannot read the directory.
    secret: ClusterSecret,
    token: String,
}

impl OpenFolder {
    /// Opens the directory without changing it, with its documents and its files.
    pub(super) fn unchanged(dir: &Path) -> Result<Self, CliError> {
        OpenFolder::read(dir, GroupSource::Log)
    }

    /// As [`OpenFolder::unchanged`], but also opens what is left of a damaged log.
    pub(super) fn salvaged(dir: &Path) -> Result<Self, CliError> {
        OpenFolder::read(dir, GroupSource::Remains)
    }

    fn read(dir: &Path, source: GroupSource) -> Result<Self, CliError> {
        if !has_group(dir) && !dir.join(log::NAME).join(log::IDENTITY).exists() {
            return Err(CliError::failed(format!(
                "{} holds no data of a cluster (nothing was done): name the directory of one node, which contains {}/",
                dir.display(),
                log::NAME
            )));
        }
        Layout::Node.check(dir)?;
        OpenFolder::open(dir, |node| {
            node.dir_unchanged().founds(NewGroup { index: None, source, replaces: None });
            #[cfg(feature = "documents")]
            node.has_documents(dir);
            if [chunk_store::FORMAT, chunk_store::PACKS, FIRST_LOG].iter().any(|name| dir.join(name).exists()) {
                node.has_ring(dir);
            }
        })
    }

    /// Starts the node with what `prepare` adds, and waits until it has applied its whole log.
    pub(super) fn open(dir: &Path, prepare: impl FnOnce(&mut Node)) -> Result<Self, CliError> {
        let mut node = Node::new("local", 0, 1);
        let (secret, token) = node.temporary_credentials().map_err(CliError::failed)?;
        prepare(node.opens_any_log(dir));
        let in_use = |error| {
            let why = if let StartError::Refused { why, .. } = error { why } else { error.to_string() };
            let cause = texts::without_directory_advice(&why);
            CliError::failed(format!("{cause}. If a node runs there, stop it first"))
        };
        let folder = OpenFolder { node: node.start().map_err(in_use)?, secret, token };
        folder.node.call(ReadOutcome { key: 0 }, TIMEOUT).map_err(|error| folder_failed(dir, &error))?;
        Ok(folder)
    }

    pub(super) fn node(&self) -> &Running {
        &self.node
    }

    /// Returns whether the log has commands of users' state machines.
    pub(super) fn has_own_machines(&self) -> Result<bool, CallError> {
        let (visit, found) =
            Visit::new(own_machines::CHANNEL, Consistency::Linearizable, |host: &MachineHost| !host.is_absent());
        found.take(self.node.call(visit, TIMEOUT))
    }

    /// Stops the node, and returns a new Raft group that continues its log at a higher index.
    pub(super) fn into_successor(self, replaces: Option<u64>) -> Result<NewGroup, CallError> {
        Ok(new_group(GroupSource::Log, self.node.call(log::ReadStatus, TIMEOUT)?.applied, replaces))
    }

    /// Returns the node's address, and the credentials of an operator.
    pub(super) fn as_cluster(&self) -> Result<(Vec<String>, Security), CliError> {
        Ok((vec![self.address()], ClientLink::credentials(self.secret.clone()).map_err(CliError::failed)?))
    }

    /// Returns a client of the node's ring.
    pub(super) fn ring_client(&self) -> Client {
        Client::new([self.address()]).token(&self.token).timeout(TIMEOUT)
    }

    fn address(&self) -> String {
        self.node.local_addr().map(|address| address.to_string()).unwrap_or_default()
    }

    /// Returns what the directory held of its earlier group, unless it was the only member.
    pub(super) fn founded(&self) -> Option<GroupFounded> {
        self.node.events::<GroupFounded>().next_timeout(Duration::ZERO)
    }
}

pub(super) fn folder_failed(dir: &Path, error: &CallError) -> CliError {
    CliError::failed(format!("{} cannot be used: {error}", dir.display()))
}

impl Drop for OpenFolder {
    fn drop(&mut self) {
        self.node.stop();
    }
}
