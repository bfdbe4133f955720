//! Changes as server-sent events.
//!
//! ```text
//!   event: document   data: {"collection","id","revision","document"}    with ?state, page by page
//!   event: state      id: 41   data: {"index":41}                        all before it is the state at 41
//!   event: change     id: 42   data: {"index","collection","type","id","document"}
//!   event: through    id: 50   data: {"index":50}                        nothing else happened up to here
//!   event: gone                data: {"after","oldest"}                  history is not held: a fresh state follows
//! ```
//!
//! **Guarantee.** A watch sends the state at an index and then every later change, in order and exactly once.
//! The id of an event is a resume token: pass it as `Last-Event-ID` (or `after=`) to continue on any node.
//! If several changes share an index (a batch), only the last has an id, so an interrupted reader misses nothing.
//!
//! `/v1/watch?state` reads the collections one after another and reports the earliest index.
//! The following changes may therefore repeat data that the state of a later collection already contained.

use super::documents::{answer, append_found, index_headers, strange};
use super::problem::Problem;
use super::request::HttpRequest;
use super::server::AppState;
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::query::Filter;
use crate::service::documents::{
    ChangeKind, DocumentChange, DocumentChanges, Find, QueryAnswer, StoreError, StoreQuery, WatchQuery,
};
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use http_body_util::channel::{Channel, Sender};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// Number of changes or documents to request from the store at once.
const PAGE: u32 = 500;
/// Idle time after which the server sends a comment, to detect a disconnected client.
const QUIET: Duration = Duration::from_secs(10);
/// Number of chunks to buffer for a slow reader, each at most one page. A full buffer pauses the queries to the store.
const PIECES: usize = 2;

pub(super) async fn all(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    begin(front, asked, None).await
}

pub(super) async fn one(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let collection = asked.param("collection");
    begin(front, asked, Some(collection)).await
}

/// Answers with the changes after an index, without waiting for new ones.
pub(super) async fn changes(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let after = asked.number("after")?.unwrap_or(0);
    let watch = WatchQuery { collection: None, after, limit: PAGE };
    let got = front.ask(StoreQuery::Changes(watch), asked.level()?, &asked).await?;
    match got.value {
        QueryAnswer::Watched(DocumentChanges::Changes { changes, through }) => {
            let all = Filter::default();
            let changes: Vec<Value> = changes.iter().map(|change| told(change, &all)).collect();
            let body = json!({ "changes": changes, "through": through, "index": got.applied });
            answer(200, index_headers(got.applied), &body)
        }
        QueryAnswer::Watched(DocumentChanges::Gone { oldest }) => {
            let why = format!("the changes after index {after} are no longer stored");
            let hint = format!("read the documents again, then ask for the changes after index {oldest}");
            Err(Problem::new(StatusCode::GONE, "history", why, hint))
        }
        _ => Err(strange()),
    }
}

struct Stream {
    front: Arc<AppState>,
    collection: Option<String>,
    filter: Filter,
    out: Sender<Bytes, Infallible>,
    _permit: OwnedSemaphorePermit,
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

async fn begin(front: Arc<AppState>, asked: HttpRequest, collection: Option<String>) -> Result<Response, Problem> {
    let Ok(permit) = front.watches.clone().try_acquire_owned() else {
        let why = format!("{} watches are open already", front.options.limits.watches);
        return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "watches", why, "close some, or ask another node"));
    };
    let last = asked.headers.get("last-event-id").and_then(|value| value.to_str().ok());
    let after = match last {
        Some(token) => match token.parse() {
            Ok(index) => Some(index),
            Err(_) => return Err(Problem::bad("token", format!("'{token}' is not a valid watch token"))),
        },
        None => asked.number("after")?,
    };
    let filter = match asked.query.get("filter") {
        Some(text) => text.parse::<Filter>().map_err(StoreError::from)?,
        None => Filter::default(),
    };
    let (state, level) = (asked.flag("state")?, Consistency::Linearizable);
    // Run the first query before the response starts, so that a failure gets an HTTP error status.
    let got = front.ask(StoreQuery::Collections, level, &asked).await?;
    let QueryAnswer::Collections(stats) = got.value else { return Err(strange()) };
    if let Some(name) = &collection
        && after.is_none()
        && !stats.collections.iter().any(|it| it.name == *name)
    {
        return Err(StoreError::NoCollection(name.clone()).into());
    }
    if let Some(after) = after.filter(|after| *after > got.applied) {
        return Err(Problem::bad("token", format!("index {after} is in the future: the newest is {}", got.applied)));
    }
    let (out, body) = Channel::<Bytes, Infallible>::new(PIECES);
    let mut stream = Stream { front, collection, filter, out, _permit: permit };
    let from = if state && after.is_none() { None } else { Some(after.unwrap_or(got.applied)) };
    tokio::spawn(async move {
        let mut stopping = stream.front.stopping.clone();
        let ended = tokio::select! {
            ended = stream.run(from) => ended,
            _ = stopping.changed() => WatchEnd::Closed,
        };
        if let WatchEnd::Problem(problem) = ended {
            let _ = stream.send("problem", None, &json!(problem)).await; // the other side may be gone as well
        }
    });
    let mut response = Response::new(Body::new(body));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(response)
}

impl Stream {
    async fn run(&mut self, from: Option<u64>) -> WatchEnd {
        let mut after = from;
        loop {
            let told = match after {
                None => self.state().await.map(Some),
                Some(index) => self.changes(index).await,
            };
            match told {
                Ok(next) => after = next,
                Err(end) => return end,
            }
        }
    }

    async fn piece(&mut self, piece: Vec<u8>) -> Result<(), WatchEnd> {
        self.out.send_data(piece.into()).await.map_err(|_| WatchEnd::Closed)
    }

    async fn send(&mut self, event: &str, id: Option<u64>, data: &Value) -> Result<(), WatchEnd> {
        let mut piece = Vec::new();
        append(&mut piece, event, id, data.to_string().as_bytes());
        self.piece(piece).await
    }

    async fn ask(
        &self,
        question: StoreQuery,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Option<(u64, QueryAnswer)>, WatchEnd> {
        let got = self.front.store.ask(question, level, timeout).await.map_err(Problem::from)?;
        Ok(got.map(|got| (got.applied, got.value)))
    }

    /// Sends all documents page by page, followed by the index of that state.
    async fn state(&mut self) -> Result<u64, WatchEnd> {
        let timeout = Duration::from_secs(10);
        let asked = self.ask(StoreQuery::Collections, Consistency::Linearizable, timeout).await?;
        let Some((start, QueryAnswer::Collections(stats))) = asked else { return Err(strange().into()) };
        let names: Vec<String> = match &self.collection {
            Some(name) => vec![name.clone()],
            None => stats.collections.into_iter().map(|it| it.name).collect(),
        };
        let mut index = start;
        for (at, name) in names.iter().enumerate() {
            let mut find = Find { filter: self.filter.clone(), limit: PAGE, ..Find::default() };
            loop {
                let asked = self
                    .ask(StoreQuery::Find(name.clone(), find.clone()), Consistency::AtLeast(start), timeout)
                    .await?;
                let Some((_, QueryAnswer::Page(page))) = asked else { return Err(strange().into()) };
                let mut piece = Vec::new();
                for found in &page.documents {
                    let mut data = format!("{{\"collection\":{},\"found\":", Value::from(name.as_str())).into_bytes();
                    append_found(&mut data, found);
                    data.push(b'}');
                    append(&mut piece, "document", None, &data);
                }
                self.piece(piece).await?;
                // Each collection is read at its own index. Use the earliest; later writes are sent again as changes.
                index = if at == 0 { page.at } else { index.min(page.at) };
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
        let watch = WatchQuery { collection: self.collection.clone(), after, limit: PAGE };
        let asked = self.ask(StoreQuery::Watch(watch), Consistency::Stale, QUIET).await?;
        let watched = match asked {
            None => {
                self.piece(b": nothing new\n\n".to_vec()).await?;
                return Ok(Some(after));
            }
            Some((_, QueryAnswer::Watched(watched))) => watched,
            Some(_) => return Err(strange().into()),
        };
        match watched {
            DocumentChanges::Gone { oldest } => {
                self.send("gone", None, &json!({ "after": after, "oldest": oldest })).await?;
                Ok(None)
            }
            DocumentChanges::Changes { changes, through } => {
                let mut piece = Vec::new();
                for (at, change) in changes.iter().enumerate() {
                    let last = changes.get(at + 1).is_none_or(|next| next.index != change.index);
                    let id = last.then_some(change.index);
                    append(&mut piece, "change", id, told(change, &self.filter).to_string().as_bytes());
                }
                if changes.last().is_none_or(|change| change.index < through) {
                    append(&mut piece, "through", Some(through), json!({ "index": through }).to_string().as_bytes());
                }
                self.piece(piece).await?;
                Ok(Some(through))
            }
        }
    }
}

fn told(change: &DocumentChange, filter: &Filter) -> Value {
    let (index, collection) = (change.index, &change.collection);
    match &change.what {
        ChangeKind::Put(id, document) => {
            let value = document.value();
            if filter.matches(&value) {
                json!({ "index": index, "collection": collection, "type": "put", "id": id, "document": value })
            } else {
                json!({ "index": index, "collection": collection, "type": "out", "id": id })
            }
        }
        ChangeKind::Deleted(id) => json!({ "index": index, "collection": collection, "type": "deleted", "id": id }),
        ChangeKind::Dropped => json!({ "index": index, "collection": collection, "type": "dropped" }),
    }
}

/// JSON text has no line breaks, so an event's data is one line.
fn append(out: &mut Vec<u8>, event: &str, id: Option<u64>, data: &[u8]) {
    out.extend_from_slice(format!("event: {event}\n").as_bytes());
    if let Some(id) = id {
        out.extend_from_slice(format!("id: {id}\n").as_bytes());
    }
    out.extend_from_slice(b"data: ");
    out.extend_from_slice(data);
    out.extend_from_slice(b"\n\n");
}
