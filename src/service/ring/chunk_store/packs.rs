//! The pack files: appends records, and counts how much of each pack is still needed.

use super::disk::{Effects, Waiter};
use super::pack_list::{PACK_LIST, PackList, Synced};
use super::quarantine::QUARANTINE;
use super::record::{Place, Record, Summary, encode_checked};
use crate::component::DiskOp;
use crate::service::ring::ids::PartId;
use std::collections::{BTreeMap, BTreeSet};

/// The folder of the packs.
pub const PACKS: &str = "ring/packs";

/// The open pack is closed early if most of it, and at least 1/`EARLY` of a full pack, is no longer needed.
const EARLY: u32 = 64;

/// While room is short, a pack is compacted if 1/`THRIFT` of it is no longer needed.
const THRIFT: u32 = 32;

/// Room counts as short for so many rounds of chores after a refusal: a day.
const SHORT_ROUNDS: u32 = 86_400;

/// A pack that cannot be compacted rests for so many rounds of chores, so that the others get their turn.
const REST_ROUNDS: u8 = 20;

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
    Sound,
    /// A read has failed, so the pack is compacted however full it is.
    Suspect,
    /// The start could not read all of it. The rest may have last copies, so the pack stays.
    PartlyKnown,
    /// The same, but the node has all its copies elsewhere. A compaction sets the pack aside.
    Dispensable,
}

#[derive(Default)]
struct Usage {
    bytes: u32,
    synced: Synced,
    condition: Condition,
    rests: u8,
    /// The bytes of the chunks and labels that count.
    live: u32,
    /// The bytes of the deletions that name each other pack.
    deletions: BTreeMap<u32, u32>,
}

impl Usage {
    fn needed(&self) -> u32 {
        self.live + self.deletions.values().sum::<u32>()
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Packs {
    bytes_max: u32,
    all: BTreeMap<u32, Usage>,
    /// The pack that gets new records. It is newer than all others, so no number is used twice.
    open: u32,
    summaries: Vec<(Place, Summary)>,
    is_named: bool,
    /// A failed write may have left bytes behind the records of the open pack.
    has_tail: bool,
    /// The offset of the last byte of the open pack that is not zero.
    last_mark: Option<u64>,
    /// The same for the write that is under way.
    next_mark: Option<u64>,
    /// The highest number of a pack that was ever written.
    highest: u32,
    /// The list on the disk, if it is known.
    listed: Option<PackList>,
    short_rounds: u32,
}

impl Packs {
    /// Continues behind the `highest` number. The packs come with their lengths. An old pack may end in a failed sync.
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
        self.next_mark = bytes.iter().rposition(|byte| *byte != 0).map(|at| u64::from(end) + at as u64);
        let write = DiskOp::WriteAt { name: pack_path(self.open), offset: end.into(), bytes: bytes.into() };
        effects.disk(write, Waiter::Batch);
        // The write fills a pack that was cut short with zeros, and so hides the loss from the roll call.
        if let Some(offset) = self.last_mark {
            effects.disk(DiskOp::Read { name: pack_path(self.open), offset, bytes: 1 }, Waiter::PackEnd(self.open));
        }
        places
    }

    /// Starts to make all written records durable.
    pub(super) fn sync(&mut self, effects: &mut Effects) {
        // After a failed write, the file may not exist yet.
        if !self.is_named {
            effects.disk(DiskOp::SyncDir { name: PACKS.into() }, Waiter::IfPresent);
        }
        self.is_named = !self.summaries.is_empty();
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
        self.last_mark = self.next_mark.take().filter(|_| is_written).or(self.last_mark);
        if let Some(usage) = self.all.get_mut(&self.open).filter(|_| is_written && is_synced) {
            usage.synced.bytes = usage.bytes;
        }
    }

    /// Begins a new pack if the open one is full, or worth a compaction. No write may be under way.
    pub(super) fn close_if_due(&mut self, effects: &mut Effects) {
        let is_due = |usage: &Usage| {
            let unneeded = usage.bytes - usage.needed();
            usage.bytes >= self.bytes_max || unneeded >= (self.bytes_max / EARLY).max(self.slack(usage))
        };
        let Some(usage) = self.all.get(&self.open).filter(|it| is_due(it) || self.is_open_suspect()) else { return };
        if std::mem::take(&mut self.has_tail) {
            // An index counts only for a pack of exactly its length.
            effects.disk(DiskOp::Allocate { name: pack_path(self.open), bytes: usage.bytes.into() }, Waiter::Nobody);
        }
        let index = write_index(self.open, &std::mem::take(&mut self.summaries), effects);
        // The index of a suspect pack may name records that are gone.
        self.set_closed(self.open, (!self.is_open_suspect()).then_some(index));
        (self.open, self.is_named, self.last_mark) = (self.open + 1, false, None);
        self.all.insert(self.open, Usage::default());
    }

    /// Notes that a pack is synced to its end, and the checksum of its `index`.
    pub(super) fn set_closed(&mut self, pack: u32, index: Option<u32>) {
        self.all.entry(pack).and_modify(|usage| usage.synced = Synced { bytes: usage.bytes, index });
    }

    // --- the list ---

    /// Takes the number of the open pack for good. Returns whether the list lacks it.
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
        if let Some(usage) = self.all.get_mut(&pack).filter(|it| it.condition == Condition::Sound) {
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
    pub(super) fn roll_call(&mut self, files: &[(String, u64)]) {
        let found = numbered(files, ".pack");
        let short = self.all.iter().filter(|(pack, usage)| found.get(pack).copied().unwrap_or(0) < usage.bytes);
        Vec::from_iter(short.map(|(pack, _)| *pack)).into_iter().for_each(|pack| self.suspect(pack));
    }

    pub(super) fn set_partly_known(&mut self, pack: u32) {
        self.all.entry(pack).and_modify(|usage| usage.condition = Condition::PartlyKnown);
    }

    /// The node has all its copies, so it needs no record that the start could not read.
    pub(super) fn dispense_with_unknown(&mut self) {
        let unknown = self.all.values_mut().filter(|usage| usage.condition == Condition::PartlyKnown);
        unknown.for_each(|usage| usage.condition = Condition::Dispensable);
    }

    // --- compaction ---

    /// The disk has refused a chunk or the ballast.
    pub(super) fn room_is_short(&mut self) {
        self.short_rounds = SHORT_ROUNDS;
    }

    pub(super) fn is_room_short(&self) -> bool {
        self.short_rounds > 0
    }

    /// Returns the unneeded bytes that make a pack worth its compaction.
    fn slack(&self, usage: &Usage) -> u32 {
        usage.bytes.div_ceil(if self.is_room_short() { THRIFT } else { 2 })
    }

    /// Returns the bytes of deleted records that no compaction has freed yet.
    pub(super) fn unneeded_bytes(&self) -> u64 {
        self.all.values().map(|usage| u64::from(usage.bytes - usage.needed())).sum()
    }

    pub(super) fn postpone(&mut self, pack: u32) {
        self.all.entry(pack).and_modify(|usage| usage.rests = REST_ROUNDS);
    }

    pub(super) fn next_round(&mut self) {
        self.short_rounds = self.short_rounds.saturating_sub(1);
        self.all.values_mut().for_each(|usage| usage.rests = usage.rests.saturating_sub(1));
    }

    /// Returns the emptiest closed pack, if it is empty enough, tiny or damaged, with its length.
    pub(super) fn worth_compacting(&self) -> Option<(u32, u32)> {
        let is_worth = |usage: &Usage| match usage.condition {
            Condition::Sound => {
                usage.bytes - usage.needed() >= self.slack(usage) || usage.bytes < self.bytes_max / EARLY
            }
            Condition::Suspect | Condition::Dispensable => true,
            Condition::PartlyKnown => false,
        };
        let closed = self.all.range(..self.open).filter(|(_, usage)| usage.rests == 0 && is_worth(usage));
        closed.min_by_key(|(_, usage)| usage.needed()).map(|(pack, usage)| (*pack, usage.bytes))
    }

    /// Deletes a pack. Returns whether it had records that still counted.
    pub(super) fn remove(&mut self, pack: u32, unreadable: &BTreeSet<PartId>, effects: &mut Effects) -> bool {
        let usage = self.all.remove(&pack).unwrap_or_default();
        // After a crash, a listed pack without its file would count as lost.
        self.save_list(unreadable, effects);
        effects.disk(DiskOp::Remove { name: index_path(pack) }, Waiter::Required);
        if usage.condition == Condition::Dispensable {
            let to = format!("{QUARANTINE}/{pack:06}.pack");
            effects.disk(DiskOp::Rename { from: pack_path(pack), to }, Waiter::Nobody);
        }
        effects.disk(DiskOp::Remove { name: pack_path(pack) }, Waiter::Required);
        // The deletions that name this pack are dropped from now on, so it must not return.
        effects.disk(DiskOp::SyncDir { name: PACKS.into() }, Waiter::Required);
        self.all.values_mut().for_each(|usage| _ = usage.deletions.remove(&pack));
        usage.live > 0
    }
}

/// Syncs a pack that gets no more records, and writes its index. Without the index, a start only takes longer.
/// Returns the checksum of the index.
pub(super) fn write_index(pack: u32, summaries: &[(Place, Summary)], effects: &mut Effects) -> u32 {
    let (checksum, bytes) = encode_checked(&summaries);
    effects.disk(DiskOp::Sync { name: pack_path(pack) }, Waiter::Required);
    effects.disk(DiskOp::SyncDir { name: PACKS.into() }, Waiter::Required);
    effects.disk(DiskOp::Replace { name: index_path(pack), bytes }, Waiter::Nobody);
    checksum
}
