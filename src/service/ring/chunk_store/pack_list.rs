//! The file `ring/EXTENT` says which packs the folder should have, so that a start notices a loss.
//!
//! The list may lag, but it never overstates: it names only synced bytes, and a pack leaves it before its deletion.
//! Version 0.2.0 ignores the file. So a mismatch never prevents a start: it is reported, and the packs themselves are read.

use crate::service::ring::ids::PartId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const PACK_LIST: &str = "ring/EXTENT";

/// What is durable of a pack.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Synced {
    pub(super) bytes: u32,
    /// The checksum of the index that was made from these bytes.
    pub(super) index: Option<u32>,
}

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct PackList {
    /// The highest number that a pack has had.
    pub(super) highest: u32,
    pub(super) packs: BTreeMap<u32, Synced>,
    /// Chunks whose last read has failed. A restart must not turn them into good copies.
    pub(super) unreadable: Vec<PartId>,
}

impl PackList {
    /// Returns the packs that are gone or too short, given the length of each that was `found`.
    pub(super) fn lost(&self, found: &BTreeMap<u32, u32>) -> Vec<u32> {
        // A program that ignores the list begins a newer pack before it deletes one.
        let is_outdated = found.keys().any(|pack| *pack > self.highest);
        let is_lost = |pack, synced: &Synced| found.get(pack).map_or(!is_outdated, |bytes| *bytes < synced.bytes);
        self.packs.iter().filter(|(pack, synced)| is_lost(*pack, synced)).map(|(pack, _)| *pack).collect()
    }
}

#[test]
fn a_pack_that_an_older_program_has_compacted_is_not_lost() {
    let synced = Synced { bytes: 50, index: None };
    let list = PackList { highest: 2, packs: [(1, synced), (2, synced)].into(), unreadable: Vec::new() };
    assert_eq!(list.lost(&[(2, 70)].into()), [1]);
    assert_eq!(list.lost(&[(2, 49), (3, 9)].into()), [2]);
}
