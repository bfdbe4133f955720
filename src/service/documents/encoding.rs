//! The binary form of the store's entries, queries and replies.

use bytes::Bytes;
use serde::Serialize;

pub(super) fn encoded<T: Serialize>(value: &T) -> Bytes {
    encoded_with_capacity(value, 0)
}

/// Like [`encoded`], but reserves `capacity` bytes first. Growing the buffer costs more than encoding a small value.
pub(super) fn encoded_with_capacity<T: Serialize>(value: &T, capacity: usize) -> Bytes {
    // Serializing plain values into memory cannot fail.
    postcard::serialize_with_flavor(value, Vec::<u8>::with_capacity(capacity)).unwrap_or_default().into()
}

/// Returns the length of [`encoded`], without copying the value.
pub(super) fn encoded_size<T: Serialize>(value: &T) -> usize {
    postcard::serialized_size(value).unwrap_or_default()
}
