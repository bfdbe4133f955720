//! Stored messages and timers that have failed too often, as users see them.

use super::definition::Actor;
use super::mail::Received;
use super::timer_message;
use nodewright::event::Event;
use nodewright::{Bytes, EncodingError};
use serde::{Deserialize, Serialize};

/// A [stored message](super::ActorContext::send) that is kept aside after its failures, until you retry or drop it.
///
/// A parked [timer](super::ActorContext::set_timer) appears as a message from its actor to itself. `why` has its name.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ParkedMessage {
    /// Identifies the message. It stays the same after a retry.
    pub id: u128,
    /// The key of the receiver.
    pub key: String,
    /// The [name](Actor::NAME) of the sender's type.
    pub sender_type: String,
    /// The key of the sender.
    pub sender_key: String,
    /// The cause of the last failure, cut to 1 KiB.
    pub why: String,
    /// The encoded message.
    pub body: Bytes,
}

impl ParkedMessage {
    /// Decodes the message for its receiver `A`.
    ///
    /// # Errors
    /// The message does not fit this program's `A::Message`.
    pub fn message<A: Actor>(&self) -> Result<A::Message, EncodingError> {
        timer_message::decode(A::ENCODING, timer_message::STORED_MESSAGE, &self.body)
    }

    pub(super) fn of(Received { from_type, message, parked }: &Received) -> Self {
        ParkedMessage {
            id: message.parked_id(),
            key: message.to.clone(),
            sender_type: from_type.clone(),
            sender_key: if message.from.is_empty() { &message.to } else { &message.from }.clone(),
            why: parked.clone().unwrap_or_default(),
            body: message.body.clone(),
        }
    }
}

/// An event: this node has parked a stored message or a timer. [`ActorHandle::parked`](super::ActorHandle::parked) lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MessageParked {
    /// The [name](Actor::NAME) of the receiver's type.
    pub actor: &'static str,
    /// The key of the receiver.
    pub key: String,
    /// See [`ParkedMessage::id`].
    pub id: u128,
    /// The cause of the last failure.
    pub why: String,
}

impl Event for MessageParked {
    const NAME: &'static str = "message_parked";
}
