//! Compares the types of a table's columns with the collection. A filter for `10115` does not find `"10115"`.

use super::table::Table;
use crate::cli::docs::differences::shortened;
use crate::cli::docs::target::Pages;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::HttpClient;
use crate::service::documents::query::lean::LeanValue;
use crate::service::documents::query::{Filter, TERMS_MAX};
use serde_json::json;

/// Adds a note for each column whose field has another type in a stored document.
pub(super) fn compare(
    table: &Table,
    collection: &str,
    client: &mut HttpClient,
    notes: &mut Vec<String>,
) -> Result<(), Problem> {
    // No filter can name a field with a very long name.
    let columns = Vec::from_iter(table.typed_fields().filter_map(|(name, path, kind)| {
        // `$type` also matches an array that has an element of that type, so arrays need a test of their own.
        let tests = [json!({ "$ne": null, "$not": { "$type": kind } }), json!({ "$type": "array" })];
        let differs = Filter::parse(&json!({ "$or": tests.map(|test| json!({ path.to_string(): test })) })).ok()?;
        Some((name, path, kind, differs))
    }));
    for columns in columns.chunks(TERMS_MAX / 3) {
        let mut open = Vec::from_iter(columns);
        // `open` holds the columns without a note so far. Each round asks for documents that differ in any of them, and
        // removes the columns that differ. The loop ends after a round that removes none.
        let mut settled_some = true;
        while settled_some && !open.is_empty() {
            let (any, before) = (json!({ "$or": Vec::from_iter(open.iter().map(|it| it.3.to_json())) }), open.len());
            for (id, text) in Pages::new(collection, &any, None).next(client)?.unwrap_or_default() {
                let document = LeanValue::parse(text.as_bytes());
                for (name, path, kind, _) in open.extract_if(.., |it| it.3.selects(document.root())) {
                    let value = path
                        .get_lean(document.root())
                        .map_or("a list".into(), |it| shortened(it.to_string().as_bytes(), 60));
                    notes.push(format!(
                        "column '{name}' gives a {kind}, but the stored document '{id}' had {value}; a filter finds \
                         only one type, and --types chooses it"
                    ));
                }
            }
            settled_some = open.len() < before;
        }
    }
    Ok(())
}
