//! Limits the size, the time and the memory of bodies.

use super::problem::{BUSY, Problem};
use super::worker::INLINE_BYTES_MAX;
use crate::service::documents::DocumentError;
use crate::web::server::budget::{Budget, Reservation, SendBudget};
use crate::web::server::connections::AcceptedConnection;
use crate::web::server::cutoff::Cutoff;
use crate::web::server::limits::HttpLimits;
use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use http_body_util::BodyExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The slowest transfer that timeouts allow for: about 1 Mbit/s.
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;

/// A response up to this size fits into the socket's buffer at once, so there is no transfer to cut off.
const UNGUARDED_BYTES_MAX: u64 = 64 << 10;

/// The memory budgets for bodies. Each purpose has its own, so slow readers cannot stop writers.
pub(super) struct Budgets {
    pub(super) requests: Budget,
    /// Counts the JSON text that handlers and filters parse. Parsed values need many times the memory of their text.
    pub(super) parsed: Budget,
    pub(super) responses: SendBudget,
    pub(super) events: SendBudget,
}

impl Budgets {
    pub(super) fn new(bytes: u32) -> Self {
        let ([requests, parsed], [responses, events]) =
            ([bytes, bytes / 8].map(Budget::new), [bytes; 2].map(SendBudget::new));
        Budgets { requests, parsed, responses, events }
    }
}

/// Returns the error for a request that found no room in a budget.
pub(super) fn busy() -> Problem {
    let why = "too many large bodies are in transit: nothing was done";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, BUSY, why, "try again, or ask another node")
}

/// Returns the time that a slow network needs for `bytes`, in whole seconds.
fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 / BYTES_PER_SECOND_MIN)
}

/// Returns the error for a body with more than `bytes_max` bytes.
pub(super) fn too_long(bytes_max: usize) -> Problem {
    let why = format!("the body has more than {bytes_max} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body", why, "split it: many documents go in several batches")
}

/// Reads a request body. A large body waits up to `time_limit` for its memory in `budget`.
pub(super) async fn read(
    body: Body,
    limits: &HttpLimits,
    budget: &Budget,
    time_limit: Duration,
) -> Result<Bytes, Problem> {
    let bytes_max = body.size_hint().exact().unwrap_or(limits.body_bytes as u64);
    if bytes_max > limits.body_bytes as u64 {
        return Err(too_long(limits.body_bytes));
    }
    let mut upload = Upload { body, limits, received: 0, waited: Duration::ZERO };
    let (mut content, mut reservation) = (Vec::new(), Reservation::default());
    while let Some(chunk) = upload.next().await? {
        if upload.received > INLINE_BYTES_MAX && !reservation.covers(upload.received) {
            // Reserve everything at once. Bodies that each hold a part and wait for more could deadlock.
            let Ok(reserved) = timeout(time_limit, budget.reserve(bytes_max as usize)).await else {
                // Drain the body before refusing, because many clients read the response only after they have sent it
                // all.
                while upload.next().await?.is_some() {}
                return Err(busy());
            };
            reservation = reserved;
        }
        content.extend_from_slice(&chunk);
    }
    Ok(reservation.attach(content.into()))
}

/// A request body that is arriving.
struct Upload<'a> {
    body: Body,
    limits: &'a HttpLimits,
    received: usize,
    /// Total time that the server has waited for the client.
    waited: Duration,
}

impl Upload<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        if self.body.is_end_stream() {
            return Ok(None);
        }
        let (pause_max, began) = (self.limits.body_timeout, Instant::now());
        let left = (pause_max + transfer_time(self.received)).saturating_sub(self.waited);
        let frame = timeout(left.min(pause_max), self.body.frame()).await.map_err(|_| {
            let hint =
                format!("send at least {BYTES_PER_SECOND_MIN} bytes a second, and pause less than {pause_max:?}");
            Problem::new(StatusCode::REQUEST_TIMEOUT, "slow", "the body did not arrive in time", hint)
        })?;
        self.waited += began.elapsed();
        let Some(frame) = frame else { return Ok(None) };
        let frame = frame.map_err(|error| Problem::bad("body", format!("the body breaks off: {error}")))?;
        let chunk = frame.into_data().unwrap_or_default();
        self.received += chunk.len();
        if self.received > self.limits.body_bytes { Err(too_long(self.limits.body_bytes)) } else { Ok(Some(chunk)) }
    }
}

/// Counts a large response in `budget` until the response is sent. A read fails if the budget is full, because waiting
/// would keep the memory. The result of a write is always sent.
pub(super) async fn count_response(
    response: Response,
    budget: &SendBudget,
    is_write: bool,
) -> Result<Response, Problem> {
    let bytes = response.body().size_hint().exact().unwrap_or(0) as usize;
    if !SendBudget::counts(bytes) {
        return Ok(response);
    }
    let Some(reservation) = budget.try_reserve(bytes) else { return if is_write { Ok(response) } else { Err(busy()) } };
    map_content(response, |content| reservation.attach(content)).await
}

/// Closes `connection` if `condition` is met while a large response, or a large piece of a stream, is being sent.
pub(super) async fn cut_off<F: Future<Output = ()> + Send + 'static>(
    response: Response,
    connection: &AcceptedConnection,
    mut condition: impl FnMut() -> F + Send + 'static,
) -> Result<Response, Problem> {
    let connection = connection.clone();
    let mut guard = move |content: Bytes| match content.len() as u64 {
        ..=UNGUARDED_BYTES_MAX => content,
        _ => Arc::new(Cutoff::new(&connection, condition())).attach(content),
    };
    match response.body().size_hint().exact() {
        Some(..=UNGUARDED_BYTES_MAX) => Ok(response),
        Some(_) => map_content(response, guard).await,
        // A watch ends by itself when the condition is met, but it would first send the chunks that it has queued.
        None => Ok(response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&mut guard))))),
    }
}

async fn map_content(response: Response, map: impl FnOnce(Bytes) -> Bytes) -> Result<Response, Problem> {
    let (head, body) = response.into_parts();
    let content = body.collect().await.map_err(|error| DocumentError::Done(error.to_string()))?.to_bytes();
    Ok(Response::from_parts(head, map(content).into()))
}
