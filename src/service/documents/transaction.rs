//! Applies the writes of one log entry: all writes, or none.

use super::by_filter::{Recheck, WRITTEN_BYTES, WRITTEN_MAX};
use super::change_log::{ChangeLog, LoggedChange, LoggedChangeKind};
use super::collection::{Collection, Collections, Undo};
use super::command::{BatchWrite, CommandOutcome, CommandResult, FindAndUpdate, Returned, Write, WriteMany, Written};
use super::document::Document;
use super::error::StoreError;
use super::limits::StoreLimits;
use super::query::{Filter, ID, Patch, PatchContext};
use super::search::shown;
use super::store_query::Matched;
use super::work::{COPY_SPEED, Work};
use serde_json::json;
use std::borrow::Cow;
use std::sync::Arc;

type StoreResult<T> = Result<T, StoreError>;

/// Number of writes in a batch whose documents are prefetched together.
const PREFETCHED: usize = 32;

/// The parts of the store that one entry changes.
pub(super) struct Transaction<'s> {
    pub(super) collections: &'s mut Collections,
    /// The store's size, as counted against its budget.
    pub(super) bytes: &'s mut u64,
    /// The store's counter of written bytes.
    pub(super) written: &'s mut u64,
    pub(super) history: &'s ChangeLog,
    pub(super) limits: &'s StoreLimits,
    /// The clock by which documents expire.
    pub(super) clock: u64,
    /// Whether the checks of cluster level 3 apply: [`Patch::check_merged_names`], [`Patch::check_exact_sums`] and
    /// `Document::check_storable`.
    pub(super) is_strict: bool,
    /// The index of the entry.
    pub(super) at: u64,
    pub(super) work: &'s mut Work,
    pub(super) changes: Vec<LoggedChange>,
    /// The undo log. `None` if the command changes at most one document, and so cannot fail halfway.
    pub(super) undo: Option<Vec<Undo>>,
}

/// The values that the proposing node has prepared for the writes.
struct Prepared {
    matched: std::vec::IntoIter<Matched>,
    new_ids: Vec<String>,
    unix_ms: u64,
}

impl Prepared {
    fn next_matched(&mut self) -> StoreResult<Matched> {
        self.matched.next().ok_or(StoreError::Unreadable)
    }
}

fn collection<'c>(collections: &'c Collections, name: &str) -> StoreResult<&'c Collection> {
    collections.get(name).map(|it| &**it).ok_or_else(|| StoreError::NoCollection(name.to_string()))
}

fn id_of(document: &Document) -> StoreResult<Cow<'_, str>> {
    document.borrowed_id().ok_or_else(|| StoreError::Document(format!("it has no '{ID}'")))
}

impl Transaction<'_> {
    pub(super) fn write_all(
        &mut self,
        steps: Vec<BatchWrite>,
        matched: Vec<Matched>,
        new_ids: Vec<String>,
        unix_ms: u64,
    ) -> CommandOutcome {
        let mut prepared = Prepared { matched: matched.into_iter(), new_ids, unix_ms };
        self.undo = (steps.len() > 1 || prepared.matched.len() > 0).then(|| Vec::with_capacity(steps.len()));
        self.changes.reserve(steps.len());
        let (bytes, mut all) = (*self.bytes, Vec::with_capacity(steps.len()));
        for (step, BatchWrite { collection, write }) in steps.iter().enumerate() {
            if step % PREFETCHED == 0 && step + 1 < steps.len() {
                self.prefetch(collection, &steps[step..]);
            }
            match self.write(collection, write, &mut prepared) {
                Ok(written) => all.push(written),
                Err(why) => {
                    if !planted!(self.limits.mutant, HalfBatch) {
                        self.roll_back();
                        *self.bytes = bytes;
                    }
                    self.changes.clear();
                    return CommandOutcome::Refused { step, why };
                }
            }
        }
        CommandOutcome::Done(CommandResult::Written(all))
    }

    fn prefetch(&self, name: &str, next: &[BatchWrite]) {
        let writes = next.iter().take(PREFETCHED).filter(|it| it.collection == name);
        let ids = writes.filter_map(|it| match &it.write {
            Write::Insert(document) | Write::Upsert(document) | Write::Replace(document, _) => document.borrowed_id(),
            Write::Patch { id, .. } | Write::Delete(id, _) => Some(id.into()),
            _ => None,
        });
        if let Some(collection) = self.collections.get(name) {
            collection.prefetch(ids);
        }
    }

    fn roll_back(&mut self) {
        for undo in self.undo.take().into_iter().flatten().rev() {
            if let Some(state) = self.collections.get_mut(&undo.collection) {
                Arc::make_mut(state).undo(undo);
            }
        }
    }

    fn write(&mut self, name: &str, write: &Write, prepared: &mut Prepared) -> StoreResult<Written> {
        let (state, unix_ms) = (collection(self.collections, name)?, prepared.unix_ms);
        match write {
            Write::Insert(document) => self.insert(name, document),
            Write::Upsert(document) => self.put(name, &id_of(document)?, Some(document.clone())),
            Write::Replace(document, revision) => {
                let id = id_of(document)?;
                self.existing(name, &id, *revision)?;
                self.put(name, &id, Some(document.clone()))
            }
            Write::Patch { id, patch, revision: None, upsert: true } if state.get(id).is_none() => {
                let context = PatchContext { unix_ms, inserts: true };
                let document = self.patched(id, &Document::new(&json!({ ID: id }))?, patch, context)?;
                self.put(name, id, Some(document))
            }
            Write::Patch { id, patch, revision, .. } => self.change(name, id, *revision, Some(patch), unix_ms),
            Write::Delete(id, None) => self.put(name, id, None),
            Write::Delete(id, revision) => self.change(name, id, *revision, None, unix_ms),
            Write::PatchWhere(filter, patch) => self.change_all(name, filter, Some(patch), prepared),
            Write::DeleteWhere(filter) => self.change_all(name, filter, None, prepared),
            Write::UpsertWhere(filter, patch) => match self.change_all(name, filter, Some(patch), prepared)? {
                Written { matched: 0, .. } => self.upsert(name, filter, patch, prepared),
                written => Ok(written),
            },
            Write::First(write) => self.change_first(name, write, prepared),
            Write::Many(write) => self.change_batch(name, write, prepared),
        }
    }

    // --- writes by filter ---

    fn recheck<'a>(&'a mut self, name: &str, filter: &'a Filter) -> StoreResult<(Recheck<'a>, &'a mut Work)> {
        let (collection, is_blind) =
            (collection(self.collections, name)?, planted!(self.limits.mutant, FilterUnchecked));
        Ok((Recheck { collection, filter, history: self.history, earlier: &self.changes, is_blind }, self.work))
    }

    fn change_all(
        &mut self,
        name: &str,
        filter: &Filter,
        patch: Option<&Patch>,
        prepared: &mut Prepared,
    ) -> StoreResult<Written> {
        let (recheck, work) = self.recheck(name, filter)?;
        let mut sum = Written::default();
        for id in recheck.all(prepared.next_matched()?, "", work)? {
            sum.add(&self.change(name, &id, None, patch, prepared.unix_ms)?);
            self.work.record(patch.map_or(0, Patch::operand_cost));
        }
        Ok(sum)
    }

    fn change_batch(&mut self, name: &str, write: &WriteMany, prepared: &mut Prepared) -> StoreResult<Written> {
        let matched = prepared.next_matched()?;
        let mut sum = Written { next: matched.stopped_after.clone(), ..Written::default() };
        let (recheck, work) = self.recheck(name, &write.filter)?;
        let mut ids = recheck.all(matched, &write.after, work)?.into_iter();
        while let Some(id) = ids.next() {
            sum.add(&self.change(name, &id, None, write.patch.as_ref(), prepared.unix_ms)?);
            self.work.record(write.patch.as_ref().map_or(0, Patch::operand_cost));
            // The proposing node has sized the batch, but could not foresee new matches or how much the documents grow.
            // So the replicas check the limits again, and end the batch early if needed.
            let is_full = sum.matched >= write.limit.min(WRITTEN_MAX) || self.work.done() > 3 * WRITTEN_BYTES;
            if is_full && ids.len() > 0 {
                return Ok(Written { next: Some(id), ..sum });
            }
        }
        Ok(sum)
    }

    fn change_first(&mut self, name: &str, write: &FindAndUpdate, prepared: &mut Prepared) -> StoreResult<Written> {
        let (recheck, work) = self.recheck(name, &write.filter)?;
        let first = recheck.first(prepared.next_matched()?, &write.sort, work)?;
        let before = first.as_ref().and_then(|id| self.existing(name, id, None).ok());
        let written = match (first, &write.patch) {
            (Some(id), patch) => self.change(name, &id, None, patch.as_ref(), prepared.unix_ms)?,
            (None, Some(patch)) if write.upsert => self.upsert(name, &write.filter, patch, prepared)?,
            (None, _) => Written::default(),
        };
        let document = match write.returns {
            Returned::Before => before,
            Returned::After => written.id.as_ref().and_then(|id| self.existing(name, id, None).ok()),
            Returned::Nothing => None,
        };
        let document = document.map(|document| shown(&document, &write.projection, self.work)).transpose()?;
        Ok(Written { document, ..written })
    }

    /// Inserts the document of an upsert whose filter matches nothing.
    fn upsert(&mut self, name: &str, filter: &Filter, patch: &Patch, prepared: &mut Prepared) -> StoreResult<Written> {
        let id = prepared.new_ids.pop().ok_or(StoreError::Unreadable)?;
        let text =
            patch.new_document(filter, prepared.unix_ms).map_err(|error| StoreError::Document(error.to_string()))?;
        let document = Document::from_text(text)?.with_id(|| id)?;
        if self.is_strict {
            document.check_storable()?;
        }
        self.work.add(document.len() as u64)?;
        self.insert(name, &document)
    }

    // --- single documents ---

    /// Returns a document that must exist, and must have `revision` if one is given.
    fn existing(&self, name: &str, id: &str, revision: Option<u64>) -> StoreResult<Document> {
        match (collection(self.collections, name)?.get(id), revision) {
            (None, _) => Err(StoreError::NoDocument { collection: name.into(), id: id.into() }),
            (Some(stored), Some(wanted)) if wanted != stored.revision => {
                Err(StoreError::Revision { id: id.into(), wanted, found: stored.revision })
            }
            (Some(stored), _) => Ok(stored.document.clone()),
        }
    }

    fn insert(&mut self, name: &str, document: &Document) -> StoreResult<Written> {
        let id = id_of(document)?;
        match collection(self.collections, name)?.get(&id) {
            Some(stored) => Err(StoreError::Exists { id: id.into(), revision: stored.revision }),
            None => self.put(name, &id, Some(document.clone())),
        }
    }

    /// Patches an existing document or, without a patch, deletes the document.
    fn change(
        &mut self,
        name: &str,
        id: &str,
        revision: Option<u64>,
        patch: Option<&Patch>,
        unix_ms: u64,
    ) -> StoreResult<Written> {
        let (before, context) = (self.existing(name, id, revision)?, PatchContext { unix_ms, inserts: false });
        let after = patch.map(|patch| self.patched(id, &before, patch, context)).transpose()?;
        self.put(name, id, after)
    }

    /// Returns a patched document, and counts the work.
    fn patched(&mut self, id: &str, before: &Document, patch: &Patch, context: PatchContext) -> StoreResult<Document> {
        self.work.add(patch.cost().of_text(before.len()))?;
        self.work.add(patch.cost().of_elements_in(before.as_bytes()))?;
        if self.is_strict {
            patch.check_merged_names(before.as_bytes())?;
            patch.check_exact_sums(before.as_bytes()).map_err(|error| StoreError::patch(id, &error))?;
        }
        let after = patch.apply_to_text(context, before.as_bytes()).map_err(|error| StoreError::patch(id, &error))?;
        let after = Document::from_text(after)?;
        if self.is_strict && before.check_storable().is_ok() {
            after.check_storable()?;
        }
        self.work.add(after.len() as u64)?;
        Ok(after)
    }

    /// Stores a document under `id`, or deletes it if `document` is `None`. All checks run before the first change.
    pub(super) fn put(&mut self, name: &str, id: &str, document: Option<Document>) -> StoreResult<Written> {
        self.work.add(0)?; // earlier documents may have used up the limit
        let state = self.collections.get_mut(name).ok_or_else(|| StoreError::NoCollection(name.to_string()))?;
        let mut written = Written { id: Some(id.to_string()), ..Written::default() };
        let found = state.find(id);
        match (found, &document) {
            (None, None) => return Ok(written),
            (Some((_, before)), Some(after)) if before.document == *after => {
                let revision = before.revision;
                if state.options.expire_after_ms.is_some() {
                    let undo = Arc::make_mut(state).renew(id, self.clock);
                    if let Some(all) = &mut self.undo {
                        all.extend(undo);
                    }
                }
                return Ok(Written { revision, matched: 1, ..written });
            }
            (Some(_), Some(_)) => (written.matched, written.changed, written.revision) = (1, 1, self.at),
            (Some(_), None) => (written.matched, written.deleted) = (1, 1),
            (None, Some(_)) => (written.inserted, written.revision) = (1, self.at),
        }
        let mut change = state.prepare(id, found, document.clone(), planted!(self.limits.mutant, UniqueBlind))?;
        if written.changed > 0 && planted!(self.limits.mutant, IndexStale) {
            change.forget_indexes();
        }
        let (held, budget) = (*self.bytes, self.limits.bytes_max);
        if change.new_bytes > change.old_bytes && held + change.new_bytes - change.old_bytes > budget {
            return Err(StoreError::Full { held, budget });
        }
        if !state.indexes.is_empty() {
            // Deleting one document must be possible, however many index entries it has. So this work is only recorded,
            // and cannot fail the current change.
            self.work.record((change.new_bytes + change.old_bytes) / COPY_SPEED);
        }
        *self.written += change.new_bytes;
        *self.bytes = (held + change.new_bytes).saturating_sub(change.old_bytes);
        let what = match document {
            Some(document) => LoggedChangeKind::Put(change.id(), document),
            None => LoggedChangeKind::Deleted(change.id()),
        };
        self.changes.push(LoggedChange { index: self.at, collection: state.name.clone(), what });
        let undo = Arc::make_mut(state).perform(change, self.at, self.clock);
        if let Some(all) = &mut self.undo {
            all.push(undo);
        }
        Ok(written)
    }
}
