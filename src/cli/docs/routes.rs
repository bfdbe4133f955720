//! The paths of the REST API.

use crate::service::documents::http::client::segment;

/// Returns the URL path of `collection`, followed by `rest`.
pub(super) fn of(collection: &str, rest: &str) -> String {
    format!("/v1/collections/{}{rest}", segment(collection))
}
