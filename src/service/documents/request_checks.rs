//! Refuses new requests that would succeed with another result than their author expects. These checks never run in `apply`, so they
//! may change between releases.
//!
//! Most need only the request. Dates are [compared with the stored form](super::query::date_forms), which needs documents. A query
//! samples only the start of its collection, so that it stays as fast as its index. A write by filter also checks the documents
//! that it has selected.

use super::collection::{Collection, Collections};
use super::command::{BatchWrite, StoreCommand};
use super::error::StoreError;
use super::query::date_forms::DateOperands;
use super::query::{Filter, Patch};
use super::store_query::{Find, StoreQuery};
use super::work::IN_PLACE_BYTES;

/// Maximum number of documents that are checked at the start of a collection.
const SAMPLE_MAX: usize = 1000;

/// Returns the position of a mistaken write, and the reason.
pub(super) fn check_command(command: &StoreCommand) -> Result<(), (usize, StoreError)> {
    let StoreCommand::Write(steps) = command else { return Ok(()) };
    steps.iter().enumerate().try_for_each(|(at, BatchWrite { write, .. })| {
        let checked = write.filter().map_or(Ok(()), Filter::check_meaning);
        checked.and(write.patch().map_or(Ok(()), Patch::check_meaning)).map_err(|why| (at, why.into()))
    })
}

pub(super) fn check_query(query: &StoreQuery) -> Result<(), StoreError> {
    match query {
        // MongoDB reads this as "no limit", and SQL as "no documents".
        StoreQuery::Find(_, find) | StoreQuery::FindHeld(_, find) | StoreQuery::Explain(_, find) if find.limit == 0 => {
            Err(StoreError::Query("a page's limit must be at least 1: follow the cursor to read all documents".into()))
        }
        StoreQuery::Find(_, find)
        | StoreQuery::FindHeld(_, find)
        | StoreQuery::Count(_, find)
        | StoreQuery::Explain(_, find)
        | StoreQuery::Distinct(_, find, _)
        | StoreQuery::Group(_, find, _) => Ok(find.filter.check_meaning()?),
        _ => Ok(()),
    }
}

/// Refuses a query whose filter has a date in another form than the stored dates. Only the first page is checked.
pub(super) fn check_dates_in_query(collections: &Collections, query: &StoreQuery) -> Result<(), StoreError> {
    let (StoreQuery::Find(name, Find { filter, cursor: None, .. })
    | StoreQuery::FindHeld(name, Find { filter, cursor: None, .. })
    | StoreQuery::Explain(name, Find { filter, .. })
    | StoreQuery::Count(name, Find { filter, .. })
    | StoreQuery::Distinct(name, Find { filter, .. }, _)
    | StoreQuery::Group(name, Find { filter, .. }, _)
    | StoreQuery::CheckNames(name, filter)) = query
    else {
        return Ok(());
    };
    collections
        .get(name.as_str())
        .map_or(Ok(()), |collection| check_dates(collection, DateOperands::of_read(filter), &[]))
}

/// Refuses a write whose filter has a date in another form than the stored dates. `selected` are the ids of the
/// documents that the filter has matched.
pub(super) fn check_dates_in_write(
    collection: &Collection,
    filter: &Filter,
    selected: &[String],
) -> Result<(), StoreError> {
    check_dates(collection, DateOperands::of_write(filter), selected)
}

/// Checks the operands at the start of the collection, and in the documents with the ids `selected`.
fn check_dates(collection: &Collection, operands: DateOperands, selected: &[String]) -> Result<(), StoreError> {
    let first = || {
        let mut bytes = 0;
        let documents = collection.documents.iter().take(SAMPLE_MAX).map(|(_, held)| held.document.as_bytes());
        documents.take_while(move |document| {
            bytes += document.len() as u64;
            bytes <= IN_PLACE_BYTES
        })
    };
    let selected = || selected.iter().filter_map(|id| collection.get(id)).map(|held| held.document.as_bytes());
    Ok(operands.check(first, selected)?)
}
