//! Writes by filter.
//!
//! Evaluating a filter can take seconds, which would block every replica while it applies the log. So the node
//! that receives the write evaluates the filter on its worker pool. The log entry lists the matching ids and the
//! index of the state in which they matched ([`Matched`]).
//!
//! **Guarantee.** The write changes exactly the documents that match the filter at the
//! index of its entry, each of them once, as if the filter were evaluated there.
//!
//! **Why.** Documents may have changed between the two indexes. The store keeps the
//! newest changes for watches, and these are the same on all replicas. Each replica
//! evaluates the filter again for the documents that changed since, and for those that
//! earlier writes of the same batch changed. If the store no longer has all of these
//! changes, the write is refused ([`StoreError::Outdated`]) and changes nothing.

use super::change_log::{LoggedChange, LoggedChangeKind};
use super::command::{Matched, StoreCommand, Write};
use super::component::encoded;
use super::error::{DocumentError, StoreError};
use super::query::{Filter, Sort};
use super::query_plan::choose;
use super::store::DocumentState;
use super::store_query::{QueryAnswer, StoreQuery};
use super::work::{QUERY_BYTES_MAX, Work};
use crate::protocol::replicated_log::QueryOutcome;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum total size, in bytes, of the ids that the filters of one entry may match.
const ID_BYTES: usize = 768 << 10;

impl Write {
    /// The filter of a write by filter.
    fn filter(&self) -> Option<&Filter> {
        match self {
            Write::PatchWhere(filter, _) | Write::DeleteWhere(filter) => Some(filter),
            _ => None,
        }
    }
}

/// Returns the query that finds the documents for the filters of a command; `None` if
/// the command can be proposed as it is.
pub(super) fn question(command: &StoreCommand) -> Option<StoreQuery> {
    let StoreCommand::Write(steps) = command else { return None };
    let filters = steps.iter().filter_map(|step| Some((step.collection.clone(), step.write.filter()?.clone())));
    let filters: Vec<(String, Filter)> = filters.collect();
    (!filters.is_empty()).then_some(StoreQuery::Match(filters))
}

/// Adds the answer to [`question`] to the command.
///
/// # Errors
/// Fails if the filters could not be evaluated. The command is then dropped, and the store is unchanged.
pub(super) fn resolved(
    command: StoreCommand,
    found: Result<QueryAnswer, DocumentError>,
) -> Result<StoreCommand, DocumentError> {
    match (command, found) {
        (StoreCommand::Write(steps), Ok(QueryAnswer::Matched(matched))) => {
            Ok(StoreCommand::WriteMatched(steps, matched))
        }
        (_, Ok(_)) => Err(DocumentError::refused(StoreError::Unreadable)),
        (_, Err(refused @ DocumentError::Refused { .. })) => Err(refused),
        (_, Err(DocumentError::NotDone(why) | DocumentError::Done(why) | DocumentError::Unknown(why))) => {
            Err(DocumentError::NotDone(format!("the filter was not evaluated: {why}")))
        }
    }
}

impl DocumentState {
    /// Finds the documents that match each filter in the state at index `at`.
    pub(super) fn find_matches(&self, at: u64, filters: Vec<(String, Filter)>) -> QueryOutcome {
        let state = |(name, filter): (String, Filter)| (self.collections.get(&*name).cloned(), filter);
        let filters: Vec<_> = filters.into_iter().map(state).collect();
        QueryOutcome::Later(Box::new(move || {
            let (mut work, mut room) = (Work::new(QUERY_BYTES_MAX), ID_BYTES);
            let mut matches = |filter: &Filter, collection| -> Result<Vec<String>, StoreError> {
                let ids = choose(collection, filter, &Sort::default()).ids(filter, &mut work)?;
                let bytes = ids.iter().map(|id| id.len() + 2).sum::<usize>();
                room = room.checked_sub(bytes).ok_or_else(|| StoreError::TooMany {
                    what: "bytes of ids match the filters of a write".into(),
                    asked: bytes as u64,
                    max: ID_BYTES as u64,
                })?;
                Ok(ids.iter().map(ToString::to_string).collect())
            };
            let matched = filters.iter().map(|(collection, filter)| {
                // Without the collection, the replicas refuse the write when they apply it.
                let ids = collection.as_ref().map_or(Ok(Vec::new()), |collection| matches(filter, collection));
                Matched { at, ids }
            });
            encoded(&QueryAnswer::Matched(matched.collect()))
        }))
    }

    /// Returns the ids of all documents that match `filter` now. `batch` has the changes
    /// of earlier writes of the same batch.
    pub(super) fn matching(
        &self,
        collection: &str,
        filter: &Filter,
        matched: Option<Matched>,
        batch: &[LoggedChange],
        work: &mut Work,
    ) -> Result<Vec<Arc<str>>, StoreError> {
        let state = self.collection(collection)?;
        let Some(Matched { at, ids }) = matched else {
            // An entry of an earlier version of the program: it has only the filter.
            return choose(state, filter, &Sort::default()).ids(filter, work);
        };
        let mut ids: BTreeSet<Arc<str>> = ids?.into_iter().map(Arc::from).collect();
        let since = self.history.since(at).ok_or_else(|| StoreError::Outdated(collection.to_string()))?;
        let changed = since.chain(batch).filter(|told| *told.collection == *collection);
        let changed: BTreeSet<&Arc<str>> = changed.filter_map(|told| told.what.id()).collect();
        let cost = filter.cost();
        for id in changed.into_iter().filter(|_| !planted!(self.limits.mutant, FilterUnchecked)) {
            let Some(held) = state.get(id) else { continue };
            work.add(cost(held.document.len()))?;
            match filter.matches(&held.document.value()) {
                true => ids.insert(id.clone()),
                false => ids.remove(id),
            };
        }
        ids.retain(|id| state.get(id).is_some());
        Ok(ids.into_iter().collect())
    }
}

impl LoggedChangeKind {
    /// The document that was changed; `None` if the whole collection was dropped.
    fn id(&self) -> Option<&Arc<str>> {
        match self {
            LoggedChangeKind::Put(id, _) | LoggedChangeKind::Deleted(id) => Some(id),
            LoggedChangeKind::Dropped => None,
        }
    }
}
