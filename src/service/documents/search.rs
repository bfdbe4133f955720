//! Executes a query plan: tests the candidates, sorts the matching documents, and makes a page, distinct values or groups of them.

use super::collection::Collection;
use super::cursor::Cursor;
use super::document::Document;
use super::error::StoreError;
use super::query::grouping::Groups;
use super::query::lean::{Lean, LeanValue};
use super::query::order::encoded;
use super::query::text::WantedFields;
use super::query::{Filter, Grouping, Path, Projection, Sort, visiting_cost};
use super::query_plan::{Candidate, CandidateVisitor, ChosenPlan, choose};
use super::store_query::{
    ANSWER_BYTES, ANSWER_MAX, DocumentPage, Find, FoundDocument, QueryAnswer, QueryPlan, SKIP_MAX,
};
use super::work::{COPY_SPEED, Work};
use crate::base::error::texts::RAISE_THE_BOUND;
use std::collections::BTreeMap;

/// Memory limit for the groups or the distinct values of one query, in bytes.
const MEMORY_MAX: usize = 32 << 20;
const OUT_OF_MEMORY: StoreError = StoreError::Memory { max: MEMORY_MAX as u64 };

/// Tests documents against a filter. Parses only the fields that the filter and the caller need.
pub(super) struct Matcher<'a> {
    filter: &'a Filter,
    names: WantedFields<'a>,
    /// The fields of the last document. Its memory serves the next one.
    fields: LeanValue,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(filter: &'a Filter, wanted: impl IntoIterator<Item = &'a Path>) -> Self {
        Matcher { filter, names: filter.paths().into_iter().chain(wanted).collect(), fields: LeanValue::default() }
    }

    /// Returns the parsed fields if the document matches.
    pub(super) fn test(&mut self, document: &Document, work: &mut Work) -> Result<Option<&mut LeanValue>, StoreError> {
        let cost = self.filter.cost();
        work.add(if self.names.is_empty() { 0 } else { cost.of_text(document.len()) })?;
        self.fields.read(document.as_bytes(), Some(&self.names));
        work.add(cost.of_elements(self.fields.root()))?;
        Ok(self.filter.selects(self.fields.root()).then_some(&mut self.fields))
    }
}

/// One run of a query on one state of a collection.
pub(super) struct Search<'a> {
    plan: ChosenPlan<'a>,
    filter: &'a Filter,
    examined_max: u64,
    examined: u64,
    matched: u64,
}

/// Receives the id and the parsed fields of a matching document.
type MatchVisitor<'v> = &'v mut dyn FnMut(&str, &mut LeanValue, &mut Work) -> Result<(), StoreError>;

impl<'a> Search<'a> {
    pub(super) fn new(collection: &'a Collection, filter: &'a Filter, sort: &'a Sort, examined_max: u64) -> Self {
        Search { plan: choose(collection, filter, sort), filter, examined_max, examined: 0, matched: 0 }
    }

    /// Fails unless an index narrows the search or provides its order.
    pub(super) fn require_index(&self) -> Result<(), StoreError> {
        let serves_sort = self.filter.is_all() && !self.plan.sorts() && self.plan.sort.fields().len() > 1;
        let fix = "the query requires an index, but none fits this filter: create one, or allow a scan";
        if self.plan.is_narrowed() || serves_sort { Ok(()) } else { Err(self.too_long(fix)) }
    }

    fn too_long(&self, fix: &str) -> StoreError {
        StoreError::Scan { collection: self.plan.collection.name.to_string(), max: self.examined_max, fix: fix.into() }
    }

    /// Counts a further examined document.
    fn count(&self, examined: &mut u64) -> Result<(), StoreError> {
        *examined += 1;
        match self.plan.is_narrowed() {
            _ if *examined <= self.examined_max => Ok(()),
            true => Err(self.too_long(&format!("narrow the filter, or {RAISE_THE_BOUND}"))),
            false => Err(self.too_long(&format!("make an index on a field of the filter, or {RAISE_THE_BOUND}"))),
        }
    }

    /// Tells `work` in advance how many documents a complete search will test. That is known only if nothing narrows the search.
    fn foresee_all(&self, work: &mut Work) -> Result<(), StoreError> {
        let documents = if self.plan.is_narrowed() { 0 } else { self.plan.collection.documents.len() as u64 };
        work.foresee(documents.min(self.examined_max))
    }

    /// Visits all matching documents in any order, with their `wanted` fields. Returns the number of documents.
    pub(super) fn for_each(
        &self,
        wanted: &[&Path],
        work: &mut Work,
        visit: MatchVisitor<'_>,
    ) -> Result<u64, StoreError> {
        self.foresee_all(work)?;
        let (mut matcher, mut examined, mut matched) = (Matcher::new(self.filter, wanted.iter().copied()), 0, 0);
        self.plan.visit(None, work, &mut |candidate, work| {
            self.count(&mut examined)?;
            if let Some(fields) = matcher.test(&candidate.stored.document, work)? {
                matched += 1;
                visit(candidate.id, fields, work)?;
            }
            Ok(true)
        })?;
        Ok(matched)
    }

    /// Returns the first matching document.
    pub(super) fn first(&mut self, work: &mut Work) -> Result<Option<Candidate<'a>>, StoreError> {
        let mut first = None;
        self.in_order(None, 1, work, &mut |found, _| Ok(first.replace(found).is_some()))?;
        Ok(first)
    }

    /// Visits the matching documents after the sort key `after` in their order, at most `count` documents.
    pub(super) fn in_order(
        &mut self,
        after: Option<&[u8]>,
        count: usize,
        work: &mut Work,
        visit: CandidateVisitor<'a, '_>,
    ) -> Result<(), StoreError> {
        let (sort, sorts) = (self.plan.sort, self.plan.sorts());
        if self.plan.sorts_all() {
            self.foresee_all(work)?;
        }
        let needs_keys = sorts || after.is_some() && self.plan.repeats();
        let mut matcher = Matcher::new(self.filter, sort.paths().filter(|_| needs_keys));
        let (mut best, mut examined, mut matched) = (BTreeMap::<Vec<u8>, Candidate<'a>>::new(), 0, 0);
        self.plan.visit(after, work, &mut |candidate, work| {
            // From a new value of the presorted fields on, all candidates come after the collected documents.
            if best.len() == count && best.last_key_value().is_some_and(|(_, it)| it.presorted != candidate.presorted) {
                return Ok(false);
            }
            self.count(&mut examined)?;
            let Some(fields) = matcher.test(&candidate.stored.document, work)? else { return Ok(true) };
            let key = if needs_keys { sort_key(sort, fields.root(), work)? } else { Vec::new() };
            if needs_keys && after.is_some_and(|after| *key <= *after) {
                return Ok(true);
            }
            matched += 1;
            if !sorts {
                return Ok(visit(candidate, work)? && matched < count as u64);
            }
            best.insert(key, candidate);
            if best.len() > count {
                best.pop_last();
            }
            Ok(true)
        })?;
        (self.examined, self.matched) = (examined, matched);
        for found in best.into_values() {
            if !visit(found, work)? {
                break;
            }
        }
        Ok(())
    }

    /// Corrects the counters for the last visited document, which was read only to see whether a further page exists.
    fn looked_ahead(&mut self) {
        if !self.plan.sorts() {
            self.matched -= 1;
            // Without a filter, the entry alone was enough: the document was not read.
            self.examined -= u64::from(self.filter.is_all() && !self.plan.repeats());
        }
    }

    /// Returns the number of documents that [`Search::in_order`] has examined.
    pub(super) fn examined(&self) -> u64 {
        self.examined
    }

    pub(super) fn explained(self) -> QueryPlan {
        let Search { plan, examined, matched, .. } = self;
        let documents = plan.collection.documents.len() as u64;
        QueryPlan {
            access: plan.access(),
            sorts: plan.sorts(),
            examined,
            matched,
            documents,
            passed_over: plan.passed_over,
        }
    }
}

/// Returns a document's sort key, and counts the work.
pub(super) fn sort_key(sort: &Sort, fields: Lean<'_>, work: &mut Work) -> Result<Vec<u8>, StoreError> {
    work.add(sort.cost().of_elements(fields))?;
    let key = sort.key(fields);
    work.add(key.len() as u64)?;
    Ok(key)
}

/// The place in a collection at which a page starts.
pub(super) struct PageStart {
    pub(super) collection: String,
    /// The index of the state that all pages show.
    pub(super) at: u64,
    /// The sort key of the previous page's last document.
    pub(super) after: Option<Vec<u8>>,
}

pub(super) fn page(
    search: &mut Search<'_>,
    find: &Find,
    start: &PageStart,
    work: &mut Work,
) -> Result<DocumentPage, StoreError> {
    if find.skip > SKIP_MAX {
        return Err(StoreError::Query(format!("'skip' is at most {SKIP_MAX}: use the cursor of a page to go further")));
    }
    let limit = (find.limit as usize).clamp(1, ANSWER_MAX);
    let mut skip = if start.after.is_some() { 0 } else { find.skip as usize };
    let (mut documents, mut bytes, mut last, mut has_more) = (Vec::new(), 0, None, false);
    search.in_order(start.after.as_deref(), skip + limit + 1, work, &mut |found, work| {
        has_more = documents.len() == limit || bytes > ANSWER_BYTES;
        if skip > 0 {
            skip -= 1;
        } else if !has_more {
            let document = shown(&found.stored.document, &find.projection, work)?;
            bytes += document.len() + found.id.len();
            documents.push(FoundDocument { id: found.id.to_string(), revision: found.stored.revision, document });
            last = Some(&found.stored.document);
        }
        Ok(!has_more)
    })?;
    let mut cursor = None;
    if let Some(last) = last.filter(|_| has_more) {
        search.looked_ahead();
        let key = sort_key(&find.sort, last.fields(&find.sort.paths().collect()).root(), work)?;
        cursor = Some(Cursor::new(start.at, &start.collection, find, key).to_text());
    }
    Ok(DocumentPage { documents, at: start.at, examined: search.examined(), cursor })
}

/// Returns a document for an answer, and counts the work.
pub(super) fn shown(document: &Document, projection: &Projection, work: &mut Work) -> Result<Document, StoreError> {
    let bytes = document.len() as u64;
    work.add(if projection.is_all() { bytes / COPY_SPEED } else { bytes + projection.cost(document.len()) })?;
    document.projected(projection)
}

pub(super) fn distinct(search: &Search<'_>, path: &Path, work: &mut Work) -> Result<QueryAnswer, StoreError> {
    let (mut values, mut bytes) = (BTreeMap::new(), 0);
    search.for_each(&[path], work, &mut |_, fields, _| {
        path.try_for_each(fields.root(), |value| {
            values.entry(encoded(value)).or_insert_with_key(|key| {
                let text = value.to_string();
                bytes += key.len() + text.len() + size_of::<(Vec<u8>, String)>();
                text
            });
            check_memory(bytes)
        })
    })?;
    Ok(rows(values.into_values().collect()))
}

pub(super) fn groups(search: &Search<'_>, grouping: &Grouping, work: &mut Work) -> Result<QueryAnswer, StoreError> {
    let (mut groups, paths) = (Groups::new(grouping, MEMORY_MAX), grouping.paths().collect::<Vec<_>>());
    search.for_each(&paths, work, &mut |_, fields, work| {
        grouping.unwind(fields, |row| {
            // `unwind` repeats the other fields for each element, so the document's length is no bound for the work.
            work.add(paths.iter().map(|path| visiting_cost(row.field(path.root()).unwrap_or_default())).sum())?;
            if groups.add(row) { Ok(()) } else { Err(OUT_OF_MEMORY) }
        })
    })?;
    Ok(rows(groups.finish()))
}

fn check_memory(bytes: usize) -> Result<(), StoreError> {
    if bytes > MEMORY_MAX { Err(OUT_OF_MEMORY) } else { Ok(()) }
}

fn rows(rows: Vec<String>) -> QueryAnswer {
    QueryAnswer::Rows(format!("[{}]", rows.join(",")))
}
