//! Counts the copies of files: compares the ring's list of files with the parts that each node stores (its inventory).
//!
//! The list is read first. A file is listed only after its copies are stored, so a new file never seems to lack copies.
//!
//! **Cost.** A file with six copies needs about 70 bytes beside its name. Files whose copies are on the same nodes form a
//! group, so a tally costs the same for a million files as for a thousand.

use super::elapsed_ms;
use super::report::{Inventory, PartKey, Route};
use super::survey::{Reachability, Survey};
use super::values::{CopiesPage, FileCopies, FileCounts, Health, PartCopy};
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;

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
}

/// The wanted number of copies of a file, and the nodes of each part.
type Placement = (usize, Vec<Vec<NodeId>>);

/// When a stored copy was last checked, in seconds since 1970, or [`NEVER`].
type Check = NonZeroU32;

const NEVER: Check = Check::MAX;

struct CountedFile {
    /// The end of its name in [`Census::names`].
    name_end: usize,
    bytes: u64,
    placement: u32,
    /// The position of its first copy in [`Census::copies`].
    first_copy: u32,
}

/// Locates the parts that one push (an upload to the ring) has added to a file.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CountedPush {
    number: u64,
    file: u32,
    /// The position of its first part among those of the file.
    first_part: u32,
}

/// Files of one placement that lack the same copies.
struct Group {
    wanted: usize,
    parts: Vec<Vec<CountedCopy>>,
    files: u64,
    bytes: u64,
}

/// The checks of all copies on one node.
#[derive(Default)]
struct NodeChecks {
    unchecked: u64,
    oldest_at_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Census {
    pub id: u64,
    pub started: Time,
    /// The incarnation of each node that takes part.
    pub nodes: BTreeMap<NodeId, u64>,
    /// Nodes whose inventory is incomplete.
    pub awaited: Vec<Route>,
    /// The names of all files, in their order.
    names: String,
    files: Vec<CountedFile>,
    copies: Vec<Option<Check>>,
    parts: u64,
    placements: Vec<Arc<Placement>>,
    numbers: BTreeMap<Arc<Placement>, u32>,
    /// The pushes, by the incarnation through which they entered the ring. Sorted when the first inventory arrives, and
    /// dropped after the last one.
    pushes: BTreeMap<Incarnation, Vec<CountedPush>>,
    is_sorted: bool,
    groups: Vec<Group>,
    checks: BTreeMap<NodeId, NodeChecks>,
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
    /// The number of parts with several copies, all in one zone.
    pub parts_in_one_zone: u64,
}

impl Census {
    pub fn new(id: u64, started: Time, nodes: BTreeMap<NodeId, u64>, awaited: Vec<Route>) -> Self {
        Census { id, started, nodes, awaited, ..Census::default() }
    }

    /// Adds the next files in the order of their names.
    pub fn add_files(&mut self, files: Vec<ListedFile>) {
        for ListedFile { name, bytes, wanted, parts } in files {
            let (file, first_copy) = (self.files.len() as u32, self.copies.len() as u32);
            for (first_part, ((entry, number, part), nodes)) in (0..).zip(&parts) {
                if *part == 1 {
                    self.pushes.entry(*entry).or_default().push(CountedPush { number: *number, file, first_part });
                }
                self.copies.extend(nodes.iter().map(|_| None));
                self.parts += 1;
            }
            let placement = Arc::new((wanted, parts.into_iter().map(|(_, nodes)| nodes).collect()));
            let placement = *self.numbers.entry(placement).or_insert_with_key(|new| {
                self.placements.push(new.clone());
                self.placements.len() as u32 - 1
            });
            self.names.push_str(&name);
            self.files.push(CountedFile { name_end: self.names.len(), bytes, placement, first_copy });
        }
    }

    pub fn add_inventory(&mut self, node: NodeId, parts: Inventory, more: bool) {
        if !std::mem::replace(&mut self.is_sorted, true) {
            self.pushes.values_mut().for_each(|pushes| pushes.sort_unstable());
        }
        for (key, checked_at_ms) in parts {
            let Some(position) = self.position(key, node).filter(|at| self.copies[*at].is_none()) else { continue };
            let second = |at_ms: u64| Check::new((at_ms / 1000) as u32).unwrap_or(Check::MIN);
            self.copies[position] = Some(checked_at_ms.map_or(NEVER, second));
            let checks = self.checks.entry(node).or_default();
            checks.unchecked += u64::from(checked_at_ms.is_none());
            checks.oldest_at_ms = checks.oldest_at_ms.into_iter().chain(checked_at_ms).min();
        }
        self.awaited.retain(|route| more || route.node != node);
        if self.awaited.is_empty() {
            self.pushes.clear();
            self.groups = self.groups();
        }
    }

    /// Returns the position of a node's copy of a part, if the node should have one.
    fn position(&self, (entry, number, part): PartKey, node: NodeId) -> Option<usize> {
        let pushes = self.pushes.get(&entry)?;
        let push = &pushes[pushes.binary_search_by_key(&number, |push| push.number).ok()?];
        let file = &self.files[push.file as usize];
        let (before, rest) =
            self.placement(file).1.split_at_checked(push.first_part as usize + usize::from(part.checked_sub(1)?))?;
        let within = rest.first()?.iter().position(|holder| *holder == node)?;
        Some(file.first_copy as usize + before.iter().map(Vec::len).sum::<usize>() + within)
    }

    fn placement(&self, file: &CountedFile) -> &Placement {
        &self.placements[file.placement as usize]
    }

    fn name(&self, file: usize) -> &str {
        &self.names[file.checked_sub(1).map_or(0, |before| self.files[before].name_end)..self.files[file].name_end]
    }

    /// Returns the checks of a file's copies, part after part.
    fn checks_of(&self, file: &CountedFile) -> &[Option<Check>] {
        &self.copies[file.first_copy as usize..][..self.placement(file).1.iter().map(Vec::len).sum()]
    }

    fn parts_of(&self, file: &CountedFile) -> Vec<Vec<CountedCopy>> {
        let mut checks = self.checks_of(file).iter();
        let mut copy =
            |node: &NodeId| CountedCopy { node: *node, is_stored: checks.next().is_some_and(Option::is_some) };
        self.placement(file).1.iter().map(|nodes| nodes.iter().map(&mut copy).collect()).collect()
    }

    fn groups(&self) -> Vec<Group> {
        let mut groups = BTreeMap::new();
        for file in &self.files {
            let missing =
                Vec::from_iter(self.checks_of(file).iter().enumerate().filter(|it| it.1.is_none()).map(|it| it.0));
            let first = || Group { wanted: self.placement(file).0, parts: self.parts_of(file), files: 0, bytes: 0 };
            let group = groups.entry((file.placement, missing)).or_insert_with(first);
            (group.files, group.bytes) = (group.files + 1, group.bytes + file.bytes);
        }
        groups.into_values().collect()
    }

    /// Returns whether the census has the inventories of all `nodes`. A restarted node may have lost its disk.
    pub fn covers(&self, nodes: &BTreeMap<NodeId, u64>) -> bool {
        nodes.iter().all(|(node, incarnation)| self.nodes.get(node) == Some(incarnation))
    }

    /// Returns the time between two counts. The time grows with the work of a count.
    fn interval_ms(&self) -> u64 {
        (self.parts / 4).clamp(500, 30_000)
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
        for group @ Group { parts, files, bytes, .. } in &self.groups {
            let copies = parts.iter().map(|part| tally.add_part(part, group, survey)).min().unwrap_or(0);
            fewest = Some(fewest.unwrap_or(copies).min(copies));
            tally.counts.files += files;
            tally.counts.bytes += bytes;
            tally.counts.unreadable_files += files * u64::from(copies == 0);
            for (node, is_lasting) in needed_nodes(parts, survey) {
                let dependence = tally.depend_on.entry(node).or_default();
                dependence.files += files;
                dependence.is_lasting |= is_lasting;
            }
        }
        let checks = || self.checks.iter().filter(|(node, _)| survey.has_answered(**node)).map(|(_, checks)| checks);
        tally.counts.unchecked_copies = checks().map(|it| it.unchecked).sum();
        tally.counts.oldest_check_at_ms = checks().filter_map(|it| it.oldest_at_ms).min();
        tally.counts.fewest_copies = fewest.unwrap_or(0) as u64;
        tally.counts.age_ms = elapsed_ms(self.started, survey.now);
        tally
    }

    pub fn page(&self, after: &str, limit: usize, survey: &Survey<'_>) -> CopiesPage {
        let is_passed = |file: &CountedFile| self.files.element_offset(file).is_some_and(|at| self.name(at) <= after);
        let mut rest = self.files.partition_point(is_passed)..self.files.len();
        let files = rest.by_ref().take(limit.min(PAGE_MAX)).map(|at| {
            let file = &self.files[at];
            let (parts, wanted, mut checks) =
                (&self.parts_of(file), self.placement(file).0, self.checks_of(file).iter());
            let copies = parts.iter().map(|part| known(part, survey).count()).min().unwrap_or(0);
            let mut describe = |copy: &CountedCopy| PartCopy {
                node: survey.name(copy.node),
                stored: (survey.has_answered(copy.node) && self.nodes.contains_key(&copy.node))
                    .then_some(copy.is_stored),
                checked_at_ms: checks
                    .next()
                    .and_then(|it| it.filter(|it| *it != NEVER))
                    .map(|it| u64::from(it.get()) * 1000),
            };
            let lost_with: BTreeSet<_> = needed_nodes(parts, survey).keys().map(|node| survey.name(*node)).collect();
            FileCopies {
                name: self.name(at).into(),
                bytes: file.bytes,
                health: match copies {
                    0 => Health::Down,
                    _ if copies < wanted => Health::Look,
                    _ => Health::Well,
                },
                wanted: wanted as u64,
                copies: copies as u64,
                lost_with: lost_with.into_iter().collect(),
                parts: parts.iter().map(|part| part.iter().map(&mut describe).collect()).collect(),
            }
        });
        CopiesPage { files: files.collect(), more: rest.next().is_some(), age_ms: elapsed_ms(self.started, survey.now) }
    }
}

impl FileTally {
    /// Counts a part of all files of a group. Returns the number of its known copies.
    fn add_part(&mut self, part: &[CountedCopy], group: &Group, survey: &Survey<'_>) -> usize {
        let copies = known(part, survey).count();
        self.counts.parts += group.files;
        self.counts.short_parts += group.files * u64::from(copies < group.wanted);
        let zones = survey.zones.count(known(part, survey).map(|copy| copy.node));
        self.parts_in_one_zone += group.files * u64::from(copies > 1 && zones == 1);
        for copy in part.iter().filter(|copy| copies == 0 && !survey.has_answered(copy.node)) {
            *self.missed.entry(copy.node).or_default() += group.files;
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
    let linked =
        |copy: &CountedCopy| survey.nodes.get(&copy.node).filter(|node| node.reachability == Reachability::Linked);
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
