//! The file `EXTENT` records how far the log was synced. Without it, a log that has lost its end would look like a torn
//! write.
//!
//! ```text
//!   slot: [replica 8][group 8][segment 8][offset 8][last index 8][crc32c 4]     at the bytes 0 and 512
//! ```
//!
//! One slot is written after each sync of the log, and before the acknowledgement. The file itself is synced at each
//! start and about once a second, and writes then switch to the other slot. So the recorded end may lag after a power
//! cut, or after an older program has run, but it is never ahead of the log.

use super::record::WalPosition;
use crate::component::DiskOp;

/// The file in the log's directory that records the synced end of the log.
pub const EXTENT: &str = "EXTENT";
/// From this level on, each program writes the file. So its absence is damage.
pub(super) const EXTENT_LEVEL: u8 = 3;
const SLOT_BYTES: usize = 44;
/// The distance between the slots.
const SECTOR_BYTES: usize = 512;
/// Ticks between two syncs of the file: 1 s.
const SYNC_TICKS: u32 = 40;
/// On a slow disk, two syncs of the file are at least the duration of this many log writes apart.
const WRITES_PER_SYNC: u32 = 20;

/// The end of a log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct LogEnd {
    pub(super) position: WalPosition,
    /// The index of its last entry, or of the snapshot that it follows.
    pub(super) last: u64,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    replica: u64,
    /// Zero while the replica has no group.
    group: u64,
    end: LogEnd,
}

impl Slot {
    fn encode(self) -> Vec<u8> {
        let Slot { replica, group, end: LogEnd { position, last } } = self;
        let mut bytes = Vec::with_capacity(SLOT_BYTES);
        bytes.extend([replica, group, position.segment, position.offset, last].map(u64::to_le_bytes).as_flattened());
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (numbers, _) = bytes.as_chunks::<8>();
        let [replica, group, segment, offset, last] = numbers.first_chunk()?.map(u64::from_le_bytes);
        let slot = Slot { replica, group, end: LogEnd { position: WalPosition { segment, offset }, last } };
        bytes.starts_with(&slot.encode()).then_some(slot)
    }
}

/// The content of the file, and the state of its writes.
#[derive(Clone, Copy, Default)]
pub(super) struct Extent {
    newest: Slot,
    writes_last_slot: bool,
    /// Whether the start has found all slots intact.
    is_whole: bool,
    /// Ticks since the first write that is not synced.
    unsynced_ticks: Option<u32>,
}

impl Extent {
    /// Returns the extent of a log of which nothing is known to be synced.
    pub(super) fn new(replica: u64, group: Option<u64>) -> Self {
        Extent { newest: Slot { replica, group: group.unwrap_or(0), ..Slot::default() }, ..Extent::default() }
    }

    /// Returns an extent that ends at the start of `segment`. A log without that segment then counts as damaged.
    pub(super) fn demanding(replica: u64, segment: u64) -> Self {
        let end = LogEnd { position: WalPosition { segment, offset: 0 }, last: 0 };
        Extent { newest: Slot { replica, group: 0, end }, ..Extent::default() }
    }

    /// Reads the file. Returns `None` if it has damage that no crash explains.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let bytes = Some(bytes).filter(|bytes| bytes.len() == SECTOR_BYTES + SLOT_BYTES)?;
        let [first, last] = [0, SECTOR_BYTES].map(|at| Slot::decode(&bytes[at..]));
        let writes_last_slot = last.map(|slot| slot.end) < first.map(|slot| slot.end);
        let newest = if writes_last_slot { first } else { last }?;
        Some(Extent { newest, writes_last_slot, is_whole: first.and(last).is_some(), unsynced_ticks: None })
    }

    pub(super) fn replica(&self) -> u64 {
        self.newest.replica
    }

    /// Returns the group that the directory belongs to, even if it has lost that group's data.
    pub(super) fn group(&self) -> Option<u64> {
        Some(self.newest.group).filter(|group| *group != 0)
    }

    pub(super) fn set_group(&mut self, group: u64) {
        self.newest.group = group;
    }

    /// Returns the end that the file had at the start.
    pub(super) fn end(&self) -> Option<LogEnd> {
        Some(self.newest.end).filter(|end| *end != LogEnd::default())
    }

    /// Returns whether the file must be recreated before its use. Only a recorded end proves that its creation was
    /// durable.
    pub(super) fn needs_creation(&self) -> bool {
        !self.is_whole || self.end().is_none()
    }

    /// Returns the write of the whole file.
    pub(super) fn create(&self) -> DiskOp {
        let mut bytes = self.newest.encode();
        bytes.resize(SECTOR_BYTES, 0);
        bytes.extend_from_within(..SLOT_BYTES);
        DiskOp::Replace { name: EXTENT.into(), bytes: bytes.into() }
    }

    /// Returns the write that records `end`. It takes effect only if the `count` disk operations before it succeed.
    pub(super) fn confirm(&mut self, end: LogEnd, count: usize) -> DiskOp {
        self.unsynced_ticks.get_or_insert(0);
        let offset = SECTOR_BYTES * usize::from(self.writes_last_slot);
        DiskOp::confirm(count, EXTENT, offset as u64, Slot { end, ..self.newest }.encode().into())
    }

    /// Counts a tick, and returns the sync if it is due. A write of the log takes `write_ticks` at present.
    pub(super) fn tick(&mut self, write_ticks: u32) -> Option<DiskOp> {
        self.unsynced_ticks = self.unsynced_ticks.map(|ticks| ticks.saturating_add(1));
        self.unsynced_ticks.take_if(|ticks| *ticks >= SYNC_TICKS.max(write_ticks.saturating_mul(WRITES_PER_SYNC)))?;
        self.writes_last_slot = !self.writes_last_slot;
        Some(DiskOp::Sync { name: EXTENT.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(offset: u64) -> LogEnd {
        LogEnd { position: WalPosition { segment: 3, offset }, last: 5 }
    }

    #[test]
    fn the_bytes_of_a_slot_are_pinned() {
        let bytes = Slot { replica: 1, group: 2, end: end(4) }.encode();
        let numbers = Vec::from_iter((1..=5).flat_map(|number| [number, 0, 0, 0, 0, 0, 0, 0]));
        assert_eq!(bytes, [&numbers[..], &crc32c::crc32c(&numbers).to_le_bytes()].concat());
    }

    #[test]
    fn a_torn_slot_leaves_the_synced_end_and_a_short_file_is_damaged() {
        let mut extent = Extent::new(1, Some(2));
        let DiskOp::Replace { bytes, .. } = extent.create() else { panic!("a whole file") };
        let mut file = bytes.to_vec();
        for (offset, length, syncs, read) in [(10, 44, true, 10), (20, 44, false, 20), (30, 30, false, 10)] {
            let DiskOp::WriteAt { offset, bytes, .. } = extent.confirm(end(offset), 2) else { panic!("a slot") };
            file[offset as usize..][..length].copy_from_slice(&bytes[..length]);
            assert!(!syncs || (0..SYNC_TICKS).any(|_| extent.tick(0).is_some()));
            assert_eq!(Extent::read(&file).and_then(|extent| extent.end()), Some(end(read)));
        }
        assert!((0..file.len()).all(|length| Extent::read(&file[..length]).is_none()));
        file[20] ^= 1;
        assert!(Extent::read(&file).is_none(), "both slots are damaged");
    }
}
