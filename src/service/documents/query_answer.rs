//! Answers queries from the store's state.

use super::collection::{Collection, StoredDocument};
use super::component::encoded;
use super::cursor::Cursor;
use super::document::Document;
use super::error::StoreError;
use super::query::{Filter, Projection, Sort};
use super::query_plan::{ChosenPlan, ExecutedPlan, choose};
use super::store::DocumentState;
use super::store_query::{
    ANSWER_BYTES, ANSWER_MAX, DocumentChanges, DocumentPage, Find, FoundDocument, IndexState, MaintenanceNeeded,
    QueryAnswer, QueryPlan, StoreQuery, StoreStats,
};
use super::work::IN_PLACE_BYTES;
use crate::protocol::replicated_log::QueryOutcome;
use std::sync::Arc;

/// Builds the answer from a plan and the result of its execution.
type AnswerBuilder = Box<dyn FnOnce(&ChosenPlan<'_>, ExecutedPlan) -> QueryAnswer + Send>;

impl DocumentState {
    /// Returns the answer, a job that computes the answer, or `NotYet` if the query has to wait.
    pub(super) fn answer(&self, applied: u64, question: StoreQuery) -> QueryOutcome {
        let answered = match question {
            StoreQuery::Get { collection, ids, projection } => return now(self.get(&collection, ids, projection)),
            StoreQuery::Find(collection, find) => return now(self.find(applied, collection, find)),
            StoreQuery::Count(collection, find) => return now(self.count(&collection, find)),
            StoreQuery::Explain(collection, find) => return now(self.explain(&collection, find)),
            StoreQuery::Collections => Ok(QueryAnswer::Collections(self.stats())),
            StoreQuery::Watch(watch) => {
                return match self.history.watch(applied, &watch, planted!(self.limits.mutant, WatchLate)) {
                    Some(watched) => QueryOutcome::Now(encoded(&QueryAnswer::Watched(watched))),
                    None => QueryOutcome::NotYet,
                };
            }
            StoreQuery::Changes(watch) => {
                let watched = self.history.watch(applied, &watch, false);
                Ok(QueryAnswer::Watched(
                    watched.unwrap_or(DocumentChanges::Changes { changes: Vec::new(), through: applied }),
                ))
            }
            StoreQuery::Chores => Ok(QueryAnswer::Chores(self.chores())),
            StoreQuery::Match(filters) => return self.find_matches(applied, filters),
            StoreQuery::Built(collection, index) => match self.index_state(&collection, &index) {
                Ok(IndexState::Building(_)) => return QueryOutcome::NotYet,
                state => state.map(QueryAnswer::Built),
            },
        };
        now(answered.map(|answer| QueryOutcome::Now(encoded(&answer))))
    }

    fn index_state(&self, collection: &str, name: &str) -> Result<IndexState, StoreError> {
        let index = self.collection(collection)?.indexes.iter().find(|index| index.spec.name == name);
        let missing = || StoreError::NoIndex { collection: collection.to_string(), index: name.to_string() };
        index.map(|index| index.stats().state).ok_or_else(missing)
    }

    /// Runs a short search on this thread; a long search starts again on the worker pool.
    /// If further pages may follow, pins the state at index `pages_at`.
    fn search(
        &self,
        state: Arc<Collection>,
        find: Find,
        after: Option<Vec<u8>>,
        counts: bool,
        pages_at: Option<u64>,
        tell: AnswerBuilder,
    ) -> Result<QueryOutcome, StoreError> {
        let chosen = choose(&state, &find.filter, &find.sort);
        let went = chosen.go(&find, after.as_deref(), counts, Some(self.limits.examined_in_place))?;
        if let Some(at) = pages_at.filter(|_| went.as_ref().is_none_or(|went| went.more)) {
            self.pins.borrow_mut().pin(&state, at, self.written, &self.limits);
        }
        if let Some(went) = went {
            return Ok(QueryOutcome::Now(encoded(&tell(&chosen, went))));
        }
        drop(chosen);
        Ok(QueryOutcome::Later(Box::new(move || {
            let chosen = choose(&state, &find.filter, &find.sort);
            let went = chosen.go(&find, after.as_deref(), counts, None);
            encoded(&went.map_or_else(QueryAnswer::Refused, |went| tell(&chosen, went.unwrap_or_default())))
        })))
    }

    fn get(&self, collection: &str, ids: Vec<String>, projection: Projection) -> Result<QueryOutcome, StoreError> {
        let collection = self.collection(collection)?;
        let (asked, max) = (ids.len() as u64, ANSWER_MAX as u64);
        if asked > max {
            return Err(StoreError::TooMany { what: "documents in one answer".into(), asked, max });
        }
        let held: Vec<Option<StoredDocument>> = ids.iter().map(|id| collection.get(id).cloned()).collect();
        // A projection parses the documents. This takes too long here if they are large.
        let bytes: usize = held.iter().flatten().map(|held| held.document.len()).sum();
        let parsed = if projection.is_all() { 0 } else { bytes as u64 + projection.cost(bytes) };
        let answer = move || encoded(&documents(ids, held, &projection).unwrap_or_else(QueryAnswer::Refused));
        Ok(if parsed > IN_PLACE_BYTES { QueryOutcome::Later(Box::new(answer)) } else { QueryOutcome::Now(answer()) })
    }

    /// The collection's state at a cursor's index.
    fn state_at(&self, name: &str, at: u64) -> Result<Arc<Collection>, StoreError> {
        if let Ok(collection) = self.collection(name)
            && (collection.changed <= at || planted!(self.limits.mutant, CursorUnpinned))
        {
            return Ok(collection.clone());
        }
        self.pins.borrow().find(name, at).cloned().ok_or(StoreError::CursorExpired { at })
    }

    fn find(&self, applied: u64, name: String, find: Find) -> Result<QueryOutcome, StoreError> {
        let (state, at, after) = match &find.cursor {
            None => (self.collection(&name)?.clone(), applied, None),
            Some(text) => {
                let Cursor { at, place, .. } = Cursor::read(text, &name, &find)?;
                (self.state_at(&name, at)?, at, Some(place))
            }
        };
        let asked = find.clone();
        let tell = move |_: &ChosenPlan<'_>, went: ExecutedPlan| {
            let last = went.found.last().filter(|_| went.more);
            let cursor = last.map(|(place, _)| Cursor::new(at, &name, &asked, place.clone()).to_text());
            let documents = went.found.into_iter().map(|(_, found)| found).collect();
            QueryAnswer::Page(DocumentPage { documents, at, examined: went.examined, cursor })
        };
        self.search(state, find, after, false, Some(at), Box::new(tell))
    }

    fn count(&self, name: &str, find: Find) -> Result<QueryOutcome, StoreError> {
        let collection = self.collection(name)?;
        if find.filter == Filter::default() {
            return Ok(QueryOutcome::Now(encoded(&QueryAnswer::Count(collection.documents.len() as u64))));
        }
        let find = Find { sort: Sort::default(), ..find };
        self.search(collection.clone(), find, None, true, None, Box::new(|_, went| QueryAnswer::Count(went.matched)))
    }

    fn explain(&self, name: &str, find: Find) -> Result<QueryOutcome, StoreError> {
        let tell = |chosen: &ChosenPlan<'_>, went: ExecutedPlan| {
            QueryAnswer::Plan(QueryPlan {
                access: chosen.access(),
                sorts: chosen.sorts,
                examined: went.examined,
                matched: went.matched,
                documents: chosen.documents(),
                passed_over: chosen.passed_over.clone(),
            })
        };
        self.search(self.collection(name)?.clone(), find, None, false, None, Box::new(tell))
    }

    fn stats(&self) -> StoreStats {
        StoreStats {
            collections: self.collections.values().map(|collection| collection.stats()).collect(),
            bytes: self.bytes,
            budget: self.limits.bytes_max,
            clock_ms: self.clock,
            watch_from: self.history.from,
            pins: self.pins.borrow().len() as u64,
        }
    }

    fn chores(&self) -> MaintenanceNeeded {
        let expires = |it: &Arc<Collection>| it.options.expire_after_ms.is_some() && it.documents.len() > 0;
        MaintenanceNeeded {
            building: self.collections.values().any(|collection| collection.is_building()),
            expiring: self.collections.values().any(expires),
            clock_ms: self.clock,
        }
    }
}

/// Builds the answer for these ids, with `None` for missing documents.
fn documents(
    ids: Vec<String>,
    held: Vec<Option<StoredDocument>>,
    projection: &Projection,
) -> Result<QueryAnswer, StoreError> {
    let (mut all, mut bytes) = (Vec::with_capacity(ids.len()), 0);
    for (id, held) in ids.into_iter().zip(held) {
        let Some(StoredDocument { revision, document, .. }) = held else {
            all.push(None);
            continue;
        };
        let document = match projection.is_all() {
            true => document,
            false => Document::new(&projection.apply(&document.value()))?,
        };
        bytes += document.len();
        if bytes > 2 * ANSWER_BYTES {
            let (what, max) = ("bytes of documents in one answer".into(), 2 * ANSWER_BYTES as u64);
            return Err(StoreError::TooMany { what, asked: bytes as u64, max });
        }
        all.push(Some(FoundDocument { id, revision, document }));
    }
    Ok(QueryAnswer::Documents(all))
}

fn now(answered: Result<QueryOutcome, StoreError>) -> QueryOutcome {
    answered.unwrap_or_else(|why| QueryOutcome::Now(encoded(&QueryAnswer::Refused(why))))
}
