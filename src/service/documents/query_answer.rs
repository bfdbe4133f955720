//! Answers queries from the store's state.

use super::by_filter;
use super::collection::{Collection, StoredDocument};
use super::cursor::{Cursor, HoldEnd};
use super::date_checks;
use super::document::DOCUMENT_BYTES_MAX;
use super::encoding::{encoded, encoded_size, encoded_with_capacity};
use super::error::StoreError;
use super::misread_paths::Doubts;
use super::query::{Path, Projection, Sort};
use super::results::{self, PageStart};
use super::search::Search;
use super::store::DocumentState;
use super::store_query::{
    ANSWER_BYTES, ANSWER_MAX, DocumentChanges, EXAMINED_DEFAULT, Find, FoundDocument, IndexState, MaintenanceNeeded,
    QueryAnswer, StoreQuery, StoreStats,
};
use super::work::{IN_PLACE_BYTES, Work};
use crate::protocol::replicated_log::{Allowance, QueryJob, QueryOutcome};
use std::sync::Arc;

/// Maximum size of the documents that one query reads by their ids, in bytes.
const GET_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + ANSWER_BYTES;

/// Matching a pattern can be so many times slower than its counted work says.
const PATTERN_SLOWDOWN: u64 = 16;

/// Computes the answer to a query from its search.
type AnswerBuilder = Box<dyn Fn(Search<'_>, &Find, &mut Work) -> Result<QueryAnswer, StoreError> + Send + Sync>;

impl DocumentState {
    /// Returns the answer, a job that computes the answer, or `NotYet` if the query has to wait.
    pub(super) fn answer(&self, applied: u64, question: StoreQuery) -> QueryOutcome {
        if let Err(why) = date_checks::check_query(&self.collections, &question) {
            return now(Err(why));
        }
        let Some((name, doubts)) = Doubts::of_query(&self.collections, &question) else {
            return self.answer_as_written(applied, question);
        };
        let collection = self.collections[name].clone();
        if collection.bytes <= IN_PLACE_BYTES {
            let checked = doubts.check_all(&collection, &mut Work::new(IN_PLACE_BYTES));
            return now(checked.map(|()| self.answer_as_written(applied, question)));
        }
        let answer: QueryJob = match self.answer_as_written(applied, question) {
            QueryOutcome::Now(answer) => Work::job(move |_| answer.clone()),
            QueryOutcome::Later(answer) => answer,
            QueryOutcome::NotYet => return QueryOutcome::NotYet,
        };
        QueryOutcome::Later(Arc::new(move |allowance: &Allowance| {
            match Work::within(allowance, |work| doubts.check_all(&collection, work))? {
                Ok(()) => answer(allowance),
                Err(why) => Some(encoded(&QueryAnswer::Refused(why))),
            }
        }))
    }

    fn answer_as_written(&self, applied: u64, question: StoreQuery) -> QueryOutcome {
        let answered = match question {
            StoreQuery::CheckNames(..) => Ok(QueryAnswer::Count(0)),
            StoreQuery::Get { collection, ids, projection } => return now(self.get(&collection, ids, projection)),
            StoreQuery::Find(collection, find) => return now(self.find(applied, collection, find, false)),
            StoreQuery::FindHeld(collection, find) => return now(self.find(applied, collection, find, true)),
            StoreQuery::ReleaseHeld => {
                self.pins.borrow_mut().release_holds();
                Ok(QueryAnswer::Chores(self.chores()))
            }
            StoreQuery::Count(collection, find) => return now(self.count(&collection, find)),
            StoreQuery::Explain(collection, find) => return now(self.explain(applied, collection, find)),
            StoreQuery::Distinct(collection, find, path) => return now(self.distinct(&collection, find, &path)),
            StoreQuery::Group(collection, find, grouping) => {
                let build: AnswerBuilder = Box::new(move |search, _, work| results::groups(&search, &grouping, work));
                return now(self.summarize(&collection, find, build));
            }
            StoreQuery::Collections => Ok(QueryAnswer::Collections(self.stats())),
            StoreQuery::Watch(watch) if watch.after > applied => {
                Ok(QueryAnswer::Watched(DocumentChanges::Gone { oldest: applied }))
            }
            StoreQuery::Watch(watch) => {
                return match self.history.watch(applied, &watch, planted!(self.limits.mutant, WatchLate)) {
                    Some(watched) => respond(QueryAnswer::Watched(watched)),
                    None => QueryOutcome::NotYet,
                };
            }
            StoreQuery::Changes(watch) => {
                let watched = self.history.watch(applied, &watch, false);
                let through: u64 = applied.max(watch.after);
                Ok(QueryAnswer::Watched(watched.unwrap_or(DocumentChanges::Changes { changes: Vec::new(), through })))
            }
            StoreQuery::Chores => Ok(QueryAnswer::Chores(self.chores())),
            StoreQuery::Match(selectors) => {
                return by_filter::select(&self.collections, applied, selectors, self.limits.examined_in_place);
            }
            StoreQuery::Built(collection, index) => match self.index_state(&collection, &index) {
                Ok(IndexState::Building(_)) => return QueryOutcome::NotYet,
                state => state.map(QueryAnswer::Built),
            },
        };
        now(answered.map(respond))
    }

    fn index_state(&self, collection: &str, name: &str) -> Result<IndexState, StoreError> {
        let index = self.collection(collection)?.indexes.iter().find(|index| index.spec.name == name);
        let missing = || StoreError::NoIndex { collection: collection.to_string(), index: name.to_string() };
        index.map(|index| index.state()).ok_or_else(missing)
    }

    /// Runs a short search on this thread; a long search starts again on the worker pool.
    /// If further pages may follow, pins the state at index `pages_at`.
    fn search(
        &self,
        state: Arc<Collection>,
        find: Find,
        pages_at: Option<u64>,
        build: AnswerBuilder,
    ) -> Result<QueryOutcome, StoreError> {
        let (examined_max, cost) = (find.max_examined.unwrap_or(EXAMINED_DEFAULT), find.filter.cost());
        let run = move |state: &Collection, examined_max, work: &mut Work| {
            let search = Search::new(state, &find.filter, &find.sort, examined_max);
            if find.require_index {
                search.require_index()?;
            }
            build(search, &find, work)
        };
        let mut in_place =
            Work::new(if cost.patterns > 0 { IN_PLACE_BYTES / PATTERN_SLOWDOWN } else { IN_PLACE_BYTES });
        // A long list takes long to plan, and a large pattern to set up, however few documents there are.
        let tried =
            (!cost.is_large).then(|| run(&state, examined_max.min(self.limits.examined_in_place), &mut in_place));
        let answer = match tried {
            None | Some(Err(StoreError::Scan { .. } | StoreError::Work { .. })) => None,
            Some(answer) => Some(answer?),
        };
        let is_last_page = matches!(&answer, Some(QueryAnswer::Page(page)) if page.cursor.is_none());
        if let Some(at) = pages_at.filter(|_| !is_last_page) {
            self.pins.borrow_mut().pin(&state, at, self.written, &self.limits);
        }
        Ok(answer.map_or_else(|| later(move |work| run(&state, examined_max, work)), respond))
    }

    fn get(&self, collection: &str, ids: Vec<String>, projection: Projection) -> Result<QueryOutcome, StoreError> {
        let collection = self.collection(collection)?;
        let (asked, max) = (ids.len() as u64, ANSWER_MAX as u64);
        if asked > max {
            return Err(StoreError::TooMany { what: "documents in one answer".into(), asked, max });
        }
        let held: Vec<Option<StoredDocument>> = ids.iter().map(|id| collection.get(id).cloned()).collect();
        let read = move |work: &mut Work| documents(&ids, &held, &projection, work);
        match read(&mut Work::new(IN_PLACE_BYTES)) {
            Err(StoreError::Work { .. }) => Ok(later(read)),
            answer => answer.map(respond),
        }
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

    fn find(&self, applied: u64, name: String, find: Find, holds: bool) -> Result<QueryOutcome, StoreError> {
        let (state, at, after) = match &find.cursor {
            None => (self.collection(&name)?.clone(), applied, None),
            Some(text) => {
                let Cursor { at, place, .. } = Cursor::read(text, &name, &find)?;
                // This replica is behind the first page, or the cursor is from another store.
                if at > applied {
                    return Err(StoreError::CursorExpired { at });
                }
                (self.state_at(&name, at)?, at, Some(place))
            }
        };
        let end = holds.then(|| self.pins.borrow_mut().hold(&state, at, self.written, after.is_none()));
        let start = PageStart { collection: name, at, after };
        let build: AnswerBuilder = Box::new(move |mut search, find, work| {
            let page = results::page(&mut search, find, &start, work)?;
            end.iter().filter(|_| page.cursor.is_none()).for_each(HoldEnd::reach);
            Ok(QueryAnswer::Page(page))
        });
        self.search(state, find, Some(at), build)
    }

    fn explain(&self, at: u64, name: String, find: Find) -> Result<QueryOutcome, StoreError> {
        let (state, start) = (self.collection(&name)?.clone(), PageStart { collection: name, at, after: None });
        let build: AnswerBuilder = Box::new(move |mut search, find, work| {
            results::page(&mut search, find, &start, work).map(|_| QueryAnswer::Plan(search.explained()))
        });
        self.search(state, find, None, build)
    }

    /// Runs a query that needs the matching documents in no particular order.
    fn summarize(&self, name: &str, find: Find, build: AnswerBuilder) -> Result<QueryOutcome, StoreError> {
        self.search(self.collection(name)?.clone(), find.sorted(Sort::default()), None, build)
    }

    fn count(&self, name: &str, find: Find) -> Result<QueryOutcome, StoreError> {
        if find.filter.is_all() {
            return Ok(respond(QueryAnswer::Count(self.collection(name)?.documents.len() as u64)));
        }
        let build: AnswerBuilder =
            Box::new(|search, _, work| search.for_each(&[], work, &mut |_, _, _| Ok(())).map(QueryAnswer::Count));
        self.summarize(name, find, build)
    }

    fn distinct(&self, name: &str, find: Find, path: &str) -> Result<QueryOutcome, StoreError> {
        let path: Path = path.parse()?;
        self.summarize(name, find, Box::new(move |search, _, work| results::distinct(&search, &path, work)))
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
            deletion: self.history.deletion_after_documents(),
            clock_ms: self.clock,
        }
    }
}

/// Builds the answer for these ids, with `None` for missing documents.
fn documents(
    ids: &[String],
    held: &[Option<StoredDocument>],
    projection: &Projection,
    work: &mut Work,
) -> Result<QueryAnswer, StoreError> {
    let (mut all, mut bytes) = (Vec::with_capacity(ids.len()), 0);
    for (id, held) in ids.iter().zip(held) {
        let Some(StoredDocument { revision, document, .. }) = held else {
            all.push(None);
            continue;
        };
        let document = results::shown(document, projection, work)?;
        bytes += document.len();
        if bytes > GET_BYTES_MAX {
            let (what, max) = ("bytes of documents in one answer".into(), GET_BYTES_MAX as u64);
            return Err(StoreError::TooMany { what, asked: bytes as u64, max });
        }
        all.push(Some(FoundDocument { id: id.clone(), revision: *revision, document }));
    }
    Ok(QueryAnswer::Documents(all))
}

/// Encodes an answer. Large documents are copied on the worker pool, so that the log can continue.
fn respond(answer: QueryAnswer) -> QueryOutcome {
    match encoded_size(&answer) {
        size if size > 2 * ANSWER_BYTES => {
            QueryOutcome::Later(Work::job(move |_| encoded_with_capacity(&answer, size)))
        }
        size => QueryOutcome::Now(encoded_with_capacity(&answer, size)),
    }
}

fn later(answer: impl Fn(&mut Work) -> Result<QueryAnswer, StoreError> + Send + Sync + 'static) -> QueryOutcome {
    QueryOutcome::Later(Work::job(move |work| encoded(&answer(work).unwrap_or_else(QueryAnswer::Refused))))
}

fn now(answered: Result<QueryOutcome, StoreError>) -> QueryOutcome {
    answered.unwrap_or_else(|why| QueryOutcome::Now(encoded(&QueryAnswer::Refused(why))))
}
