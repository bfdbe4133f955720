//! Serves a request with an access key. The nodes check the key and its rights; the gateway only passes it on.

use super::super::state::GatewayState;
use super::problem::{GatewayProblem, HttpResult};
use super::replies::ResponseBody;
use super::routes;
use crate::http::server::auth::AccessError;
use crate::service::ring::text::ClientError;
use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Time between two checks of the key of a download.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn answer(request: Request<Body>, key: &str, shared: &GatewayState) -> HttpResult {
    let keyed = shared.with_key(key).ok_or(AccessError::WrongKey)?;
    // Some routes answer without a node, and a push must not be read before its key is known to be valid.
    match keyed.nodes.check_key().await {
        Ok(()) => {}
        Err(ClientError::Denied(_)) => return Err(AccessError::WrongKey.into()),
        Err(nobody) => return Err(nobody.into()),
    }
    let response = routes::answer(request, &keyed).await.map_err(GatewayProblem::of_key)?;
    Ok(response.map(|body| KeyedBody { body, end: Box::pin(ended(keyed)) }.boxed_unsync()))
}

async fn ended(keyed: Arc<GatewayState>) -> ClientError {
    loop {
        tokio::time::sleep(CHECK_PAUSE).await;
        if let Err(why) = keyed.nodes.check_key().await {
            return why;
        }
    }
}

/// A body that breaks off with its key. A node cannot cut the megabytes that wait between itself and the gateway.
struct KeyedBody {
    body: ResponseBody,
    end: Pin<Box<dyn Future<Output = ClientError> + Send>>,
}

impl hyper::body::Body for KeyedBody {
    type Data = Bytes;
    type Error = ClientError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ClientError>>> {
        match self.end.as_mut().poll(cx) {
            Poll::Ready(why) => {
                self.end = Box::pin(std::future::ready(ClientError::Denied(why.to_string())));
                Poll::Ready(Some(Err(why)))
            }
            Poll::Pending => Pin::new(&mut self.body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
