//! Chooses the access path of a query.
//!
//! The access path depends only on the collection's state and the query, so all replicas choose the same path. The
//! planner prefers the path that narrows the most fields, and then the path that serves the most fields of the sort.

use super::collection::{Collection, StoredDocument};
use super::error::StoreError;
use super::index::{BuildProgress, Index, IndexScan};
use super::query::order::{encode_text, encoded_len};
use super::query::{Direction, Filter, KeyRanges, LISTED_MAX, Path, Range, Sort, TERMS_MAX};
use super::store_query::Access;
use super::work::Work;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The work to skip a further index entry of a document, in bytes.
const REPEATED_ENTRY_WORK: u64 = 32;

/// The access path chosen for a query.
pub(super) struct ChosenPlan<'a> {
    pub(super) collection: &'a Collection,
    pub(super) sort: &'a Sort,
    /// `None` reads the documents by their ids.
    index: Option<&'a Index>,
    keys: KeyRanges,
    /// The fields of the index that are also the first fields of the sort. The id counts as the index's last field.
    presorted: std::ops::Range<usize>,
    pub(super) passed_over: Vec<(String, String)>,
}

/// A document on the access path. The document may not match the filter.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) id: &'a Arc<str>,
    pub(super) stored: &'a StoredDocument,
    /// The index key up to the last presorted field. Only candidates with equal values here may be out of order.
    pub(super) presorted: &'a [u8],
}

/// Receives candidates, and returns whether the search continues.
pub(super) type CandidateVisitor<'a, 'v> = &'v mut dyn FnMut(Candidate<'a>, &mut Work) -> Result<bool, StoreError>;

/// Chooses the access path for a filter and a sort.
pub(super) fn choose<'a>(collection: &'a Collection, filter: &Filter, sort: &'a Sort) -> ChosenPlan<'a> {
    const NO_BETTER: &str = "another access path is at least as selective";
    let (mut best, mut passed_over) = (ChosenPlan::by_id(collection, filter, sort), Vec::new());
    for index in &collection.indexes {
        let keys = filter.key_ranges(&index.paths, |field| index.has_many_values(field), ranges_max(filter));
        let presorted = presorted(index, &keys, sort);
        let plan = ChosenPlan { collection, sort, index: Some(index), keys, presorted, passed_over: Vec::new() };
        let (rejected, why) = match &index.progress {
            BuildProgress::Building(_) => (plan, "it is being built"),
            BuildProgress::Failed { .. } => (plan, "two documents have the same values: drop it"),
            BuildProgress::Refused(why) => (plan, why.as_str()),
            _ if index.spec.sparse && plan.keys.missing => {
                (plan, "it is sparse, and documents without its first field may match")
            }
            _ if plan.rank() > best.rank() => (std::mem::replace(&mut best, plan), NO_BETTER),
            _ if !plan.is_narrowed() => (plan, "the filter does not narrow its first field"),
            _ => (plan, NO_BETTER),
        };
        passed_over.extend(rejected.index.map(|index| (index.spec.name.clone(), why.to_string())));
    }
    ChosenPlan { passed_over, ..best }
}

/// Returns the maximum number of key ranges in a plan: one for each test and each listed value. The plan decides how
/// much work a write counts, and so whether a replayed entry succeeds. A filter within the limits of cluster level 1
/// may be in an old log entry, so it keeps the old, lower maximum.
fn ranges_max(filter: &Filter) -> usize {
    if filter.is_large() { TERMS_MAX + LISTED_MAX } else { TERMS_MAX }
}

/// Returns the longest run of index fields that equals the first fields of the sort. The run may skip leading index
/// fields that the filter fixes to one value.
fn presorted(index: &Index, keys: &KeyRanges, sort: &Sort) -> std::ops::Range<usize> {
    let id = Path::id();
    // An array sorts by its smallest or largest element. The ranges of a narrowed field may leave out that element.
    let keeps_order = |field: usize| field >= keys.fields || !index.has_many_values(field);
    let runs = (0..=keys.fixed).map(|first| {
        let fields = index.paths.iter().chain([&id]).enumerate().skip(first).zip(sort.fields());
        first..first + fields.take_while(|((field, path), (sorted, _))| *path == sorted && keeps_order(*field)).count()
    });
    runs.max_by_key(ExactSizeIterator::len).unwrap_or(0..0)
}

/// Returns the first `fields` fields of an index key.
fn key_prefix(key: &[u8], fields: usize) -> &[u8] {
    &key[..(0..fields).fold(0, |at, _| at + encoded_len(&key[at..]))]
}

/// Returns the encoding of an id, which is also its key in the default sort.
pub(super) fn id_key(id: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(id.len() + 3);
    encode_text(id, &mut key);
    key
}

impl<'a> ChosenPlan<'a> {
    /// Returns the plan that uses no index.
    pub(super) fn by_id(collection: &'a Collection, filter: &Filter, sort: &'a Sort) -> Self {
        let keys = filter.key_ranges(&[Path::id()], |_| false, ranges_max(filter));
        let presorted = 0..usize::from(sort.fields().len() == 1);
        ChosenPlan { collection, sort, index: None, keys, presorted, passed_over: Vec::new() }
    }

    fn rank(&self) -> impl Ord + use<> {
        let KeyRanges { fields, points, .. } = self.keys;
        // With a whole unique key, each range has at most one document.
        let is_lookup = self.index.map_or(points == 1, |index| index.spec.unique && points == index.paths.len());
        (is_lookup, fields, points, self.presorted.len(), self.is_narrowed())
    }

    /// Returns whether the candidates need a separate sort.
    pub(super) fn sorts(&self) -> bool {
        self.presorted.len() < self.sort.fields().len()
    }

    /// Returns whether even the first result is known only after the last candidate.
    pub(super) fn sorts_all(&self) -> bool {
        self.sorts() && self.presorted.is_empty()
    }

    pub(super) fn is_narrowed(&self) -> bool {
        self.keys.fields > 0 || self.index.is_some_and(|index| index.spec.sparse)
    }

    /// Returns whether a document may have several entries on the access path.
    pub(super) fn repeats(&self) -> bool {
        self.index.is_some_and(|index| (self.keys.fixed..index.paths.len()).any(|field| index.has_many_values(field)))
    }

    pub(super) fn access(&self) -> Access {
        let (fields, ranges) = (self.keys.fields as u64, self.keys.ranges.len() as u64);
        match self.index {
            Some(index) => Access::Index { name: index.spec.name.clone(), fields, ranges },
            None if self.keys.points > 0 => Access::Ids(ranges),
            None if fields > 0 => Access::IdRange,
            None => Access::Scan,
        }
    }

    /// Visits each candidate once, in the order of the presorted fields, starting after the sort key `after`.
    ///
    /// If the plan [sorts](Self::sorts) or [repeats](Self::repeats), candidates up to `after` may still appear.
    pub(super) fn visit(
        &self,
        after: Option<&[u8]>,
        work: &mut Work,
        visit: CandidateVisitor<'a, '_>,
    ) -> Result<(), StoreError> {
        let start = after.map_or(Vec::new(), |key| self.sort.index_prefix(key, self.presorted.len()));
        let directions: Vec<Direction> = self.sort.fields()[..self.presorted.len()].iter().map(|it| it.1).collect();
        let Some(index) = self.index else { return self.visit_by_id(&directions, &start, work, visit) };
        let Some(first) = self.keys.ranges.first() else { return Ok(()) };
        let fixed = key_prefix(&first.from, self.presorted.start);
        let (mut seen, repeats, mut continues) = (BTreeSet::new(), self.repeats(), Ok(true));
        let scan = IndexScan { entries: &index.entries, ranges: &self.keys.ranges };
        let _ = scan.visit(fixed, &directions, &start, &mut |key, id| {
            let was_last = after.is_some() && !self.sorts() && key[fixed.len()..].starts_with(&start);
            if was_last || repeats && !seen.insert(id) {
                continues = work.add(REPEATED_ENTRY_WORK).map(|()| true);
            } else if let Some(stored) = self.collection.get(id) {
                continues = visit(Candidate { id, stored, presorted: key_prefix(key, self.presorted.end) }, work);
            }
            if continues == Ok(true) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        continues.map(drop)
    }

    fn visit_by_id(
        &self,
        directions: &[Direction],
        start: &[u8],
        work: &mut Work,
        visit: CandidateVisitor<'a, '_>,
    ) -> Result<(), StoreError> {
        let (documents, ranges) = (&self.collection.documents, self.keys.ranges.iter());
        let is_all = self.keys.fields == 0;
        let candidates: &mut dyn Iterator<Item = _> = match directions {
            [Direction::Descending] => &mut ranges.rev().flat_map(|Range { from, to, .. }| {
                let to = if start.is_empty() { to } else { start.min(to) };
                let last = documents.last(|id| *id_key(id) < *to);
                std::iter::successors(last, |(next, _)| documents.last(|id| id < next))
                    .take_while(move |(id, _)| is_all || id_key(id) >= *from)
            }),
            _ => &mut ranges.flat_map(|Range { from, to, .. }| {
                let is_before = |key: Vec<u8>| key < *from || *key <= *start;
                documents.from(|id| is_before(id_key(id))).take_while(move |(id, _)| is_all || id_key(id) < *to)
            }),
        };
        for (id, stored) in candidates {
            if !visit(Candidate { id, stored, presorted: &[] }, work)? {
                break;
            }
        }
        Ok(())
    }
}
