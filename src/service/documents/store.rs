//! The state machine: the collections, the newest changes and the store's clock.

use super::change_log::{ChangeLog, LoggedChange, LoggedChangeKind};
use super::collection::{Collection, mix};
use super::command::{
    BatchWrite, COLLECTIONS_MAX, CollectionOptions, CommandOutcome, CommandResult, INDEXES_MAX, IndexSpec, Matched,
    StoreCommand, Write, Written,
};
use super::component::encoded;
use super::cursor::PinnedStates;
use super::document::Document;
use super::error::StoreError;
use super::index::{BuildProgress, Index};
use super::limits::StoreLimits;
use super::query::{ID, Patch};
use super::store_query::{QueryAnswer, StoreQuery};
use super::work::{WRITE_BYTES_MAX, Work};
use crate::protocol::replicated_log::{LogId, QueryOutcome, SnapshotWork, StateMachine};
use bytes::Bytes;
use serde_json::json;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of documents per collection that expire with one log entry.
const EXPIRED_MAX: usize = 1000;

pub(super) type Collections = BTreeMap<Arc<str>, Arc<Collection>>;

/// The replicated state machine of the document store.
#[derive(Default)]
pub struct DocumentState {
    pub(super) limits: StoreLimits,
    pub(super) collections: Collections,
    /// Size of all collections in bytes, as counted against the budget.
    pub(super) bytes: u64,
    pub(super) history: ChangeLog,
    /// The clock by which documents expire, in milliseconds. See [`super::lifetime`].
    pub(super) clock: u64,
    /// Bytes written since this state was created or restored. Measures the age of pins.
    pub(super) written: u64,
    /// Not part of the replicated state. A `RefCell`, because queries add pins; they run on the same thread as writes.
    pub(super) pins: RefCell<PinnedStates>,
}

/// The rollback state of a running command, its changes so far, and the amount of data that it has read.
struct Undo {
    collections: BTreeMap<Arc<str>, Arc<Collection>>,
    told: Vec<LoggedChange>,
    work: Work,
}

impl Undo {
    fn new() -> Self {
        Undo { collections: BTreeMap::new(), told: Vec::new(), work: Work::new(WRITE_BYTES_MAX) }
    }
}

type StoreResult<T> = Result<T, StoreError>;

impl DocumentState {
    /// Creates an empty store with these limits.
    pub fn new(limits: StoreLimits) -> Self {
        DocumentState { limits, ..DocumentState::default() }
    }

    pub(super) fn recount(&mut self) {
        self.bytes = self.collections.values().map(|collection| collection.bytes).sum();
    }

    pub(super) fn collection(&self, name: &str) -> StoreResult<&Arc<Collection>> {
        self.collections.get(name).ok_or_else(|| StoreError::NoCollection(name.to_string()))
    }

    fn collection_mut(&mut self, name: &str) -> StoreResult<&mut Collection> {
        let found = self.collections.get_mut(name).ok_or_else(|| StoreError::NoCollection(name.to_string()))?;
        Ok(Arc::make_mut(found))
    }

    fn commit(&mut self, at: u64, command: &[u8]) -> CommandOutcome {
        let Ok(command) = postcard::from_bytes::<StoreCommand>(command) else {
            return CommandOutcome::Refused { step: 0, why: StoreError::Unreadable };
        };
        if let Err((step, why)) = command.check() {
            return CommandOutcome::Refused { step, why };
        }
        let changed = |result: StoreResult<bool>| match result {
            Ok(changed) => CommandOutcome::Done(CommandResult::Changed(changed)),
            Err(why) => CommandOutcome::Refused { step: 0, why },
        };
        match command {
            StoreCommand::Write(steps) => self.write(at, steps, Vec::new()),
            StoreCommand::WriteMatched(steps, matched) => self.write(at, steps, matched),
            StoreCommand::CreateCollection(name, options) => changed(self.create_collection(at, name, options)),
            StoreCommand::DropCollection(name) => changed(Ok(self.drop_collection(at, &name))),
            StoreCommand::CreateIndex(collection, spec) => changed(self.create_index(at, &collection, spec)),
            StoreCommand::DropIndex(collection, name) => changed(self.drop_index(at, &collection, &name)),
            StoreCommand::Pass { clock, passed } => {
                let counted = self.pass(clock, passed);
                self.expire(at);
                changed(Ok(counted))
            }
        }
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
        let told = LoggedChange { index: at, collection: dropped.name.clone(), what: LoggedChangeKind::Dropped };
        self.history.push(told, &self.limits);
        self.recount();
        true
    }

    fn create_index(&mut self, at: u64, collection: &str, spec: IndexSpec) -> StoreResult<bool> {
        let found = self.collection(collection)?;
        if let Some(index) = found.indexes.iter().find(|index| index.spec.name == spec.name) {
            if !matches!(index.progress, BuildProgress::Failed { .. }) {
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
        let index = Index::new(spec)?;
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
    fn build(&mut self, at: u64) {
        if let Some(building) = self.collections.values_mut().find(|collection| collection.is_building()) {
            Arc::make_mut(building).build(at, self.limits.build_step);
            self.recount();
        }
    }

    fn expire(&mut self, at: u64) {
        let due: Vec<(Arc<str>, Vec<Arc<str>>)> = self
            .collections
            .iter()
            .map(|(name, collection)| (name.clone(), collection.due(self.clock, EXPIRED_MAX)))
            .filter(|(_, due)| !due.is_empty())
            .collect();
        let mut undo = Undo::new();
        for (name, ids) in due {
            for id in ids {
                // This fails only if the entry's work limit is reached; the next entry continues.
                let _ = self.put(at, &name, &id, None, &mut undo);
            }
        }
        self.tell(undo.told);
    }

    fn tell(&mut self, told: Vec<LoggedChange>) {
        for told in told {
            self.history.push(told, &self.limits);
        }
    }

    // --- documents ---

    /// Applies all writes atomically. `matched` has the documents for the writes by filter.
    fn write(&mut self, at: u64, steps: Vec<BatchWrite>, matched: Vec<Matched>) -> CommandOutcome {
        let mut matched = matched.into_iter();
        // If the command can fail halfway, save each collection first for the rollback.
        let parts = steps.len() > 1
            || steps.iter().any(|step| matches!(step.write, Write::PatchWhere(..) | Write::DeleteWhere(_)));
        let (mut undo, mut all) = (Undo::new(), Vec::with_capacity(steps.len()));
        for (number, BatchWrite { collection, write }) in steps.into_iter().enumerate() {
            if parts && let Some((name, state)) = self.collections.get_key_value(&*collection) {
                undo.collections.entry(name.clone()).or_insert_with(|| state.clone());
            }
            match self.write_one(at, &collection, write, &mut matched, &mut undo) {
                Ok(written) => all.push(written),
                Err(why) => {
                    if !planted!(self.limits.mutant, HalfBatch) {
                        self.collections.extend(undo.collections);
                        self.recount();
                    }
                    return CommandOutcome::Refused { step: number, why };
                }
            }
        }
        self.tell(undo.told);
        CommandOutcome::Done(CommandResult::Written(all))
    }

    fn write_one(
        &mut self,
        at: u64,
        collection: &str,
        write: Write,
        matched: &mut impl Iterator<Item = Matched>,
        undo: &mut Undo,
    ) -> StoreResult<Written> {
        let state = self.collection(collection)?;
        let missing = |id: &str| StoreError::NoDocument { collection: collection.to_string(), id: id.to_string() };
        let of = |document: &Document| document.id().ok_or_else(|| StoreError::Document(format!("it has no '{ID}'")));
        match write {
            Write::Insert(document) => {
                let id = of(&document)?;
                if let Some(held) = state.get(&id) {
                    return Err(StoreError::Exists { id, revision: held.revision });
                }
                self.put(at, collection, &id, Some(document), undo)
            }
            Write::Upsert(document) => {
                let id = of(&document)?;
                self.put(at, collection, &id, Some(document), undo)
            }
            Write::Replace(document, revision) => {
                let id = of(&document)?;
                let held = state.get(&id).ok_or_else(|| missing(&id))?;
                check_revision(&id, held.revision, revision)?;
                self.put(at, collection, &id, Some(document), undo)
            }
            Write::Patch { id, patch, revision, upsert } => {
                let before = match (state.get(&id), upsert && revision.is_none()) {
                    (Some(held), _) => {
                        check_revision(&id, held.revision, revision)?;
                        held.document.clone()
                    }
                    (None, true) => Document::new(&json!({ ID: id }))?,
                    (None, false) => return Err(missing(&id)),
                };
                let document = patched(&id, &before, &patch, &mut undo.work)?;
                self.put(at, collection, &id, Some(document), undo)
            }
            Write::Delete(id, revision) => {
                match (state.get(&id), revision) {
                    (Some(held), _) => check_revision(&id, held.revision, revision)?,
                    (None, Some(_)) => return Err(missing(&id)),
                    (None, None) => return Ok(Written { id: Some(id), ..Written::default() }),
                }
                self.put(at, collection, &id, None, undo)
            }
            Write::PatchWhere(filter, patch) => {
                let ids = self.matching(collection, &filter, matched.next(), &undo.told, &mut undo.work)?;
                self.for_all(ids, |store, id| {
                    let before = store.collection(collection)?.get(id).ok_or_else(|| missing(id))?.document.clone();
                    let document = patched(id, &before, &patch, &mut undo.work)?;
                    store.put(at, collection, id, Some(document), undo)
                })
            }
            Write::DeleteWhere(filter) => {
                let ids = self.matching(collection, &filter, matched.next(), &undo.told, &mut undo.work)?;
                self.for_all(ids, |store, id| store.put(at, collection, id, None, undo))
            }
        }
    }

    fn for_all(
        &mut self,
        ids: Vec<Arc<str>>,
        mut write: impl FnMut(&mut Self, &str) -> StoreResult<Written>,
    ) -> StoreResult<Written> {
        let mut sum = Written::default();
        for id in ids {
            let Written { matched, inserted, changed, deleted, .. } = write(self, &id)?;
            sum.matched += matched;
            sum.inserted += inserted;
            sum.changed += changed;
            sum.deleted += deleted;
        }
        Ok(sum)
    }

    /// Stores a document under `id`, or deletes it if `document` is `None`. All checks run before the first change.
    fn put(
        &mut self,
        at: u64,
        collection: &str,
        id: &str,
        document: Option<Document>,
        undo: &mut Undo,
    ) -> StoreResult<Written> {
        let state = self.collection(collection)?;
        let before = state.get(id).map(|held| (held.revision, held.document.clone()));
        let mut written = Written { id: Some(id.to_string()), ..Written::default() };
        match (&before, &document) {
            (None, None) => return Ok(written),
            (Some((revision, before)), Some(after)) if before == after => {
                if state.options.expire_after_ms.is_some() {
                    let clock = self.clock;
                    self.collection_mut(collection)?.renew(id, clock);
                }
                return Ok(Written { revision: *revision, matched: 1, ..written });
            }
            (Some(_), Some(_)) => (written.matched, written.changed, written.revision) = (1, 1, at),
            (Some(_), None) => (written.matched, written.deleted) = (1, 1),
            (None, Some(_)) => (written.inserted, written.revision) = (1, at),
        }
        if !state.indexes.is_empty() {
            // Both documents are parsed for the keys of the indexes.
            let before = before.as_ref().map_or(0, |(_, before)| before.len());
            undo.work.add((before + document.as_ref().map_or(0, Document::len)) as u64)?;
        }
        let patches = before.is_some() && document.is_some();
        let unindexed = patches && planted!(self.limits.mutant, IndexStale);
        let blind = planted!(self.limits.mutant, UniqueBlind);
        let mut prepared = state.prepare(id, document.clone(), blind)?;
        if unindexed {
            prepared.forget_indexes();
        }
        let (held, budget) = (self.bytes, self.limits.bytes_max);
        if prepared.takes > prepared.gives && held + prepared.takes - prepared.gives > budget {
            return Err(StoreError::Full { held, budget });
        }
        self.written += prepared.takes;
        self.bytes = (held + prepared.takes).saturating_sub(prepared.gives);
        let clock = self.clock;
        let state = self.collection_mut(collection)?;
        let (name, shared) = (state.name.clone(), prepared.id());
        state.perform(prepared, at, clock);
        let what = match document {
            Some(document) => LoggedChangeKind::Put(shared, document),
            None => LoggedChangeKind::Deleted(shared),
        };
        undo.told.push(LoggedChange { index: at, collection: name, what });
        Ok(written)
    }
}

fn check_revision(id: &str, found: u64, wanted: Option<u64>) -> StoreResult<()> {
    match wanted {
        Some(wanted) if wanted != found => Err(StoreError::Revision { id: id.to_string(), wanted, found }),
        _ => Ok(()),
    }
}

fn patched(id: &str, before: &Document, patch: &Patch, work: &mut Work) -> StoreResult<Document> {
    work.add(patch.cost(before.len()))?;
    let after = patch.apply(&before.value()).map_err(|error| StoreError::patch(id, &error))?;
    Document::new(&after)
}

impl StateMachine for DocumentState {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        let committed = self.commit(at.index, command);
        self.build(at.index);
        let (written, limits) = (self.written, self.limits);
        self.pins.get_mut().age(written, &limits);
        encoded(&committed)
    }

    fn query(&self, applied: u64, query: &[u8]) -> QueryOutcome {
        match postcard::from_bytes::<StoreQuery>(query) {
            Ok(question) => self.answer(applied, question),
            Err(_) => QueryOutcome::Now(encoded(&QueryAnswer::Refused(StoreError::Unreadable))),
        }
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        self.image().write(out);
    }

    fn background_snapshot(&self) -> Option<SnapshotWork> {
        let image = self.image();
        Some(Box::new(move |out| image.write(out)))
    }

    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        *self = super::snapshot::read(self.limits, snapshot)?;
        Ok(())
    }

    fn hash(&self) -> u64 {
        self.collections.values().fold(self.clock, |all, collection| mix(all ^ collection.hash()))
    }
}
