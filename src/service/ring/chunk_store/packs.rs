//! The pack files: appends records, counts how much of each pack is still live, keeps the list of packs, and reads a
//! whole pack.

use super::disk_space::QUARANTINE;
use super::effects::{Effects, Waiter};
use super::record::{Place, Record, Summary, encode_checked, scan};
use crate::component::{DiskOp, is_damage};
use crate::service::ring::ids::PartId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

/// The folder of the packs.
pub const PACKS: &str = "ring/packs";

/// The open pack is closed early if most of it, and at least 1/`EARLY` of a full pack, is no longer needed.
const EARLY: u32 = 64;

/// While space is low, a pack is compacted as soon as 1/`THRIFT` of it is no longer needed. Otherwise half of the pack
/// must be unneeded.
const THRIFT: u32 = 32;

/// After the disk has refused a write, space counts as low for this many maintenance rounds: one day.
const LOW_SPACE_ROUNDS: u32 = 86_400;

/// A pack that cannot be compacted is skipped for this many maintenance rounds, so that the others get their turn.
const SKIP_ROUNDS: u8 = 20;

/// Maximum number of unreadable chunks that a restart remembers. The next scrub finds the others again.
const LISTED_UNREADABLE_MAX: usize = 100_000;

/// Returns the number and the length of each file in [`PACKS`] that has this `ending`.
pub(super) fn numbered(files: &[(String, u64)], ending: &str) -> BTreeMap<u32, u32> {
    files.iter().filter_map(|(name, bytes)| Some((name.strip_suffix(ending)?.parse().ok()?, *bytes as u32))).collect()
}

pub(super) fn pack_path(pack: u32) -> String {
    format!("{PACKS}/{pack:06}.pack")
}

pub(super) fn index_path(pack: u32) -> String {
    format!("{PACKS}/{pack:06}.index")
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Condition {
    #[default]
    Intact,
    /// A read has failed, so the pack is compacted however full it is.
    Suspect,
    /// Startup could not read all of the pack. The unread part may hold the last copy of a chunk, so the pack stays.
    PartlyKnown,
    /// As `PartlyKnown`, but the node lacks no copy any more, so the unread part is not needed. A compaction moves the
    /// pack to the quarantine.
    Dispensable,
}

#[derive(Default)]
struct Usage {
    bytes: u32,
    synced: Synced,
    condition: Condition,
    skipped_rounds: u8,
    /// The bytes of the live chunks and labels.
    live: u32,
    /// The bytes of the tombstones in this pack, by the other pack whose records they delete.
    deletions: BTreeMap<u32, u32>,
}

impl Usage {
    fn needed(&self) -> u32 {
        self.live + self.deletions.values().sum::<u32>()
    }
}

/// The usage of all packs, and the state of the open one.
#[derive(Default)]
pub(super) struct Packs {
    bytes_max: u32,
    all: BTreeMap<u32, Usage>,
    /// The pack that gets new records. It is newer than all others, so no number is used twice.
    open: u32,
    summaries: Vec<(Place, Summary)>,
    /// Whether the directory entry of the open pack is synced.
    is_entry_synced: bool,
    /// A failed write may have left bytes after the records of the open pack.
    has_tail: bool,
    /// The offset of the last byte of the open pack that is not zero.
    last_nonzero: Option<u64>,
    /// The value of `last_nonzero` if the current write succeeds.
    next_nonzero: Option<u64>,
    /// The highest number of a pack that was ever written.
    highest: u32,
    /// The list on the disk, if it is known.
    listed: Option<PackList>,
    low_space_rounds: u32,
}

impl Packs {
    /// Starts from the `closed` packs with their lengths, and opens a new pack after the number `highest`. An old pack
    /// is never continued, because it may end in a write whose sync failed.
    pub(super) fn new(bytes_max: u32, highest: u32, closed: impl Iterator<Item = (u32, u32)>) -> Self {
        let mut all = BTreeMap::from_iter(closed.map(|(pack, bytes)| (pack, Usage { bytes, ..Usage::default() })));
        debug_assert!(all.keys().all(|pack| *pack <= highest), "no number is used twice");
        let open = highest + 1;
        all.insert(open, Usage::default());
        Packs { bytes_max, all, open, highest, ..Packs::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn contains(&self, pack: u32) -> bool {
        self.all.contains_key(&pack)
    }

    /// Returns whether the pack is long enough for a record at this place.
    #[cfg(feature = "lab")]
    fn covers(&self, place: Place) -> bool {
        self.all.get(&place.pack).is_some_and(|usage| place.offset + place.bytes <= usage.bytes)
    }

    /// Returns whether the packs have all these records, and count no other chunks and labels.
    #[cfg(feature = "lab")]
    pub(super) fn hold_exactly(&self, places: impl Iterator<Item = Place> + Clone) -> bool {
        let bytes_in = |pack: u32| places.clone().filter(|it| it.pack == pack).map(|it| it.bytes).sum::<u32>();
        places.clone().all(|place| self.covers(place))
            && self.all.iter().all(|(pack, usage)| usage.live == bytes_in(*pack))
    }

    /// Counts a record as needed.
    pub(super) fn count(&mut self, place: Place, summary: &Summary) {
        let is_effective = |target: &Place| target.pack != place.pack && self.all.contains_key(&target.pack);
        let target = match summary {
            Summary::Deletion(target) if is_effective(target) => Some(target.pack),
            Summary::Deletion(_) => return,
            _ => None,
        };
        let usage = self.all.entry(place.pack).or_default();
        *target.map_or(&mut usage.live, |target| usage.deletions.entry(target).or_default()) += place.bytes;
    }

    /// Reverses [`Packs::count`] for a chunk or a label.
    pub(super) fn release(&mut self, place: Place) {
        if let Some(usage) = self.all.get_mut(&place.pack) {
            usage.live -= place.bytes;
        }
    }

    /// Starts to write records, and returns their places. After a failure, the next records overwrite them.
    pub(super) fn write<'r>(&mut self, records: impl Iterator<Item = &'r Record>, effects: &mut Effects) -> Vec<Place> {
        let (mut bytes, end) = (Vec::new(), self.all.get(&self.open).map_or(0, |usage| usage.bytes));
        let places = records.map(|record| record.put(self.open, end, &mut bytes)).collect();
        self.next_nonzero = bytes.iter().rposition(|byte| *byte != 0).map(|at| u64::from(end) + at as u64);
        let write = DiskOp::WriteAt { name: pack_path(self.open), offset: end.into(), bytes: bytes.into() };
        effects.disk(write, Waiter::Batch);
        // If the pack was truncated from outside, this write pads it with zeros to its old length, and the pack check
        // sees nothing. So read back a byte that must not be zero.
        if let Some(offset) = self.last_nonzero {
            effects.disk(DiskOp::Read { name: pack_path(self.open), offset, bytes: 1 }, Waiter::PackEnd(self.open));
        }
        places
    }

    /// Starts to make all written records durable.
    pub(super) fn sync(&mut self, effects: &mut Effects) {
        // After a failed write, the file may not exist yet.
        if !self.is_entry_synced {
            effects.disk(DiskOp::SyncDir { name: PACKS.into() }, Waiter::IfPresent);
        }
        self.is_entry_synced = !self.summaries.is_empty();
        effects.disk(DiskOp::Sync { name: pack_path(self.open) }, Waiter::Batch);
    }

    /// Adds a record whose write has succeeded.
    pub(super) fn written(&mut self, place: Place, summary: Summary) {
        self.count(place, &summary);
        self.all.entry(place.pack).or_default().bytes = place.offset + place.bytes;
        self.summaries.push((place, summary));
    }

    /// Ends a batch, after [`Packs::written`] for each of its records.
    pub(super) fn batch_ended(&mut self, is_written: bool, is_synced: bool) {
        self.has_tail |= !is_written;
        self.last_nonzero = self.next_nonzero.take().filter(|_| is_written).or(self.last_nonzero);
        if let Some(usage) = self.all.get_mut(&self.open).filter(|_| is_written && is_synced) {
            usage.synced.bytes = usage.bytes;
        }
    }

    /// Begins a new pack if the open one is full, or worth a compaction. No write may be in flight.
    pub(super) fn close_if_due(&mut self, effects: &mut Effects) {
        let is_due = |usage: &Usage| {
            let unneeded = usage.bytes - usage.needed();
            usage.bytes >= self.bytes_max || unneeded >= (self.bytes_max / EARLY).max(self.slack(usage))
        };
        let Some(usage) = self.all.get(&self.open).filter(|it| is_due(it) || self.is_open_suspect()) else { return };
        if std::mem::take(&mut self.has_tail) {
            // Cut off the remains of the failed write: an index is valid only for a pack of exactly its length.
            effects.disk(DiskOp::Allocate { name: pack_path(self.open), bytes: usage.bytes.into() }, Waiter::Nobody);
        }
        let index = write_index(self.open, &std::mem::take(&mut self.summaries), effects);
        // The index of a suspect pack may name records that are gone.
        self.set_closed(self.open, (!self.is_open_suspect()).then_some(index));
        (self.open, self.is_entry_synced, self.last_nonzero) = (self.open + 1, false, None);
        self.all.insert(self.open, Usage::default());
    }

    /// Notes that a pack is synced to its end, and the checksum of its `index`.
    pub(super) fn set_closed(&mut self, pack: u32, index: Option<u32>) {
        self.all.entry(pack).and_modify(|usage| usage.synced = Synced { bytes: usage.bytes, index });
    }

    // --- the list ---

    /// Marks the number of the open pack as used. Returns whether the list must be saved for that.
    pub(super) fn claim_number(&mut self) -> bool {
        std::mem::replace(&mut self.highest, self.open) != self.open
    }

    /// Starts to write the list, if it has changed.
    pub(super) fn save_list(&mut self, unreadable: &BTreeSet<PartId>, effects: &mut Effects) {
        let packs = self.all.iter().map(|(pack, it)| (*pack, it.synced)).filter(|(_, it)| it.bytes > 0).collect();
        let unreadable = unreadable.iter().copied().take(LISTED_UNREADABLE_MAX).collect();
        let list = PackList { highest: self.highest, packs, unreadable };
        if self.highest > 0 && self.listed.as_ref() != Some(&list) {
            effects.disk(DiskOp::Replace { name: PACK_LIST.into(), bytes: encode_checked(&list).1 }, Waiter::PackList);
            self.listed = Some(list);
        }
    }

    pub(super) fn list_failed(&mut self) {
        self.listed = None;
    }

    // --- damage ---

    pub(super) fn suspect(&mut self, pack: u32) {
        if let Some(usage) = self.all.get_mut(&pack).filter(|it| it.condition == Condition::Intact) {
            usage.condition = Condition::Suspect;
        }
    }

    pub(super) fn has_suspect(&self) -> bool {
        self.all.values().any(|usage| usage.condition == Condition::Suspect)
    }

    pub(super) fn is_open_suspect(&self) -> bool {
        self.all.get(&self.open).is_some_and(|usage| usage.condition == Condition::Suspect)
    }

    /// Suspects each pack that is not among the `files` of the folder, or is too short.
    pub(super) fn compare_with_listing(&mut self, files: &[(String, u64)]) {
        let found = numbered(files, ".pack");
        let short = self.all.iter().filter(|(pack, usage)| found.get(pack).copied().unwrap_or(0) < usage.bytes);
        Vec::from_iter(short.map(|(pack, _)| *pack)).into_iter().for_each(|pack| self.suspect(pack));
    }

    pub(super) fn set_partly_known(&mut self, pack: u32) {
        self.all.entry(pack).and_modify(|usage| usage.condition = Condition::PartlyKnown);
    }

    /// Gives up the records that startup could not read. The node must have all its copies.
    pub(super) fn give_up_unread_records(&mut self) {
        let unknown = self.all.values_mut().filter(|usage| usage.condition == Condition::PartlyKnown);
        unknown.for_each(|usage| usage.condition = Condition::Dispensable);
    }

    // --- compaction ---

    /// Notes that the disk has refused a chunk or the reserve for lack of space.
    pub(super) fn note_low_space(&mut self) {
        self.low_space_rounds = LOW_SPACE_ROUNDS;
    }

    pub(super) fn is_space_low(&self) -> bool {
        self.low_space_rounds > 0
    }

    /// Returns how many bytes of a pack must be unneeded before it is worth compacting.
    fn slack(&self, usage: &Usage) -> u32 {
        usage.bytes.div_ceil(if self.is_space_low() { THRIFT } else { 2 })
    }

    /// Returns the bytes of deleted records that no compaction has freed yet.
    pub(super) fn unneeded_bytes(&self) -> u64 {
        self.all.values().map(|usage| u64::from(usage.bytes - usage.needed())).sum()
    }

    pub(super) fn postpone(&mut self, pack: u32) {
        self.all.entry(pack).and_modify(|usage| usage.skipped_rounds = SKIP_ROUNDS);
    }

    pub(super) fn next_round(&mut self) {
        self.low_space_rounds = self.low_space_rounds.saturating_sub(1);
        self.all.values_mut().for_each(|usage| usage.skipped_rounds = usage.skipped_rounds.saturating_sub(1));
    }

    /// Returns the emptiest closed pack, if it is empty enough, tiny or damaged, with its length.
    pub(super) fn worth_compacting(&self) -> Option<(u32, u32)> {
        let is_worth = |usage: &Usage| match usage.condition {
            Condition::Intact => {
                usage.bytes - usage.needed() >= self.slack(usage) || usage.bytes < self.bytes_max / EARLY
            }
            Condition::Suspect | Condition::Dispensable => true,
            Condition::PartlyKnown => false,
        };
        let closed = self.all.range(..self.open).filter(|(_, usage)| usage.skipped_rounds == 0 && is_worth(usage));
        closed.min_by_key(|(_, usage)| usage.needed()).map(|(pack, usage)| (*pack, usage.bytes))
    }

    /// Deletes a pack. Returns whether it still had live records, which are then lost.
    pub(super) fn remove(&mut self, pack: u32, unreadable: &BTreeSet<PartId>, effects: &mut Effects) -> bool {
        let usage = self.all.remove(&pack).unwrap_or_default();
        // Update the list first: after a crash, a listed pack without a file would count as lost.
        self.save_list(unreadable, effects);
        effects.disk(DiskOp::Remove { name: index_path(pack) }, Waiter::Required);
        if usage.condition == Condition::Dispensable {
            let to = format!("{QUARANTINE}/{pack:06}.pack");
            effects.disk(DiskOp::Rename { from: pack_path(pack), to }, Waiter::Nobody);
        }
        effects.disk(DiskOp::Remove { name: pack_path(pack) }, Waiter::Required);
        // Later compactions drop the tombstones for this pack. If a crash then brought the pack back, its deleted
        // records would return.
        effects.disk(DiskOp::SyncDir { name: PACKS.into() }, Waiter::Required);
        self.all.values_mut().for_each(|usage| _ = usage.deletions.remove(&pack));
        usage.live > 0
    }
}

/// Syncs a pack that gets no more records, and writes its index. A failed write of the index is ignored: the next
/// startup then reads the pack itself, which only takes longer. Returns the checksum of the index.
pub(super) fn write_index(pack: u32, summaries: &[(Place, Summary)], effects: &mut Effects) -> u32 {
    let (checksum, bytes) = encode_checked(&summaries);
    effects.disk(DiskOp::Sync { name: pack_path(pack) }, Waiter::Required);
    effects.disk(DiskOp::SyncDir { name: PACKS.into() }, Waiter::Required);
    effects.disk(DiskOp::Replace { name: index_path(pack), bytes }, Waiter::Nobody);
    checksum
}

pub(super) const PACK_LIST: &str = "ring/EXTENT";

/// The synced length of a pack.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Synced {
    pub(super) bytes: u32,
    /// The checksum of the index that was made from these bytes.
    pub(super) index: Option<u32>,
}

/// The content of `ring/EXTENT`: the packs that the directory should have, so that startup notices a lost one.
///
/// The list may lag, but it never overstates: it names only synced bytes, and a pack is removed from it before the pack
/// is deleted. Version 0.2.0 ignores the file. So a mismatch never prevents a startup: it is reported, and the packs
/// themselves are read.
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
        // Version 0.2.0 compacts without updating the list, but it always begins a newer pack before it deletes one. So
        // if a newer pack exists, a missing one is no loss.
        let is_outdated = found.keys().any(|pack| *pack > self.highest);
        let is_lost = |pack, synced: &Synced| found.get(pack).map_or(!is_outdated, |bytes| *bytes < synced.bytes);
        self.packs.iter().filter(|(pack, synced)| is_lost(*pack, synced)).map(|(pack, _)| *pack).collect()
    }
}

/// The length of one read of a pack. It is limited because all other operations of the node's disk wait for the read.
const READ_BYTES: usize = 1 << 20;
/// The length of one read after an I/O error.
const CAREFUL_BYTES: usize = 16 << 10;

/// Reads a whole pack. After an I/O error it continues in small steps, so that a bad sector loses only the records near
/// it.
#[derive(Default)]
pub(super) struct PackReader {
    pack: u32,
    length: usize,
    /// Zeros stand for the bytes that cannot be read.
    bytes: Vec<u8>,
    /// Small reads are used up to this offset, which is the end of the long read that failed.
    careful_until: usize,
    is_repeating: bool,
    gap: Option<io::Error>,
}

impl PackReader {
    pub(super) fn new(pack: u32, length: u32) -> Self {
        PackReader { pack, length: length as usize, ..PackReader::default() }
    }

    pub(super) fn pack(&self) -> u32 {
        self.pack
    }

    /// Returns the error because of which some bytes were skipped.
    pub(super) fn gap(&self) -> Option<&io::Error> {
        self.gap.as_ref()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (Place, Record)> {
        scan(self.pack, &self.bytes)
    }

    fn next_end(&self) -> usize {
        let start = self.bytes.len();
        self.length.min(start + if start < self.careful_until { CAREFUL_BYTES } else { READ_BYTES })
    }

    pub(super) fn next_read(&self) -> DiskOp {
        let offset = self.bytes.len() as u64;
        DiskOp::Read { name: pack_path(self.pack), offset, bytes: self.next_end() as u64 - offset }
    }

    /// Takes the result of [`PackReader::next_read`]. Returns whether the pack has ended.
    ///
    /// # Errors
    /// The read has failed for a cause outside the file, such as a lack of descriptors.
    pub(super) fn take(&mut self, result: io::Result<Bytes>) -> io::Result<bool> {
        let (end, was_repeated) = (self.next_end(), std::mem::take(&mut self.is_repeating));
        match result {
            Ok(more) => {
                self.bytes.extend_from_slice(&more);
                if self.bytes.len() < end {
                    return Ok(true);
                }
            }
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
            Err(error) if !is_damage(&error) => return Err(error),
            Err(_) if self.bytes.len() >= self.careful_until => self.careful_until = end,
            Err(_) if !was_repeated => self.is_repeating = true,
            Err(error) => {
                self.bytes.resize(end, 0);
                self.gap = Some(error);
            }
        }
        Ok(self.bytes.len() >= self.length)
    }
}

#[test]
fn a_pack_that_an_older_program_has_compacted_is_not_lost() {
    let synced = Synced { bytes: 50, index: None };
    let list = PackList { highest: 2, packs: [(1, synced), (2, synced)].into(), unreadable: Vec::new() };
    assert_eq!(list.lost(&[(2, 70)].into()), [1]);
    assert_eq!(list.lost(&[(2, 49), (3, 9)].into()), [2]);
}
