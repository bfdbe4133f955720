//! The part layout: how a file is split into parts, and parts into blocks. Each extent has its own layout, so in a file
//! of several extents, "file" here means one extent.
//!
//! ```text
//!   [ part 1              | part 2              | part 3       ]
//!   [ block | block | bl. | block | block | bl. | ...           exact: to the byte
//!   [ block | block | block | block | block | block | bl.       rounded: at 1 MiB
//! ```
//!
//! Each of the n parts is 1/n of the file, rounded to whole blocks. Exact splits and files of less than n MiB are
//! rounded to bytes instead. The first parts get the remainder.
//! Each part starts with a new block, so every block is read from a single part file.

use serde::{Deserialize, Serialize};

/// Length of a block, in bytes; the last one of a part may be shorter.
pub const BLOCK_BYTES: u64 = 1 << 20;

/// Describes how a file is split into parts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct PartLayout {
    size: u64,
    parts: u16,
    exact: bool,
}

/// A byte range of the file within one block of one part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlockRange {
    /// The part number, from 1.
    pub part: u16,
    /// The block number within the part, from 0.
    pub block: u64,
    /// Offset of the block in the file, in bytes.
    pub at: u64,
    /// Length of the whole block, in bytes.
    pub bytes: u64,
    /// Offset of the range in the block, in bytes.
    pub skip: u64,
    /// Length of the range, in bytes.
    pub take: u64,
}

impl PartLayout {
    /// Splits `size` bytes into `parts` parts (0 is treated as 1). The split is exact to the byte if `exact` is set,
    /// or if the file has less than one block per part.
    pub fn new(size: u64, parts: u16, exact: bool) -> Self {
        let parts = parts.max(1);
        PartLayout { size, parts, exact: exact || size < u64::from(parts) * BLOCK_BYTES }
    }

    /// Returns the number of parts for a file of `size` bytes on `slots` nodes, given a minimum part size of
    /// `min_part` bytes.
    pub fn part_count(size: u64, slots: u16, min_part: u64) -> u16 {
        let most = size.checked_div(min_part).unwrap_or(u64::MAX);
        most.clamp(1, u64::from(slots.max(1))) as u16
    }

    /// Returns the file size, in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the number of parts.
    pub fn parts(&self) -> u16 {
        self.parts
    }

    /// Returns whether the split is exact to the byte.
    #[cfg(feature = "lab")]
    pub fn is_exact(&self) -> bool {
        self.exact
    }

    /// Returns whether all parts start at multiples of the block size.
    pub fn is_aligned(&self) -> bool {
        !self.exact || self.parts == 1
    }

    /// Returns the byte offset of part `part` (from 1) in the file. Past the last part, returns the file size.
    pub fn start(&self, part: u16) -> u64 {
        let (before, parts) = (u64::from(part.saturating_sub(1).min(self.parts)), u64::from(self.parts));
        let share = |whole: u64| before * (whole / parts) + before.min(whole % parts);
        if self.exact {
            share(self.size)
        } else {
            share(self.size.div_ceil(BLOCK_BYTES)).saturating_mul(BLOCK_BYTES).min(self.size)
        }
    }

    /// Length of part `part`, in bytes.
    pub fn bytes(&self, part: u16) -> u64 {
        self.start(part.saturating_add(1)) - self.start(part)
    }

    /// Returns the number of blocks in part `part`.
    #[cfg(feature = "lab")]
    pub fn blocks(&self, part: u16) -> u64 {
        self.bytes(part).div_ceil(BLOCK_BYTES)
    }

    /// Returns the part that contains the byte at `offset`, or `None` if `offset` is outside the file.
    pub fn part_at(&self, offset: u64) -> Option<u16> {
        if offset >= self.size {
            return None;
        }
        let (mut low, mut high) = (1, self.parts);
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            if self.start(middle) <= offset {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        Some(low)
    }

    /// Returns the range from `offset` to the end of its block.
    pub fn piece_at(&self, offset: u64) -> Option<BlockRange> {
        let part = self.part_at(offset)?;
        let (start, bytes) = (self.start(part), self.bytes(part));
        let block = (offset - start) / BLOCK_BYTES;
        let skip = (offset - start) % BLOCK_BYTES;
        let bytes = (bytes - block * BLOCK_BYTES).min(BLOCK_BYTES);
        Some(BlockRange { part, block, at: offset - skip, bytes, skip, take: bytes - skip })
    }

    /// Splits the `length` bytes at `offset` into one range per block, in order. Stops at the end of the file.
    pub fn pieces(&self, offset: u64, length: u64) -> impl Iterator<Item = BlockRange> + use<> {
        let (layout, mut at, end) = (*self, offset, offset.saturating_add(length));
        std::iter::from_fn(move || {
            let mut piece = layout.piece_at(at).filter(|_| at < end)?;
            piece.take = piece.take.min(end - at);
            at += piece.take;
            Some(piece)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MIB: u64 = BLOCK_BYTES;

    fn lengths(size: u64, parts: u16, exact: bool) -> Vec<u64> {
        let layout = PartLayout::new(size, parts, exact);
        (1..=parts).map(|part| layout.bytes(part)).collect()
    }

    #[test]
    fn the_table() {
        // the original's own example
        assert_eq!(lengths(16_777_216, 5, true), [3_355_444, 3_355_443, 3_355_443, 3_355_443, 3_355_443]);
        assert_eq!(lengths(0, 5, false), [0; 5]);
        assert_eq!(lengths(1, 5, false), [1, 0, 0, 0, 0]);
        assert_eq!(lengths(4, 5, false), [1, 1, 1, 1, 0]);
        assert_eq!(lengths(5, 5, false), [1; 5]);
        assert_eq!(lengths(6, 5, false), [2, 1, 1, 1, 1]);
        assert_eq!(lengths(5 * MIB - 1, 5, false), [MIB, MIB, MIB, MIB, MIB - 1]);
        assert_eq!(lengths(5 * MIB, 5, false), [MIB; 5]);
        assert_eq!(lengths(5 * MIB + 1, 5, false), [2 * MIB, MIB, MIB, MIB, 1]);
        assert_eq!(lengths(16 * MIB, 5, false), [4 * MIB, 3 * MIB, 3 * MIB, 3 * MIB, 3 * MIB]);
        assert_eq!(lengths(7, 1, false), [7]);
        assert_eq!(PartLayout::new(7, 0, false).parts(), 1);
    }

    #[test]
    fn small_files_are_narrowed() {
        let width = |size, min_part| PartLayout::part_count(size, 5, min_part);
        assert_eq!([width(0, 0), width(3, 0), width(1 << 40, 0)], [5, 5, 5]);
        assert_eq!([width(0, 64), width(63, 64), width(127, 64), width(128, 64)], [1, 1, 1, 2]);
        assert_eq!([width(320, 64), width(1 << 40, 64), width(9, u64::MAX)], [5, 5, 1]);
        assert_eq!(PartLayout::part_count(9, 0, 0), 1);
    }

    fn any_cuts() -> impl Strategy<Value = PartLayout> {
        let size =
            prop_oneof![0..200u64, 0..40 * MIB, (0..40u64, 0..3u64).prop_map(|(n, d)| (n * MIB + d).saturating_sub(1))];
        (size, 1..24u16, any::<bool>()).prop_map(|(size, parts, exact)| PartLayout::new(size, parts, exact))
    }

    proptest! {
        #[test]
        fn parts_follow_on_each_other_and_differ_little(layout in any_cuts()) {
            let lengths: Vec<u64> = (1..=layout.parts()).map(|part| layout.bytes(part)).collect();
            prop_assert_eq!(lengths.iter().sum::<u64>(), layout.size());
            prop_assert_eq!((layout.start(1), layout.start(layout.parts() + 1)), (0, layout.size()));
            prop_assert!(lengths.is_sorted_by(|a, b| a >= b), "the first take what is left over");
            let apart = lengths[0] - lengths[lengths.len() - 1];
            let most = if layout.is_aligned() { 2 * MIB - 1 } else { 1 };
            prop_assert!(apart <= most);
            if layout.is_aligned() {
                prop_assert!((1..=layout.parts()).all(|part| layout.start(part) % MIB == 0));
            }
        }

        #[test]
        fn pieces_are_the_range(layout in any_cuts(), offset in 0..41 * MIB, length in 0..5 * MIB) {
            let mut at = offset;
            for piece in layout.pieces(offset, length) {
                prop_assert_eq!(piece.at + piece.skip, at);
                prop_assert_eq!(Some(piece.part), layout.part_at(at));
                prop_assert!(piece.take > 0 && piece.skip + piece.take <= piece.bytes && piece.bytes <= MIB);
                prop_assert_eq!(piece.at, layout.start(piece.part) + piece.block * MIB);
                prop_assert!(piece.block < layout.blocks(piece.part));
                at += piece.take;
            }
            prop_assert_eq!(at, offset.max(layout.size().min(offset.saturating_add(length))));
        }
    }

    #[test]
    fn the_greatest_size_overflows_nothing() {
        for exact in [false, true] {
            let layout = PartLayout::new(u64::MAX, 7, exact);
            assert_eq!((1..=7).map(|part| layout.bytes(part)).sum::<u64>(), u64::MAX);
            assert_eq!(layout.piece_at(u64::MAX - 1).map(|piece| piece.part), Some(7));
            assert_eq!(layout.pieces(u64::MAX - 5, u64::MAX).map(|piece| piece.take).sum::<u64>(), 5);
        }
    }
}
