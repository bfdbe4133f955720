//! Hashes of a file's blocks, of its parts, and of the whole file.
//!
//! **Idea.** BLAKE3 is a tree hash. A block's hash is the chaining value of its subtree (O'Connor, Aumasson, Neves,
//! Wilcox-O'Hearn, sections 2.4 and 5.1). If all blocks start at multiples of the block size, their hashes merge into
//! the root that `b3sum` prints. Every byte is then hashed only once. If a file is split at other offsets, each part
//! is hashed as if it were a file. The root then needs a second pass over the same bytes.
//!
//! A part's digest is the BLAKE3 hash of its concatenated block hashes. The digest verifies the list of hashes, and
//! the list verifies each block before any of its bytes are forwarded.
//!
//! **Guarantee.** Data that passes verification equals the pushed data, provided that BLAKE3 is secure.

use super::part_layout::{BLOCK_BYTES, PartLayout};
use blake3::Hasher;
use blake3::hazmat::{HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};

/// A hash, 32 bytes.
pub type Hash = [u8; 32];

/// Returns the hash of the block at byte offset `at`. The offset is relative to the file if the file is split at
/// block boundaries, and otherwise relative to the part.
///
/// Returns zeros for an empty block. This value is never used.
pub fn block_hash(at: u64, block: &[u8]) -> Hash {
    if block.is_empty() {
        return Hash::default();
    }
    Hasher::new().set_input_offset(at).update(block).finalize_non_root()
}

/// Returns the offset of block `block` of part `part`, as [`block_hash`] expects it.
pub fn block_offset(layout: &PartLayout, part: u16, block: u64) -> u64 {
    let base = if layout.is_aligned() { layout.start(part) } else { 0 };
    base + block * BLOCK_BYTES
}

/// The digest of a part whose blocks have these hashes.
pub fn part_digest(blocks: &[Hash]) -> Hash {
    let mut digest = PartDigest::default();
    blocks.iter().for_each(|block| digest.push(block));
    digest.finish()
}

/// Computes the digest of a part from its block hashes, in order.
#[derive(Default)]
pub struct PartDigest(Hasher);

impl PartDigest {
    /// Adds the hash of the next block.
    pub fn push(&mut self, block: &Hash) {
        self.0.update(block);
    }

    /// Returns the digest of all added hashes.
    pub fn finish(&self) -> Hash {
        self.0.finalize().into()
    }
}

/// Merges block hashes, in order, into the file's root. Stores one hash per bit of the block count.
#[derive(Default)]
struct HashTree {
    /// Hashes of the subtrees merged so far, the largest first.
    stack: Vec<Hash>,
    blocks: u64,
}

impl HashTree {
    fn push(&mut self, hash: Hash) {
        // Merge only when another block follows: the last merge must be computed as the root.
        for _ in 0..self.blocks.max(1).trailing_zeros() {
            let (Some(right), Some(left)) = (self.stack.pop(), self.stack.pop()) else { break };
            self.stack.push(merge_subtrees_non_root(&left, &right, Mode::Hash));
        }
        self.stack.push(hash);
        self.blocks += 1;
    }
}

/// Hashes a file while it is streamed.
pub struct FileHasher {
    layout: PartLayout,
    at: u64,
    /// Hashes the current block.
    block: Hasher,
    part: PartDigest,
    digests: Vec<Hash>,
    root: RootHasher,
}

enum RootHasher {
    /// The file has at most one block, which is itself the root.
    One(Hasher),
    Tree(HashTree),
    /// The root is computed in a second pass over the same bytes.
    Apart(Hasher),
}

/// The hash of a complete block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlockHash {
    /// The part number, from 1.
    pub part: u16,
    /// The block number within the part, from 0.
    pub block: u64,
    /// The hash of the block.
    pub hash: Hash,
}

impl FileHasher {
    /// Creates a hasher for a file with this layout.
    pub fn new(layout: PartLayout) -> Self {
        let root = match (layout.is_aligned(), layout.size() <= BLOCK_BYTES) {
            (true, true) => RootHasher::One(Hasher::new()),
            (true, false) => RootHasher::Tree(HashTree::default()),
            (false, _) => RootHasher::Apart(Hasher::new()),
        };
        FileHasher { layout, at: 0, block: Hasher::new(), part: PartDigest::default(), digests: Vec::new(), root }
    }

    /// Hashes the next bytes, up to the end of the file, and calls `whole` for each completed block.
    /// Returns the number of bytes consumed.
    pub fn push(&mut self, bytes: &[u8], mut whole: impl FnMut(BlockHash)) -> usize {
        let mut taken = 0;
        while let Some(piece) = self.layout.piece_at(self.at) {
            let rest = &bytes[taken..];
            let take = (rest.len() as u64).min(piece.take) as usize;
            if take == 0 {
                break;
            }
            if piece.skip == 0 {
                self.end_parts(piece.part);
                self.block = Hasher::new();
                self.block.set_input_offset(block_offset(&self.layout, piece.part, piece.block));
            }
            let rest = &rest[..take];
            self.block.update(rest);
            match &mut self.root {
                RootHasher::One(hasher) | RootHasher::Apart(hasher) => drop(hasher.update(rest)),
                RootHasher::Tree(_) => {}
            }
            taken += take;
            self.at += take as u64;
            if take as u64 == piece.take {
                let hash = self.block.finalize_non_root();
                self.part.push(&hash);
                if let RootHasher::Tree(tree) = &mut self.root {
                    tree.push(hash);
                }
                whole(BlockHash { part: piece.part, block: piece.block, hash });
            }
        }
        taken
    }

    /// Finishes the digests of all parts before `part`.
    fn end_parts(&mut self, part: u16) {
        while self.digests.len() + 1 < usize::from(part) {
            self.digests.push(std::mem::take(&mut self.part).finish());
        }
    }

    /// Returns the number of bytes hashed so far.
    pub fn taken(&self) -> u64 {
        self.at
    }

    /// Returns the digest of the current part, as if that part ended after the bytes so far.
    pub fn finish_part(mut self) -> Hash {
        if self.layout.piece_at(self.at).is_some_and(|piece| piece.skip > 0) {
            self.part.push(&self.block.finalize_non_root());
        }
        self.part.finish()
    }

    /// The root and the digests of all parts; `None` if bytes are missing.
    pub fn finish(mut self) -> Option<(Hash, Vec<Hash>)> {
        if self.at < self.layout.size() {
            return None;
        }
        self.end_parts(self.layout.parts().saturating_add(1));
        let root = match self.root {
            RootHasher::One(hasher) | RootHasher::Apart(hasher) => hasher.finalize().into(),
            RootHasher::Tree(mut tree) => {
                let mut right = tree.stack.pop()?;
                while tree.stack.len() > 1 {
                    right = merge_subtrees_non_root(&tree.stack.pop()?, &right, Mode::Hash);
                }
                *merge_subtrees_root(&tree.stack.pop()?, &right, Mode::Hash).as_bytes()
            }
        };
        Some((root, self.digests))
    }
}

/// Hashes a single part while it is streamed, without the rest of the file.
pub struct PartHasher {
    base: u64,
    at: u64,
    block: Hasher,
    hashes: Vec<Hash>,
}

impl PartHasher {
    /// Creates a hasher for part `part` of a file with this layout.
    pub fn new(layout: &PartLayout, part: u16) -> Self {
        let base = block_offset(layout, part, 0);
        PartHasher { base, at: 0, block: Hasher::new(), hashes: Vec::new() }
    }

    /// Hashes the next bytes.
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let within = self.at % BLOCK_BYTES;
            if within == 0 {
                self.end_block();
                self.block.set_input_offset(self.base + self.at);
            }
            let take = (BLOCK_BYTES - within).min(bytes.len() as u64) as usize;
            self.block.update(&bytes[..take]);
            self.at += take as u64;
            bytes = &bytes[take..];
        }
    }

    /// Returns the number of bytes hashed so far.
    pub fn taken(&self) -> u64 {
        self.at
    }

    /// The hashes of all blocks.
    pub fn finish(mut self) -> Vec<Hash> {
        self.end_block();
        self.hashes
    }

    fn end_block(&mut self) {
        let block = std::mem::take(&mut self.block);
        if block.count() > 0 {
            self.hashes.push(block.finalize_non_root());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn content(bytes: u64) -> Vec<u8> {
        (0..bytes).map(|at| (at.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56) as u8).collect()
    }

    fn sums(layout: PartLayout, content: &[u8], chunk: usize) -> (Hash, Vec<Hash>, Vec<BlockHash>) {
        let (mut sums, mut blocks) = (FileHasher::new(layout), Vec::new());
        for bytes in content.chunks(chunk) {
            assert_eq!(sums.push(bytes, |block| blocks.push(block)), bytes.len());
        }
        assert_eq!(sums.push(b"more", |_| panic!("the file is whole")), 0);
        let (root, digests) = sums.finish().expect("is whole");
        (root, digests, blocks)
    }

    fn holds(size: u64, parts: u16, exact: bool, chunk: usize) {
        let (layout, content) = (PartLayout::new(size, parts, exact), content(size));
        let (root, digests, blocks) = sums(layout, &content, chunk);
        assert_eq!(root, *blake3::hash(&content).as_bytes(), "{layout:?}: as b3sum prints it");
        assert_eq!(digests.len(), usize::from(parts));
        for part in 1..=parts {
            let own: Vec<&BlockHash> = blocks.iter().filter(|block| block.part == part).collect();
            assert_eq!(own.len() as u64, layout.blocks(part));
            let list: Vec<Hash> = own.iter().map(|block| block.hash).collect();
            assert_eq!(digests[usize::from(part) - 1], part_digest(&list), "{layout:?} part {part}");
            let mut sums = PartHasher::new(&layout, part);
            let bytes = &content[layout.start(part) as usize..(layout.start(part) + layout.bytes(part)) as usize];
            bytes.chunks(chunk).for_each(|bytes| sums.push(bytes));
            assert_eq!((sums.taken(), sums.finish()), (layout.bytes(part), list));
            for (at, block) in own.iter().enumerate() {
                let from = (layout.start(part) + at as u64 * BLOCK_BYTES) as usize;
                let to = ((layout.start(part) + layout.bytes(part)) as usize).min(from + BLOCK_BYTES as usize);
                assert_eq!(block.hash, block_hash(block_offset(&layout, part, at as u64), &content[from..to]));
            }
        }
    }

    #[test]
    fn the_root_is_that_of_b3sum_at_every_border() {
        let mib = BLOCK_BYTES;
        for size in [0, 1, 1023, 1024, 1025, mib - 1, mib, mib + 1, 2 * mib, 2 * mib + 1, 3 * mib, 5 * mib, 7 * mib + 9]
        {
            for (parts, exact) in [(1, false), (2, false), (3, true), (5, false)] {
                holds(size, parts, exact, 300_000);
            }
        }
        holds(13 * mib + 5, 4, false, 1 << 20);
        holds(16 * mib, 3, false, (1 << 20) + 1);
    }

    #[test]
    fn a_file_that_is_too_short_has_no_sums() {
        let mut sums = FileHasher::new(PartLayout::new(10, 2, false));
        sums.push(&[0; 9], |_| {});
        assert!(sums.finish().is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]
        #[test]
        fn however_it_comes(size in 0..3_200_000u64, parts in 1..6u16, exact: bool, chunk in 1..700_000usize) {
            holds(size, parts, exact, chunk.max(size as usize / 4000));
        }
    }
}
