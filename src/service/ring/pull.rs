//! The state machine of a pull. A pull finds sources before it returns data, and verifies every block.
//!
//! ```text
//!   part_queries -> sources and block hashes of each part   no source for a part: an error, and no data
//!   next_fetch   -> a block from a part's best source       corrupt or missing: the next source, and a report
//!   take         -> verified bytes, in file order           no source is left: the connection must be reset
//! ```
//!
//! **Guarantee.** Every returned byte belongs to the extent. A source's list of hashes
//! must match the part's digest, and each block must match that list. If a part has no source, the pull fails
//! before its first byte.
//!
//! **Bounds.** At most [`AHEAD_MAX`] blocks are requested or buffered, plus 32 bytes for each block of the range.
//! The caller sets the deadlines, and reports timeouts with [`Pull::failed`].

use super::catalog::Extent;
use super::chunk_store::PartInfo;
use super::hashing::{Hash, block_hash, block_offset, part_digest};
use super::part_layout::{BLOCK_BYTES, BlockRange};
use crate::base::id::NodeId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Maximum number of blocks that are requested or buffered.
pub const AHEAD_MAX: usize = 4;

/// A block to be read from a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// The node to read from.
    pub node: NodeId,
    /// The part number, from 1.
    pub part: u16,
    /// The block number within the part, from 0.
    pub block: u64,
    /// Offset of the block in the part, in bytes.
    pub offset: u64,
    /// Length of the block, in bytes.
    pub bytes: u64,
}

/// A report of a faulty copy, which may need repair.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FaultReport {
    /// The node that should store the copy.
    pub node: NodeId,
    /// The part number, from 1.
    pub part: u16,
    /// The kind of fault.
    pub what: CopyFault,
}

/// The kind of fault of a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CopyFault {
    /// The copy is absent, or differs from its digest.
    Missing,
    /// A block is corrupt.
    Bad,
    /// The node does not answer.
    Silent,
}

/// A part is currently unreadable. Its replica nodes may come back, so a later read may succeed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("part {part}/{parts} cannot be read")]
pub struct Unavailable {
    /// The part number, from 1.
    pub part: u16,
    /// The number of parts of the extent.
    pub parts: u16,
    /// The nodes that should store the part.
    pub holders: Vec<NodeId>,
}

/// The result of [`Pull::take`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PullOutput {
    /// The range's next bytes.
    Bytes(Bytes),
    /// The next block has not arrived yet.
    Later,
    /// All bytes were taken.
    Done,
    /// Every copy of the next block is corrupt or unavailable. If bytes were already sent, the caller must reset the
    /// connection, so that the client detects the incomplete file.
    Lost(Unavailable),
}

/// The read of one range of one extent. It does no I/O: see [the module](self).
pub struct Pull {
    extent: Extent,
    holders: BTreeMap<u16, Vec<NodeId>>,
    /// Part queries that wait for a reply.
    asked: BTreeSet<(u16, NodeId)>,
    /// The verified block hashes of each part.
    sums: BTreeMap<u16, Vec<Hash>>,
    /// For each part, the nodes that reported a complete copy.
    sources: BTreeMap<u16, Vec<NodeId>>,
    /// Planning has succeeded: at some time, every part had a source.
    is_planned: bool,
    /// Whether the part queries were skipped: see [`Pull::expect_at`].
    is_expecting: bool,
    /// The node to read from whenever it has a copy, even if it is busy. A download sets it to the local node.
    nearest: Option<NodeId>,
    pieces: VecDeque<BlockRange>,
    ahead: VecDeque<BlockSlot>,
    reports: BTreeSet<FaultReport>,
    /// A planted bug: blocks are not verified.
    #[cfg(feature = "lab")]
    believes: bool,
    #[cfg(test)]
    planted: Option<tests::Bug>,
}

struct BlockSlot {
    piece: BlockRange,
    asked: Option<NodeId>,
    bytes: Option<Bytes>,
}

impl Pull {
    /// Creates a pull of `length` bytes at `offset`. The offset counts from the start of the extent, and the range is
    /// limited to its end.
    pub fn new(extent: &Extent, offset: u64, length: u64) -> Self {
        let pieces: VecDeque<BlockRange> = extent.layout.pieces(offset, length).collect();
        let parts: BTreeSet<u16> = pieces.iter().map(|piece| piece.part).collect();
        let holders: BTreeMap<u16, Vec<NodeId>> = parts
            .into_iter()
            .map(|part| (part, extent.chunk(part).map(|it| it.holders.clone()).unwrap_or_default()))
            .collect();
        let asked = holders.iter().flat_map(|(part, nodes)| nodes.iter().map(|node| (*part, *node))).collect();
        Pull {
            extent: extent.clone(),
            holders,
            asked,
            sums: BTreeMap::new(),
            sources: BTreeMap::new(),
            is_planned: false,
            is_expecting: false,
            nearest: None,
            pieces,
            ahead: VecDeque::new(),
            reports: BTreeSet::new(),
            #[cfg(feature = "lab")]
            believes: false,
            #[cfg(test)]
            planted: None,
        }
    }

    /// Reads each part from `node`, if that has a copy.
    pub(crate) fn prefer(&mut self, node: NodeId) {
        self.nearest = Some(node);
    }

    /// Saves the round trip for the block hashes, if the range lies in a part of one block and `node` is its only
    /// holder. The part's digest is enough to verify such a block. A failure then gives no fault report, because
    /// without the query a missing copy cannot be told from a corrupt one.
    pub(crate) fn expect_at(&mut self, node: NodeId) {
        let Some(BlockRange { part, .. }) = self.pieces.front().copied().filter(|_| self.pieces.len() == 1) else {
            return;
        };
        if self.extent.layout.bytes(part) <= BLOCK_BYTES && self.asked == BTreeSet::from([(part, node)]) {
            self.asked.clear();
            self.sources.insert(part, vec![node]);
            self.is_expecting = true;
        }
    }

    /// A planted bug: blocks are not compared.
    #[cfg(feature = "lab")]
    pub(super) fn believe(&mut self) {
        self.believes = true;
    }

    /// Returns the open queries: each part with a node that must report on its copy.
    pub fn part_queries(&self) -> impl Iterator<Item = (u16, NodeId)> {
        self.asked.iter().copied()
    }

    /// Handles a node's reply to a part query. `held` is `None` if the node lacks the part.
    pub fn part_info_received(&mut self, part: u16, node: NodeId, held: Option<PartInfo>) {
        if !self.asked.remove(&(part, node)) {
            return;
        }
        let verified = held.filter(|held| self.is_source(part, held));
        match verified {
            Some(held) => {
                self.sums.entry(part).or_insert(held.sums);
                self.sources.entry(part).or_default().push(node);
            }
            None => self.report(part, node, CopyFault::Missing),
        }
    }

    /// Handles a timeout of a part query or block request to `node`.
    pub fn node_timed_out(&mut self, part: u16, node: NodeId) {
        self.asked.remove(&(part, node));
        self.drop_source(part, node, CopyFault::Silent);
    }

    fn is_source(&self, part: u16, held: &PartInfo) -> bool {
        let Some(chunk) = self.extent.chunk(part) else { return false };
        #[cfg(test)]
        if self.planted == Some(tests::Bug::BelievesEveryList) {
            return true;
        }
        held.bytes == self.extent.layout.bytes(part) && part_digest(&held.sums) == chunk.digest
    }

    /// Returns the length of the whole extent, in bytes.
    pub fn size(&self) -> u64 {
        self.extent.layout.size()
    }

    /// Returns whether blocks were requested, because each part had a source.
    pub fn has_begun(&self) -> bool {
        self.is_planned
    }

    /// Returns `Ok` once every part has a source, or an error if a part is unavailable.
    /// Returns `None` while more replies are needed.
    pub fn plan(&self) -> Option<Result<(), Unavailable>> {
        let without = self.holders.keys().filter(|part| self.sources.get(part).is_none_or(Vec::is_empty));
        let mut open = false;
        for part in without {
            if !self.asked.iter().any(|(asked, _)| asked == part) {
                return Some(Err(self.unavailable(*part)));
            }
            open = true;
        }
        (!open).then_some(Ok(()))
    }

    /// Returns the next block to fetch, once planning has succeeded. Reads up to `ahead` blocks ahead,
    /// at most [`AHEAD_MAX`]. A holder that `is_busy` is asked only if all sources are.
    pub fn next_fetch(&mut self, ahead: usize, is_busy: impl Fn(NodeId) -> bool) -> Option<Fetch> {
        // A part that becomes unavailable later is reported only when the read reaches it.
        self.is_planned |= matches!(self.plan(), Some(Ok(())));
        if !self.is_planned {
            return None;
        }
        let ahead = ahead.clamp(1, AHEAD_MAX);
        while self.ahead.len() < ahead
            && let Some(piece) = self.pieces.pop_front()
        {
            self.ahead.push_back(BlockSlot { piece, asked: None, bytes: None });
        }
        let (sources, holders, nearest) = (&self.sources, &self.holders, self.nearest);
        // Among the other sources, prefer the owner, then the nearest backup.
        let best = |part: u16| {
            let sources = sources.get(&part)?;
            let able = nearest.iter().chain(holders.get(&part)?).copied().filter(|node| sources.contains(node));
            able.min_by_key(|node| Some(*node) != nearest && is_busy(*node))
        };
        let open = self.ahead.iter_mut().take(ahead).filter(|slot| slot.asked.is_none() && slot.bytes.is_none());
        let (node, slot) = open.into_iter().find_map(|slot| Some((best(slot.piece.part)?, slot)))?;
        let BlockRange { part, block, bytes, .. } = slot.piece;
        slot.asked = Some(node);
        Some(Fetch { node, part, block, offset: block * BLOCK_BYTES, bytes })
    }

    /// Verifies a received block. A corrupt block is fetched again from another node.
    pub fn block_received(&mut self, fetch: Fetch, bytes: Bytes) {
        let Some(at) = self.slot(fetch) else { return };
        let offset = block_offset(&self.extent.layout, fetch.part, fetch.block);
        let right = bytes.len() as u64 == fetch.bytes && self.has_hash(fetch, block_hash(offset, &bytes));
        let right = right || planted!(self.believes);
        #[cfg(test)]
        let right = right || self.planted == Some(tests::Bug::BelievesEveryBlock);
        if right {
            self.ahead[at].asked = None;
            self.ahead[at].bytes = Some(bytes);
        } else {
            self.drop_source(fetch.part, fetch.node, CopyFault::Bad);
        }
    }

    fn has_hash(&self, fetch: Fetch, hash: Hash) -> bool {
        match self.sums.get(&fetch.part) {
            Some(sums) => sums.get(fetch.block as usize) == Some(&hash),
            None => self.extent.chunk(fetch.part).is_some_and(|chunk| chunk.digest == part_digest(&[hash])),
        }
    }

    /// Handles a fetch that has failed or timed out.
    pub fn failed(&mut self, fetch: Fetch) {
        if self.slot(fetch).is_some() {
            self.drop_source(fetch.part, fetch.node, CopyFault::Silent);
        }
    }

    /// Handles a fetch from a node that has deleted the part since its report.
    pub(crate) fn vanished(&mut self, fetch: Fetch) {
        if self.slot(fetch).is_some() {
            self.drop_source(fetch.part, fetch.node, CopyFault::Missing);
        }
    }

    /// Returns whether blocks have arrived or are in flight.
    pub(crate) fn holds_blocks(&self) -> bool {
        self.ahead.iter().any(|slot| slot.asked.is_some() || slot.bytes.is_some())
    }

    /// Drops all buffered and requested blocks. They are fetched again when the pull continues.
    pub fn release(&mut self) {
        for slot in &mut self.ahead {
            (slot.asked, slot.bytes) = (None, None);
        }
    }

    /// Returns the rest of the next block, if that block has arrived.
    pub fn take(&mut self) -> PullOutput {
        self.take_up_to(u64::MAX)
    }

    /// Returns the next buffered bytes of the range: at most the rest of one block, and at most `bytes_max`.
    /// They keep their whole block in memory.
    pub fn take_up_to(&mut self, bytes_max: u64) -> PullOutput {
        let Some(first) = self.ahead.front_mut() else {
            return if self.pieces.is_empty() { PullOutput::Done } else { PullOutput::Later };
        };
        let (part, skip, take) = (first.piece.part, first.piece.skip as usize, first.piece.take as usize);
        if let Some(bytes) = &first.bytes {
            // Only an unverified block can be too short.
            let end = bytes.len().min(skip + take);
            let start = skip.min(end);
            if (end - start) as u64 > bytes_max {
                let next = start + bytes_max as usize;
                (first.piece.skip, first.piece.take) = (next as u64, (end - next) as u64);
                return PullOutput::Bytes(bytes.slice(start..next));
            }
            let bytes = bytes.slice(start..end);
            self.ahead.pop_front();
            return PullOutput::Bytes(bytes);
        }
        // A node whose reply is pending may still store the part.
        let may_come = self.asked.iter().any(|(asked, _)| *asked == part);
        if self.sources.get(&part).is_none_or(Vec::is_empty) && !may_come {
            return PullOutput::Lost(self.unavailable(part));
        }
        PullOutput::Later
    }

    /// Returns the fault reports collected since the last call.
    pub fn reports(&mut self) -> BTreeSet<FaultReport> {
        std::mem::take(&mut self.reports)
    }

    fn slot(&self, fetch: Fetch) -> Option<usize> {
        let is = |slot: &BlockSlot| {
            (slot.piece.part, slot.piece.block, slot.asked) == (fetch.part, fetch.block, Some(fetch.node))
        };
        self.ahead.iter().position(is)
    }

    /// Removes the node from the part's sources. Blocks that were requested from it are fetched again.
    fn drop_source(&mut self, part: u16, node: NodeId, what: CopyFault) {
        if let Some(sources) = self.sources.get_mut(&part) {
            sources.retain(|source| *source != node);
        }
        for slot in self.ahead.iter_mut().filter(|slot| slot.piece.part == part && slot.asked == Some(node)) {
            slot.asked = None;
        }
        self.report(part, node, what);
    }

    fn report(&mut self, part: u16, node: NodeId, what: CopyFault) {
        self.reports.extend((!self.is_expecting).then_some(FaultReport { node, part, what }));
    }

    fn unavailable(&self, part: u16) -> Unavailable {
        let holders = self.holders.get(&part).cloned().unwrap_or_default();
        Unavailable { part, parts: self.extent.layout.parts(), holders }
    }
}

#[cfg(test)]
mod tests;
