//! The routes `/livez` and `/readyz`, for load balancers and container engines. They need no token, and tell only their
//! status.

use axum_core::response::{IntoResponse, Response};
use hyper::http::{Method, Request, StatusCode, header};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Lifetime of a cached answer. Probes need no token, so the cache keeps them from putting load on the cluster.
const REUSED_FOR: Duration = Duration::from_millis(250);

/// What a request asks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probe {
    /// Whether the process answers. A restart would not bring a majority back, so nothing else counts.
    Live,
    /// Whether the server can answer its clients now.
    Ready,
}

impl Probe {
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/livez") => Some(Probe::Live),
            (&Method::GET | &Method::HEAD, "/readyz") => Some(Probe::Ready),
            _ => None,
        }
    }

    pub(crate) fn status(self, is_ready: bool) -> StatusCode {
        if self == Probe::Live || is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
    }
}

/// Answers the probes of a node.
pub struct Probes {
    is_ready: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Held during a check, so that all waiting requests share it.
    last: Mutex<Option<(Instant, bool)>>,
}

impl Probes {
    /// `is_ready` runs on a worker thread, and may block.
    pub fn new(is_ready: impl Fn() -> bool + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Probes { is_ready: Arc::new(is_ready), last: Mutex::default() })
    }

    pub(crate) async fn answer(self: &Arc<Self>, probe: Probe) -> Response {
        // A task of its own finishes the check, also if this client leaves.
        let is_ready = probe == Probe::Ready && tokio::spawn(self.clone().check()).await.unwrap_or(false);
        (probe.status(is_ready), [(header::CACHE_CONTROL, "no-store")]).into_response()
    }

    async fn check(self: Arc<Self>) -> bool {
        let mut last = self.last.lock().await;
        if let Some((_, is_ready)) = last.filter(|(at, _)| at.elapsed() < REUSED_FOR) {
            return is_ready;
        }
        let check = self.is_ready.clone();
        let is_ready = tokio::task::spawn_blocking(move || check()).await.unwrap_or(false);
        last.insert((Instant::now(), is_ready)).1
    }
}

impl fmt::Debug for Probes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Probes(..)")
    }
}
