//! Decodes the ring's stored values.

use serde::Deserialize;

/// Decodes a value that fills `bytes`. A later format may append fields, which must not be dropped unseen.
pub(super) fn whole<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    postcard::take_from_bytes(bytes).ok().and_then(|(value, rest)| rest.is_empty().then_some(value))
}
