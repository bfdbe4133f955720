//! The state machine: the collections, the newest changes and the store's clock.
//!
//! `apply` must give the same result on every replica, and again in every later release that replays the log. Queries may differ in
//! where they run: a short one runs on the log's thread, and a long one on the worker pool, with a clone of its collection.

use super::change_log::{ChangeLog, LARGE_DOCUMENT, LoggedChange, LoggedChangeKind};
use super::collection::{Collection, Collections, StoredDocument, mix};
use super::command::{
    COLLECTIONS_MAX, CollectionOptions, CommandOutcome, CommandResult, INDEXES_MAX, IndexSpec, StoreCommand,
};
use super::cursor::{Cursor, HoldEnd, PinnedStates};
use super::document::DOCUMENT_BYTES_MAX;
use super::encoding::{encoded, encoded_size, encoded_with_capacity};
use super::entry::{FORMAT, PreparedCommand, StoreEntry};
use super::error::StoreError;
use super::index::{BuildProgress, Index};
use super::limits::StoreLimits;
use super::misread_paths::{self, SuspectPaths};
use super::old_data::first_format;
use super::old_data::first_release::{self, FirstStore};
use super::preparation::PreparedEntry;
use super::query::{Path, Projection, Sort};
use super::search::{self, PageStart, Search};
use super::snapshot::{ContentReader, SnapshotContent};
use super::store_query::{
    ANSWER_BYTES, ANSWER_MAX, DocumentChanges, EXAMINED_DEFAULT, Find, FoundDocument, IndexState, MaintenanceNeeded,
    QueryAnswer, StoreQuery, StoreStats,
};
use super::transaction::Transaction;
use super::upload::StagedUploads;
use super::work::{IN_PLACE_BYTES, WRITE_BYTES_MAX, Work};
use super::{by_filter, request_checks};
use crate::base::lifetime;
use crate::protocol::replicated_log::{
    Allowance, LogId, MachineReader, Preparation, QueryJob, QueryOutcome, SnapshotWork, StateMachine, read_items,
};
use bytes::Bytes;
use std::cell::RefCell;
use std::sync::Arc;

/// Maximum number of documents per collection that expire with one log entry.
const EXPIRED_MAX: usize = 1000;
/// Approximate number of bytes that the log can keep of the reply for each idempotency key.
const SHORT_REPLY_BYTES_MAX: usize = 32;
/// Maximum size of the documents that one query reads by their ids, in bytes.
const GET_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + ANSWER_BYTES;
/// Factor by which matching a regular expression can be slower than its counted work says.
const PATTERN_SLOWDOWN: u64 = 16;

/// The replicated state machine of the document store.
#[derive(Default)]
pub struct DocumentState {
    pub(super) limits: StoreLimits,
    pub(super) collections: Collections,
    /// Size of all collections in bytes, as counted against the budget.
    bytes: u64,
    history: ChangeLog,
    /// The clock by which documents expire, in milliseconds. See [`crate::base::lifetime`].
    pub(super) clock: u64,
    /// Bytes written since this state was created or restored. The states that are pinned for cursors expire by this
    /// counter.
    written: u64,
    /// Old states of collections, kept for cursors. Not part of the replicated state. Queries have only `&self` but add
    /// pins; a `RefCell` is enough, because they run on the same thread as writes.
    pins: RefCell<PinnedStates>,
    uploads: StagedUploads,
    /// Not part of the replicated state.
    prepared: PreparedEntry,
    /// Whether an entry of the release 4a6ecef may have had another effect than in that release. The replica then stops.
    is_incompatible: bool,
    /// See [`StateMachine::undecodable`]. Not part of the replicated state.
    undecodable: u64,
    /// See [`StateMachine::refused_for_room`]. Not part of the replicated state.
    refused_for_room: u64,
    /// Whether a large document was stored. Not part of the replicated state.
    had_large_document: bool,
    /// Whether the rules of cluster level 3 apply. They refuse misread paths, rounded sums and patched documents that
    /// no client could store again, and they shorten the stored replies of batches.
    is_strict: bool,
}

type StoreResult<T> = Result<T, StoreError>;

impl DocumentState {
    /// Creates an empty store with these limits.
    pub fn new(limits: StoreLimits) -> Self {
        DocumentState { limits, ..DocumentState::default() }
    }

    fn recount(&mut self) {
        self.bytes = self.collections.values().map(|collection| collection.bytes).sum();
    }

    fn collection(&self, name: &str) -> StoreResult<&Arc<Collection>> {
        self.collections.get(name).ok_or_else(|| StoreError::NoCollection(name.to_string()))
    }

    fn collection_mut(&mut self, name: &str) -> StoreResult<&mut Collection> {
        let found = self.collections.get_mut(name).ok_or_else(|| StoreError::NoCollection(name.to_string()))?;
        Ok(Arc::make_mut(found))
    }

    /// Captures the current state.
    fn snapshot_content(&self) -> SnapshotContent {
        SnapshotContent {
            clock: self.clock,
            collections: self.collections.clone(),
            history: self.history.clone(),
            uploads: self.uploads.clone(),
        }
    }

    /// Replaces the state with the content of a snapshot, and rebuilds the indexes.
    fn replace(&mut self, SnapshotContent { clock, mut collections, history, uploads }: SnapshotContent) {
        collections.values_mut().for_each(|collection| Arc::make_mut(collection).fill_indexes());
        (self.clock, self.collections, self.history, self.uploads) = (clock, collections, history, uploads);
        (self.written, self.pins, self.is_incompatible) = Default::default();
        let mut documents = self.collections.values().flat_map(|collection| collection.documents.iter());
        self.had_large_document = documents.any(|(_, held)| held.document.len() > LARGE_DOCUMENT);
        drop(documents);
        self.recount();
    }

    fn decode(&mut self, entry: &[u8]) -> Option<StoreEntry> {
        let entry = self.prepared.decode(entry);
        self.undecodable += u64::from(entry.is_none());
        entry
    }

    fn apply_entry(&mut self, at: u64, entry: &[u8]) -> CommandOutcome {
        let (refused, mut work) = (|why| CommandOutcome::Refused { step: 0, why }, Work::new(WRITE_BYTES_MAX));
        match self.decode(entry) {
            Some(
                StoreEntry::Command(prepared) | StoreEntry::LargeCondition(prepared) | StoreEntry::DollarName(prepared),
            ) => {
                return self.commit(at, prepared, &mut work);
            }
            Some(
                StoreEntry::Assemble { upload, length }
                | StoreEntry::AssembleLargeCondition { upload, length }
                | StoreEntry::AssembleDollarName { upload, length },
            ) => match self.uploads.assemble(upload, length).and_then(|entry| self.decode(&entry)) {
                Some(
                    StoreEntry::Command(prepared)
                    | StoreEntry::LargeCondition(prepared)
                    | StoreEntry::DollarName(prepared),
                ) => {
                    return self.commit(at, prepared, &mut work);
                }
                _ => return refused(StoreError::Interrupted),
            },
            Some(StoreEntry::Part { upload, bytes }) => self.uploads.add(at, upload, bytes),
            Some(StoreEntry::Discard(upload)) => _ = self.uploads.remove(upload),
            Some(StoreEntry::ForgetDocuments { before }) => self.history.forget_documents(before),
            None => return refused(StoreError::Unreadable),
        }
        CommandOutcome::Done(CommandResult::Changed(false))
    }

    fn apply_first_format(&mut self, at: u64, entry: &[u8]) -> CommandOutcome {
        let mut work = Work::new(WRITE_BYTES_MAX);
        let outcome = first_format::read(entry, &self.history).map(|prepared| self.commit(at, prepared, &mut work));
        let is_doubtful = |outcome| first_format::is_doubtful(outcome, at, &self.collections, &self.history);
        self.is_incompatible |= work.done() > first_format::WORK_MAX || outcome.as_ref().is_none_or(is_doubtful);
        outcome.unwrap_or(CommandOutcome::Refused { step: 0, why: StoreError::Unreadable })
    }

    fn commit(&mut self, at: u64, prepared: PreparedCommand, work: &mut Work) -> CommandOutcome {
        let PreparedCommand { command, matched, new_ids, unix_ms } = prepared;
        let check_names =
            |()| if self.is_strict { misread_paths::check_command(&self.collections, &command) } else { Ok(()) };
        if let Err((step, why)) = command.check_logged().and_then(check_names) {
            return CommandOutcome::Refused { step, why };
        }
        let changed = |result: StoreResult<bool>| match result {
            Ok(changed) => CommandOutcome::Done(CommandResult::Changed(changed)),
            Err(why) => CommandOutcome::Refused { step: 0, why },
        };
        let outcome = match command {
            StoreCommand::Write(steps) => self.transact(at, work, |it| it.write_all(steps, matched, new_ids, unix_ms)),
            StoreCommand::CreateCollection(name, options) => changed(self.create_collection(at, name, options)),
            StoreCommand::DropCollection(name) => changed(Ok(self.drop_collection(at, &name))),
            StoreCommand::CreateIndex(collection, spec) => changed(self.create_index(at, &collection, spec)),
            StoreCommand::DropIndex(collection, name) => changed(self.drop_index(at, &collection, &name)),
            StoreCommand::Pass { clock, passed } => {
                let counted = lifetime::advance(&mut self.clock, clock, passed);
                self.expire(at, work);
                changed(Ok(counted))
            }
        };
        self.continue_index_build(at);
        outcome
    }

    // --- collections and indexes ---

    fn create_collection(&mut self, at: u64, name: String, options: CollectionOptions) -> StoreResult<bool> {
        if let Some(found) = self.collections.get(&*name) {
            return if found.options == options { Ok(false) } else { Err(StoreError::Differs(name)) };
        }
        let (asked, max) = (self.collections.len() as u64 + 1, COLLECTIONS_MAX as u64);
        if asked > max {
            return Err(StoreError::TooMany { what: "collections".into(), asked, max });
        }
        let name: Arc<str> = name.into();
        self.collections.insert(name.clone(), Arc::new(Collection::new(name, options, at)));
        Ok(true)
    }

    fn drop_collection(&mut self, at: u64, name: &str) -> bool {
        let Some(dropped) = self.collections.remove(name) else { return false };
        let change = LoggedChange { index: at, collection: dropped.name.clone(), what: LoggedChangeKind::Dropped };
        self.history.push(change, &self.limits);
        self.recount();
        true
    }

    fn create_index(&mut self, at: u64, collection: &str, spec: IndexSpec) -> StoreResult<bool> {
        let found = self.collection(collection)?;
        if let Some(index) = found.indexes.iter().find(|index| index.spec.name == spec.name) {
            if !index.has_failed() {
                return if *index.spec == spec { Ok(false) } else { Err(StoreError::Differs(spec.name)) };
            }
            // The documents may have changed since the failure, so the index is built again.
            self.drop_index(at, collection, &spec.name)?;
        }
        let found = self.collection(collection)?;
        let (asked, max) = (found.indexes.len() as u64 + 1, INDEXES_MAX as u64);
        if asked > max {
            return Err(StoreError::TooMany { what: "indexes of a collection".into(), asked, max });
        }
        let index = Index::unfilled(spec, BuildProgress::Building(None));
        let collection = self.collection_mut(collection)?;
        collection.indexes.push(index);
        collection.indexes.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        collection.changed = at;
        Ok(true)
    }

    fn drop_index(&mut self, at: u64, collection: &str, name: &str) -> StoreResult<bool> {
        if !self.collection(collection)?.indexes.iter().any(|index| index.spec.name == name) {
            return Ok(false);
        }
        let collection = self.collection_mut(collection)?;
        for index in collection.indexes.extract_if(.., |index| index.spec.name == name) {
            collection.bytes = collection.bytes.saturating_sub(index.bytes());
        }
        collection.changed = at;
        self.recount();
        Ok(true)
    }

    /// Continues the first unfinished index build. Each log entry adds a limited number of documents, so that applying
    /// an entry stays fast.
    fn continue_index_build(&mut self, at: u64) {
        if let Some(building) = self.collections.values_mut().find(|collection| collection.is_building()) {
            let room = self.limits.bytes_max.saturating_sub(self.bytes);
            self.refused_for_room += u64::from(Arc::make_mut(building).build(at, self.limits.build_step, room));
            self.recount();
        }
    }

    fn expire(&mut self, at: u64, work: &mut Work) {
        let due: Vec<(Arc<str>, Vec<Arc<str>>)> = self
            .collections
            .iter()
            .map(|(name, collection)| (name.clone(), collection.due(self.clock, EXPIRED_MAX)))
            .filter(|(_, due)| !due.is_empty())
            .collect();
        self.transact(at, work, |transaction| {
            for (name, ids) in due {
                // This fails only if the entry's work limit is reached; the next entry continues.
                ids.iter().for_each(|id| _ = transaction.put(&name, id, None));
            }
        });
    }

    /// Changes documents, and adds the changes to the history.
    fn transact<T>(&mut self, at: u64, work: &mut Work, change: impl FnOnce(&mut Transaction<'_>) -> T) -> T {
        let DocumentState { collections, bytes, written, history, limits, clock, is_strict, .. } = self;
        let mut transaction = Transaction {
            collections,
            bytes,
            written,
            history,
            limits,
            clock: *clock,
            is_strict: *is_strict,
            at,
            work,
            changes: Vec::new(),
            undo: None,
        };
        let result = change(&mut transaction);
        self.had_large_document |= transaction.changes.iter().any(LoggedChange::is_large);
        transaction.changes.into_iter().for_each(|change| history.push(change, limits));
        result
    }

    // --- queries ---

    /// Returns the answer, a job that computes the answer, or `NotYet` if the query has to wait.
    pub(super) fn answer(&self, applied: u64, query: StoreQuery) -> QueryOutcome {
        if let Err(why) = request_checks::check_dates_in_query(&self.collections, &query) {
            return now(Err(why));
        }
        let Some((name, suspects)) = SuspectPaths::of_query(&self.collections, &query) else {
            return self.answer_as_written(applied, query);
        };
        let collection = self.collections[name].clone();
        if collection.bytes <= IN_PLACE_BYTES {
            let checked = suspects.check_all(&collection, &mut Work::new(IN_PLACE_BYTES));
            return now(checked.map(|()| self.answer_as_written(applied, query)));
        }
        let answer: QueryJob = match self.answer_as_written(applied, query) {
            QueryOutcome::Now(answer) => Work::job(move |_| answer.clone()),
            QueryOutcome::Later(answer) => answer,
            QueryOutcome::NotYet => return QueryOutcome::NotYet,
        };
        QueryOutcome::Later(Arc::new(move |allowance: &Allowance| {
            match Work::within(allowance, |work| suspects.check_all(&collection, work))? {
                Ok(()) => answer(allowance),
                Err(why) => Some(encoded(&QueryAnswer::Refused(why))),
            }
        }))
    }

    /// Answers a query without checking it for misread paths.
    fn answer_as_written(&self, applied: u64, query: StoreQuery) -> QueryOutcome {
        let answered = match query {
            StoreQuery::CheckNames(..) => Ok(QueryAnswer::Count(0)),
            StoreQuery::Get { collection, ids, projection } => return now(self.get(&collection, ids, projection)),
            StoreQuery::Find(collection, find) => return now(self.find(applied, collection, find, false)),
            StoreQuery::FindHeld(collection, find) => return now(self.find(applied, collection, find, true)),
            StoreQuery::ReleaseHeld => {
                self.pins.borrow_mut().release_holds();
                Ok(QueryAnswer::Chores(self.maintenance_needed()))
            }
            StoreQuery::Count(collection, find) => return now(self.count(&collection, find)),
            StoreQuery::Explain(collection, find) => return now(self.explain(applied, collection, find)),
            StoreQuery::Distinct(collection, find, path) => return now(self.distinct(&collection, find, &path)),
            StoreQuery::Group(collection, find, grouping) => {
                let build: AnswerBuilder = Box::new(move |search, _, work| search::groups(&search, &grouping, work));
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
            StoreQuery::Chores => Ok(QueryAnswer::Chores(self.maintenance_needed())),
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
    /// `pages_at` is the log index that a paginated query reads. If further pages may follow, the state is pinned for
    /// cursors at that index.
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
        // A long `$in` list is slow to plan, and a large pattern is slow to set up, however few documents there are. So
        // such a filter goes straight to the worker pool.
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
            let page = search::page(&mut search, find, &start, work)?;
            end.iter().filter(|_| page.cursor.is_none()).for_each(HoldEnd::reach);
            Ok(QueryAnswer::Page(page))
        });
        self.search(state, find, Some(at), build)
    }

    fn explain(&self, at: u64, name: String, find: Find) -> Result<QueryOutcome, StoreError> {
        let (state, start) = (self.collection(&name)?.clone(), PageStart { collection: name, at, after: None });
        let build: AnswerBuilder = Box::new(move |mut search, find, work| {
            search::page(&mut search, find, &start, work).map(|_| QueryAnswer::Plan(search.explained()))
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
        self.summarize(name, find, Box::new(move |search, _, work| search::distinct(&search, &path, work)))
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

    fn maintenance_needed(&self) -> MaintenanceNeeded {
        let expires = |it: &Arc<Collection>| it.options.expire_after_ms.is_some() && it.documents.len() > 0;
        MaintenanceNeeded {
            building: self.collections.values().any(|collection| collection.is_building()),
            expiring: self.collections.values().any(expires),
            deletion: self.history.deletion_after_documents(),
            clock_ms: self.clock,
        }
    }
}

/// Builds a store from a snapshot while it arrives.
struct StoreReader {
    limits: StoreLimits,
    content: ContentReader,
}

impl MachineReader for StoreReader {
    fn read(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, String> {
        read_items(bytes, is_end, |item| self.content.read(item))
    }

    fn finish(self: Box<Self>, _: u64) -> Box<dyn StateMachine> {
        let mut store = DocumentState::new(self.limits);
        store.replace(self.content.finish());
        Box::new(store)
    }
}

impl StateMachine for DocumentState {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        let committed = match command.first() {
            Some(..FORMAT) => self.apply_first_format(at.index, command),
            _ => self.apply_entry(at.index, command),
        };
        self.refused_for_room +=
            u64::from(matches!(committed, CommandOutcome::Refused { why: StoreError::Full { .. }, .. }));
        self.uploads.drop_abandoned(at.index);
        let (written, limits) = (self.written, self.limits);
        self.pins.get_mut().age(written, &limits);
        encoded(&committed)
    }

    fn preparation(&self, command: &[u8]) -> Option<Preparation> {
        let parts = match StoreEntry::assembled_upload(command) {
            Some(upload) => self.uploads.parts_with_patterns(upload)?.to_vec(),
            None => StoreEntry::may_have_patterns(command).then(|| vec![Bytes::copy_from_slice(command)])?,
        };
        Some(self.prepared.job(parts, &self.collections, self.history.from))
    }

    fn short_reply(&self, reply: &Bytes) -> Bytes {
        let Ok(CommandOutcome::Done(CommandResult::Written(written))) = postcard::from_bytes(reply) else {
            return reply.clone();
        };
        // The log keeps this reply for the idempotency key. The results of large batches would fill that memory, and push out
        // the keys of other writes.
        if self.is_strict && written.len() > 1 && reply.len() > SHORT_REPLY_BYTES_MAX {
            return encoded(&CommandOutcome::DocumentsForgotten(Vec::new()));
        }
        let ids: Vec<String> = written.into_iter().filter_map(|it| it.document.and(it.id)).collect();
        if ids.is_empty() { reply.clone() } else { encoded(&CommandOutcome::DocumentsForgotten(ids)) }
    }

    fn is_blank(&self) -> bool {
        // Blank means never written, and not just empty: a collection that serves as a queue is often empty.
        self.collections.values().all(|collection| collection.changed <= collection.created)
    }

    fn may_be_slow(&self) -> bool {
        self.had_large_document
    }

    fn failure(&self) -> Option<&'static str> {
        self.is_incompatible.then_some(first_format::INCOMPATIBLE)
    }

    fn query(&self, applied: u64, bytes: &[u8]) -> QueryOutcome {
        match postcard::from_bytes::<StoreQuery>(bytes) {
            Ok(query) => self.answer(applied, query),
            Err(_) => QueryOutcome::Now(encoded(&QueryAnswer::Refused(StoreError::Unreadable))),
        }
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        self.snapshot_content().write(out);
    }

    fn background_snapshot(&self) -> Option<SnapshotWork> {
        let content = self.snapshot_content();
        Some(Box::new(move |out| content.write_pieces(out)))
    }

    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        SnapshotContent::read(snapshot).map(|content| self.replace(content))
    }

    fn reader(&self) -> Option<Box<dyn MachineReader>> {
        Some(Box::new(StoreReader { limits: self.limits, content: ContentReader::default() }))
    }

    #[cfg(feature = "lab")]
    fn check_invariants(&self) {
        self.collections.values().for_each(|collection| collection.check_invariants());
    }

    fn begin_history(&mut self, index: u64) {
        self.history = ChangeLog::default();
        self.history.from = index;
    }

    fn hash(&self) -> u64 {
        self.collections.values().fold(self.clock ^ self.uploads.hash(), |all, collection| mix(all ^ collection.hash()))
    }

    fn first_release(&self) -> Option<Box<dyn StateMachine>> {
        Some(Box::new(FirstStore::new(self.limits)))
    }

    fn is_first_release(&self, command: &[u8]) -> Option<bool> {
        first_release::is_first_release(command)
    }

    fn can_decode(&self, command: &[u8]) -> bool {
        StoreEntry::is_marked(command)
    }

    fn needs_room(&self, command: &[u8]) -> bool {
        StoreEntry::needs_room(command)
    }

    fn estimated_bytes(&self) -> u64 {
        self.bytes + self.history.bytes() as u64
    }

    fn set_level(&mut self, level: u8) {
        self.is_strict = level >= 3;
    }

    fn undecodable(&self) -> u64 {
        self.undecodable
    }

    fn limits(&self) -> Vec<(&'static str, u64)> {
        self.limits.replicated()
    }

    fn set_limit(&mut self, name: &str, value: u64) -> bool {
        self.limits.set(name, value)
    }

    fn refused_for_room(&self) -> u64 {
        self.refused_for_room
    }
}

/// Computes the answer to a query from its search.
type AnswerBuilder = Box<dyn Fn(Search<'_>, &Find, &mut Work) -> Result<QueryAnswer, StoreError> + Send + Sync>;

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
        let document = search::shown(document, projection, work)?;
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
