//! Reads entries of the first release as c7e58cf did. See [`super::first_release`] for all other logs.
//!
//! c7e58cf decided these entries by today's rules, and has acknowledged writes on top of the result. So a log that it
//! has continued must keep that result. It stopped at an entry whose effect may have changed: for example, `$unset` used
//! to remove an array element, and null differed from a missing field. No result exists for such an entry, so these
//! checks still stop the replica there.

use crate::service::documents::change_log::ChangeLog;
use crate::service::documents::collection::{Collection, Collections};
use crate::service::documents::command::{BatchWrite, CommandOutcome, StoreCommand};
use crate::service::documents::entry::PreparedCommand;
use crate::service::documents::error::StoreError;
use crate::service::documents::index::{BuildProgress, Index};
use crate::service::documents::query::Patch;
use crate::service::documents::store_query::Matched;
use serde_json::Value;

/// The reason for which the replica stops.
pub(in crate::service::documents) const INCOMPATIBLE: &str = "the release 4a6ecef and a later release have both written to this log, and \
    they disagree about the effect of a write; no document was changed: keep this directory, run `docs backup` on a \
    copy of it with the release that served it last, then `docs restore` with this version into a new directory";
/// The first byte of a batch with filters.
const WRITE_MATCHED: u8 = 6;
/// An entry with more work may have exceeded the earlier limit, which counted the work differently.
pub(in crate::service::documents) const WORK_MAX: u64 = 16 << 20;

/// Returns the command of an old entry; `None` if the command may have another meaning now.
pub(in crate::service::documents) fn read(entry: &[u8], history: &ChangeLog) -> Option<PreparedCommand> {
    type OldMatched = (u64, Result<Vec<String>, StoreError>);
    let (steps, matched): (Vec<BatchWrite>, Vec<OldMatched>) = match entry {
        [WRITE_MATCHED, rest @ ..] => postcard::from_bytes(rest).ok()?,
        _ => match postcard::from_bytes(entry).ok()? {
            StoreCommand::Write(steps) => (steps, Vec::new()),
            command => return Some(command.into()),
        },
    };
    // The listed ids decide alone if no document has to be tested again.
    let mut indexes = matched.iter().map(|(at, _)| *at);
    for (position, step) in steps.iter().enumerate().filter(|(_, step)| step.write.filter().is_some()) {
        let others = history.since(indexes.next()?).into_iter().flatten().map(|change| &*change.collection);
        if others.chain(steps[..position].iter().map(|it| &*it.collection)).any(|name| name == step.collection) {
            return None;
        }
    }
    let matched = matched.into_iter().map(|(at, ids)| Matched { at, ids, stopped_after: None }).collect();
    let is_same = steps.iter().filter_map(|step| step.write.patch()).all(has_same_meaning);
    is_same.then(|| PreparedCommand { matched, ..StoreCommand::Write(steps).into() })
}

fn has_same_meaning(patch: &Patch) -> bool {
    let Value::Object(operators) = patch.to_json() else { return false };
    operators.iter().filter(|(operator, _)| operator.starts_with('$')).all(|(operator, operands)| {
        operands.as_object().into_iter().flatten().all(|(path, operand)| {
            let has_position = path.split('.').any(|name| name.parse::<u32>().is_ok());
            let has_new_rules = operator == "$min" || operator == "$max" || operator == "$pull" && operand.is_object();
            !has_position && !has_new_rules
        })
    })
}

/// Returns whether the outcome of the old entry at index `at` may come from the new rules for indexes and sizes.
pub(in crate::service::documents) fn is_doubtful(
    outcome: &CommandOutcome,
    at: u64,
    collections: &Collections,
    history: &ChangeLog,
) -> bool {
    let refusal = if let CommandOutcome::Refused { why, .. } = outcome { Some(why) } else { None };
    let mut indexes = collections.values().flat_map(|state| state.indexes.iter().map(move |index| (state, index)));
    let by_index = indexes.any(|(state, index)| match (&index.progress, refusal) {
        (BuildProgress::Refused(_), _) | (_, Some(StoreError::Full { .. } | StoreError::IndexEntries { .. })) => true,
        (BuildProgress::Failed { holders, values }, _) => has_arrays_or_null(state, index, &holders.0, values),
        (_, Some(StoreError::Unique { index: name, holder, values })) if *name == index.spec.name => {
            has_arrays_or_null(state, index, holder, values)
        }
        _ => false,
    });
    by_index || history.since(at.saturating_sub(1)).into_iter().flatten().any(|change| change.is_large())
}

/// Returns whether a conflict between the document `holder` and the JSON list `values` may involve arrays or null.
fn has_arrays_or_null(collection: &Collection, index: &Index, holder: &str, values: &str) -> bool {
    let held =
        collection.get(holder).map(|stored| stored.document.fields(&index.paths.iter().collect()).root().to_string());
    let is_cut = values.ends_with("..");
    is_cut || values.contains("null") || values.rfind('[') != Some(0) || held.is_none_or(|held| held.contains('['))
}
