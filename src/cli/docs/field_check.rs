//! Compares a write with the stored fields before it is sent.
//!
//! An import chooses the types of a table's columns and rewrites its dates, so the user may not know the stored form. The
//! store accepts these writes, because they are right for a program that knows its data:
//!
//! - a filter that excludes by a field or a type that no document has, and so takes all documents;
//! - a patch with a date in another form than the field's, which later filters would compare wrongly.
//!
//! The store itself refuses a path that misses a field such as `PM2.5`, and a filter with a date in another form than
//! the stored ones. [`check_filter`] and [`check_paths`] ask for that check where the command's real request would not
//! trigger it.

use super::idempotency::IdempotencyArgs;
use super::target::StoreTarget;
use crate::base::error::Effect;
use crate::cli::CliError;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::HttpClient;
use crate::service::documents::query::date_forms::may_mean_date;
use crate::service::documents::query::patch::is_patch_operator;
use crate::service::documents::query::{Filter, ID, Patch, Path, TERMS_MAX};
use serde_json::{Map, Value, json};

/// Maximum number of dates in a patch that are checked.
const DATES_MAX: usize = 100;
/// The operands of these operators are neither stored nor compared as dates.
const OTHER_OPERATORS: [&str; 5] = ["$rename", "$unset", "$regex", "$prefix", "$contains"];

/// The check of a write against the stored fields
#[derive(clap::Args)]
pub(super) struct FieldCheckArgs {
    /// Write even if --where excludes by a field or a type that no document has, or if a patch has a date in another
    /// form than the stored ones
    #[arg(long)]
    no_field_check: bool,
}

impl FieldCheckArgs {
    /// Checks the `filter` of a write that takes all matching documents, and a `patch`. The write itself reports whether
    /// they are malformed.
    pub(super) fn check(
        &self,
        target: &mut StoreTarget<'_>,
        collection: &str,
        filter: Option<&Value>,
        patch: Option<&Value>,
        idempotency: &IdempotencyArgs,
    ) -> Result<(), CliError> {
        if self.no_field_check {
            return Ok(());
        }
        let client = &mut target.client;
        let mut checked = filter.map_or(Ok(()), |filter| check_exclusions(client, collection, filter));
        checked = checked.and_then(|()| patch.map_or(Ok(()), |patch| check_dates(client, collection, patch)));
        // An earlier attempt with this key may have changed the fields. Its repetition must get the stored outcome.
        if let Some(key) = idempotency.key().filter(|_| checked.is_err()) {
            checked = client.outcome(key).and_then(|outcome| if outcome["known"] == true { Ok(()) } else { checked });
        }
        target.or_fail(checked)
    }
}

fn check_exclusions(client: &mut HttpClient, collection: &str, filter: &Value) -> Result<(), Problem> {
    let mut finds_any = |filter: &Value| -> Result<bool, Problem> {
        let query = json!({ "filter": filter, "projection": [ID], "limit": 1, "max_examined": u64::MAX });
        Ok(client.find(collection, &query)?["documents"].get(0).is_some())
    };
    for field in Filter::parse(filter).map(|filter| filter.needed_fields()).unwrap_or_default() {
        // A write without matches does no harm, so a clean-up can be repeated on an empty collection.
        if !finds_any(&field.filter)? && finds_any(filter)? {
            return Err(Problem {
                code: "no_field".into(),
                message: format!(
                    "no document has a field {}, so its test in the filter excludes none",
                    field.description
                ),
                state: Effect::NotDone,
                hint: "compare the name and the type with `nodewright docs find`; --no-field-check writes all the same"
                    .into(),
                write: None,
                status: 0,
            });
        }
    }
    Ok(())
}

fn check_dates(client: &mut HttpClient, collection: &str, patch: &Value) -> Result<(), Problem> {
    let mut dates = Vec::new();
    for (name, value) in patch.as_object().into_iter().flatten() {
        if !is_patch_operator(name) {
            collect_dates(&Path::of_names([name]).to_string(), value, &mut dates);
        } else if !OTHER_OPERATORS.contains(&name.as_str()) {
            value.as_object().into_iter().flatten().for_each(|(path, value)| collect_dates(path, value, &mut dates));
        }
    }
    if dates.is_empty() {
        return Ok(());
    }
    check_filter(client, collection, &json!({ "$or": dates })).map_err(|problem| match problem.code.as_str() {
        "query" => Problem { hint: "--no-field-check writes the patch as it is".into(), ..problem },
        _ => problem,
    })
}

/// Adds a filter `{path: date}` for each date in `value`, which the patch puts at `path`.
fn collect_dates(path: &str, value: &Value, dates: &mut Vec<Map<String, Value>>) {
    match value {
        Value::String(text) if dates.len() < DATES_MAX && may_mean_date(text) && path.parse::<Path>().is_ok() => {
            dates.push(Map::from_iter([(path.into(), value.clone())]));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_dates(path, item, dates)),
        Value::Object(fields) => {
            for (name, value) in fields.iter().filter(|(name, _)| !OTHER_OPERATORS.contains(&name.as_str())) {
                // An operator such as `$each` stays at the same field.
                let inner =
                    if name.starts_with('$') { path.into() } else { format!("{path}.{}", Path::of_names([name])) };
                collect_dates(&inner, value, dates);
            }
        }
        _ => {}
    }
}

/// Checks a filter without running it.
pub(super) fn check_filter(client: &mut HttpClient, collection: &str, filter: &Value) -> Result<(), Problem> {
    // No document has the empty id, so the count itself reads none.
    client.count(collection, &json!({ "$and": [filter, { ID: "" }] })).map(drop)
}

/// Checks the paths of a patch for a dry run. They are sent together with those of the filter, because a request that
/// names both spellings of a field passes.
pub(super) fn check_paths(
    client: &mut HttpClient,
    collection: &str,
    filter: &Filter,
    patch: &Patch,
) -> Result<(), Problem> {
    let paths = [patch.full_paths(), filter.full_paths()].concat();
    if paths.iter().all(|path| path.names().count() == 1) {
        return Ok(());
    }
    let tests = paths.iter().take(TERMS_MAX - 1).map(|path| (path.to_string(), Value::Null));
    check_filter(client, collection, &Map::from_iter(tests).into())
}
