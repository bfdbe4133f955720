//! Asks the store to check the spelling in a request, where the request itself would not tell. The store refuses a path
//! that misses a field such as `PM2.5`, and a date in another form than the stored ones.

use crate::service::documents::http::Problem;
use crate::service::documents::http::client::HttpClient;
use crate::service::documents::query::{Filter, ID, Patch, TERMS_MAX};
use serde_json::{Map, Value, json};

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
