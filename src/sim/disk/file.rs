//! A simulated file: its durable content and its unsynced writes.

use crate::sim::faults::{CrashLoss, DiskFaults};
use bytes::{Bytes, BytesMut};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Size of an atomic disk write, in bytes. A torn write loses whole sectors, or is truncated.
const SECTOR: u64 = 512;
const PAGE: u64 = 4096;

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

/// The bytes of a file in memory. Holes are not stored, and a clone shares all unchanged pages with the original, so a
/// preallocated log uses no memory.
#[derive(Clone, Default, Debug)]
struct FileContent {
    bytes: u64,
    pages: BTreeMap<u64, Arc<[u8; PAGE as usize]>>,
}

impl FileContent {
    fn len(&self) -> u64 {
        self.bytes
    }

    /// Returns whether no byte was written.
    fn is_blank(&self) -> bool {
        self.pages.is_empty()
    }

    /// Writes at `offset` and extends the content if necessary.
    fn write(&mut self, offset: u64, mut bytes: &[u8]) {
        let mut at = offset;
        while !bytes.is_empty() {
            let start = (at % PAGE) as usize;
            let (piece, rest) = bytes.split_at(bytes.len().min(PAGE as usize - start));
            self.page(at / PAGE)[start..start + piece.len()].copy_from_slice(piece);
            (at, bytes) = (at + piece.len() as u64, rest);
            self.bytes = self.bytes.max(at);
        }
    }

    /// Truncates the content, or extends it with zeros.
    fn set_len(&mut self, bytes: u64) {
        if bytes < self.bytes {
            self.pages.split_off(&bytes.div_ceil(PAGE));
            if let Some(last) = self.pages.get_mut(&(bytes / PAGE)) {
                Arc::make_mut(last)[(bytes % PAGE) as usize..].fill(0);
            }
        }
        self.bytes = bytes;
    }

    /// Reads `bytes` bytes from `offset`, or fewer at the end of the file.
    fn read(&self, offset: u64, bytes: u64) -> Bytes {
        let end = offset.saturating_add(bytes).min(self.bytes);
        let mut read = BytesMut::zeroed(end.saturating_sub(offset) as usize);
        let mut at = offset;
        while at < end {
            let start = at % PAGE;
            let piece = (PAGE - start).min(end - at) as usize;
            if let Some(page) = self.pages.get(&(at / PAGE)) {
                let to = (at - offset) as usize;
                read[to..to + piece].copy_from_slice(&page[start as usize..start as usize + piece]);
            }
            at += piece as u64;
        }
        read.freeze()
    }

    /// Flips a bit; bit 0 is the lowest bit of the first byte. Returns false if the bit is beyond the end.
    fn flip(&mut self, bit: u64) -> bool {
        let at = bit / 8;
        if at < self.bytes {
            self.page(at / PAGE)[(at % PAGE) as usize] ^= 1 << (bit % 8);
        }
        at < self.bytes
    }

    fn page(&mut self, number: u64) -> &mut [u8; PAGE as usize] {
        Arc::make_mut(self.pages.entry(number).or_insert_with(|| Arc::new([0; PAGE as usize])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Compares the content with a plain vector.
        #[test]
        fn it_is_as_if_every_byte_were_stored(
            steps in prop::collection::vec((0u64..20_000, 0usize..9000, any::<u8>(), 0u8..4), 1..12),
        ) {
            let (mut content, mut plain) = (FileContent::default(), Vec::new());
            for (at, length, byte, what) in steps {
                match what {
                    0 => {
                        content.set_len(at);
                        plain.resize(at as usize, 0u8);
                    }
                    1 => prop_assert_eq!(content.flip(8 * at + 3), match plain.get_mut(at as usize) {
                        Some(byte) => { *byte ^= 8; true }
                        None => false,
                    }),
                    _ => {
                        let bytes = vec![byte; length];
                        content.write(at, &bytes);
                        if length > 0 && plain.len() < at as usize + length {
                            plain.resize(at as usize + length, 0);
                        }
                        if length > 0 {
                            plain[at as usize..at as usize + length].copy_from_slice(&bytes);
                        }
                    }
                }
                prop_assert_eq!(content.len(), plain.len() as u64);
                prop_assert_eq!(content.read(0, u64::MAX), &plain[..]);
                let part = &plain[(at as usize / 2).min(plain.len())..];
                prop_assert_eq!(content.read(at / 2, 5000), &part[..part.len().min(5000)]);
            }
        }
    }
}
