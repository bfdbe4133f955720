//! Fast sending from one thread: messages are batched before any shared state is accessed.

use super::body::Body;
use super::error::SendError;
use super::message_body::{MessageBody, encode};
use super::receipt::Receipt;
use super::send_path::SendPath;
use super::send_route::{SendRoute, append};
use super::send_window::WaitPolicy;
use crate::base::codec::BatchBuilder;
use crate::base::envelope::Content;
use std::sync::Arc;

/// Size in bytes at which a batch is sent.
const BATCH_BYTES: usize = 64 << 10;

/// Collects messages into batches, and broadcasts them with one delivery or sends them to one node.
///
/// Messages are buffered until they reach 64 KiB, [`Publisher::flush`] is called, or the publisher is dropped.
/// There is no flush timer. Use one publisher per thread.
pub struct Publisher {
    path: Arc<SendPath>,
    route: SendRoute,
    builder: BatchBuilder,
}

impl Publisher {
    pub(super) fn new(path: Arc<SendPath>, route: SendRoute) -> Self {
        Publisher { path, route, builder: BatchBuilder::default() }
    }

    /// Appends a message. If the batch is then full, sends the batch, and blocks while the send window is full.
    ///
    /// # Errors
    /// This message, and the batch that it would have filled, were not sent.
    #[inline]
    pub fn push(&mut self, body: &[u8]) -> Result<(), SendError> {
        append(&mut self.builder, Content::Bytes(body), self.route.is_private())?;
        if self.builder.bytes() >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Appends any value that converts into a [`Body`].
    ///
    /// # Errors
    /// As [`Publisher::push`].
    pub fn push_body<'b>(&mut self, body: impl Into<Body<'b>>) -> Result<(), SendError> {
        self.push(&body.into().0)
    }

    /// Appends a typed message.
    ///
    /// # Errors
    /// As [`Publisher::push`].
    pub fn push_typed<T: MessageBody>(&mut self, value: &T) -> Result<(), SendError> {
        let (envelope, body) = encode(value)?;
        append(&mut self.builder, Content::Typed(envelope, &body), self.route.is_private())?;
        if self.builder.bytes() >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends the buffered messages and returns the receipt of the last message, or `None` if the buffer was empty.
    /// Blocks while the send window is full.
    ///
    /// # Errors
    /// The batch was not sent and is discarded.
    pub fn flush(&mut self) -> Result<Option<Receipt>, SendError> {
        let Some(batch) = self.builder.take() else { return Ok(None) };
        let ticket = self.path.submit(self.route, batch, WaitPolicy::Forever)?;
        Ok(Some(Receipt::new(self.path.clone(), ticket)))
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        if let Err(why) = self.flush() {
            log::warn!(target: "nodewright::node", "the last batch of a publisher of {} is lost: {why}", self.route.via);
        }
    }
}

impl std::fmt::Debug for Publisher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Publisher({}, {} messages wait)", self.route.via, self.builder.count())
    }
}
