//! The file `WITNESS`: the lineage of a replica, and the marks of its peers. See [`super::witness`].
//!
//! ```text
//!   slot: [crc32c 4][length 4][generation and record, in postcard]     at the bytes 0 and 1536
//! ```
//!
//! Each start replaces the whole file. Later writes overwrite one slot, and switch to the other slot after each sync.
//! So they need no free disk space, and a power cut leaves at least the last synced record.

use super::record::WalPosition;
use crate::component::{Context, DiskOp, NetComponent, Token};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The file in the log's directory with which replicas notice a directory that has been rolled back.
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
    /// A peer that joined after this directory's state has seen a later state, so the directory lists too few members.
    Outgrown,
}

/// The content of the file.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
pub(super) struct Record {
    pub(super) replica: u64,
    /// The creation time of the file when the record was written. A copied directory is detected by comparing it with
    /// the actual creation time.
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

/// Overrides a quarantine for an operator: returns new content for the file [`WITNESS`] without its doubt, or `None` if
/// it has none. Write that into the existing file, which was `created` at this time.
pub fn vouch_for(bytes: &[u8], created: Option<u64>, now_ms: u64) -> Option<Vec<u8>> {
    let mut record: Record = Record::read(bytes, created).filter(|record| record.doubt.is_some())?;
    record.lineage.begin_epoch(now_ms);
    Some(Record { created, doubt: None, ..record }.whole_file())
}

/// Writes the file. The disk runs a component's operations in order, so each can be submitted without waiting for the
/// previous one.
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

/// The number of runs that a lineage lists.
const RUNS_MAX: usize = 32;

/// How far a replica had synced its log.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Debug)]
pub(super) struct Mark {
    epoch: u64,
    run: u32,
    end: WalPosition,
}

impl Mark {
    pub(super) fn epoch(self) -> u64 {
        self.epoch
    }

    pub(super) fn is_of_same_run(self, other: Mark) -> bool {
        (self.epoch, self.run) == (other.epoch, other.run)
    }
}

/// The history of a directory's starts. With it, a replica can tell whether its directory still holds a state that it
/// once reported to a peer.
///
/// The time between two starts is a *run*, which has a random id. A [`Mark`] names a run and the synced end of the
/// write-ahead log. The lineage lists the runs of the directory, each with the end that it reached. A directory that
/// was rolled back lacks the run or the end of a later mark, however often it restarts and whatever it writes
/// afterwards.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
pub(super) struct Lineage {
    /// See [`Lineage::begin_epoch`].
    epoch: u64,
    /// The end of the log before the oldest listed run.
    first_end: WalPosition,
    runs: VecDeque<(u32, WalPosition)>,
}

impl Lineage {
    pub(super) fn new(epoch: u64) -> Self {
        Lineage { epoch, ..Lineage::default() }
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Records the end that the newest run has reached.
    pub(super) fn reach(&mut self, end: WalPosition) {
        *self.runs.back_mut().map_or(&mut self.first_end, |(_, end)| end) = end;
    }

    pub(super) fn begin_run(&mut self, id: u32) {
        if self.runs.len() >= RUNS_MAX
            && let Some((_, end)) = self.runs.pop_front()
        {
            self.first_end = end;
        }
        self.runs.push_back((id, WalPosition::default()));
    }

    /// Returns the id of the newest run.
    pub(super) fn run(&self) -> Option<u32> {
        self.runs.back().map(|(id, _)| *id)
    }

    /// Starts a new epoch, which makes the marks of all earlier epochs acceptable. Called when a directory continues
    /// although it may have been rolled back. Callers pass the wall-clock time in `at_least`, so that two copies of one
    /// directory choose different epochs.
    pub(super) fn begin_epoch(&mut self, at_least: u64) {
        self.epoch = at_least.max(self.epoch.saturating_add(1));
    }

    /// Returns the current mark, once the newest run has synced its log.
    pub(super) fn mark(&self) -> Option<Mark> {
        let (run, end) = *self.runs.back()?;
        (end != WalPosition::default()).then_some(Mark { epoch: self.epoch, run, end })
    }

    /// Returns whether the directory holds all that it held at `mark`.
    pub(super) fn holds(&self, mark: Mark) -> bool {
        let reached = self.runs.iter().find(|(id, _)| *id == mark.run).map_or(self.first_end, |(_, end)| *end);
        mark.epoch <= self.epoch && mark.end <= reached
    }

    /// Like [`Lineage::holds`], but accepts the losses of earlier epochs.
    pub(super) fn fits(&self, mark: Mark) -> bool {
        mark.epoch < self.epoch || self.holds(mark)
    }
}

#[cfg(test)]
mod tests {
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

    fn run(lineage: &mut Lineage, id: u32, offset: u64) -> Mark {
        lineage.begin_run(id);
        assert_eq!(lineage.mark(), None, "nothing is synced yet");
        lineage.reach(WalPosition { segment: 1, offset });
        lineage.mark().expect("a synced end")
    }

    #[test]
    fn a_sound_directory_fits_all_its_marks_also_those_of_forgotten_runs() {
        let mut lineage = Lineage::default();
        let marks = Vec::from_iter((1..=3 * RUNS_MAX as u32).map(|id| run(&mut lineage, id, id.into())));
        assert!(marks.iter().all(|mark| lineage.fits(*mark)));
    }

    #[test]
    fn neither_later_writes_nor_a_crash_loop_hide_a_rollback() {
        let mut original = Lineage::default();
        let early = run(&mut original, 1, 10);
        let snapshot = original.clone();
        original.reach(WalPosition { segment: 1, offset: 20 });
        let lost = [original.mark().expect("a synced end"), run(&mut original, 2, 20)];

        let (mut writing, mut crashing) = (snapshot.clone(), snapshot);
        run(&mut writing, 3, 500);
        (3..3 * RUNS_MAX as u32).for_each(|id| _ = run(&mut crashing, id, 10));
        for lineage in [writing, crashing] {
            assert_eq!((lineage.fits(early), lost.map(|mark| lineage.fits(mark))), (true, [false; 2]));
        }
    }

    #[test]
    fn a_copy_that_goes_on_fits_the_marks_of_its_original_but_not_the_other_way_round() {
        let mut original = Lineage::default();
        run(&mut original, 1, 10);
        let mut copy = original.clone();
        let lost = run(&mut original, 2, 90);
        copy.begin_epoch(0);
        let later = run(&mut copy, 3, 10);
        assert_eq!((copy.fits(lost), copy.holds(lost), original.fits(later)), (true, false, false));
    }
}
