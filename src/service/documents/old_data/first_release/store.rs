//! The state machine of the first release.

use super::collection::{FirstCollection, check_count};
use super::entry::{Command, Done, Reply, Write, Written, current};
use super::filter::Filter;
use super::patch::Patch;
use super::value::fields;
use crate::base::lifetime::MARGIN;
use crate::protocol::replicated_log::{LogId, QueryOutcome, StateMachine};
use crate::service::documents::change_log::{ChangeLog, LoggedChange, LoggedChangeKind};
use crate::service::documents::collection::{Collection, mix};
use crate::service::documents::command::{CollectionOptions, check_logged_name};
use crate::service::documents::document::Document;
use crate::service::documents::encoding::encoded;
use crate::service::documents::error::StoreError;
use crate::service::documents::limits::StoreLimits;
use crate::service::documents::query::ID;
use crate::service::documents::snapshot::SnapshotContent;
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const COLLECTIONS_MAX: u64 = 1000;
const EXPIRED_MAX: usize = 1000;

type StoreResult<T> = Result<T, StoreError>;

/// See [the module](super).
#[derive(Default)]
pub(crate) struct FirstStore {
    limits: StoreLimits,
    collections: BTreeMap<Arc<str>, FirstCollection>,
    history: ChangeLog,
    clock: u64,
    /// The index of the current entry.
    at: u64,
    /// The size of all collections while the current entry changes documents.
    bytes: u64,
    /// The changes of the current entry.
    changes: Vec<LoggedChange>,
    undecodable: u64,
    refused_for_room: u64,
}

impl FirstStore {
    pub(crate) fn new(limits: StoreLimits) -> Self {
        FirstStore { limits, ..FirstStore::default() }
    }

    fn collection(&mut self, name: &str) -> StoreResult<&mut FirstCollection> {
        self.collections.get_mut(name).ok_or_else(|| StoreError::NoCollection(name.into()))
    }

    fn commit(&mut self, command: Command) -> Reply {
        let at = self.at;
        let changed = match command {
            Command::Write(steps) => return self.write_all(steps),
            Command::CreateCollection(name, options) => self.create_collection(name, options),
            Command::DropCollection(name) => {
                let dropped = self.collections.remove_entry(&*name).map(|(collection, _)| LoggedChange {
                    index: at,
                    collection,
                    what: LoggedChangeKind::Dropped,
                });
                self.changes.extend(dropped);
                Ok(!self.changes.is_empty())
            }
            Command::CreateIndex(name, spec) => self.collection(&name).and_then(|it| it.create_index(at, spec)),
            Command::DropIndex(name, index) => self.collection(&name).map(|it| it.drop_index(at, &index)),
            Command::Pass(milliseconds) => {
                self.clock = self.clock.saturating_add(milliseconds);
                self.expire();
                Ok(self.collections.values().any(FirstCollection::is_building))
            }
        };
        changed.map(Done::Changed).map_err(|why| (0, why))
    }

    fn create_collection(&mut self, name: String, options: CollectionOptions) -> StoreResult<bool> {
        // The names from the builder were proposed without a check.
        check_logged_name(&name)?;
        if let Some(found) = self.collections.get(&*name) {
            return if found.plain().options == options { Ok(false) } else { Err(StoreError::Differs(name)) };
        }
        check_count("collections", self.collections.len() + 1, COLLECTIONS_MAX)?;
        let name: Arc<str> = name.into();
        self.collections.insert(name.clone(), FirstCollection::new(Collection::new(name, options, self.at)));
        Ok(true)
    }

    fn expire(&mut self) {
        // `due` waits for a margin that the first release did not have.
        let clock = self.clock.saturating_add(MARGIN);
        let due = self.collections.iter().map(|(name, it)| (name.clone(), it.plain().due(clock, EXPIRED_MAX)));
        for (name, ids) in due.collect::<Vec<_>>() {
            ids.iter().for_each(|id| _ = self.put(&name, id, None)); // a delete cannot fail
        }
    }

    fn write_all(&mut self, steps: Vec<(String, Write)>) -> Reply {
        let (mut saved, mut all, is_batch) = (BTreeMap::new(), Vec::new(), steps.len() > 1);
        for (step, (name, write)) in steps.into_iter().enumerate() {
            let can_fail_halfway = is_batch || matches!(write, Write::PatchWhere(..));
            if can_fail_halfway && let Some((name, state)) = self.collections.get_key_value(&*name) {
                saved.entry(name.clone()).or_insert_with(|| state.clone());
            }
            match self.write(&name, write) {
                Ok(written) => all.push(written),
                Err(why) => {
                    self.collections.extend(saved);
                    self.changes.clear();
                    return Err((step, why));
                }
            }
        }
        Ok(Done::Written(all))
    }

    fn write(&mut self, name: &str, write: Write) -> StoreResult<Written> {
        let state = self.collection(name)?.plain();
        let id_of = |document: &Document| match &fields(document)[ID] {
            Value::String(id) => Ok(id.clone()),
            _ => Err(StoreError::Document(format!("it has no '{ID}'"))),
        };
        let (id, document) = match write {
            Write::Insert(document) => {
                let id = id_of(&document)?;
                if let Some(stored) = state.get(&id) {
                    return Err(StoreError::Exists { id, revision: stored.revision });
                }
                (id, Some(document))
            }
            Write::Upsert(document) => (id_of(&document)?, Some(document)),
            Write::Replace(document, revision) => {
                let id = id_of(&document)?;
                existing(state, &id, revision)?;
                (id, Some(document))
            }
            Write::Patch { id, patch, revision, upsert } => {
                let inserts = upsert && revision.is_none() && state.get(&id).is_none();
                let before = if inserts { json!({ ID: id }) } else { fields(existing(state, &id, revision)?) };
                let after = patch.apply(&id, before)?;
                (id, Some(after))
            }
            Write::Delete(id, None) => (id, None),
            Write::Delete(id, revision) => existing(state, &id, revision).map(|_| (id, None))?,
            Write::PatchWhere(filter, patch) => return self.change_all(name, &filter, Some(&patch)),
            Write::DeleteWhere(filter) => return self.change_all(name, &filter, None),
        };
        self.put(name, &id, document)
    }

    fn change_all(&mut self, name: &str, filter: &Filter, patch: Option<&Patch>) -> StoreResult<Written> {
        let mut sum = Written::default();
        for id in self.collection(name)?.matching(filter)? {
            let before = existing(self.collection(name)?.plain(), &id, None)?;
            let after = patch.map(|patch| patch.apply(&id, fields(before))).transpose()?;
            let written = self.put(name, &id, after)?;
            sum.matched += written.matched;
            sum.changed += written.changed;
            sum.deleted += written.deleted;
        }
        Ok(sum)
    }

    fn put(&mut self, name: &str, id: &str, document: Option<Document>) -> StoreResult<Written> {
        let state = self.collections.get_mut(name).ok_or_else(|| StoreError::NoCollection(name.into()))?;
        let written = Written { id: Some(id.into()), ..Written::default() };
        let written = match (state.plain().get(id), &document) {
            (None, None) => return Ok(written),
            // Unlike today, such a write did not renew the lifetime.
            (Some(before), Some(after)) if before.document == *after => {
                return Ok(Written { revision: before.revision, matched: 1, ..written });
            }
            (Some(_), Some(_)) => Written { revision: self.at, matched: 1, changed: 1, ..written },
            (Some(_), None) => Written { matched: 1, deleted: 1, ..written },
            (None, Some(_)) => Written { revision: self.at, inserted: 1, ..written },
        };
        let (held, budget) = (self.bytes, self.limits.bytes_max);
        state.put(id, document.clone(), (self.at, self.clock), |takes, gives| {
            if takes > gives && held + takes - gives > budget {
                self.refused_for_room += 1;
                return Err(StoreError::Full { held, budget });
            }
            self.bytes = (held + takes).saturating_sub(gives);
            Ok(())
        })?;
        let what = match document {
            Some(document) => LoggedChangeKind::Put(id.into(), document),
            None => LoggedChangeKind::Deleted(id.into()),
        };
        self.changes.push(LoggedChange { index: self.at, collection: state.plain().name.clone(), what });
        Ok(written)
    }
}

/// Returns a document that must exist, and must have `revision` if one is given.
fn existing<'c>(collection: &'c Collection, id: &str, revision: Option<u64>) -> StoreResult<&'c Document> {
    match (collection.get(id), revision) {
        (None, _) => Err(StoreError::NoDocument { collection: collection.name.to_string(), id: id.into() }),
        (Some(stored), Some(wanted)) if wanted != stored.revision => {
            Err(StoreError::Revision { id: id.into(), wanted, found: stored.revision })
        }
        (Some(stored), _) => Ok(&stored.document),
    }
}

impl StateMachine for FirstStore {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        (self.at, self.bytes) = (at.index, self.collections.values().map(FirstCollection::bytes).sum());
        let command = postcard::from_bytes(command).inspect_err(|_| self.undecodable += 1);
        let reply = command.map_or(Err((0, StoreError::Unreadable)), |command| self.commit(command));
        self.changes.drain(..).for_each(|change| self.history.push(change, &self.limits));
        if let Some(building) = self.collections.values_mut().find(|collection| collection.is_building()) {
            building.build(at.index, self.limits.build_step);
        }
        encoded(&reply)
    }

    fn query(&self, _: u64, _: &[u8]) -> QueryOutcome {
        QueryOutcome::NotYet
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        let collections = self.collections.iter().map(|(name, it)| (name.clone(), Arc::new(it.current()))).collect();
        let (clock, history) = (self.clock, self.history.clone());
        SnapshotContent { clock, collections, history, ..SnapshotContent::default() }.write(out);
    }

    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        let SnapshotContent { clock, collections, history, .. } = SnapshotContent::read(snapshot)?;
        let first = |(name, collection)| (name, FirstCollection::new(Arc::unwrap_or_clone(collection)));
        (self.clock, self.history, self.collections) = (clock, history, collections.into_iter().map(first).collect());
        Ok(())
    }

    fn hash(&self) -> u64 {
        self.collections.values().fold(self.clock, |all, collection| mix(all ^ collection.hash()))
    }

    fn current_reply(&self, reply: &Bytes) -> Bytes {
        postcard::from_bytes(reply).map_or_else(|_| reply.clone(), |reply| encoded(&current(reply)))
    }

    fn is_first_release(&self, command: &[u8]) -> Option<bool> {
        super::entry::is_first_release(command)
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
