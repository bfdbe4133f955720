//! Messages that callbacks receive.

use super::error::SendError;
use super::message_body::MessageBody;
use super::sending::{Body, NodeSender};
use crate::base::id::{Incarnation, MessageId};
use crate::component::Timestamps;
use crate::protocol::delivery::{Delivery, Guarantee};
use bytes::Bytes;
use std::fmt;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// Selects the messages for a callback of [`Node::on_receive_message`](super::Node::on_receive_message).
///
/// A callback for a delivery receives the messages of all its orders: unordered, FIFO and causal.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum MessageType {
    /// Delivered by best effort: lost if the sender fails.
    BestEffortDelivery,
    /// A private message: another node sent it to this node only, with [`Running::send`](super::Running::send) or
    /// [`Message::reply`]. Lost if the sender fails.
    PrivateMessage,
    /// Delivered reliably: all correct nodes deliver it, or none.
    ReliableDelivery,
    /// Delivered uniformly: if any node delivers the message, every correct node delivers it.
    /// A majority of the voters must be running.
    UniformReliableDelivery,
    /// Delivered once all unsuspected nodes store the message.
    UniformReliableDeliveryAllAck,
    /// Delivered in the same order on all nodes, once a majority of the voters has stored the message on disk.
    TotalOrderDelivery,
    /// The failure detector suspects a node. If the suspicion is false, [`MessageType::RestoredNode`] follows.
    FailedNode,
    /// A suspected node responds again.
    RestoredNode,
    /// An incarnation of a node has connected.
    JoinedNode,
    /// An incarnation of a node has ended: it left, was excluded by the voters, or was superseded after a restart.
    EndedNode,
}

impl MessageType {
    pub(super) fn of(delivery: Delivery) -> Self {
        match delivery.guarantee() {
            _ if delivery == Delivery::Total => MessageType::TotalOrderDelivery,
            Guarantee::BestEffort => MessageType::BestEffortDelivery,
            Guarantee::Reliable => MessageType::ReliableDelivery,
            Guarantee::Uniform => MessageType::UniformReliableDelivery,
            Guarantee::UniformAllAck => MessageType::UniformReliableDeliveryAllAck,
        }
    }

    /// Whether `delivery` carries messages of this type.
    pub(super) fn is_carried_by(self, delivery: Delivery) -> bool {
        let of_delivery = MessageType::of(delivery);
        self == of_delivery || self == MessageType::PrivateMessage && of_delivery == MessageType::BestEffortDelivery
    }

    /// Returns the delivery that is added if the node has none with this guarantee.
    pub(super) fn default_delivery(self) -> Option<Delivery> {
        match self {
            MessageType::BestEffortDelivery | MessageType::PrivateMessage => Some(Delivery::BestEffort),
            MessageType::ReliableDelivery => Some(Delivery::Reliable),
            MessageType::UniformReliableDelivery => Some(Delivery::Uniform),
            MessageType::UniformReliableDeliveryAllAck => Some(Delivery::UniformAllAck),
            MessageType::TotalOrderDelivery => Some(Delivery::Total),
            _ => None,
        }
    }
}

/// A delivered message or a notification about a node, as callbacks receive it.
///
/// Displays as `origin: text`, or with a summary in hex if the body is binary. A clone is cheap.
/// A message shares memory with the other messages of its batch: to keep it for long, copy
/// [`Message::body`].
#[derive(Clone)]
pub struct Message {
    batch: Arc<MessageBatch>,
    index: u32,
    /// Position of the body in the batch's bytes.
    body: Range<usize>,
}

/// Properties that all messages of a batch share.
pub(super) struct MessageBatch {
    pub(super) message_type: MessageType,
    pub(super) receiver: Incarnation,
    pub(super) origin_name: Arc<str>,
    pub(super) delivery: Option<Delivery>,
    /// The id of the batch's first message. For a notification, only the origin is meaningful.
    pub(super) first: MessageId,
    pub(super) stamp: Timestamps,
    pub(super) bytes: Bytes,
    /// Sends replies to the origin.
    pub(super) sender: NodeSender,
}

/// Bytes of a body that a summary in hex shows.
const SHOWN_BYTES_MAX: usize = 16;

impl Message {
    /// The message number `index` of a batch. `body` is a part of the batch's bytes.
    #[inline]
    pub(super) fn of_batch(batch: &Arc<MessageBatch>, index: u32, body: &[u8]) -> Self {
        // Storing an offset is cheaper than a counted reference to the bytes for each message.
        let start = (body.as_ptr() as usize).wrapping_sub(batch.bytes.as_ptr() as usize);
        Message { batch: batch.clone(), index, body: start..start.wrapping_add(body.len()) }
    }

    /// The kind of message or notification, as in [`Node::on_receive_message`](super::Node::on_receive_message).
    pub fn message_type(&self) -> MessageType {
        self.batch.message_type
    }

    /// The incarnation of this node that received the message.
    pub fn receiver(&self) -> Incarnation {
        self.batch.receiver
    }

    /// The incarnation that broadcast the message, or that the notification is about.
    pub fn origin(&self) -> Incarnation {
        self.batch.first.origin
    }

    /// The name of the origin's node.
    pub fn origin_name(&self) -> &str {
        &self.batch.origin_name
    }

    /// The delivery that carried the message; `None` for a notification about a node.
    pub fn delivery(&self) -> Option<Delivery> {
        self.batch.delivery
    }

    /// The message's id, for [`Running::explain`](super::Running::explain); `None` for a notification about a node.
    pub fn id(&self) -> Option<MessageId> {
        self.batch.delivery.map(|_| MessageId { index: self.index, ..self.batch.first })
    }

    /// The bytes that were broadcast. For a notification about a node, a text that describes the event.
    #[inline]
    pub fn body(&self) -> &[u8] {
        self.batch.bytes.get(self.body.clone()).unwrap_or_default()
    }

    /// Answers the origin with a private message, which its callbacks for [`MessageType::PrivateMessage`] receive. Both
    /// nodes need a best-effort delivery.
    ///
    /// In a callback the call does not block: the reply is refused if the send window is full. A node also receives
    /// its own broadcasts. So skip messages whose [`origin`](Message::origin) is the
    /// [`receiver`](Message::receiver), or the node answers itself.
    ///
    /// ```no_run
    /// use nodewright::{MessageType, Node};
    ///
    /// let mut node = Node::new("alpha", 0, 5);
    /// node.has_best_effort_delivery()
    ///     .on_receive_message(MessageType::UniformReliableDelivery, |message| {
    ///         if message.origin() != message.receiver()
    ///             && let Err(error) = message.reply("thank you")
    ///         {
    ///             eprintln!("{error}");
    ///         }
    ///     })
    ///     .on_receive_message(MessageType::PrivateMessage, |answer| println!("{answer}"));
    /// ```
    ///
    /// # Errors
    /// The reply was not sent: the send window is full, the best-effort delivery is missing, or this node is
    /// stopping or restarting.
    pub fn reply<'b>(&self, body: impl Into<Body<'b>>) -> Result<(), SendError> {
        self.batch.sender.send(self.origin(), body)
    }

    /// Answers the origin with a typed private message, as [`Message::reply`]. The callbacks of
    /// [`Node::on`](super::Node::on) for a best-effort delivery receive it.
    ///
    /// # Errors
    /// As [`Message::reply`].
    pub fn reply_typed<T: MessageBody>(&self, value: &T) -> Result<(), SendError> {
        self.batch.sender.send_typed(self.origin(), value)
    }

    /// The body, if it is text.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.body()).ok().filter(|text| !text.chars().any(|c| c.is_control() && !c.is_whitespace()))
    }

    /// The Lamport time at which the message was broadcast, if the node has that clock. `None` in total order.
    pub fn lamport(&self) -> Option<u64> {
        self.batch.stamp.lamport.filter(|_| !self.is_from_log()).map(|first| first + u64::from(self.index))
    }

    /// The index of the log entry that carried a message of [`Delivery::Total`]; `None` for other messages.
    ///
    /// The index is equal on all nodes, also when a restarted node receives the message again. The messages of one
    /// batch share an entry, and differ in the `index` of their [`id`](Message::id). Other services use entries
    /// too, so the indexes have holes.
    pub fn log_index(&self) -> Option<u64> {
        self.batch.stamp.lamport.filter(|_| self.is_from_log())
    }

    /// The log puts its index where other deliveries put the Lamport time.
    fn is_from_log(&self) -> bool {
        self.batch.delivery == Some(Delivery::Total)
    }

    /// The vector time at which the message's batch was broadcast, if the node has that clock.
    pub fn vector(&self) -> Option<&[(Incarnation, u64)]> {
        self.batch.stamp.vector.as_deref()
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.origin_name())?;
        if let Some(text) = self.text() {
            return f.write_str(text);
        }
        let body = self.body();
        write!(f, "{} bytes ", body.len())?;
        for byte in &body[..body.len().min(SHOWN_BYTES_MAX)] {
            write!(f, "{byte:02x}")?;
        }
        f.write_str(if body.len() > SHOWN_BYTES_MAX { "..." } else { "" })
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = self.origin();
        write!(f, "Message({:?} of {origin}, {} bytes)", self.message_type(), self.body.len())
    }
}

/// A typed message as its callback receives it. Dereferences to the value.
#[derive(Clone, Debug)]
pub struct TypedMessage<T> {
    /// The decoded body.
    pub value: T,
    /// The message that carried the value: origin, id and times.
    pub message: Message,
}

impl<T> Deref for TypedMessage<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
