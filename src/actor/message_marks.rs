//! The bytes of a message. Their marks let an older durable actor see that a field such as `Some(0)` is not empty.

use super::definition::Actor;
use super::wire::BODY_BYTES_MAX;
use nodewright::machine::encode_whole;
use nodewright::{Encoding, EncodingError};
use std::panic::catch_unwind;

/// Encodes a message. The marks are left out if it fits the limit only without them.
#[inline]
pub(super) fn encode<A: Actor>(message: &A::Message) -> Result<Vec<u8>, EncodingError> {
    if A::ENCODING == Encoding::SelfDescribing {
        let marked = encode_whole(message)?;
        if marked.len() <= BODY_BYTES_MAX {
            return Ok(marked);
        }
    }
    A::ENCODING.to_bytes(message)
}

/// Returns the bytes that version 0.2 gives the same message, if they may differ. Level 2 knows a repetition by them.
pub(super) fn without_marks<A: Actor>(bytes: &[u8]) -> Option<Vec<u8>> {
    if A::ENCODING != Encoding::SelfDescribing {
        return None;
    }
    catch_unwind(|| A::ENCODING.to_bytes(&A::ENCODING.from_bytes::<A::Message>(bytes).ok()?).ok()).ok()?
}
