//! Finds the rows that a log would replace with older states if it adopted a database that is ahead of it.
//!
//! The log holds the states that it has not shipped yet, and they hide the rows of their keys. That is right as long as
//! the log is the newer side. After the nodes have returned to older disks, the rows are the newer side.

use super::database::{Binding, Failure, Query};
use super::ledger::Found;
use super::registry::Records;
use super::states::States;
use nodewright::Bytes;
use nodewright::machine::Consistency;
use std::collections::BTreeMap;

/// So many states are compared at once.
const PAGE_KEYS: usize = 1000;
/// A refusal names at most so many rows.
const NAMED_MAX: usize = 100;

/// The keys of the rows that the log would overwrite or delete.
pub(super) struct Overwrites(Vec<String>);

impl Overwrites {
    /// Compares the log with the database. Returns `None` if the database has no binding, which hides its rows.
    pub(super) async fn find(states: &States) -> Result<Option<Self>, Failure> {
        // The log is read second, so that a shipment between the two reads cannot make the database look newer.
        let Some(Binding { head, .. }) = states.query(Query::Load(Vec::new())).await?.binding else { return Ok(None) };
        let look = |it: &Records| (it.ledger().shipping().is_unused(), it.ledger().shipping().heads());
        let (is_unused, seen) = states.read(Consistency::Linearizable, look).await?;
        let is_ahead = is_unused || !seen.has(head) && head.number > seen.confirmed.number;
        Ok(Some(Overwrites(if is_ahead { differing_rows(states).await? } else { Vec::new() })))
    }

    /// Refuses the adoption if it would overwrite any row.
    pub(super) fn refuse(self) -> Result<(), Failure> {
        let count = self.0.len();
        if count == 0 {
            return Ok(());
        }
        let named = &self.0[..count.min(NAMED_MAX)];
        let more = if count > NAMED_MAX { ", and more" } else { "" };
        Err(Failure::lasting(format!(
            "the database is not adopted: it is ahead of the log, whose older states would overwrite {count} of its \
             rows: {named:?}{more}. To keep the rows, start the nodes with their newest disks, or with new folders. To \
             keep the states in the log, delete these rows in SQL"
        )))
    }
}

/// Lists the keys that have a row, and another state or a deletion in the log.
async fn differing_rows(states: &States) -> Result<Vec<String>, Failure> {
    let (mut differing, mut after) = (Vec::new(), String::new());
    loop {
        let mut in_log = states.read(Consistency::Stale, move |it| states_after(it, &after)).await?;
        if in_log.is_empty() {
            return Ok(differing);
        }
        // The answer may cover only the first keys. The next page then begins behind those.
        let rows = states.query(Query::Load(in_log.keys().cloned().collect())).await?.rows;
        let (last, _) = rows.last().ok_or_else(|| Failure::passing("the database has changed meanwhile: try again"))?;
        after = last.clone();
        let differs = |(key, row): &(String, Option<Bytes>)| row.is_some() && in_log.remove(key).flatten() != *row;
        differing.extend(rows.into_iter().filter(differs).map(|(key, _)| key));
    }
}

/// Returns the next states in the log. `None` is a deletion.
fn states_after(records: &Records, after: &str) -> BTreeMap<String, Option<Bytes>> {
    let with_state = |key: String| match records.find(&key) {
        Found::InLog(state) => Some((key, state)),
        Found::InDatabase => None,
    };
    records.ledger().keys("", after, PAGE_KEYS).into_keys().filter_map(with_state).collect()
}
