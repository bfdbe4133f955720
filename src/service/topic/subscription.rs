//! The queue between the component and one subscriber, and the subscriber's end of it, for threads and for asynchronous
//! tasks.

use futures_core::Stream;
use nodewright::{Bytes, Encoding};
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

/// Maximum size of the messages that wait for one subscriber.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The overhead that each message adds towards `QUEUE_BYTES_MAX`, in addition to its content.
const ENTRY_BYTES: usize = 128;

/// Marks a gap: a subscription yields it in the place of missing messages, and then continues.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Missed {
    /// The number of missing messages. `None` if it is unknown; then it may also be zero.
    pub count: Option<u64>,
    /// The cause; the first one if several gaps follow each other.
    pub reason: MissedReason,
}

/// Why a subscriber has missed messages.
///
/// The count is exact for `SlowSubscriber` and `SlowLink`, and 1 for `Undecodable`. The other reasons have no count.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum MissedReason {
    /// 16 MiB of messages waited for this subscriber.
    SlowSubscriber,
    /// The topic had used its share of the link from a publisher: 16 MiB, or less beside other busy topics.
    SlowLink,
    /// A node has published before it knew of this subscription.
    Unknown,
    /// Another node has failed, or is silent. Its last messages may be lost.
    NodeFailed,
    /// This node has restarted.
    Restarted,
    /// The message is not of the subscriber's type. The text is the cause.
    ///
    /// Only fields and variants count, not the name of a type. So use an enum for several kinds of messages.
    Undecodable(String),
}

impl fmt::Display for Missed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            Some(1) => f.write_str("one message is missing: ")?,
            Some(count) => write!(f, "{count} messages are missing: ")?,
            None => f.write_str("messages may be missing: ")?,
        }
        match &self.reason {
            MissedReason::SlowSubscriber => f.write_str("the subscriber was too slow"),
            MissedReason::SlowLink => f.write_str("the link from the publisher was too slow, or down"),
            MissedReason::Unknown => f.write_str("a node has published before it knew of the subscription"),
            MissedReason::NodeFailed => f.write_str("another node has failed"),
            MissedReason::Restarted => f.write_str("this node has restarted"),
            MissedReason::Undecodable(why) => write!(f, "it {why}"),
        }
    }
}

impl std::error::Error for Missed {}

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

/// A gap in the queue, shared by the writer and the reader. The writer adds further missed messages to it until the
/// reader takes it. So consecutive gaps need only one entry, and cannot fill the queue.
type Gap = Arc<Mutex<Option<Missed>>>;

pub(super) enum Entry {
    Message(Bytes, Arc<AtomicUsize>),
    Gap(Gap),
}

impl Entry {
    pub(super) fn open<T: DeserializeOwned>(self) -> Result<T, Missed> {
        let unknown = || Missed { count: None, reason: MissedReason::Unknown };
        match self {
            Entry::Message(message, queued) => {
                queued.fetch_sub(ENTRY_BYTES + message.len(), Ordering::Relaxed);
                let undecodable = |why| Missed { count: Some(1), reason: MissedReason::Undecodable(format!("{why}")) };
                Encoding::SelfDescribing.from_bytes(&message).map_err(undecodable)
            }
            Entry::Gap(gap) => Err(gap.lock().unwrap_or_else(PoisonError::into_inner).take().unwrap_or_else(unknown)),
        }
    }
}

/// The component's end of a queue.
pub(super) struct Writer {
    entries: flume::Sender<Entry>,
    bytes: Arc<AtomicUsize>,
    /// The last entry, if it is a gap.
    gap: Option<Gap>,
}

/// Creates a queue. The writer limits it by bytes.
pub(super) fn queue() -> (Writer, flume::Receiver<Entry>) {
    let (entries, reader) = flume::unbounded();
    (Writer { entries, bytes: Arc::default(), gap: None }, reader)
}

impl Writer {
    pub(super) fn is_abandoned(&self) -> bool {
        self.entries.is_disconnected()
    }

    pub(super) fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Queues the message and returns `true`. If the queue is full, records a gap instead and returns `false`.
    pub(super) fn push(&mut self, message: &Bytes) -> bool {
        if self.bytes.load(Ordering::Relaxed) >= QUEUE_BYTES_MAX {
            self.miss(Some(1), MissedReason::SlowSubscriber);
            return false;
        }
        self.bytes.fetch_add(ENTRY_BYTES + message.len(), Ordering::Relaxed);
        self.gap = None;
        let _ = self.entries.send(Entry::Message(message.clone(), self.bytes.clone()));
        true
    }

    pub(super) fn miss(&mut self, count: Option<u64>, reason: MissedReason) {
        if let Some(gap) = &self.gap
            && let Some(unread) = gap.lock().unwrap_or_else(PoisonError::into_inner).as_mut()
        {
            unread.count = unread.count.zip(count).map(|(before, more)| before + more);
            return;
        }
        let gap = self.gap.insert(Arc::new(Mutex::new(Some(Missed { count, reason }))));
        let _ = self.entries.send(Entry::Gap(gap.clone()));
    }
}
