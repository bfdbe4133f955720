//! Compares the list of files with the inventories of the nodes.
//!
//! The list is read first. A file is listed only after its copies are stored, so a new file never seems to lack copies.

use super::elapsed_ms;
use super::report::{Inventory, PartKey, Route};
use super::survey::{Standing, Survey};
use super::values::{CopiesPage, FileCopies, FileCounts, Health, PartCopy};
use crate::id::NodeId;
use crate::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of files in a [`CopiesPage`].
const PAGE_MAX: usize = 1000;

/// A file according to the metadata.
pub struct ListedFile {
    pub name: String,
    pub bytes: u64,
    pub wanted: usize,
    /// Each part with the nodes that readers ask for the part.
    pub parts: Vec<(PartKey, Vec<NodeId>)>,
}

/// A page of the list of files.
pub struct FileList {
    pub files: Vec<ListedFile>,
    /// The position of the next page, if more files exist.
    pub next: Option<Bytes>,
}

struct CountedCopy {
    node: NodeId,
    is_stored: bool,
    checked_at_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Census {
    pub id: u64,
    pub started: Time,
    /// The incarnation of each node that takes part.
    pub nodes: BTreeMap<NodeId, u64>,
    /// Nodes whose inventory is incomplete.
    pub awaited: Vec<Route>,
    /// Each file with the range of its parts in `copies`.
    files: BTreeMap<String, (ListedFile, std::ops::Range<usize>)>,
    copies: Vec<Vec<CountedCopy>>,
    positions: BTreeMap<PartKey, usize>,
}

/// The files that depend on one node.
#[derive(Copy, Clone, Default)]
pub(super) struct Dependence {
    pub files: u64,
    /// A part has no other copy, and no repair makes another copy.
    pub is_lasting: bool,
}

/// The result of a census for the nodes that answer now.
#[derive(Default)]
pub(super) struct FileTally {
    pub counts: FileCounts,
    pub depend_on: BTreeMap<NodeId, Dependence>,
    /// For each silent node, the number of unreachable parts that the node should store.
    pub missed: BTreeMap<NodeId, u64>,
}

impl Census {
    pub fn new(id: u64, started: Time, nodes: BTreeMap<NodeId, u64>, awaited: Vec<Route>) -> Self {
        Census { id, started, nodes, awaited, ..Census::default() }
    }

    pub fn add_files(&mut self, files: Vec<ListedFile>) {
        for mut file in files {
            let first = self.copies.len();
            for (key, nodes) in std::mem::take(&mut file.parts) {
                self.positions.insert(key, self.copies.len());
                let missing = |node| CountedCopy { node, is_stored: false, checked_at_ms: None };
                self.copies.push(nodes.into_iter().map(missing).collect());
            }
            self.files.insert(std::mem::take(&mut file.name), (file, first..self.copies.len()));
        }
    }

    pub fn add_inventory(&mut self, node: NodeId, parts: Inventory, more: bool) {
        for (key, checked_at_ms) in parts {
            let Some(position) = self.positions.get(&key) else { continue };
            for copy in self.copies[*position].iter_mut().filter(|copy| copy.node == node) {
                *copy = CountedCopy { node, is_stored: true, checked_at_ms };
            }
        }
        self.awaited.retain(|route| more || route.node != node);
        if self.awaited.is_empty() {
            self.positions.clear();
        }
    }

    /// Returns whether the census has the inventories of all `nodes`. A restarted node may have lost its disk.
    pub fn covers(&self, nodes: &BTreeMap<NodeId, u64>) -> bool {
        nodes.iter().all(|(node, incarnation)| self.nodes.get(node) == Some(incarnation))
    }

    /// Returns the time between two counts. The time grows with the work of a count.
    fn interval_ms(&self) -> u64 {
        (self.copies.len() as u64 / 4).clamp(500, 30_000)
    }

    pub fn is_due(&self, now: Time) -> bool {
        elapsed_ms(self.started, now) >= self.interval_ms()
    }

    pub fn is_expired(&self, now: Time) -> bool {
        elapsed_ms(self.started, now) >= 2 * self.interval_ms() + 1000
    }

    pub fn tally(&self, survey: &Survey<'_>) -> FileTally {
        let mut tally = FileTally::default();
        let mut fewest = None;
        for (file, parts) in self.files.values() {
            let parts = &self.copies[parts.clone()];
            let copies = parts.iter().map(|part| tally.add_part(part, file.wanted, survey)).min().unwrap_or(0);
            fewest = Some(fewest.unwrap_or(copies).min(copies));
            tally.counts.files += 1;
            tally.counts.bytes += file.bytes;
            tally.counts.unreadable_files += u64::from(copies == 0);
            for (node, is_lasting) in needed_nodes(parts, survey) {
                let dependence = tally.depend_on.entry(node).or_default();
                dependence.files += 1;
                dependence.is_lasting |= is_lasting;
            }
        }
        tally.counts.fewest_copies = fewest.unwrap_or(0) as u64;
        tally.counts.age_ms = elapsed_ms(self.started, survey.now);
        tally
    }

    pub fn page(&self, after: &str, limit: usize, survey: &Survey<'_>) -> CopiesPage {
        use std::ops::Bound::{Excluded, Unbounded};
        let mut rest = self.files.range::<str, _>((Excluded(after), Unbounded));
        let files = rest.by_ref().take(limit.min(PAGE_MAX)).map(|(name, (file, parts))| {
            let parts = &self.copies[parts.clone()];
            let copies = parts.iter().map(|part| known(part, survey).count()).min().unwrap_or(0);
            let describe = |copy: &CountedCopy| PartCopy {
                node: survey.name(copy.node),
                stored: (survey.has_answered(copy.node) && self.nodes.contains_key(&copy.node))
                    .then_some(copy.is_stored),
                checked_at_ms: copy.checked_at_ms,
            };
            let lost_with: BTreeSet<_> = needed_nodes(parts, survey).keys().map(|node| survey.name(*node)).collect();
            FileCopies {
                name: name.clone(),
                bytes: file.bytes,
                health: match copies {
                    0 => Health::Down,
                    _ if copies < file.wanted => Health::Look,
                    _ => Health::Well,
                },
                wanted: file.wanted as u64,
                copies: copies as u64,
                lost_with: lost_with.into_iter().collect(),
                parts: parts.iter().map(|part| part.iter().map(describe).collect()).collect(),
            }
        });
        CopiesPage { files: files.collect(), more: rest.next().is_some(), age_ms: elapsed_ms(self.started, survey.now) }
    }
}

impl FileTally {
    /// Returns the number of known copies of the part.
    fn add_part(&mut self, part: &[CountedCopy], wanted: usize, survey: &Survey<'_>) -> usize {
        let (counts, mut copies) = (&mut self.counts, 0);
        for copy in known(part, survey) {
            copies += 1;
            counts.unchecked_copies += u64::from(copy.checked_at_ms.is_none());
            counts.oldest_check_at_ms = counts.oldest_check_at_ms.into_iter().chain(copy.checked_at_ms).min();
        }
        counts.parts += 1;
        counts.short_parts += u64::from(copies < wanted);
        for copy in part.iter().filter(|copy| copies == 0 && !survey.has_answered(copy.node)) {
            *self.missed.entry(copy.node).or_default() += 1;
        }
        copies
    }
}

/// Lists the copies that are known to exist.
fn known<'a>(part: &'a [CountedCopy], survey: &'a Survey<'_>) -> impl Iterator<Item = &'a CountedCopy> {
    part.iter().filter(|copy| copy.is_stored && survey.has_answered(copy.node))
}

/// Returns the nodes that a readable file needs, each with [`Dependence::is_lasting`].
fn needed_nodes(parts: &[Vec<CountedCopy>], survey: &Survey<'_>) -> BTreeMap<NodeId, bool> {
    let mut needed = BTreeMap::new();
    // Only some readers reach a node with broken links. So the copies of such a node replace no other copy.
    let linked = |copy: &CountedCopy| survey.nodes.get(&copy.node).filter(|node| node.standing == Standing::Linked);
    for part in parts {
        if known(part, survey).next().is_none() {
            return BTreeMap::new();
        }
        for copy in known(part, survey) {
            let others = || part.iter().filter(|other| other.node != copy.node);
            if !others().any(|other| other.is_stored && linked(other).is_some()) {
                *needed.entry(copy.node).or_default() |=
                    others().filter_map(linked).all(|node| node.repair().is_none());
            }
        }
    }
    needed
}
