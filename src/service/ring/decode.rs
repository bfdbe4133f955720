//! Decodes the ring's stored values.

use serde::Deserialize;

/// Decodes a value, and returns `None` if bytes are left over. A later format may append fields, which must not be
/// dropped silently.
pub(super) fn whole<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    postcard::take_from_bytes(bytes).ok().and_then(|(value, rest)| rest.is_empty().then_some(value))
}
