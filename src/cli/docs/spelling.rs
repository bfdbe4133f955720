//! Asks the store whether a path misses a field such as `PM2.5`, where no other request would tell: for a dry run, for a
//! watch from an index, and for a patch below cluster level 3.

use crate::http::Problem;
use crate::http::client::HttpClient;
use crate::service::documents::query::{Filter, ID, Patch, TERMS_MAX};
use serde_json::{Map, Value};

/// Checks the members `filter` and `patch` of a request's body. The request itself reports their other mistakes.
pub(super) fn check_paths(client: &mut HttpClient, collection: &str, body: &Value) -> Result<(), Problem> {
    let mut paths = Patch::parse(&body["patch"]).map(|patch| patch.full_paths()).unwrap_or_default();
    paths.extend(Filter::parse(&body["filter"]).map(|filter| filter.full_paths()).unwrap_or_default());
    if paths.iter().all(|path| path.names().count() == 1) {
        return Ok(());
    }
    let tests = paths.iter().take(TERMS_MAX - 1).map(|path| (path.to_string(), Value::Null));
    // No document has the empty id, so the count itself reads none.
    client.count(collection, &Map::from_iter(tests.chain([(ID.into(), "".into())])).into()).map(drop)
}
