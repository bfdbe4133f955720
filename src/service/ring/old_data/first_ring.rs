//! Reads what the first ring, of the releases 4a6ecef and c7e58cf, has stored in the replicated map.

use super::manifest::{FILES, FileManifest, ManifestError, ManifestState, OLD, PUSHES};
use crate::base::id::NodeId;
use crate::protocol::replicated_map::KeyValue;
use crate::service::ring::catalog::{
    Chunk, Command, Content, Extent, File, FirstFile, Labels, NodeState, Place, RingNode,
};
use crate::service::ring::decode::whole;
use crate::service::ring::rebalance::RebalanceStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The start of all keys.
pub const PREFIX: &[u8] = b"ring/";

/// The key of the nodes.
pub const TOPOLOGY: &[u8] = b"ring/topology";

const REBALANCE: &[u8] = b"ring/rebalance";

#[derive(Serialize, Deserialize)]
struct FirstNode {
    node: NodeId,
    address: String,
    left: bool,
}

#[derive(Serialize, Deserialize)]
struct RingMembership {
    members: Vec<FirstNode>,
}

/// Returns whether the first ring has written this key. Users may have other keys with the same prefix.
pub fn is_own_key(key: &[u8]) -> bool {
    [TOPOLOGY, REBALANCE].contains(&key) || [FILES, OLD, PUSHES].iter().any(|prefix| key.starts_with(prefix))
}

/// Converts the entries of the map. It must read [`TOPOLOGY`] first.
#[derive(Default)]
pub struct Imported {
    nodes: Vec<RingNode>,
    rebalance: RebalanceStatus,
}

impl Imported {
    /// Returns the files among these entries. `wall_ms` is the current time, from 1970 on.
    ///
    /// # Errors
    /// An entry cannot be read. It may be the only record of some chunks, so the conversion must stop.
    pub fn read(&mut self, entries: &[KeyValue], wall_ms: u64) -> Result<Vec<FirstFile>, String> {
        let mut files = Vec::new();
        for KeyValue { key, value, version } in entries {
            let unreadable = |why: ManifestError| {
                let key = String::from_utf8_lossy(key);
                format!("the entry '{key}' of the map cannot be read ({why}). Use a newer program, or delete that key")
            };
            if key == TOPOLOGY {
                let state = |left| if left { NodeState::Left } else { NodeState::Member };
                let node = |FirstNode { node, address, left }| RingNode { node, address, state: state(left) };
                let membership: RingMembership = whole(value).ok_or_else(|| unreadable(ManifestError::Damaged))?;
                self.nodes = membership.members.into_iter().map(node).collect();
            } else if key == REBALANCE {
                self.rebalance = whole(value).unwrap_or_default();
            } else if let Some(prefix) = [FILES, OLD].into_iter().find(|prefix| key.starts_with(prefix)) {
                let manifest = FileManifest::decode(prefix, key, value, *version).map_err(unreadable)?;
                files.extend(self.convert(&manifest, prefix == OLD, wall_ms));
            }
        }
        Ok(files)
    }

    fn convert(&self, manifest: &FileManifest, is_replaced: bool, wall_ms: u64) -> Option<FirstFile> {
        let place = match (manifest.state, is_replaced) {
            (ManifestState::Live, false) => Place::Current,
            (ManifestState::Live, true) => return None,
            (ManifestState::Deleted { until_ms }, false) => Place::Deleted(until_ms.saturating_sub(wall_ms)),
            (ManifestState::Deleted { until_ms }, true) => Place::Replaced(until_ms.saturating_sub(wall_ms)),
        };
        let is_member = |node: &NodeId| self.nodes.iter().all(|it| it.node != *node || it.state != NodeState::Left);
        let members = BTreeSet::from_iter(manifest.placement.iter().copied().filter(is_member));
        Some(FirstFile { name: manifest.name.clone(), file: file(manifest, members), place })
    }

    /// Returns whether the first ring has ever run in this cluster.
    pub fn has_nodes(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Returns the command that ends the import.
    pub fn opening(&self) -> Command {
        Command::Open { nodes: self.nodes.clone(), rebalance: self.rebalance.clone() }
    }
}

/// Converts a manifest, of whose nodes these are still `members`.
pub fn file(manifest: &FileManifest, mut members: BTreeSet<NodeId>) -> File {
    // All nodes of the file are being drained, and may still have its parts.
    if members.is_empty() {
        members.extend(&manifest.placement);
    }
    let chunk = |(part, digest): (u16, &_)| Chunk { digest: *digest, holders: manifest.replica_nodes(part, &members) };
    let (push, chunks) = (manifest.push, (1..).zip(&manifest.digests).map(chunk).collect());
    let content = Content {
        version: manifest.version,
        size: manifest.layout.size(),
        root: manifest.root,
        mtime_ms: manifest.mtime_ms,
        pushes: vec![push],
        upload: None,
        labels: Labels::default(),
        is_restored: manifest.origin.restored,
    };
    File {
        content,
        extents: vec![Extent { push, layout: manifest.layout, chunks, copies: manifest.replication_factor }],
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(ring_topology: RingMembership);
