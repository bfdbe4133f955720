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
//!
//! **Find and update.** Workers on a queue all select the same first document, and only one gets it. So the entry also lists the
//! next matches. If all of them have changed, the replicas search again. A short search is left to the replicas entirely.
//! A search with patterns or long lists never counts as short, because each replica would have to compile or plan it.

use super::change_log::{ChangeLog, LoggedChange};
use super::collection::{Collection, Collections};
use super::command::{StoreCommand, Write};
use super::encoding::encoded;
use super::error::StoreError;
use super::misread_paths::SuspectPaths;
use super::query::{Filter, Sort};
use super::query_plan::{Candidate, CandidateVisitor, ChosenPlan, choose, id_key};
use super::request_checks;
use super::search::{Matcher, Search, sort_key};
use super::store_query::{EXAMINED_DEFAULT, Matched, QueryAnswer, Selector, StoreQuery};
use super::work::{IN_PLACE_BYTES, Work};
use crate::protocol::replicated_log::QueryOutcome;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of documents in an atomic write by filter, and in one batch of a longer write.
pub(crate) const WRITTEN_MAX: u64 = 10_000;
/// A batch ends after this many bytes of matching documents.
pub(super) const WRITTEN_BYTES: u64 = 4 << 20;
/// The search for a batch ends after this much work, even with few matching documents.
const BATCH_SEARCH_BYTES: u64 = 64 << 20;
/// Maximum total size, in bytes, of the ids that the filters of one entry may match.
const ID_BYTES_MAX: u64 = 3 << 20;
/// Estimated work of planning and checking one filter.
const CHECKS_BYTES: u64 = 64 << 10;
/// Maximum number of matches that an entry lists for [`Selector::First`]. The further ones are spares, in case the
/// first has changed by the time the entry is applied.
const SPARES_MAX: usize = 128;

/// The ids that a search has found, and [`Matched::stopped_after`].
type Selection = Result<(Vec<String>, Option<String>), StoreError>;

/// Returns the query that finds the documents for the filters of a command; `None` if the command has no filter.
pub(super) fn match_query(command: &StoreCommand) -> Option<StoreQuery> {
    let StoreCommand::Write(steps) = command else { return None };
    let selectors = steps.iter().filter_map(|step| {
        let filter = step.write.filter()?.clone();
        let selector = match &step.write {
            Write::First(write) => Selector::First(filter, write.sort.clone()),
            Write::Many(write) => Selector::Batch(filter, write.after.clone(), write.limit),
            _ => Selector::All(filter),
        };
        Some((step.collection.clone(), selector))
    });
    Some(selectors.collect::<Vec<_>>()).filter(|selectors| !selectors.is_empty()).map(StoreQuery::Match)
}

/// Answers [`match_query`] from the state at index `at`. A search is short if it examines at most `short` documents.
pub(super) fn select(
    collections: &Collections,
    at: u64,
    selectors: Vec<(String, Selector)>,
    short: u64,
) -> QueryOutcome {
    let with_state = |(name, selector): (String, Selector)| (collections.get(&*name).cloned(), selector);
    let selectors: Vec<_> = selectors.into_iter().map(with_state).collect();
    let is_short = move |collection: &Collection, filter: &Filter, sort: &Sort| {
        filter.cost().patterns == 0
            && !filter.cost().is_large
            && Search::new(collection, filter, sort, short).first(&mut Work::new(IN_PLACE_BYTES)).is_ok()
    };
    if let [(Some(collection), selector @ Selector::First(filter, sort))] = &selectors[..]
        && SuspectPaths::of_selector(collection, selector).is_empty()
        && request_checks::check_dates_in_write(collection, filter, &[]).is_ok()
        && is_short(collection, filter, sort)
    {
        return QueryOutcome::Now(encoded(&QueryAnswer::Matched(vec![matched(at, not_searched())])));
    }
    QueryOutcome::Later(Work::job(move |work| {
        let mut asked = 0;
        let mut search = |collection: Option<&Collection>, selector: &Selector| {
            work.proceed(CHECKS_BYTES)?;
            // A refusal goes into the entry, and not straight to the caller. If this is a retry with an idempotency key, the log then
            // still answers with the result of the first attempt.
            let suspects = collection.map(|state| SuspectPaths::of_selector(state, selector)).unwrap_or_default();
            collection.map_or(Ok(()), |state| suspects.check_all(state, work))?;
            let (ids, stopped_after) = match (collection, selector) {
                // The collection does not exist. The replicas refuse the write if that is still so when they apply it.
                (None, _) => (Vec::new(), None),
                (Some(state), Selector::All(filter)) => select_all(state, filter, work)?,
                (Some(state), Selector::First(filter, sort))
                    if suspects.is_empty() && is_short(state, filter, sort) =>
                {
                    not_searched()?
                }
                (Some(state), Selector::First(filter, sort)) => select_first(state, filter, sort, work)?,
                (Some(state), Selector::Batch(filter, after, limit)) => {
                    select_batch(state, filter, after, *limit, work)?
                }
            };
            let (Selector::All(filter) | Selector::First(filter, _) | Selector::Batch(filter, ..)) = selector;
            collection.map_or(Ok(()), |state| request_checks::check_dates_in_write(state, filter, &ids))?;
            if let Some(state) = collection.filter(|_| !suspects.is_empty()) {
                let written = ids.iter().take(if matches!(selector, Selector::First(..)) { 1 } else { usize::MAX });
                written.filter_map(|id| state.get(id)).try_for_each(|held| suspects.check_one(&held.document))?;
            }
            asked += ids.iter().map(|id| id.len() as u64 + 2).sum::<u64>();
            if asked > ID_BYTES_MAX {
                let what = "bytes of ids match the filters of a write".into();
                return Err(StoreError::TooMany { what, asked, max: ID_BYTES_MAX });
            }
            Ok((ids, stopped_after))
        };
        let all = selectors.iter().map(|(collection, selector)| matched(at, search(collection.as_deref(), selector)));
        encoded(&QueryAnswer::Matched(all.collect()))
    }))
}

fn matched(at: u64, selection: Selection) -> Matched {
    match selection {
        Ok((ids, stopped_after)) => Matched { at, ids: Ok(ids), stopped_after },
        Err(why) => Matched { at, ids: Err(why), stopped_after: None },
    }
}

/// Returns the selection that leaves the whole search to the replicas.
fn not_searched() -> Selection {
    Ok((Vec::new(), Some(String::new())))
}

fn select_all(collection: &Collection, filter: &Filter, work: &mut Work) -> Selection {
    let mut ids = Vec::new();
    let search =
        Search::new(collection, filter, &Sort::default(), EXAMINED_DEFAULT).for_each(&[], work, &mut |id, _, _| {
            ids.push(id.to_string());
            if ids.len() as u64 > WRITTEN_MAX { Err(StoreError::TooManyMatches { max: WRITTEN_MAX }) } else { Ok(()) }
        });
    search.map_err(|why| with_fix(why, "make an index on a field of the filter, or write in batches"))?;
    Ok((ids, None))
}

fn select_first(collection: &Collection, filter: &Filter, sort: &Sort, work: &mut Work) -> Selection {
    let mut ids = Vec::new();
    let search =
        Search::new(collection, filter, sort, EXAMINED_DEFAULT).in_order(None, SPARES_MAX, work, &mut |found, _| {
            ids.push(found.id.to_string());
            Ok(true)
        });
    let stopped_after = match search {
        Err(why) if ids.is_empty() => {
            return Err(with_fix(why, "make an index on the fields of the filter and the sort"));
        }
        Ok(()) if ids.len() < SPARES_MAX => None,
        _ => ids.last().cloned(),
    };
    Ok((ids, stopped_after))
}

/// Replaces the advice in a `StoreError::Scan` with `fix`. The usual advice is to raise `max_examined`, which a write
/// cannot do.
fn with_fix(why: StoreError, fix: &str) -> StoreError {
    match why {
        StoreError::Scan { collection, max, .. } => StoreError::Scan { collection, max, fix: fix.into() },
        why => why,
    }
}

fn select_batch(collection: &Collection, filter: &Filter, after: &str, limit: u64, work: &mut Work) -> Selection {
    let (mut matcher, work_max) = (Matcher::new(filter, []), work.done() + BATCH_SEARCH_BYTES);
    let (mut ids, mut bytes, mut last, mut is_full) = (Vec::new(), 0, None, false);
    visit_by_id(collection, filter, &Sort::default(), after, work, &mut |Candidate { id, stored, .. }, work| {
        is_full = ids.len() as u64 >= limit.min(WRITTEN_MAX) || bytes >= WRITTEN_BYTES || work.done() > work_max;
        is_full &= last.is_some(); // each batch must make progress
        if !is_full {
            last = Some(id.clone());
            if matcher.test(&stored.document, work)?.is_some() {
                bytes += stored.document.len() as u64;
                ids.push(id.to_string());
            }
        }
        Ok(!is_full)
    })?;
    Ok((ids, last.filter(|_| is_full).map(|id| id.to_string())))
}

/// Visits the candidates after the id `after`, in the order of their ids. A patch cannot change an id, so no document
/// can move into a later batch and be changed twice.
fn visit_by_id<'a>(
    collection: &'a Collection,
    filter: &Filter,
    by_id: &'a Sort,
    after: &str,
    work: &mut Work,
    visit: CandidateVisitor<'a, '_>,
) -> Result<(), StoreError> {
    let (plan, start) = (choose(collection, filter, by_id), id_key(after));
    if !plan.sorts() && !plan.repeats() {
        return plan.visit(Some(&start), work, visit);
    }
    let mut candidates = Vec::new();
    plan.visit(None, work, &mut |candidate, work| {
        work.proceed(0)?;
        candidates.push(candidate);
        Ok(candidates.len() as u64 <= EXAMINED_DEFAULT)
    })?;
    // There are too many candidates to sort. Scan the collection by id instead: with so many, it soon fills a batch.
    if candidates.len() as u64 > EXAMINED_DEFAULT {
        return ChosenPlan::by_id(collection, filter, by_id).visit(Some(&start), work, visit);
    }
    candidates.retain(|candidate| **candidate.id > *after);
    candidates.sort_unstable_by_key(|candidate| candidate.id);
    candidates.into_iter().map(|candidate| visit(candidate, work)).find(|more| *more != Ok(true)).transpose().map(drop)
}

/// Brings a [`Matched`] up to date while a replica applies its entry.
pub(super) struct Recheck<'a> {
    pub(super) collection: &'a Collection,
    pub(super) filter: &'a Filter,
    pub(super) history: &'a ChangeLog,
    /// The changes of earlier writes in the same batch.
    pub(super) earlier: &'a [LoggedChange],
    /// A mutant: changed documents are not tested again.
    pub(super) is_blind: bool,
}

impl Recheck<'_> {
    /// Returns the documents that have changed after an index; `None` if the store has forgotten some changes.
    fn changed_since(&self, at: u64) -> Option<BTreeSet<&str>> {
        let changes = self.history.since(at)?.chain(self.earlier);
        let changes = changes.filter(|change| change.collection == self.collection.name && !self.is_blind);
        Some(changes.filter_map(LoggedChange::id).map(|id| &**id).collect())
    }

    /// Returns the documents that match now, from the id `after` to the place where the search has stopped.
    pub(super) fn all(&self, matched: Matched, after: &str, work: &mut Work) -> Result<BTreeSet<String>, StoreError> {
        let mut ids: BTreeSet<String> = matched.ids?.into_iter().collect();
        let changed =
            self.changed_since(matched.at).ok_or_else(|| StoreError::Outdated(self.collection.name.to_string()))?;
        let was_searched = |id: &&str| *id > after && matched.stopped_after.as_deref().is_none_or(|last| *id <= last);
        let mut matcher = Matcher::new(self.filter, []);
        for id in changed.into_iter().filter(was_searched) {
            let Some(stored) = self.collection.get(id) else { continue };
            match matcher.test(&stored.document, work)? {
                Some(_) => ids.insert(id.to_string()),
                None => ids.remove(id),
            };
        }
        ids.retain(|id| self.collection.get(id).is_some());
        Ok(ids)
    }

    /// Returns the first document that matches now.
    pub(super) fn first(&self, matched: Matched, sort: &Sort, work: &mut Work) -> Result<Option<Arc<str>>, StoreError> {
        let (listed, is_complete) = (matched.ids?, matched.stopped_after.is_none());
        if (is_complete || !listed.is_empty())
            && let Some(changed) = self.changed_since(matched.at)
        {
            // Unchanged documents keep their order. So the first of them competes only with the changed documents.
            let mut listed = listed.iter().map(String::as_str);
            let unchanged = listed.find(|id| !changed.contains(id) && self.collection.get(id).is_some());
            if is_complete || unchanged.is_some() {
                return self.best(unchanged, changed, sort, work);
            }
        }
        let first = Search::new(self.collection, self.filter, sort, EXAMINED_DEFAULT).first(work)?;
        Ok(first.map(|found| found.id.clone()))
    }

    fn best(
        &self,
        unchanged: Option<&str>,
        changed: BTreeSet<&str>,
        sort: &Sort,
        work: &mut Work,
    ) -> Result<Option<Arc<str>>, StoreError> {
        if changed.is_empty() {
            return Ok(unchanged.map(Arc::from));
        }
        let (mut matcher, mut best) = (Matcher::new(self.filter, sort.paths()), None);
        for id in changed.into_iter().chain(unchanged) {
            let Some(stored) = self.collection.get(id) else { continue };
            if let Some(fields) = matcher.test(&stored.document, work)? {
                best = best.into_iter().chain([(sort_key(sort, fields.root(), work)?, id)]).min();
            }
        }
        Ok(best.map(|(_, id)| id.into()))
    }
}
