//! Broadcasting and sending: passes batches through the send window and returns receipts.

use super::super::error::SendError;
use super::super::message::Body;
use super::super::message_body::{MessageBody, encode};
use super::super::outgoing_request::NodeRef;
use super::super::publisher::Publisher;
use super::super::receipt::Receipt;
use super::super::send_route::{SendRoute, alone};
use super::super::send_window::{WaitPolicy, WindowTicket};
use super::super::sender::Recipient;
use super::{Running, StartedNode};
use crate::codec::Batch;
use crate::component::{Peer, PeerRole, Target};
use crate::envelope::{Content, PRIVATE_MESSAGES};
use crate::id::Kind;
use crate::node::callback_host;
use crate::protocol::delivery::Delivery;

impl StartedNode {
    /// Hands a batch to a delivery once its window has room.
    pub(in crate::node) fn submit(
        &self,
        via: Delivery,
        target: Target,
        batch: Batch,
        patience: WaitPolicy,
    ) -> Result<WindowTicket, SendError> {
        self.composed(via)?;
        let windows = &self.shared.windows;
        let reserved = windows.reserve(via, target, &batch, patience)?;
        let numbered = self.handle.request(via.kind(), Kind::of(callback_host::NAME), target, batch, |incarnation| {
            windows.number(reserved, incarnation)
        });
        numbered.map_err(|_| SendError::Stopping)
    }

    /// Returns a hint for each connected voter that lacks the delivery `via`. The hint shows how to add the delivery.
    pub(in crate::node) fn lacks_delivery(&self, via: Kind) -> Vec<String> {
        let (Some(links), Some(delivery)) = (self.handle.links(), Delivery::of_kind(via)) else { return Vec::new() };
        let peers =
            self.shared.peer_directory.list().into_iter().filter(|peer| peer.alive && peer.role == PeerRole::Voter);
        let lacking = peers.filter(|peer| links.provides(peer.incarnation, via) == Some(false));
        let say = |peer: Peer| {
            format!("{} has no delivery {delivery}: add .has_delivery(Delivery::{delivery:?}) there", peer.name)
        };
        lacking.map(say).collect()
    }

    pub(in crate::node) fn composed(&self, via: Delivery) -> Result<(), SendError> {
        self.plan.component(via.name()).map(drop).ok_or(SendError::NotComposed(via))
    }
}

impl Running {
    fn submit(&self, to: SendRoute, content: Content<'_>, patience: WaitPolicy) -> Result<Receipt, SendError> {
        let ticket = self.node.submit(to.via, to.target, alone(content, to.private)?, patience)?;
        Ok(Receipt::new(self.node.clone(), ticket))
    }

    /// Sends a message for a callback, which has no use for a receipt.
    pub(in crate::node) fn submit_for_callback(&self, to: &Recipient, content: Content<'_>) -> Result<(), SendError> {
        let route = match to {
            Recipient::All(via) => SendRoute::to_all(*via),
            Recipient::Id(node) => self.route_to((*node).into())?,
            Recipient::Name(name) => self.route_to(name.as_str().into())?,
        };
        self.submit(route, content, WaitPolicy::Forever).map(drop)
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
        let route = self.route_to(to.into())?;
        self.submit(route, Content::Bytes(&body.into().0), WaitPolicy::Forever)
    }

    /// Sends a typed message to one node, as [`Running::send`].
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send_typed<'w, T: MessageBody>(&self, to: impl Into<NodeRef<'w>>, value: &T) -> Result<Receipt, SendError> {
        let route = self.route_to(to.into())?;
        let (envelope, body) = encode(value)?;
        self.submit(route, Content::Typed(envelope, &body), WaitPolicy::Forever)
    }

    /// Returns the best-effort route to one node. Fails if the target lacks that delivery.
    fn route_to(&self, to: NodeRef<'_>) -> Result<SendRoute, SendError> {
        let fifo = self.node.plan.component(Delivery::BestEffortFifo.name()).is_some();
        let via = if fifo { Delivery::BestEffortFifo } else { Delivery::BestEffort };
        let node = self.whom(to)?;
        let mut private = true;
        let peer = self.peers().into_iter().find(|peer| peer.incarnation.node == node);
        if let (Some(peer), Some(links)) = (peer, self.node.handle.links()) {
            if links.provides(peer.incarnation, via.kind()) == Some(false) {
                return Err(SendError::NotProvided { node: peer.name.to_string(), via });
            }
            private = links.provides(peer.incarnation, Kind::of(PRIVATE_MESSAGES)) != Some(false);
        }
        Ok(SendRoute { via, target: Target::Node(node), private })
    }

    /// Returns a [`Publisher`], which batches broadcasts on the calling thread. Use it for high message rates.
    ///
    /// # Errors
    /// The node has no such delivery.
    pub fn publisher(&self, delivery: Delivery) -> Result<Publisher, SendError> {
        self.node.composed(delivery)?;
        Ok(Publisher::new(self.node.clone(), SendRoute::to_all(delivery)))
    }

    /// Returns a [`Publisher`] that batches private messages to one node. See also [`Running::send`].
    ///
    /// # Errors
    /// The node is not known, or there is no best-effort delivery.
    pub fn publisher_to<'w>(&self, to: impl Into<NodeRef<'w>>) -> Result<Publisher, SendError> {
        let route = self.route_to(to.into())?;
        self.node.composed(route.via)?;
        Ok(Publisher::new(self.node.clone(), route))
    }
}
