//! A subscriber's end, for threads and for asynchronous tasks.

use super::queue::{Entry, Missed};
use futures_core::Stream;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// The messages of one topic. [`Missed`] stands where some are missing. Ends when the node stops.
///
/// Dropping it ends the subscription.
#[must_use = "dropping a subscription ends it"]
#[non_exhaustive]
pub struct Subscription<T> {
    entries: flume::Receiver<Entry>,
    message: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Subscription<T> {
    /// Returns the next message, or `None` if there is none within `timeout` or the node has stopped. Blocks until then.
    pub fn next_timeout(&self, timeout: Duration) -> Option<Result<T, Missed>> {
        match timeout {
            Duration::ZERO => self.entries.try_recv().ok().map(Entry::open),
            // A longer time could overflow the system's clock.
            _ => self.entries.recv_timeout(timeout.min(Duration::from_secs(1 << 32))).ok().map(Entry::open),
        }
    }

    /// Returns the same messages as a `futures_core::Stream`, for any runtime and for the simulator.
    pub fn into_stream(self) -> AsyncSubscription<T> {
        AsyncSubscription { entries: self.entries.into_stream(), message: PhantomData }
    }

    pub(super) fn new(entries: flume::Receiver<Entry>) -> Self {
        Subscription { entries, message: PhantomData }
    }
}

/// Blocks until the next message.
impl<T: DeserializeOwned> Iterator for Subscription<T> {
    type Item = Result<T, Missed>;

    fn next(&mut self) -> Option<Self::Item> {
        self.entries.recv().ok().map(Entry::open)
    }
}

/// A [`Subscription`] as a stream.
#[must_use = "dropping a subscription ends it"]
#[non_exhaustive]
pub struct AsyncSubscription<T> {
    entries: flume::r#async::RecvStream<'static, Entry>,
    message: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> AsyncSubscription<T> {
    /// Returns the next message; `None` when the node has stopped. No message is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Result<T, Missed>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<T: DeserializeOwned> Stream for AsyncSubscription<T> {
    type Item = Result<T, Missed>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.entries).poll_next(cx).map(|entry| entry.map(Entry::open))
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Subscription({} waiting)", self.entries.len())
    }
}

impl<T> fmt::Debug for AsyncSubscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AsyncSubscription({} waiting)", self.entries.len())
    }
}
