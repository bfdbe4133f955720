//! Where each chunk must be: the extents of all contents and uploads, and the moves of their parts.

use super::command::PartMove;
use super::content::Extent;
use super::query::{PendingMove, Totals};
use super::table::{Rows, Table, numbered_key, push_key};
use crate::base::id::NodeId;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::FileName;
use std::collections::BTreeMap;

/// Maximum number of parts that are being moved.
const MOVES_MAX: usize = 10_000;

/// The extents, the pending moves, and totals that are derived from them.
#[derive(Clone, Default)]
pub(super) struct Extents {
    /// Each extent with the name of its file, which holders need for the visible names.
    by_push: Table<(FileName, Extent)>,
    moves: Table<PendingMove>,
    /// All pushes that this log has restored, also those whose extents are gone.
    restored: Table<()>,
    /// The chunks of each node that holds any.
    totals: BTreeMap<NodeId, Totals>,
    /// The number and the length of all extents. Each counts once, however many copies it has.
    sum: Totals,
}

fn part_key(part: PartId) -> Vec<u8> {
    numbered_key(part.push, part.part)
}

fn count(totals: &mut BTreeMap<NodeId, Totals>, extent: &Extent) {
    extent.held().for_each(|(node, bytes)| totals.entry(node).or_default().add(bytes));
}

impl Extents {
    pub(super) fn from_tables([by_push, moves, restored]: [Rows; 3]) -> Self {
        let (by_push, mut totals) = (Table::<(FileName, Extent)>::from(by_push), BTreeMap::new());
        let mut sum = Totals::default();
        for (_, (_, extent)) in by_push.after(&[]) {
            count(&mut totals, &extent);
            sum.add(extent.layout.size());
        }
        Extents { by_push, moves: moves.into(), restored: restored.into(), totals, sum }
    }

    pub(super) fn tables(&self) -> [&Rows; 3] {
        [self.by_push.rows(), self.moves.rows(), self.restored.rows()]
    }

    pub(super) fn totals(&self) -> &BTreeMap<NodeId, Totals> {
        &self.totals
    }

    /// Returns the length of all extents. Each counts once, however many copies it has.
    pub(super) fn bytes(&self) -> u64 {
        self.sum.bytes
    }

    /// Returns the length of an extent, or 0 if there is none.
    pub(super) fn size(&self, push: PushId) -> u64 {
        self.get(push).map_or(0, |(_, extent)| extent.layout.size())
    }

    /// Returns how many parts a node holds or receives.
    pub(super) fn parts_on(&self, node: NodeId) -> u64 {
        let arriving = self.moves(None).filter(|it| it.to.contains(&node)).count() as u64;
        self.totals.get(&node).map_or(0, |held| held.count) + arriving
    }

    pub(super) fn contains(&self, push: PushId) -> bool {
        self.by_push.contains(&push_key(push))
    }

    /// Returns whether a push of a lost log may be restored. That is allowed only once: a lagging replica that has seen
    /// the extent disappear would take its chunks for garbage.
    pub(super) fn may_restore(&self, push: PushId) -> bool {
        !self.contains(push) && !self.restored.contains(&push_key(push))
    }

    pub(super) fn mark_restored(&mut self, push: PushId) {
        self.restored.insert(&push_key(push), &());
    }

    pub(super) fn get(&self, push: PushId) -> Option<(FileName, Extent)> {
        self.by_push.get(&push_key(push))
    }

    pub(super) fn holders(&self, part: PartId) -> Option<Vec<NodeId>> {
        Some(self.get(part.push)?.1.chunk(part.part)?.holders.clone())
    }

    pub(super) fn all(&self, after: Option<PushId>) -> impl Iterator<Item = (FileName, Extent)> {
        let after = after.map(push_key).unwrap_or_default();
        self.by_push.seek(move |key| *key <= *after).map(|(_, row)| row)
    }

    /// Adds an extent, or replaces the one of the same push.
    pub(super) fn insert(&mut self, name: FileName, extent: Extent) {
        self.take(extent.push);
        count(&mut self.totals, &extent);
        self.sum.add(extent.layout.size());
        self.by_push.insert(&push_key(extent.push), &(name, extent));
    }

    /// Removes an extent with its moves.
    pub(super) fn remove(&mut self, push: PushId) {
        let parts = self.take(push).map_or(0, |extent| extent.layout.parts());
        (1..=parts).for_each(|part| _ = self.moves.remove(&numbered_key(push, part)));
    }

    /// A planted bug: removes an extent without updating the totals.
    pub(super) fn remove_uncounted(&mut self, push: PushId) {
        self.by_push.remove(&push_key(push));
    }

    fn take(&mut self, push: PushId) -> Option<Extent> {
        let (_, extent) = self.by_push.remove(&push_key(push))?;
        extent.held().for_each(|(node, bytes)| self.totals.entry(node).or_default().remove(bytes));
        self.sum.remove(extent.layout.size());
        self.totals.retain(|_, held| held.count > 0);
        Some(extent)
    }

    pub(super) fn count_moves(&self) -> usize {
        self.moves.rows().len()
    }

    pub(super) fn pending(&self, part: PartId) -> Option<PendingMove> {
        self.moves.get(&part_key(part))
    }

    pub(super) fn moves(&self, after: Option<PartId>) -> impl Iterator<Item = PendingMove> {
        let after = after.map(part_key).unwrap_or_default();
        self.moves.seek(move |key| *key <= *after).map(|(_, pending)| pending)
    }

    /// Replaces the move of a part. Returns false if the part has other holders, or too many parts are being moved.
    pub(super) fn begin_move(&mut self, PartMove { part, from, to }: PartMove, begun: u64) -> bool {
        if self.holders(part).as_ref() != Some(&from) {
            return false;
        }
        self.moves.remove(&part_key(part));
        let has_room = self.count_moves() < MOVES_MAX;
        if to == from {
            return true;
        }
        if has_room {
            self.moves.insert(&part_key(part), &PendingMove { part, begun, from, to });
        }
        has_room
    }

    /// Makes the targets of a move the holders.
    pub(super) fn finish_move(&mut self, PendingMove { part, to, .. }: PendingMove) {
        self.moves.remove(&part_key(part));
        if let Some((name, mut extent)) = self.get(part.push)
            && let Some(chunk) = extent.chunks.get_mut(usize::from(part.part).wrapping_sub(1))
        {
            chunk.holders = to;
            self.insert(name, extent);
        }
    }
}
