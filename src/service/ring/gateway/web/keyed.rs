//! Serves a request with an access key. The nodes check the key and its rights; the gateway only passes it on.

use super::super::state::GatewayState;
use super::problem::{GatewayProblem, HttpResult};
use super::routes;
use crate::service::ring::text::ClientError;
use crate::web::server::auth::AccessError;
use crate::web::server::connections::AcceptedConnection;
use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::{Body as _, Frame};
use hyper::header::CONTENT_LENGTH;
use std::sync::Arc;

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
    let mut response = routes::answer(request, &keyed).await.map_err(GatewayProblem::of_key)?;
    let Some(cutoff) = keyed.cutoff(connection).map(Arc::new) else { return Ok(response) };
    // A mapped body no longer tells its length.
    if let Some(length) = response.body().size_hint().exact().filter(|length| *length > 0) {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    let guard = move |frame: Frame<Bytes>| frame.map_data(|content| cutoff.clone().attach(content));
    Ok(response.map(|body| body.map_frame(guard).boxed_unsync()))
}
