//! Events, for threads and for asynchronous tasks.

use super::Running;
use crate::base::event::{AnyEvent, Event, EventType};
use futures_core::Stream;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

impl Running {
    /// Events of type `E` from now on; retained ones come first. Does not block. The iterator does: it waits for
    /// the next event. For asynchronous programs, see [`EventStream::into_stream`].
    pub fn events<E: Event>(&self) -> EventStream<E> {
        EventStream { heard: self.node.handle.subscribe(EventType::of::<E>()), event: PhantomData }
    }
}

/// The events of one type. Ends when the node stops. Keeps up to 1,024 events for a slow reader, then drops the
/// oldest one.
pub struct EventStream<E> {
    heard: flume::Receiver<AnyEvent>,
    event: PhantomData<fn() -> E>,
}

impl<E: Event + Clone> EventStream<E> {
    /// The next event, or `None` if there is none within `timeout` or the node has stopped. Blocks until then.
    pub fn next_timeout(&self, timeout: Duration) -> Option<E> {
        self.heard.recv_timeout(timeout).ok().and_then(|event| event.get::<E>().cloned())
    }

    /// The same events as a `futures_core::Stream` for asynchronous programs, with any runtime or none.
    ///
    /// ```no_run
    /// use nodewright::Node;
    /// use nodewright::View;
    ///
    /// # async fn program() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::new("alpha", 0, 5).start()?;
    /// let mut views = node.events::<View>().into_stream();
    /// while let Some(view) = views.next().await {
    ///     println!("{} voters are connected", view.voters.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn into_stream(self) -> AsyncEvents<E> {
        AsyncEvents { heard: self.heard.into_stream(), event: PhantomData }
    }
}

/// Blocks until the next event.
impl<E: Event + Clone> Iterator for EventStream<E> {
    type Item = E;

    fn next(&mut self) -> Option<E> {
        self.heard.recv().ok().and_then(|event| event.get::<E>().cloned())
    }
}

/// The events of one type as a stream: see [`EventStream::into_stream`].
pub struct AsyncEvents<E> {
    heard: flume::r#async::RecvStream<'static, AnyEvent>,
    event: PhantomData<fn() -> E>,
}

impl<E: Event + Clone> AsyncEvents<E> {
    /// The next event; `None` when the node has stopped. No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<E> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<E: Event + Clone> Stream for AsyncEvents<E> {
    type Item = E;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<E>> {
        Pin::new(&mut self.heard).poll_next(cx).map(|event| event.and_then(|event| event.get::<E>().cloned()))
    }
}
