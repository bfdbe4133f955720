//! Reads an index in any mix of directions.
//!
//! An index stores all fields in ascending order. For a descending field, the scan seeks the largest value, reads the
//! entries with that value in the order of the remaining fields, and then seeks the next smaller value. So one index
//! serves `a, -b` as well as `-a, b`, at the cost of two seeks for each value.

use super::query::order::{BEYOND, after, encoded_len};
use super::query::{Direction, Range};
use crate::base::shared_tree::SharedTree;
use std::ops::ControlFlow;
use std::sync::Arc;

type Visitor<'a, 'v> = &'v mut dyn FnMut(&'a [u8], &'a Arc<str>) -> ControlFlow<()>;

/// A scan of some ranges of an index.
pub(super) struct IndexScan<'a, 'r> {
    pub(super) entries: &'a SharedTree<Arc<[u8]>, Arc<str>>,
    /// Disjoint, in ascending order.
    pub(super) ranges: &'r [Range],
}

impl<'a> IndexScan<'a, '_> {
    /// Visits the entries whose keys start with `prefix`.
    ///
    /// `directions` belong to the next fields; later fields ascend. `start` has values for some of the next fields:
    /// the scan leaves out all entries that come before these values.
    pub(super) fn visit(
        &self,
        prefix: &[u8],
        directions: &[Direction],
        start: &[u8],
        visit: Visitor<'a, '_>,
    ) -> ControlFlow<()> {
        let (mut from, mut to) = (prefix.to_vec(), [prefix, &[BEYOND]].concat());
        if !directions.contains(&Direction::Descending) {
            from.extend_from_slice(start);
            return self.ascending(&from, &to).try_for_each(|(key, id)| visit(key, id));
        }
        let descends = directions[0] == Direction::Descending;
        let (first_value, later_values) = start.split_at(encoded_len(start));
        let first_group = [prefix, first_value].concat();
        match descends {
            true if !start.is_empty() => to = after(first_group.clone()).min(to),
            _ => from.clone_from(&first_group),
        }
        loop {
            let key = if descends { self.last(&from, &to) } else { self.ascending(&from, &to).next().map(|it| it.0) };
            let Some(key) = key else { return ControlFlow::Continue(()) };
            let group = &key[..prefix.len() + encoded_len(&key[prefix.len()..])];
            self.visit(group, &directions[1..], if group == first_group { later_values } else { &[] }, visit)?;
            if descends { to = group.to_vec() } else { from = after(group.to_vec()) }
        }
    }

    /// Returns the parts of the ranges between `from` and `to`.
    fn within<'s>(&'s self, from: &'s [u8], to: &'s [u8]) -> impl DoubleEndedIterator<Item = (&'s [u8], &'s [u8])> {
        let ranges = &self.ranges[self.ranges.partition_point(|range| *range.to <= *from)..];
        let ranges = &ranges[..ranges.partition_point(|range| *range.from < *to)];
        ranges.iter().map(move |range| (from.max(&range.from), to.min(&range.to)))
    }

    fn ascending<'s>(&'s self, from: &'s [u8], to: &'s [u8]) -> impl Iterator<Item = (&'a [u8], &'a Arc<str>)> {
        self.within(from, to).flat_map(|(from, to)| {
            self.entries.from(|key| **key < *from).map(|(key, id)| (&**key, id)).take_while(move |(key, _)| *key < to)
        })
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Option<&'a [u8]> {
        self.within(from, to).rev().find_map(|(from, to)| {
            self.entries.last(|key| **key < *to).map(|(key, _)| &**key).filter(|key| *key >= from)
        })
    }
}
