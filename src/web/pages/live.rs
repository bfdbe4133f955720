//! Live changes as server-sent events.
//!
//! One task renders the page while at least one stream is open. All streams share the newest event. A slow stream skips
//! events, so no stream has a queue.
//!
//! A browser opens at most six connections to a server. So a hidden tab closes its stream, and visible tabs share one.
//! Browsers allow that sharing only on loopback and with TLS.

use super::page::{self, Page, Scripts};
use crate::base::access_key::AccessKey;
use crate::web::server::keys::KeyChecker;
use axum_core::body::Body;
use bytes::Bytes;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// An empty event. The browser learns that the unchanged page is still up to date.
const HEARTBEAT: Bytes = Bytes::from_static(b"data:\n\n");
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The access key of a stream, unless the token has opened it.
type StreamKey = Option<(AccessKey, Arc<KeyChecker>)>;

/// The streams of one page.
#[derive(Default)]
pub(super) struct Streams {
    /// The rendering task owns the sender. So the last event is dropped, and all streams end, when the task ends.
    newest: Mutex<std::sync::Weak<watch::Sender<Bytes>>>,
}

impl Streams {
    /// Opens a stream. It ends with its `key`. Runs on the server thread.
    pub(super) fn open(&self, page: &Arc<dyn Page>, mut stopping: watch::Receiver<bool>, key: StreamKey) -> Body {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let events = match newest.upgrade() {
            Some(sender) => {
                let mut events = sender.subscribe();
                // A new stream starts with the present page.
                if !sender.borrow().is_empty() {
                    events.mark_changed();
                }
                events
            }
            None => {
                let (sender, events) = watch::channel(Bytes::new());
                let (sender, page) = (Arc::new(sender), page.clone());
                *newest = Arc::downgrade(&sender);
                tokio::spawn(async move {
                    tokio::select! {
                        () = publish(page, &sender) => {}
                        _ = stopping.changed() => {}
                    }
                });
                events
            }
        };
        let (change, watched) = (next_change(events, key.clone()), key.clone());
        let end = Box::pin(async move {
            let Some((key, checker)) = watched else { return std::future::pending().await };
            checker.ended(&key).await;
        });
        Body::from_stream(EventStream { key, end, change, sent: Bytes::new() })
    }
}

/// Renders the page until the last stream has closed.
async fn publish(page: Arc<dyn Page>, newest: &watch::Sender<Bytes>) {
    let mut published_at = Instant::now();
    while !newest.is_closed() {
        let (next_at, page) = (Instant::now() + page.refresh_interval(), page.clone());
        let Ok(event) = tokio::task::spawn_blocking(move || render(&*page)).await else { return };
        // A heartbeat is sent only after a view was rendered, so the browser also notices a server whose rendering hangs.
        if event != *newest.borrow() || published_at.elapsed() >= HEARTBEAT_INTERVAL {
            newest.send_replace(event);
            published_at = Instant::now();
        }
        tokio::time::sleep_until(next_at).await;
    }
}

fn render(page: &dyn Page) -> Bytes {
    let document = page::document(page, &page.view(), Scripts::Live);
    // A line break in a name must not end the event.
    format!("data: {}\n\n", document.as_str().replace(['\r', '\n'], "\ndata: ")).into()
}

type NextChange = Pin<Box<dyn Future<Output = Option<watch::Receiver<Bytes>>> + Send>>;

fn next_change(mut events: watch::Receiver<Bytes>, key: StreamKey) -> NextChange {
    Box::pin(async move {
        events.changed().await.ok()?;
        // After a pause of the process, a new view can come before the next regular check of the key.
        if let Some((key, checker)) = key {
            checker.confirm(&key, false).await.ok()?;
        }
        Some(events)
    })
}

struct EventStream {
    key: StreamKey,
    end: Pin<Box<dyn Future<Output = ()> + Send>>,
    change: NextChange,
    sent: Bytes,
}

impl futures_core::Stream for EventStream {
    type Item = Result<Bytes, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.end.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        let Some(mut events) = ready!(self.change.as_mut().poll(context)) else { return Poll::Ready(None) };
        let event = events.borrow_and_update().clone();
        self.change = next_change(events, self.key.clone());
        let previous = std::mem::replace(&mut self.sent, event.clone());
        Poll::Ready(Some(Ok(if event == previous { HEARTBEAT } else { event })))
    }
}
