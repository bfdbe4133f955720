//! Chooses the documents in which a request's dates are [compared with the stored form](super::query::date_forms).
//!
//! A query checks only the start of its collection, so that it stays as fast as its index. A write by filter also checks
//! the documents that it has selected.

use super::collection::{Collection, Collections};
use super::error::StoreError;
use super::query::Filter;
use super::query::date_forms::DateOperands;
use super::store_query::{Find, StoreQuery};
use super::work::IN_PLACE_BYTES;

/// Maximum number of documents that are checked at the start of a collection.
const SAMPLE_MAX: usize = 1000;

/// Checks the filter of a query. Further pages are not checked again.
pub(super) fn check_query(collections: &Collections, query: &StoreQuery) -> Result<(), StoreError> {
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
    collections.get(name.as_str()).map_or(Ok(()), |collection| check(collection, DateOperands::of_read(filter), &[]))
}

/// Checks the filter of a write that has selected the documents with these ids.
pub(super) fn check_write(collection: &Collection, filter: &Filter, selected: &[String]) -> Result<(), StoreError> {
    check(collection, DateOperands::of_write(filter), selected)
}

/// Checks the operands at the start of the collection, and in the documents with the ids `selected`.
fn check(collection: &Collection, operands: DateOperands, selected: &[String]) -> Result<(), StoreError> {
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
