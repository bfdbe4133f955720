//! Receipts: the progress of sent messages.

use super::send_path::SendPath;
use super::send_window::{DeliveryStage, WindowTicket};
use crate::base::error::CallError;
use crate::base::id::MessageId;
use crate::component::RequestState;
use crate::protocol::delivery::Delivery;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Timeout for the delivery component to explain a delayed broadcast.
const EXPLAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// A handle to a sent message. Reports when the message is delivered, and when it is stable.
///
/// Threads wait with [`Receipt::wait`]. In asynchronous programs a receipt is a future, which ends when the message is
/// delivered. It needs no particular runtime:
///
/// ```no_run
/// use nodewright::{DeliveryStage, Node};
/// use nodewright::Delivery;
///
/// # async fn program() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::new("alpha", 0, 5).has_uniform_reliable_delivery().start()?;
/// let receipt = node.broadcast(Delivery::Uniform, "hello")?;
/// receipt.clone().await?;                                // delivered
/// assert_eq!(receipt.stable().await?, DeliveryStage::Stable);  // all live nodes have the message
/// # Ok(())
/// # }
/// ```
///
/// A future has no timeout of its own. If a broadcast takes long, [`Receipt::explain`] says why.
#[derive(Clone)]
pub struct Receipt {
    delivered: ReceiptFuture,
}

impl Receipt {
    pub(super) fn new(path: Arc<SendPath>, ticket: WindowTicket) -> Self {
        Receipt { delivered: ReceiptFuture { path, ticket, wanted: DeliveryStage::Delivered, wait: None } }
    }

    /// Blocks until the delivery's guarantee is met, at most for `timeout`. In a callback the call does not block: it
    /// returns `Waiting`, because the callback would wait for itself.
    ///
    /// A receipt ends with `PeerGone` if this node has restarted or was removed, or if the receiver of a private
    /// message has ended. The message may have arrived.
    ///
    /// # Errors
    /// - `Refused`: the message was not sent.
    /// - `PeerGone`: the outcome is unknown.
    /// - `Waiting`: the timeout expired and the outcome is unknown. The error gives the reason, for example a missing
    ///   majority or a node that lacks the message.
    /// - `TimedOut`: returned instead of `Waiting` if `timeout` is zero.
    pub fn wait(&self, timeout: Duration) -> Result<DeliveryStage, CallError> {
        self.wait_for(DeliveryStage::Delivered, timeout)
    }

    /// Blocks until the message is [stable](DeliveryStage::Stable), at most for `timeout`.
    ///
    /// # Errors
    /// As [`Receipt::wait`].
    pub fn wait_stable(&self, timeout: Duration) -> Result<DeliveryStage, CallError> {
        self.wait_for(DeliveryStage::Stable, timeout)
    }

    fn wait_for(&self, wanted: DeliveryStage, timeout: Duration) -> Result<DeliveryStage, CallError> {
        let ReceiptFuture { path, ticket, .. } = &self.delivered;
        match path.windows().wait(*ticket, wanted, timeout) {
            Err(CallError::TimedOut(after)) if !timeout.is_zero() => {
                Err(CallError::Waiting { after, reason: self.explain() })
            }
            result => result,
        }
    }

    /// A future that ends when the message is [stable](DeliveryStage::Stable).
    pub fn stable(&self) -> ReceiptFuture {
        let mut stable = self.delivered.clone();
        stable.wanted = DeliveryStage::Stable;
        stable
    }

    /// The id of the message, for [`Running::explain`](super::Running::explain) on any node. `None` before the message
    /// has an id, and after all live nodes have the message: then its id is forgotten. Messages in total order have an
    /// id once they are delivered.
    ///
    /// Asks the delivery component, and blocks for 500 ms at most.
    pub fn id(&self) -> Option<MessageId> {
        self.state()?.id
    }

    /// Explains why the message is delayed: a majority is missing, or nodes lack the message. Blocks up to 500 ms.
    ///
    /// ```no_run
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = nodewright::Node::new("alpha", 0, 5).has_uniform_reliable_delivery().start()?;
    /// let receipt = node.broadcast(nodewright::Delivery::Uniform, "hello")?;
    /// println!("{}", receipt.explain());
    /// # Ok(())
    /// # }
    /// ```
    pub fn explain(&self) -> String {
        let ReceiptFuture { path, ticket, .. } = &self.delivered;
        let mut reasons = path.lacks_delivery(ticket.via);
        let all_take_part = reasons.is_empty();
        reasons.extend(self.state().map(|state| state.waits_for));
        match path.windows().wait(*ticket, DeliveryStage::Delivered, Duration::ZERO) {
            Ok(DeliveryStage::Stable) if ticket.via == Delivery::Total.kind() => "a majority has synced it".into(),
            Ok(DeliveryStage::Stable) if all_take_part => "all live nodes have the message".into(),
            Err(error) if !matches!(error, CallError::TimedOut(_)) => error.to_string(),
            _ if reasons.is_empty() => "the delivery component does not answer: it is busy".into(),
            _ => reasons.join("; "),
        }
    }

    fn state(&self) -> Option<RequestState> {
        let ReceiptFuture { path, ticket, .. } = &self.delivered;
        path.state(*ticket, EXPLAIN_TIMEOUT)
    }
}

impl Future for Receipt {
    type Output = Result<DeliveryStage, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.delivered).poll(cx)
    }
}

impl std::fmt::Debug for Receipt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Receipt({:?})", self.delivered.ticket)
    }
}

/// Ends when a message is delivered or stable: see [`Receipt`].
pub struct ReceiptFuture {
    path: Arc<SendPath>,
    ticket: WindowTicket,
    wanted: DeliveryStage,
    /// The key of this task among the window's waiters.
    wait: Option<u64>,
}

impl Clone for ReceiptFuture {
    fn clone(&self) -> Self {
        ReceiptFuture { path: self.path.clone(), ticket: self.ticket, wanted: self.wanted, wait: None }
    }
}

impl Drop for ReceiptFuture {
    fn drop(&mut self) {
        if let Some(wait) = self.wait {
            self.path.windows().leave(self.ticket, self.wanted, wait);
        }
    }
}

impl Future for ReceiptFuture {
    type Output = Result<DeliveryStage, CallError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ReceiptFuture { path, ticket, wanted, wait } = self.get_mut();
        path.windows().poll(*ticket, *wanted, cx.waker(), wait)
    }
}

impl std::fmt::Debug for ReceiptFuture {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReceiptFuture({:?}, until {:?})", self.ticket, self.wanted)
    }
}
