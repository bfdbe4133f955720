//! Where a user's message goes, and how it enters a batch.

use super::error::SendError;
use crate::base::codec::{Batch, BatchBuilder};
use crate::base::envelope::Content;
use crate::component::{SENT_BYTES_MAX, Target};
use crate::protocol::delivery::Delivery;
use crate::protocol::link::BLOCK_BYTES_MAX;

/// Maximum size of a message in bytes: the size of a link's largest block, minus space for headers.
pub const MESSAGE_BYTES_MAX: usize = BLOCK_BYTES_MAX - (64 << 10);

// Components are in a lower layer than links, so they have their own copy of the limit.
const _: () = assert!(SENT_BYTES_MAX == BLOCK_BYTES_MAX as u64);

/// The delivery and the target of a message.
#[derive(Copy, Clone, Debug)]
pub(super) struct SendRoute {
    pub(super) via: Delivery,
    pub(super) target: Target,
}

impl SendRoute {
    /// Returns the route to all members.
    pub(super) fn to_all(via: Delivery) -> Self {
        SendRoute { via, target: Target::All }
    }

    /// Whether the message is for one node only.
    #[inline]
    pub(super) fn is_private(self) -> bool {
        matches!(self.target, Target::Node(_))
    }
}

/// Creates a batch with a single message.
pub(super) fn alone(content: Content<'_>, private: bool) -> Result<Batch, SendError> {
    let mut builder = BatchBuilder::default();
    append(&mut builder, content, private)?;
    Ok(builder.take().unwrap_or_default()) // never empty: a message was just appended
}

/// Appends a message, unless it exceeds [`MESSAGE_BYTES_MAX`].
#[inline]
pub(super) fn append(builder: &mut BatchBuilder, content: Content<'_>, private: bool) -> Result<(), SendError> {
    let (Content::Bytes(body) | Content::Typed(_, body)) = content;
    if body.len() > MESSAGE_BYTES_MAX {
        return Err(SendError::TooLarge { bytes: body.len(), most: MESSAGE_BYTES_MAX });
    }
    match private {
        false => builder.push_exact(content.encoded_len(), |out| content.put(out)),
        true => builder.push_exact(content.encoded_len(), |out| content.put_private(out)),
    }
    Ok(())
}
