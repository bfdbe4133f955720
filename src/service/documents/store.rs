//! The state machine: the collections, the newest changes and the store's clock.

use super::change_log::{ChangeLog, LARGE_DOCUMENT, LoggedChange, LoggedChangeKind};
use super::collection::{Collection, Collections, mix};
use super::command::{
    COLLECTIONS_MAX, CollectionOptions, CommandOutcome, CommandResult, INDEXES_MAX, IndexSpec, StoreCommand,
};
use super::cursor::PinnedStates;
use super::encoding::encoded;
use super::entry::{FORMAT, PreparedCommand, StoreEntry};
use super::error::StoreError;
use super::index::{BuildProgress, Index};
use super::limits::StoreLimits;
use super::misread_paths;
use super::old_data::first_format;
use super::old_data::first_release::{self, FirstStore};
use super::preparation::PreparedEntry;
use super::snapshot::{ContentReader, SnapshotContent};
use super::store_query::{QueryAnswer, StoreQuery};
use super::transaction::Transaction;
use super::upload::StagedUploads;
use super::work::{WRITE_BYTES_MAX, Work};
use crate::base::lifetime;
use crate::protocol::replicated_log::{
    LogId, MachineReader, Preparation, QueryOutcome, SnapshotWork, StateMachine, read_items,
};
use bytes::Bytes;
use std::cell::RefCell;
use std::sync::Arc;

/// Maximum number of documents per collection that expire with one log entry.
const EXPIRED_MAX: usize = 1000;
/// The log has about so much room for each key.
const SHORT_REPLY_BYTES_MAX: usize = 32;

/// The replicated state machine of the document store.
#[derive(Default)]
pub struct DocumentState {
    pub(super) limits: StoreLimits,
    pub(super) collections: Collections,
    /// Size of all collections in bytes, as counted against the budget.
    pub(super) bytes: u64,
    pub(super) history: ChangeLog,
    /// The clock by which documents expire, in milliseconds. See [`crate::base::lifetime`].
    pub(super) clock: u64,
    /// Bytes written since this state was created or restored. Measures the age of pins.
    pub(super) written: u64,
    /// Not part of the replicated state. A `RefCell`, because queries add pins; they run on the same thread as writes.
    pub(super) pins: RefCell<PinnedStates>,
    pub(super) uploads: StagedUploads,
    /// Not part of the replicated state.
    prepared: PreparedEntry,
    /// Whether an entry of the first format may have had another effect than before.
    is_incompatible: bool,
    /// See [`StateMachine::undecodable`]. Not part of the replicated state.
    undecodable: u64,
    /// See [`StateMachine::refused_for_room`]. Not part of the replicated state.
    refused_for_room: u64,
    /// Whether a large document was stored. Not part of the replicated state.
    had_large_document: bool,
    /// Whether entries with misread paths or rounded sums are refused: from cluster level 3 on.
    is_strict: bool,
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

    /// Captures the current state.
    fn image(&self) -> SnapshotContent {
        SnapshotContent {
            clock: self.clock,
            collections: self.collections.clone(),
            history: self.history.clone(),
            uploads: self.uploads.clone(),
        }
    }

    /// Continues from the content of a snapshot.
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
        self.build(at);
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
        let told = LoggedChange { index: at, collection: dropped.name.clone(), what: LoggedChangeKind::Dropped };
        self.history.push(told, &self.limits);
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
    fn build(&mut self, at: u64) {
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
        // The results of batches would otherwise fill the room of all keys.
        if self.is_strict && written.len() > 1 && reply.len() > SHORT_REPLY_BYTES_MAX {
            return encoded(&CommandOutcome::DocumentsForgotten(Vec::new()));
        }
        let ids: Vec<String> = written.into_iter().filter_map(|it| it.document.and(it.id)).collect();
        if ids.is_empty() { reply.clone() } else { encoded(&CommandOutcome::DocumentsForgotten(ids)) }
    }

    fn is_blank(&self) -> bool {
        // A collection that serves as a queue is often empty.
        self.collections.values().all(|collection| collection.changed <= collection.created)
    }

    fn may_be_slow(&self) -> bool {
        self.had_large_document
    }

    fn failure(&self) -> Option<&'static str> {
        self.is_incompatible.then_some(first_format::INCOMPATIBLE)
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
        Some(Box::new(move |out| image.write_pieces(out)))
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
