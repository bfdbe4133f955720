//! The pack files: appends records, and counts how much of each pack is still needed.

use super::disk::{Effects, Waiter};
use super::record::{Place, Record, Summary, encode_index};
use crate::component::DiskOp;
use std::collections::BTreeMap;

/// The folder of the packs.
pub const PACKS: &str = "ring/packs";

/// The open pack is closed early if most of it, and at least 1/`EARLY` of a full pack, is no longer needed.
const EARLY: u32 = 64;

pub(super) fn pack_path(pack: u32) -> String {
    format!("{PACKS}/{pack:06}.pack")
}

pub(super) fn index_path(pack: u32) -> String {
    format!("{PACKS}/{pack:06}.index")
}

#[derive(Default)]
struct Usage {
    bytes: u32,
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
}

impl Packs {
    /// Continues with a new pack behind these, which come with their lengths. An old pack may end in a failed sync.
    pub(super) fn new(bytes_max: u32, closed: impl Iterator<Item = (u32, u32)>) -> Self {
        let mut all = BTreeMap::from_iter(closed.map(|(pack, bytes)| (pack, Usage { bytes, ..Usage::default() })));
        let open = all.last_key_value().map_or(1, |(last, _)| last + 1);
        all.insert(open, Usage::default());
        Packs { bytes_max, all, open, ..Packs::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn contains(&self, pack: u32) -> bool {
        self.all.contains_key(&pack)
    }

    /// Returns whether the pack is long enough for a record at this place.
    pub(super) fn covers(&self, place: Place) -> bool {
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
    pub(super) fn write<'r>(&self, records: impl Iterator<Item = &'r Record>, effects: &mut Effects) -> Vec<Place> {
        let (mut bytes, end) = (Vec::new(), self.all.get(&self.open).map_or(0, |usage| usage.bytes));
        let places = records.map(|record| record.put(self.open, end, &mut bytes)).collect();
        let write = DiskOp::WriteAt { name: pack_path(self.open), offset: end.into(), bytes: bytes.into() };
        effects.disk(write, Waiter::Batch);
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

    /// Begins a new pack if the open one is full, or worth a compaction. No write may be under way.
    pub(super) fn close_if_due(&mut self, effects: &mut Effects) {
        let is_due = |usage: &Usage| {
            let unneeded = usage.bytes - usage.needed();
            usage.bytes >= self.bytes_max || unneeded >= (self.bytes_max / EARLY).max(usage.bytes / 2)
        };
        if self.all.get(&self.open).is_some_and(is_due) {
            write_index(self.open, &std::mem::take(&mut self.summaries), effects);
            (self.open, self.is_named) = (self.open + 1, false);
            self.all.insert(self.open, Usage::default());
        }
    }

    /// Returns the emptiest closed pack, if it is half empty or tiny, with its length.
    pub(super) fn worth_compacting(&self) -> Option<(u32, u32)> {
        let is_worth = |usage: &Usage| usage.needed() <= usage.bytes / 2 || usage.bytes < self.bytes_max / EARLY;
        let closed = self.all.range(..self.open).filter(|(_, usage)| is_worth(usage));
        closed.min_by_key(|(_, usage)| usage.needed()).map(|(pack, usage)| (*pack, usage.bytes))
    }

    /// Deletes a pack. Returns whether it had records that still counted.
    pub(super) fn remove(&mut self, pack: u32, effects: &mut Effects) -> bool {
        effects.disk(DiskOp::Remove { name: index_path(pack) }, Waiter::Required);
        effects.disk(DiskOp::Remove { name: pack_path(pack) }, Waiter::Required);
        // The deletions that name this pack are dropped from now on, so it must not return.
        effects.disk(DiskOp::SyncDir { name: PACKS.into() }, Waiter::Required);
        self.all.values_mut().for_each(|usage| _ = usage.deletions.remove(&pack));
        self.all.remove(&pack).is_some_and(|usage| usage.live > 0)
    }
}

/// Syncs a pack that gets no more records, and writes its index. Without the index, a start only takes longer.
pub(super) fn write_index(pack: u32, summaries: &[(Place, Summary)], effects: &mut Effects) {
    effects.disk(DiskOp::Sync { name: pack_path(pack) }, Waiter::Required);
    effects.disk(DiskOp::SyncDir { name: PACKS.into() }, Waiter::Required);
    effects.disk(DiskOp::Replace { name: index_path(pack), bytes: encode_index(summaries) }, Waiter::Nobody);
}
