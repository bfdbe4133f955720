//! The file `WITNESS`: the lineage of a replica, and the marks of its peers. See [`super::witness`].
//!
//! ```text
//!   slot: [crc32c 4][length 4][generation and record, in postcard]     at the bytes 0 and 1536
//! ```
//!
//! Each start replaces the whole file. Later writes go into one slot, and the slots change places at each sync. So they
//! need no room on the disk, and a power cut leaves at least the last synced record.

use super::lineage::{Lineage, Mark};
use crate::component::{Context, DiskOp, NetComponent, Token};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The file in the log's directory with which replicas notice a directory that has gone back.
pub const WITNESS: &str = "WITNESS";
const SLOT_BYTES: usize = 1536;
/// The number of marks that fit into a slot. That is enough for all voters, also while they change.
pub(super) const MARKS_MAX: usize = 12;

/// Facts about the files in the log's directory that disk operations do not tell.
pub trait FileFacts: Send + Sync {
    /// Returns the creation time of a file in nanoseconds, if the file system records it.
    fn created(&self, name: &str) -> Option<u64>;

    /// Returns the size of all files below a folder, in bytes.
    fn bytes_in(&self, _folder: &str) -> u64 {
        0
    }
}

/// Why a directory may lack what its replica has promised. A greater value is the stronger reason.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Doubt {
    /// Its files have new creation times.
    Copied,
    /// The operator has said that it was restored.
    Restored,
    /// A peer has seen a later state of it.
    RolledBack,
    /// That peer has joined since, so the directory lists too few members.
    Outgrown,
}

/// The content of the file.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
pub(super) struct Record {
    pub(super) replica: u64,
    /// The creation time of the file. A copy has the same bytes, but another creation time.
    pub(super) created: Option<u64>,
    pub(super) doubt: Option<Doubt>,
    pub(super) lineage: Lineage,
    /// The newest mark of each peer, by its replica id.
    pub(super) marks: BTreeMap<u64, Mark>,
}

impl Record {
    /// Reads the newest intact slot of a file that was `created` at this time.
    pub(super) fn read(bytes: &[u8], created: Option<u64>) -> Option<Self> {
        let decode = |slot: &[u8]| -> Option<(u64, Record)> {
            let (checksum, slot) = slot.split_first_chunk()?;
            let (length, slot) = slot.split_first_chunk()?;
            let content = slot.get(..u32::from_le_bytes(*length) as usize)?;
            (crc32c::crc32c(content) == u32::from_le_bytes(*checksum)).then(|| postcard::from_bytes(content).ok())?
        };
        let (_, mut record) = bytes.chunks(SLOT_BYTES).filter_map(decode).max_by_key(|(generation, _)| *generation)?;
        if record.created.is_some() && record.created != created {
            record.doubt = record.doubt.max(Some(Doubt::Copied));
        }
        Some(record)
    }

    fn slot(&self, generation: u64) -> Vec<u8> {
        let content: Vec<u8> = postcard::to_vec(&(generation, self)).unwrap_or_default();
        let head = [crc32c::crc32c(&content), content.len() as u32].map(u32::to_le_bytes);
        [head.as_flattened(), &content].concat()
    }

    fn whole_file(&self) -> Vec<u8> {
        let mut slot: Vec<u8> = self.slot(0);
        slot.resize(SLOT_BYTES, 0);
        slot.repeat(2)
    }
}

/// Returns the content of the file [`WITNESS`] with which a directory in doubt counts as the member, or `None` if it is
/// in no doubt. Write it into the existing file, which was `created` at this time.
pub fn vouch_for(bytes: &[u8], created: Option<u64>, now_ms: u64) -> Option<Vec<u8>> {
    let mut record: Record = Record::read(bytes, created).filter(|record| record.doubt.is_some())?;
    record.lineage.begin_epoch(now_ms);
    Some(Record { created, doubt: None, ..record }.whole_file())
}

/// Writes the file. The disk performs the operations of a component in their order, so none waits for another.
#[derive(Default)]
pub(super) struct WitnessFile {
    /// Whether this incarnation has created the file, and no write has failed since.
    is_open: bool,
    creating: Option<Token>,
    writes: Vec<Token>,
    generation: u64,
    writes_last_slot: bool,
}

impl WitnessFile {
    /// Replaces the file. Its creation time is not known yet, so the record must be written again afterwards.
    pub(super) fn create(&mut self, record: &Record, cx: &mut Context<'_, impl NetComponent>) {
        let bytes = Record { created: None, ..record.clone() }.whole_file().into();
        self.writes.extend(self.creating.replace(cx.disk(DiskOp::Replace { name: WITNESS.into(), bytes })));
        self.is_open = false;
    }

    pub(super) fn write(&mut self, record: &Record, cx: &mut Context<'_, impl NetComponent>) {
        self.generation += 1;
        let offset = SLOT_BYTES * usize::from(self.writes_last_slot);
        self.writes.push(cx.disk(DiskOp::overwrite(WITNESS, offset as u64, record.slot(self.generation).into())));
    }

    pub(super) fn sync(&mut self, cx: &mut Context<'_, impl NetComponent>) {
        self.writes.push(cx.disk(DiskOp::Sync { name: WITNESS.into() }));
        self.writes_last_slot = !self.writes_last_slot;
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.creating == Some(token) || self.writes.contains(&token)
    }

    /// Takes the result of an operation. Returns whether it has created the file.
    pub(super) fn finished(&mut self, token: Token, is_done: bool) -> bool {
        self.writes.retain(|write| *write != token);
        let has_created = self.creating.take_if(|creating| *creating == token).is_some() && is_done;
        self.is_open = has_created || self.is_open && is_done;
        has_created
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn is_busy(&self) -> bool {
        self.creating.is_some() || !self.writes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::super::lineage::RUNS_MAX;
    use super::super::record::WalPosition;
    use super::*;

    fn record() -> Record {
        let mut lineage = Lineage::new(2);
        lineage.begin_run(3);
        lineage.reach(WalPosition { segment: 4, offset: 5 });
        let marks = [(6, lineage.mark().expect("a synced end"))].into();
        Record { replica: 1, created: Some(7), doubt: None, lineage, marks }
    }

    #[test]
    fn the_bytes_are_pinned() {
        let content = [9, 1, 1, 7, 0, 2, 0, 0, 1, 3, 4, 5, 1, 6, 2, 3, 4, 5];
        assert_eq!(record().slot(9), [&crc32c::crc32c(&content).to_le_bytes()[..], &[18, 0, 0, 0], &content].concat());
    }

    #[test]
    fn the_largest_record_fits_a_slot() {
        let mut lineage = Lineage::new(u64::MAX);
        for _ in 0..=RUNS_MAX {
            lineage.begin_run(u32::MAX);
            lineage.reach(WalPosition { segment: u64::MAX, offset: u64::MAX });
        }
        let marks = (0..MARKS_MAX as u64).filter_map(|id| Some((u64::MAX - id, lineage.mark()?))).collect();
        let record = Record { replica: u64::MAX, created: Some(u64::MAX), doubt: Some(Doubt::Copied), lineage, marks };
        assert!(record.slot(u64::MAX).len() <= SLOT_BYTES);
    }

    #[test]
    fn a_torn_write_leaves_the_other_slot() {
        let (old, new) = (record(), Record { replica: 300, ..record() });
        let slot = new.slot(1);
        for length in 0..=slot.len() {
            let mut file = old.whole_file();
            file[..length].copy_from_slice(&slot[..length]);
            assert_eq!(Record::read(&file, Some(7)).as_ref(), Some(if length == slot.len() { &new } else { &old }));
        }
    }

    #[test]
    fn another_creation_time_shows_a_copy_and_vouching_holds_for_one_file() {
        let doubt = |file: &[u8], created| Record::read(file, created).expect("an intact file").doubt;
        let (file, copied) = (record().whole_file(), Some(Doubt::Copied));
        assert_eq!([Some(7), Some(8), None].map(|created| doubt(&file, created)), [None, copied, copied]);
        assert_eq!(vouch_for(&file, Some(7), 0), None);
        let vouched = vouch_for(&file, Some(8), 0).expect("a copy");
        assert_eq!([Some(8), Some(9)].map(|created| doubt(&vouched, created)), [None, copied]);
    }
}
