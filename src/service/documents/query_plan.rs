//! Chooses and executes the access path of a query.
//!
//! The access path depends only on the collection's state and the query. So all pages of a cursor use the same
//! path, and so do all replicas in a write by filter. The planner prefers the path that narrows the most fields,
//! and then the path that avoids sorting.

use super::collection::{Collection, StoredDocument};
use super::error::StoreError;
use super::index::{BuildProgress, Index};
use super::query::sort::Direction;
use super::query::{Filter, ID, KeyRanges, Path, Range, Sort, TERMS_MAX, encode};
use super::store_query::{ANSWER_BYTES, ANSWER_MAX, Access, EXAMINED_DEFAULT, EXAMINED_MAX, Find, FoundDocument};
use super::work::{IN_PLACE_BYTES, QUERY_BYTES_MAX, Work};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of key ranges in a plan: one range for each test of a filter.
const RANGES_MAX: usize = TERMS_MAX;
/// Maximum number of documents that a write by filter may match.
pub(super) const WRITTEN_MAX: u64 = 10_000;

/// The method by which a query finds its documents.
enum AccessPath<'a> {
    Ids(KeyRanges),
    Index(&'a Index, KeyRanges),
    Scan,
}

/// The access path chosen for a query.
pub(super) struct ChosenPlan<'a> {
    collection: &'a Collection,
    way: AccessPath<'a>,
    pub(super) sorts: bool,
    pub(super) passed_over: Vec<(String, String)>,
}

/// The result of executing a plan.
#[derive(Default)]
pub(super) struct ExecutedPlan {
    /// The documents in order, each with its position for a cursor.
    pub(super) found: Vec<(Vec<u8>, FoundDocument)>,
    pub(super) more: bool,
    pub(super) examined: u64,
    pub(super) matched: u64,
}

fn id_path() -> Option<Path> {
    ID.parse().ok()
}

/// Chooses the access path for a filter and a sort.
pub(super) fn choose<'a>(collection: &'a Collection, filter: &Filter, sort: &Sort) -> ChosenPlan<'a> {
    let mut passed_over = Vec::new();
    let by_id = sort.fields().len() == 1 && sort.fields()[0].1 == Direction::Ascending;
    let ids = id_path().map(|id| filter.key_ranges(&[id], RANGES_MAX)).filter(|found| found.fields > 0);
    // Rank: (narrowed fields, fields with single values, already sorted).
    let mut best = match ids {
        Some(found) => ((2 * found.fields, 2 * found.points, by_id), AccessPath::Ids(found), !by_id),
        None => ((0, 0, by_id), AccessPath::Scan, !by_id),
    };
    for index in &collection.indexes {
        let pass = |why: &str| (index.spec.name.clone(), why.to_string());
        let found = filter.key_ranges(&index.paths, RANGES_MAX);
        let ordered = in_order(index, &found, sort);
        match &index.progress {
            BuildProgress::Building(_) => passed_over.push(pass("it is being built")),
            BuildProgress::Failed { .. } => passed_over.push(pass("two documents have the same values: drop it")),
            BuildProgress::Ready if index.spec.sparse && found.missing => {
                passed_over.push(pass("it is sparse, and documents without its first field may match"));
            }
            BuildProgress::Ready if found.fields == 0 && !(ordered && best.2) => {
                passed_over.push(pass("the filter does not narrow its first field"));
            }
            BuildProgress::Ready => {
                let rank = (found.fields, found.points + usize::from(index.spec.unique), ordered);
                if rank > best.0 {
                    best = (rank, AccessPath::Index(index, found), !ordered);
                } else {
                    passed_over.push(pass("another access path is at least as selective"));
                }
            }
        }
    }
    ChosenPlan { collection, way: best.1, sorts: best.2, passed_over }
}

/// Whether keys within these ranges are in this order already: the fields that are
/// not bound to single values, then the id.
fn in_order(index: &Index, found: &KeyRanges, sort: &Sort) -> bool {
    let Some((_, fields)) = sort.fields().split_last() else { return false };
    let ascending = sort.fields().iter().all(|(_, direction)| *direction == Direction::Ascending);
    let is = |paths: &[Path]| paths.len() == fields.len() && paths.iter().zip(fields).all(|(a, (b, _))| a == b);
    let rest = index.paths.get(found.points..).unwrap_or_default();
    ascending && (is(&index.paths) || found.ranges.len() <= 1 && is(rest))
}

impl ChosenPlan<'_> {
    /// Returns the number of documents in the collection.
    pub(super) fn documents(&self) -> u64 {
        self.collection.documents.len() as u64
    }

    pub(super) fn access(&self) -> Access {
        match &self.way {
            AccessPath::Ids(found) if found.points > 0 => Access::Ids(found.ranges.len() as u64),
            AccessPath::Ids(_) => Access::IdRange,
            AccessPath::Index(index, found) => Access::Index {
                name: index.spec.name.clone(),
                fields: found.fields as u64,
                ranges: found.ranges.len() as u64,
            },
            AccessPath::Scan => Access::Scan,
        }
    }

    fn is_narrowed(&self) -> bool {
        match &self.way {
            AccessPath::Ids(_) => true,
            AccessPath::Index(_, found) => found.fields > 0,
            AccessPath::Scan => false,
        }
    }

    /// Visits the documents after position `after`, in the order of the access path, until `visit` returns `false`.
    fn visit(
        &self,
        after: Option<&[u8]>,
        mut visit: impl FnMut(&[u8], &Arc<str>, &StoredDocument) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let documents = &self.collection.documents;
        let behind = |place: &[u8]| after.is_none_or(|after| place > after);
        match &self.way {
            AccessPath::Scan => {
                let from = documents.from(|id| after.is_some_and(|after| id.as_bytes() <= after));
                for (id, held) in from {
                    if !visit(id.as_bytes(), id, held)? {
                        break;
                    }
                }
            }
            AccessPath::Ids(found) => {
                for Range { from, to, .. } in &found.ranges {
                    for (id, held) in documents.from(|id| key_of(id) < *from || !behind(id.as_bytes())) {
                        if key_of(id) >= *to {
                            break;
                        }
                        if !visit(id.as_bytes(), id, held)? {
                            return Ok(());
                        }
                    }
                }
            }
            AccessPath::Index(index, found) => {
                for Range { from, to, .. } in &found.ranges {
                    let entries = index.entries.from(|key| **key < **from || !behind(key));
                    for (key, id) in entries.take_while(|(key, _)| ***key < **to) {
                        let Some((id, held)) = documents.get(|it| it.cmp(id)) else { continue };
                        if !visit(key, id, held)? {
                            return Ok(());
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns a page of matching documents after position `after`. With `in_place` the
    /// search ends after this number of documents, or [`IN_PLACE_BYTES`] of them, and
    /// returns `None`.
    ///
    /// # Errors
    /// Fails if the query exceeds a work limit, or requires an index and no index fits.
    pub(super) fn go(
        &self,
        find: &Find,
        after: Option<&[u8]>,
        counts: bool,
        in_place: Option<u64>,
    ) -> Result<Option<ExecutedPlan>, StoreError> {
        let Find { filter, sort, projection, .. } = find;
        let max = find.max_examined.unwrap_or(EXAMINED_DEFAULT).min(EXAMINED_MAX);
        let fix = || match self.is_narrowed() {
            true => "narrow the filter, or raise the bound".to_string(),
            false => "make an index on a field of the filter, or raise the bound".into(),
        };
        let refused = |fix| StoreError::Scan { collection: self.collection.name.to_string(), max, fix };
        if find.require_index && !self.is_narrowed() {
            let why = "the query requires an index, but none fits this filter: create one, or allow a scan";
            return Err(refused(why.into()));
        }
        let mut went = ExecutedPlan::default();
        let limit = (find.limit as usize).clamp(1, ANSWER_MAX);
        let parses = !filter.is_all() || self.sorts || !projection.is_all();
        let (mut bytes, mut best) = (0, BTreeMap::<Vec<u8>, (Arc<str>, StoredDocument)>::new());
        let starts = if self.sorts { None } else { after };
        let (mut work, cost) = (Work::new(QUERY_BYTES_MAX), filter.cost());
        let is_long = |examined: u64, work: Work| {
            in_place.is_some_and(|documents| examined > documents || work.done() > IN_PLACE_BYTES)
        };
        self.visit(starts, |place, id, held| {
            went.examined += 1;
            if went.examined > max {
                return Err(refused(fix()));
            }
            if parses {
                work.add(cost(held.document.len()))?;
            }
            if is_long(went.examined, work) {
                return Ok(false);
            }
            let value = if parses { held.document.value() } else { Value::Null };
            if parses && !filter.matches(&value) {
                return Ok(true);
            }
            if counts {
                went.matched += 1;
                return Ok(true);
            }
            if self.sorts {
                let key = sort.key(&value);
                work.add(key.len() as u64)?;
                if after.is_none_or(|after| *key > *after) {
                    went.matched += 1;
                    best.insert(key, (id.clone(), held.clone()));
                    if best.len() > limit + 1 {
                        best.pop_last();
                    }
                }
                return Ok(true);
            }
            went.more = went.found.len() == limit || bytes > ANSWER_BYTES;
            if !went.more {
                work.add(projection.cost(held.document.len()))?;
                if is_long(went.examined, work) {
                    return Ok(false);
                }
                went.matched += 1;
                let found = shown(id, held, find, &value)?;
                bytes += found.document.len() + found.id.len();
                went.found.push((place.to_vec(), found));
            }
            Ok(!went.more)
        })?;
        if is_long(went.examined, work) {
            return Ok(None);
        }
        for (key, (id, held)) in best {
            went.more = went.found.len() == limit || bytes > ANSWER_BYTES;
            if went.more {
                break;
            }
            let value = if projection.is_all() { Value::Null } else { held.document.value() };
            let found = shown(&id, &held, find, &value)?;
            bytes += found.document.len() + found.id.len();
            went.found.push((key, found));
        }
        Ok(Some(went))
    }

    /// Returns the ids of all documents that match, in their order.
    ///
    /// # Errors
    /// Too many documents match, or too many would be examined or read.
    pub(super) fn ids(&self, filter: &Filter, work: &mut Work) -> Result<Vec<Arc<str>>, StoreError> {
        let (mut ids, mut examined, cost) = (Vec::new(), 0, filter.cost());
        self.visit(None, |_, id, held| {
            examined += 1;
            if examined > EXAMINED_DEFAULT {
                let fix = "make an index on a field of the filter, or narrow it".to_string();
                let collection = self.collection.name.to_string();
                return Err(StoreError::Scan { collection, max: EXAMINED_DEFAULT, fix });
            }
            if !filter.is_all() {
                work.add(cost(held.document.len()))?;
            }
            if filter.is_all() || filter.matches(&held.document.value()) {
                ids.push(id.clone());
            }
            Ok(true)
        })?;
        ids.sort_unstable();
        match ids.len() as u64 {
            asked if asked > WRITTEN_MAX => {
                Err(StoreError::TooMany { what: "documents match a write's filter".into(), asked, max: WRITTEN_MAX })
            }
            _ => Ok(ids),
        }
    }
}

fn key_of(id: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(id.len() + 4);
    encode(&Value::String(id.to_string()), &mut key);
    key
}

fn shown(id: &Arc<str>, held: &StoredDocument, find: &Find, value: &Value) -> Result<FoundDocument, StoreError> {
    let document = match find.projection.is_all() {
        true => held.document.clone(),
        false => super::Document::new(&find.projection.apply(value))?,
    };
    Ok(FoundDocument { id: id.to_string(), revision: held.revision, document })
}
