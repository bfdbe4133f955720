//! The stored messages of one shard. This is replicated state, so no rule here may ever change.
//!
//! ```text
//!   sender's write       receiver's write          sender's write     handler's write
//!   state + Send   --->  Keep + Mark        --->   Confirm            state + Remove
//! ```
//!
//! The messages of one shard to one type form a *stream*, in the order of their numbers. A delivery always begins at
//! the first message that is not confirmed. So a receiver has all messages up to its *mark*, which never expires.

use super::wire::wide_hash;
use nodewright::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Counted for each message, beside its names and its content.
pub(super) const MESSAGE_BYTES: usize = 192;

/// An epoch, and a count within it. Epochs rise, so no counter is stored.
pub type Number = (u64, u64);
/// The hash of the sending type's name, and the sending shard.
pub type Stream = (u64, u16);

#[derive(Serialize, Deserialize, Clone)]
pub struct StoredMessage {
    pub id: u128,
    /// The keys of the two actors. `from` is empty in a timer that was parked.
    pub from: String,
    pub to: String,
    pub body: Bytes,
}

impl StoredMessage {
    /// Returns the id by which an operator names this message while it is parked.
    ///
    /// A parked timer keeps its own id, so that its handler gets the same `message_id` after a retry. But the timers of
    /// several actors have one id if a caller has used one idempotency key for all of them.
    pub(super) fn parked_id(&self) -> u128 {
        if self.from.is_empty() { wide_hash(&[&self.id.to_le_bytes(), self.to.as_bytes()]) } else { self.id }
    }

    pub(super) fn bytes(&self) -> usize {
        MESSAGE_BYTES + self.from.len() + self.to.len() + self.body.len()
    }
}

#[derive(Serialize, Deserialize, Clone)]
pub struct Received {
    pub from_type: String,
    pub message: StoredMessage,
    /// The cause of the last failure, if the message is parked.
    pub parked: Option<String>,
}

impl Received {
    pub(super) fn bytes(&self) -> usize {
        self.message.bytes() + self.parked.as_ref().map_or(0, String::len)
    }
}

#[derive(Serialize, Deserialize, Clone)]
pub enum MailChange {
    /// Adds a message for this type.
    Send(String, Number, StoredMessage),
    /// This type has stored all messages up to the number.
    Confirm(String, Number),
    Mark(Stream, Number),
    Keep(Number, Received),
    Remove(Number),
}

impl MailChange {
    /// Returns an upper bound of the encoded size.
    pub(super) fn bytes(&self) -> usize {
        match self {
            MailChange::Send(.., message) => message.bytes(),
            MailChange::Keep(_, received) => received.bytes(),
            MailChange::Confirm(..) | MailChange::Mark(..) | MailChange::Remove(_) => MESSAGE_BYTES / 2,
        }
    }
}

#[derive(Serialize, Deserialize, Clone, Default)]
pub(super) struct Mail {
    sent: BTreeMap<String, BTreeMap<Number, StoredMessage>>,
    received: BTreeMap<Number, Received>,
    marks: BTreeMap<Stream, Number>,
}

impl Mail {
    pub(super) fn is_unused(&self) -> bool {
        self.sent.is_empty() && self.received.is_empty() && self.marks.is_empty()
    }

    pub(super) fn received(&self) -> impl Iterator<Item = &Received> {
        self.received.values()
    }

    /// Returns the changes that would build this mail, with the messages in their order.
    pub(super) fn into_changes(self) -> impl Iterator<Item = MailChange> {
        let sent = self.sent.into_iter().flat_map(|(to_type, messages)| {
            messages.into_iter().map(move |(number, message)| MailChange::Send(to_type.clone(), number, message))
        });
        let marks = self.marks.into_iter().map(|(stream, number)| MailChange::Mark(stream, number));
        sent.chain(marks).chain(self.received.into_iter().map(|(number, it)| MailChange::Keep(number, it)))
    }

    /// Applies a change, and keeps the sum of the messages' sizes.
    pub(super) fn apply(&mut self, change: MailChange, sum: &mut u64) {
        let (added, freed) = match change {
            MailChange::Send(to_type, number, message) => {
                (message.bytes(), self.sent.entry(to_type).or_default().insert(number, message).map(|it| it.bytes()))
            }
            MailChange::Confirm(to_type, last) => {
                let confirmed = |all: &mut BTreeMap<Number, StoredMessage>| {
                    all.extract_if(..=last, |_, _| true).map(|(_, message)| message.bytes()).sum()
                };
                let freed = self.sent.get_mut(&to_type).map(confirmed);
                self.sent.retain(|_, messages| !messages.is_empty());
                (0, freed)
            }
            MailChange::Mark(stream, number) => {
                self.marks.insert(stream, number);
                (0, None)
            }
            MailChange::Keep(number, it) => (it.bytes(), self.received.insert(number, it).map(|it| it.bytes())),
            MailChange::Remove(number) => (0, self.received.remove(&number).map(|it| it.bytes())),
        };
        *sum = *sum + added as u64 - freed.unwrap_or(0) as u64;
    }
}
