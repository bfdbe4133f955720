//! A simulated file: its durable content and its unsynced writes.

use super::content::FileContent;
use super::faults::{CrashLoss, DiskFaults};
use bytes::Bytes;
use fastrand::Rng;
use std::sync::Arc;

/// Size of an atomic disk write, in bytes. A torn write loses whole sectors, or is truncated.
const SECTOR: u64 = 512;

/// A write that is not yet durable. An append is stored as a write at the former end of the file.
#[derive(Clone, Debug)]
enum UnsyncedWrite {
    Data { offset: u64, bytes: Bytes },
    Length(u64),
}

/// The effect of a crash on an unsynced write.
#[derive(Copy, Clone, PartialEq, Eq)]
enum CrashEffect {
    Kept,
    Torn,
    Lost,
}

/// A simulated file. Each sync empties the list of unsynced writes.
#[derive(Clone, Default)]
pub(super) struct SimFile {
    durable: FileContent,
    /// The content that reads return. Contains all writes, even writes that a failed sync dropped.
    seen: FileContent,
    unsynced: Vec<UnsyncedWrite>,
    readers: Readers,
}

/// Counts the streams that read the file. They keep the file alive after its removal. A clone starts without readers.
#[derive(Default)]
struct Readers(Arc<()>);

impl Clone for Readers {
    fn clone(&self) -> Self {
        Readers::default()
    }
}

impl SimFile {
    pub(super) fn len(&self) -> u64 {
        self.seen.len()
    }

    pub(super) fn read(&self, offset: u64, bytes: u64) -> Bytes {
        self.seen.read(offset, bytes)
    }

    /// A reader, which keeps the file until it is dropped.
    pub(super) fn reader(&self) -> Arc<()> {
        self.readers.0.clone()
    }

    pub(super) fn is_read(&self) -> bool {
        Arc::strong_count(&self.readers.0) > 1
    }

    pub(super) fn write(&mut self, offset: u64, bytes: Bytes) {
        if !bytes.is_empty() {
            self.seen.write(offset, &bytes);
            self.unsynced.push(UnsyncedWrite::Data { offset, bytes });
        }
    }

    pub(super) fn set_len(&mut self, bytes: u64) {
        self.seen.set_len(bytes);
        self.unsynced.push(UnsyncedWrite::Length(bytes));
    }

    /// All writes become durable.
    pub(super) fn sync(&mut self) {
        for write in self.unsynced.drain(..) {
            apply(&mut self.durable, &write);
        }
    }

    /// Simulates a failed sync: some writes become durable, and the rest are dropped for good. ext4
    /// and XFS still return the dropped data from memory, while
    /// Btrfs shows what is on the disk (Rebello et al., ATC 2020, table 1).
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        for write in self.unsynced.drain(..) {
            if rng.bool() {
                apply(&mut self.durable, &write);
            }
        }
        if rng.bool() {
            self.seen = self.durable.clone();
        }
    }

    /// Drops or tears unsynced writes, according to `faults`.
    pub(super) fn crash(&mut self, faults: &DiskFaults, rng: &mut Rng, loss: &mut CrashLoss) {
        let fates = fates(self.unsynced.len(), faults, rng);
        let last_kept = fates.iter().rposition(|fate| *fate != CrashEffect::Lost);
        let first_lost = fates.iter().position(|fate| *fate == CrashEffect::Lost);
        loss.reordered += u64::from(first_lost.is_some() && first_lost < last_kept);
        for (write, fate) in std::mem::take(&mut self.unsynced).iter().zip(fates) {
            match (fate, write) {
                (CrashEffect::Kept, _) => apply(&mut self.durable, write),
                (CrashEffect::Torn, UnsyncedWrite::Data { offset, bytes }) if bytes.len() > 1 => {
                    loss.torn += 1;
                    tear(&mut self.durable, *offset, bytes, rng);
                }
                (CrashEffect::Torn, _) => apply(&mut self.durable, write),
                (CrashEffect::Lost, _) => {
                    loss.writes += 1;
                    // The length is stored separately from the data, so a lost write may leave zeros.
                    if let UnsyncedWrite::Data { offset, bytes } = write
                        && faults.spared > 0.0
                        && rng.u32(0..4) == 0
                    {
                        let end = offset + bytes.len() as u64;
                        self.durable.set_len(self.durable.len().max(end));
                    }
                }
            }
        }
        self.seen = self.durable.clone();
    }

    pub(super) fn has_unsynced_writes(&self) -> bool {
        // The length of a file that only reserves space needs no sync.
        !(self.unsynced.is_empty() || self.seen.is_blank() && self.durable.is_blank())
    }

    /// Returns whether the last unsynced change writes data.
    #[cfg(feature = "lab")]
    pub(super) fn is_being_written(&self) -> bool {
        matches!(self.unsynced.last(), Some(UnsyncedWrite::Data { .. }))
    }

    /// Makes the unsynced changes durable, but only a prefix of the last write.
    #[cfg(feature = "lab")]
    pub(super) fn tear_last_write(&mut self, rng: &mut Rng) {
        if let Some(UnsyncedWrite::Data { bytes, .. }) = self.unsynced.last_mut() {
            bytes.truncate(rng.usize(..bytes.len()));
        }
        self.sync();
    }

    pub(super) fn durable_len(&self) -> u64 {
        self.durable.len()
    }

    /// Flips a bit in both the durable and the visible content.
    pub(super) fn flip(&mut self, bit: u64) -> bool {
        let flipped = self.durable.flip(bit);
        if flipped {
            self.seen.flip(bit);
        }
        flipped
    }
}

fn apply(content: &mut FileContent, write: &UnsyncedWrite) {
    match write {
        UnsyncedWrite::Data { offset, bytes } => content.write(*offset, bytes),
        UnsyncedWrite::Length(bytes) => content.set_len(*bytes),
    }
}

/// Decides for each of `count` changes, oldest first, whether it survives a crash.
pub(super) fn spared(count: usize, faults: &DiskFaults, rng: &mut Rng) -> Vec<bool> {
    if rng.f64() >= faults.spared {
        return vec![false; count];
    }
    if rng.f64() < faults.reordered {
        return std::iter::repeat_with(|| rng.bool()).take(count).collect();
    }
    let kept = rng.usize(0..=count);
    (0..count).map(|at| at < kept).collect()
}

fn fates(count: usize, faults: &DiskFaults, rng: &mut Rng) -> Vec<CrashEffect> {
    let spared = spared(count, faults, rng);
    let mut fates: Vec<CrashEffect> =
        spared.iter().map(|spared| if *spared { CrashEffect::Kept } else { CrashEffect::Lost }).collect();
    if let Some(last) = fates.iter().rposition(|fate| *fate == CrashEffect::Kept)
        && rng.f64() < faults.torn
    {
        fates[last] = CrashEffect::Torn;
    }
    fates
}

/// Writes a part of `bytes`: either a prefix or a random subset of the sectors.
fn tear(content: &mut FileContent, offset: u64, bytes: &[u8], rng: &mut Rng) {
    let end = offset + bytes.len() as u64;
    let sectors = offset / SECTOR..end.div_ceil(SECTOR);
    if sectors.end - sectors.start == 1 || rng.bool() {
        return content.write(offset, &bytes[..rng.usize(1..bytes.len())]);
    }
    let lost = rng.u64(sectors.clone());
    let kept = if lost == sectors.start { lost + 1 } else { lost - 1 };
    for sector in sectors {
        if sector == kept || (sector != lost && rng.bool()) {
            let from = (sector * SECTOR).max(offset);
            let to = ((sector + 1) * SECTOR).min(end);
            content.write(from, &bytes[(from - offset) as usize..(to - offset) as usize]);
        }
    }
}
