//! Serves a request with an access key. The nodes check the key and its rights; the gateway only passes it on.

use super::super::state::GatewayState;
use super::problem::{GatewayProblem, HttpResult};
use super::routes;
use crate::http::server::auth::AccessError;
use crate::http::server::connections::AcceptedConnection;
use crate::service::ring::text::ClientError;
use axum::body::Body;
use http_body_util::BodyExt;
use hyper::Request;

pub(super) async fn answer(
    request: Request<Body>,
    key: &str,
    connection: &AcceptedConnection,
    shared: &GatewayState,
) -> HttpResult {
    let keyed = shared.with_key(key).ok_or(AccessError::WrongKey)?;
    // Some routes answer without a node, and a push must not be read before its key is known to be valid.
    match keyed.nodes.check_key().await {
        Ok(()) => {}
        Err(ClientError::Denied(_)) => return Err(AccessError::WrongKey.into()),
        Err(nobody) => return Err(nobody.into()),
    }
    let response = routes::answer(request, &keyed).await.map_err(GatewayProblem::of_key)?;
    let cutoff = keyed.cutoff(connection);
    let keep_cutoff = move |error: ClientError| {
        let _cutoff = &cutoff;
        error
    };
    Ok(response.map(|body| body.map_err(keep_cutoff).boxed_unsync()))
}
