//! The route `/metrics` of a gateway's ports. It bypasses the limit on concurrent requests, so it also answers during
//! an overload.

use super::bodies::{ResponseBody, whole};
use super::nodes::Nodes;
use crate::service::ring::text::ClientError;
use crate::web::pages::{LocalMetric, METRICS_TYPE};
use crate::web::server::auth::{self, AccessError};
use crate::web::server::listener::Client;
use crate::web::{BearerToken, LoadMeter};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request, Response};

pub(super) fn is_requested<B>(request: &Request<B>) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD) && request.uri().path() == "/metrics"
}

/// Returns the metrics if the client sends the token or any valid access key. If the gateway has no token, programs on
/// this machine need neither.
pub(super) async fn answer(
    headers: &HeaderMap,
    client: &Client,
    token: Option<&BearerToken>,
    nodes: &Nodes,
    meter: &LoadMeter,
) -> Result<Response<ResponseBody>, AccessError> {
    if let Some(key) = auth::key_in(token, headers) {
        let key = BearerToken::new(key).map_err(|_| AccessError::WrongKey)?;
        nodes.with_key(key).check_key().await.map_err(|error| match error {
            ClientError::Denied(_) => AccessError::WrongKey,
            _ => AccessError::UnconfirmedKey,
        })?;
    } else if token.is_none() && !client.address.ip().to_canonical().is_loopback() {
        // Without a token, the gateway's main port listens only on loopback, but the S3 port may listen on any address.
        // So the client's address must be checked here.
        return Err(AccessError::NoToken);
    } else {
        auth::admit(token, headers)?;
    }
    let mut response = Response::new(whole(LocalMetric::text(&LocalMetric::of_load(meter))));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(METRICS_TYPE));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}
