//! Broadcasting and sending: passes batches through the send window and returns receipts.

use super::super::body::Body;
use super::super::error::SendError;
use super::super::message_body::{MessageBody, encode};
use super::super::outgoing_request::NodeRef;
use super::super::publisher::Publisher;
use super::super::receipt::Receipt;
use super::super::send_route::{SendRoute, alone};
use super::super::send_window::WaitPolicy;
use super::Running;
use crate::base::envelope::Content;
use crate::protocol::delivery::Delivery;

impl Running {
    fn submit(&self, to: SendRoute, content: Content<'_>, patience: WaitPolicy) -> Result<Receipt, SendError> {
        let ticket = self.node.path.submit(to, alone(content, to.is_private())?, patience)?;
        Ok(Receipt::new(self.node.path.clone(), ticket))
    }

    /// Broadcasts to all members, this node included. Waits while the window
    /// of this delivery is full (see [`Node::window_bytes`](crate::node::Node::window_bytes)).
    /// For high message rates, use [`Running::publisher`].
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn broadcast<'b>(&self, delivery: Delivery, body: impl Into<Body<'b>>) -> Result<Receipt, SendError> {
        self.submit(SendRoute::to_all(delivery), Content::Bytes(&body.into().0), WaitPolicy::Forever)
    }

    /// Like [`Running::broadcast`], but returns an error instead of blocking.
    ///
    /// # Errors
    /// Nothing was sent, for example because of [`SendError::WindowFull`].
    pub fn try_broadcast<'b>(&self, delivery: Delivery, body: impl Into<Body<'b>>) -> Result<Receipt, SendError> {
        self.submit(SendRoute::to_all(delivery), Content::Bytes(&body.into().0), WaitPolicy::None)
    }

    /// Broadcasts a typed message, for callbacks of [`Node::on`](crate::node::Node::on).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn broadcast_typed<T: MessageBody>(&self, delivery: Delivery, value: &T) -> Result<Receipt, SendError> {
        let (envelope, body) = encode(value)?;
        self.submit(SendRoute::to_all(delivery), Content::Typed(envelope, &body), WaitPolicy::Forever)
    }

    /// Sends a private message to one node. Its callbacks for
    /// [`MessageType::PrivateMessage`](crate::node::MessageType::PrivateMessage) receive the message. The message is lost
    /// if this node fails before transmitting it. Both nodes need a best-effort delivery.
    ///
    /// Blocks while the window for this node is full.
    ///
    /// A callback for [`PrivateMessage`](crate::MessageType::PrivateMessage) adds the best-effort delivery to its node.
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send<'w, 'b>(&self, to: impl Into<NodeRef<'w>>, body: impl Into<Body<'b>>) -> Result<Receipt, SendError> {
        let route = self.node.path.route_to(to.into())?;
        self.submit(route, Content::Bytes(&body.into().0), WaitPolicy::Forever)
    }

    /// Sends a typed message to one node, as [`Running::send`].
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send_typed<'w, T: MessageBody>(&self, to: impl Into<NodeRef<'w>>, value: &T) -> Result<Receipt, SendError> {
        let route = self.node.path.route_to(to.into())?;
        let (envelope, body) = encode(value)?;
        self.submit(route, Content::Typed(envelope, &body), WaitPolicy::Forever)
    }

    /// Returns a [`Publisher`], which batches broadcasts on the calling thread. Use it for high message rates.
    ///
    /// # Errors
    /// The node has no such delivery.
    pub fn publisher(&self, delivery: Delivery) -> Result<Publisher, SendError> {
        self.node.path.composed(delivery)?;
        Ok(Publisher::new(self.node.path.clone(), SendRoute::to_all(delivery)))
    }

    /// Returns a [`Publisher`] that batches private messages to one node. See also [`Running::send`].
    ///
    /// # Errors
    /// The node is not known, or there is no best-effort delivery.
    pub fn publisher_to<'w>(&self, to: impl Into<NodeRef<'w>>) -> Result<Publisher, SendError> {
        let route = self.node.path.route_to(to.into())?;
        self.node.path.composed(route.via)?;
        Ok(Publisher::new(self.node.path.clone(), route))
    }
}
