//! Changes as server-sent events.
//!
//! ```text
//!   event: document   data: {"collection","found"}                       with ?state, page by page
//!   event: state      id: 41   data: {"index":41}                        all before it is the state at 41
//!   event: change     id: 42   data: {"index","collection","type","id","document"}
//!   event: through    id: 50   data: {"index":50}                        nothing else happened up to here
//!   event: gone                data: {"after","oldest"}                  history is not held: a fresh state follows
//!   event: problem             data: {"code","message",..}               the stream ends
//! ```
//!
//! **Guarantee.** A watch sends the state at an index and then every later change, in order and exactly once.
//! The id of an event is a resume token: pass it as `Last-Event-ID` (or `after=`) to continue on any node.
//! If several changes share an index (a batch), only the last has an id, so an interrupted reader misses nothing.
//! A node without a majority ends its watches within 15 s.
//!
//! `/v1/watch?state` lists the collections, reads them one after another, and reports the index of the list.
//! The following changes may therefore repeat data that the state already contained.

use super::feed::{FeedReader, KEEPALIVE_INTERVAL, Next, PAGE, append_change, append_event, change_events, event};
use super::problem::Problem;
use super::replies::{answer, append_found, index_headers, unexpected_answer};
use super::request::HttpRequest;
use super::state::AppState;
use super::{replies, watch_token, worker};
use crate::base::access_key::AccessKey;
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::query::{Filter, may_have_patterns};
use crate::service::documents::{
    DocumentChanges, Find, FoundDocument, QUERY_BYTES_MAX, QueryAnswer, StoreError, StoreQuery, WatchQuery,
};
use crate::web::server::auth::AccessError;
use crate::web::server::budget::{Reservation, SendBudget};
use crate::web::server::connections::keep_until_sent;
use crate::web::server::exchange::{EVENT_STREAM, UNBUFFERED};
use crate::web::server::fair_semaphore::Owner;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::channel::{Channel, Sender};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Timeout of a query for the state or for older changes.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of chunks to buffer for a slow reader, each at most one page. A full buffer pauses the queries to the store.
const BUFFERED_CHUNKS: usize = 2;
/// A comment line for idle connections.
const KEEPALIVE: &str = ": nothing new\n\n";

pub(super) async fn all(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    begin(app, request, None).await
}

pub(super) async fn one(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let collection = request.param("collection");
    begin(app, request, Some(collection)).await
}

pub(super) async fn create_token(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let options = request.json_or_default()?;
    let token = watch_token::create(app.options.token.as_ref(), &request.caller, options, &*app.store).await?;
    answer(200, HeaderMap::new(), &token)
}

/// Answers with the changes after an index, without waiting for new ones.
pub(super) async fn changes(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let after = request.number("after")?.unwrap_or(0);
    let watch = WatchQuery { collection: None, after, limit: PAGE };
    let level = request.level()?;
    let result = app.ask(StoreQuery::Changes(watch), level, &request).await?;
    // Only a linearizable read proves that `after` is ahead of the log. At a weaker level, this node may just lag.
    if level == Consistency::Linearizable {
        check_position(after, result.applied)?;
    }
    match result.value {
        QueryAnswer::Watched(DocumentChanges::Changes { changes, through }) => {
            let mut body = b"{\"changes\":[".to_vec();
            for change in &changes {
                append_change(&mut body, change, &Filter::default());
                body.push(b',');
            }
            body.pop_if(|last| *last == b',');
            body.extend_from_slice(format!("],\"index\":{},\"through\":{through}}}", result.applied).as_bytes());
            Ok(replies::json(200, index_headers(result.applied), body))
        }
        QueryAnswer::Watched(DocumentChanges::Gone { oldest }) => {
            let why = format!("the changes after index {after} are no longer stored");
            let hint = format!("read the documents again, then ask for the changes after index {oldest}");
            Err(Problem::new(StatusCode::GONE, "history", why, hint))
        }
        _ => Err(unexpected_answer()),
    }
}

/// Refuses a resume index that is ahead of the log, as after a restore. The watch would miss all changes up to that
/// index.
fn check_position(after: u64, newest: u64) -> Result<(), Problem> {
    match after > newest {
        true => Err(Problem::bad("token", format!("index {after} is in the future: the newest is {newest}"))),
        false => Ok(()),
    }
}

struct WatchStream {
    app: Arc<AppState>,
    collection: Option<String>,
    filter: Filter,
    key: Option<Arc<AccessKey>>,
    out: Sender<Bytes, Infallible>,
    owner: Owner,
    feed: FeedReader,
}

/// The size of an answer, and its part of the budget for events.
struct AnswerMemory {
    bytes: usize,
    reservation: Reservation,
}

/// Why a watch ended: the connection closed, or a query to the store failed.
enum WatchEnd {
    Closed,
    Problem(Problem),
}

impl From<Problem> for WatchEnd {
    fn from(problem: Problem) -> Self {
        WatchEnd::Problem(problem)
    }
}

async fn begin(app: Arc<AppState>, request: HttpRequest, collection: Option<String>) -> Result<Response, Problem> {
    let is_event_source = request.headers.get(header::ACCEPT).is_some_and(|accept| accept == EVENT_STREAM);
    let body = match open(app, request, collection).await {
        // An `EventSource` gives up after an error status, but reconnects after the end of a stream.
        Err(problem) if is_event_source && problem.status == 503 => event("problem", None, &json!(problem)).into(),
        opened => opened?,
    };
    Ok(([(header::CONTENT_TYPE, EVENT_STREAM), (header::CACHE_CONTROL, "no-store")], UNBUFFERED, body).into_response())
}

async fn open(app: Arc<AppState>, request: HttpRequest, collection: Option<String>) -> Result<Body, Problem> {
    // An expired token must learn nothing, so this check comes first.
    let end = match request.query.get(watch_token::PARAMETER) {
        Some(token) => tokio::time::sleep(watch_token::time_left(token, &*app.store).await?),
        None => tokio::time::sleep(Duration::MAX),
    };
    let Ok(place) = request.connection.watch(&request.owner) else {
        let most = app.options.limits.watches;
        let why =
            format!("too many watches are open: this node takes {most}, and three quarters of them from one client");
        let hint = "close some, ask another node, or raise http.watches";
        return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "watches", why, hint));
    };
    // The header overrides the query, because a browser reconnects to its first address.
    let last = request.headers.get("last-event-id").and_then(|value| value.to_str().ok());
    let after = match last {
        Some(token) => match token.parse() {
            Ok(index) => Some(index),
            Err(_) => return Err(Problem::bad("token", format!("'{token}' is not the id of an event"))),
        },
        None => request.number("after")?,
    };
    let parse = |text: &str| text.parse::<Filter>().map_err(|why| Problem::from(StoreError::from(why)));
    let filter = match request.query.get("filter") {
        Some(text) if may_have_patterns(text.as_bytes()) => {
            worker::with_compiler_permit(request.timeout()?, async { parse(text) }).await?
        }
        Some(text) => parse(text)?,
        None => Filter::default(),
    };
    filter.check_meaning()?;
    let (state, level) = (request.flag("state")?, Consistency::Linearizable);
    // Run the first query before the response starts, so that a failure gets an HTTP error status.
    let result = app.ask(StoreQuery::Collections, level, &request).await?;
    let QueryAnswer::Collections(stats) = result.value else { return Err(unexpected_answer()) };
    if let Some(name) = &collection
        && after.is_none()
        && !stats.collections.iter().any(|it| it.name == *name)
    {
        return Err(StoreError::NoCollection(name.clone()).into());
    }
    check_position(after.unwrap_or(0), result.applied)?;
    // Check the filter's field names only for a new watch. One that reconnects must go on, whatever fields the
    // documents have by now.
    if let Some(name) = collection.as_ref().filter(|_| after.is_none() && !filter.is_all()) {
        app.ask(StoreQuery::CheckNames(name.clone(), filter.clone()), Consistency::AtLeast(result.applied), &request)
            .await?;
    }
    let (out, body) = Channel::<Bytes, Infallible>::new(BUFFERED_CHUNKS);
    let key = request.caller.key().cloned().zip(app.options.keys.clone());
    let key_ends = async move {
        let Some((key, checker)) = key else { return std::future::pending().await };
        checker.ended(&key).await
    };
    let (feed, (mut reader, is_read)) = (app.feeds.join(&collection, result.applied), oneshot::channel::<()>());
    let (key, owner) = (request.caller.key().cloned(), request.owner.clone());
    let mut stream = WatchStream { app, collection, filter, key, out, owner, feed };
    let from = if state && after.is_none() { None } else { Some(after.unwrap_or(result.applied)) };
    tokio::spawn(async move {
        if let (None, Some(now)) = (after, from) {
            // Without an id, a reader that reconnects before the first change would miss changes.
            let _ = stream.send("through", Some(now), &json!({ "index": now })).await; // `run` notices a failure
        }
        let mut stopping = stream.app.stopping.clone();
        let ended = tokio::select! {
            ended = stream.run(from) => ended,
            () = end => WatchEnd::Problem(AccessError::ExpiredWatchToken.into()),
            why = key_ends => WatchEnd::Problem(why.into()),
            _ = stopping.changed() => WatchEnd::Closed,
            () = reader.closed() => WatchEnd::Closed,
        };
        if let WatchEnd::Problem(problem) = ended {
            let _ = stream.send("problem", None, &json!(problem)).await; // the other side may be gone as well
        }
    });
    Ok(Body::new(keep_until_sent((place, is_read), body)))
}

impl WatchStream {
    async fn run(&mut self, from: Option<u64>) -> WatchEnd {
        let mut after = from;
        loop {
            let sent = match after {
                None => self.state().await.map(Some),
                Some(index) => self.changes(index).await,
            };
            match sent {
                Ok(next) => after = next,
                Err(end) => return end,
            }
        }
    }

    async fn chunk(&mut self, chunk: impl Into<Bytes>) -> Result<(), WatchEnd> {
        self.out.send_data(chunk.into()).await.map_err(|_| WatchEnd::Closed)
    }

    async fn send(&mut self, name: &str, id: Option<u64>, data: &Value) -> Result<(), WatchEnd> {
        self.chunk(event(name, id, data)).await
    }

    /// Sends the events that `render` makes of an answer. A large answer is rendered on a worker thread.
    async fn send_answer(
        &mut self,
        memory: AnswerMemory,
        render: impl FnOnce() -> Vec<u8> + Send + 'static,
    ) -> Result<(), WatchEnd> {
        let chunk = worker::run(async move {
            let AnswerMemory { bytes, reservation } = memory;
            worker::move_if_large(bytes).await;
            Ok(reservation.attach(render().into()))
        });
        let chunk = chunk.await?;
        // If the process was paused, new changes can be ready before the periodic check has noticed the key's removal.
        if let Some((key, checker)) = self.key.as_ref().zip(self.app.options.keys.as_ref()) {
            checker.confirm(key, false).await.map_err(Problem::from)?;
        }
        self.chunk(chunk).await
    }

    /// Runs a query. Returns the applied index and the answer once the answer's memory is reserved in the budget for
    /// events.
    async fn ask(
        &mut self,
        query: StoreQuery,
        level: Consistency,
    ) -> Result<(u64, QueryAnswer, AnswerMemory), WatchEnd> {
        let (app, owner, mut reservation) = (self.app.clone(), self.owner.clone(), Reservation::default());
        loop {
            let permit = self.keep_alive(app.permits.catching_up.take(&owner)).await?;
            let result = app.store.ask(query.clone(), level, QUERY_TIMEOUT).await.map_err(Problem::from)?;
            let result = result.ok_or_else(unexpected_answer)?;
            let bytes = worker::answer_bytes(&result.value);
            let fits = reservation.covers(bytes);
            if let Some(reservation) = fits.then_some(reservation).or_else(|| app.budgets.events.try_reserve(bytes)) {
                return Ok((result.applied, result.value, AnswerMemory { bytes, reservation }));
            }
            // A watch must not hold documents while it waits for memory, so drop the answer and run the query again.
            drop((result, permit));
            reservation = self.keep_alive(app.budgets.events.reserve(bytes)).await?;
        }
    }

    /// Sends comments until `future` is ready.
    async fn keep_alive<T>(&mut self, future: impl Future<Output = T>) -> Result<T, WatchEnd> {
        let mut future = std::pin::pin!(future);
        loop {
            match tokio::time::timeout(KEEPALIVE_INTERVAL, &mut future).await {
                Ok(value) => return Ok(value),
                Err(_) => self.chunk(KEEPALIVE).await?,
            }
        }
    }

    /// Sends all documents page by page, followed by the index of that state.
    async fn state(&mut self) -> Result<u64, WatchEnd> {
        let answered = self.ask(StoreQuery::Collections, Consistency::Linearizable).await?;
        let (start, QueryAnswer::Collections(stats), _) = answered else { return Err(unexpected_answer().into()) };
        let names: Vec<String> = match &self.collection {
            Some(name) => vec![name.clone()],
            None => stats.collections.into_iter().map(|it| it.name).collect(),
        };
        let mut index = start;
        for name in &names {
            let mut find = Find { filter: self.filter.clone(), limit: PAGE, ..Find::default() }.max_examined(u64::MAX);
            loop {
                let answered =
                    self.ask(StoreQuery::Find(name.clone(), find.clone()), Consistency::AtLeast(start)).await?;
                let (_, QueryAnswer::Page(page), memory) = answered else { return Err(unexpected_answer().into()) };
                let (collection, documents) = (Value::from(name.as_str()), page.documents);
                self.send_answer(memory, move || document_events(&collection, &documents)).await?;
                // A watch of all collections resumes at the index at which they were listed. Otherwise it would miss
                // the changes of collections that were created since.
                index = if self.collection.is_some() { page.at } else { start };
                match page.cursor {
                    Some(cursor) => find.cursor = Some(cursor),
                    None => break,
                }
            }
        }
        self.send("state", Some(index), &json!({ "index": index })).await?;
        Ok(index)
    }

    /// Sends the changes after an index. Returns the index for the next query, or `None` if the history is gone and the
    /// full state must be sent.
    async fn changes(&mut self, after: u64) -> Result<Option<u64>, WatchEnd> {
        let pages = match self.feed.next(after).await? {
            Next::Pages(pages) => pages,
            Next::Quiet => return self.chunk(KEEPALIVE).await.map(|()| Some(after)),
            Next::Behind => return self.older_changes(after).await,
        };
        let (app, through) = (self.app.clone(), pages.last().map(|page| page.through()));
        let bytes = pages.iter().map(|page| page.bytes()).sum();
        let reservation = self.keep_alive(app.budgets.events.reserve(bytes)).await?;
        let render = move |filter: &Filter| {
            let mut events = Vec::with_capacity(bytes);
            pages.iter().for_each(|page| page.append_events(&mut events, after, filter));
            events
        };
        self.send_changes(AnswerMemory { bytes, reservation }, render).await?;
        Ok(through)
    }

    /// Like [`WatchStream::changes`], for changes that the feed does not have.
    async fn older_changes(&mut self, after: u64) -> Result<Option<u64>, WatchEnd> {
        let watch = WatchQuery { collection: self.collection.clone(), after, limit: PAGE };
        match self.ask(StoreQuery::Changes(watch), Consistency::Stale).await? {
            (_, QueryAnswer::Watched(DocumentChanges::Gone { oldest }), _) => {
                self.send("gone", None, &json!({ "after": after, "oldest": oldest })).await?;
                Ok(None)
            }
            (_, QueryAnswer::Watched(DocumentChanges::Changes { changes, through }), memory) => {
                self.send_changes(memory, move |filter| change_events(&changes, through, filter)).await?;
                Ok(Some(through))
            }
            _ => Err(unexpected_answer().into()),
        }
    }

    /// Sends the events that `render` makes with the watch's filter.
    async fn send_changes(
        &mut self,
        memory: AnswerMemory,
        render: impl FnOnce(&Filter) -> Vec<u8> + Send + 'static,
    ) -> Result<(), WatchEnd> {
        let (app, filter) = (self.app.clone(), self.filter.clone());
        let work = filter.cost().of_text(memory.bytes);
        if work > QUERY_BYTES_MAX {
            return Err(Problem::from(StoreError::Work { max: QUERY_BYTES_MAX }).into());
        }
        let parsed = match !filter.is_all() && memory.bytes > SendBudget::ORDINARY_BYTES_MAX {
            true => self.keep_alive(app.budgets.parsed.reserve(memory.bytes)).await?,
            false => Reservation::default(),
        };
        let render = move || {
            let _parsed = parsed;
            render(&filter)
        };
        self.send_answer(AnswerMemory { bytes: work as usize, ..memory }, render).await
    }
}

fn document_events(collection: &Value, documents: &[FoundDocument]) -> Vec<u8> {
    let (mut out, start) = (Vec::new(), format!(r#"{{"collection":{collection},"found":"#));
    for found in documents {
        append_event(&mut out, "document", None, |out| {
            out.extend_from_slice(start.as_bytes());
            append_found(out, found);
            out.push(b'}');
        });
    }
    out
}
