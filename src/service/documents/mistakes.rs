//! Refuses new requests that would succeed with another result than their author expects. Replicas never run these checks.

use super::command::{BatchWrite, StoreCommand};
use super::error::StoreError;
use super::query::{Filter, Patch};
use super::store_query::StoreQuery;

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
