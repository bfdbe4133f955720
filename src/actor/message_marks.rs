//! Lets an older durable actor see that a message has a field such as `Some(0)`, which looks empty but is not.

use super::definition::Actor;
use super::wire::BODY_BYTES_MAX;
use nodewright::Encoding;
use nodewright::machine::encode_whole;
use std::panic::catch_unwind;

/// Returns the same message as [`encode_whole`] writes it, or `None` if its bytes must stay.
///
/// A handle cannot do this, because it knows neither the hosts nor the level. Hosts of level 2 would take other bytes
/// for another message.
pub(super) fn marked<A: Actor>(bytes: &[u8]) -> Option<Vec<u8>> {
    if A::ENCODING != Encoding::SelfDescribing {
        return None;
    }
    let marked = catch_unwind(|| encode_whole(&A::ENCODING.from_bytes::<A::Message>(bytes).ok()?).ok());
    marked.ok()?.filter(|marked| marked.len() <= BODY_BYTES_MAX)
}
