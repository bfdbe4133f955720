//! Converts what the first ring has stored in the map.

use super::content::{Chunk, Content, Extent, Labels};
use super::extents::Extents;
use super::files::{Displaced, Files};
use super::query::{NodeState, RingNode};
use crate::id::NodeId;
use crate::service::ring::manifest::{FileManifest, ManifestState};
use crate::service::ring::rebalance::RebalanceStatus;
use std::collections::BTreeSet;

/// The entries of the first ring at the index of the switch. Its pushes in progress end there.
#[derive(Clone, Default)]
pub struct FirstRing {
    /// From `ring/topology`.
    pub nodes: Vec<RingNode>,
    pub rebalance: RebalanceStatus,
    /// From `ring/f/`: current and deleted contents.
    pub files: Vec<FileManifest>,
    /// From `ring/o/`: replaced contents.
    pub replaced: Vec<FileManifest>,
    /// The time of the switch, in milliseconds since 1970. The catalog's clock starts there at 0.
    pub wall_ms: u64,
}

impl FirstRing {
    pub(super) fn contents(&self) -> (Files, Extents) {
        let (mut files, mut extents) = (Files::default(), Extents::default());
        let members = BTreeSet::from_iter(self.nodes.iter().filter(|it| it.state != NodeState::Left).map(|it| it.node));
        let current = self.files.iter().map(|manifest| (manifest, Displaced::Deleted));
        for (manifest, how) in current.chain(self.replaced.iter().map(|manifest| (manifest, Displaced::Replaced))) {
            // An undo can leave one push under both keys.
            if extents.contains(manifest.push) {
                continue;
            }
            match (manifest.state, how) {
                (ManifestState::Live, Displaced::Deleted) => files.put(&manifest.name, &content(manifest), None),
                (ManifestState::Live, Displaced::Replaced) => continue,
                (ManifestState::Deleted { until_ms }, how) => {
                    files.keep(&manifest.name, how, content(manifest), Some(until_ms.saturating_sub(self.wall_ms)))
                }
            };
            // Before the first node has entered the ring, each file counts its own nodes as members.
            let own = self.nodes.is_empty().then(|| manifest.placement.iter().copied().collect());
            extents.insert(manifest.name.clone(), extent(manifest, own.as_ref().unwrap_or(&members)));
        }
        (files, extents)
    }
}

fn content(manifest: &FileManifest) -> Content {
    Content {
        version: manifest.version,
        size: manifest.cuts.size(),
        root: manifest.root,
        mtime_ms: manifest.mtime_ms,
        pushes: vec![manifest.push],
        upload: None,
        labels: Labels::default(),
        is_restored: manifest.origin.restored,
    }
}

fn extent(manifest: &FileManifest, members: &BTreeSet<NodeId>) -> Extent {
    let chunk = |(part, digest): (u16, &_)| Chunk { digest: *digest, holders: manifest.replica_nodes(part, members) };
    let chunks = (1..).zip(&manifest.digests).map(chunk).collect();
    Extent { push: manifest.push, layout: manifest.cuts, chunks, copies: manifest.replication_factor }
}
