//! Encodes users' values, so that a value arrives equal or is refused with the cause.
//!
//! Serde allows types that do not survive their own encoding, and a rolling upgrade lets an older type read what a newer one
//! has stored. Three checks keep data from being lost silently:
//!
//! 1. The sender decodes each value once, and compares the copy with the original (`round_trip`).
//! 2. The writer of a stored value marks the empty fields that differ from their default (`marks`).
//! 3. The reader of a stored value refuses a field or variant that its type does not read (`whole`), and logs any other
//!    change (`changes`).
//!
//! A *trial* decodes bytes with the user's type, often after an edit, to learn something that serde does not tell.
//!
//! | file | content |
//! |---|---|
//! | `walk` `hash` | visits the parts of a serde value; compares values by a hash |
//! | `compact` `described` `cbor` | the two encodings, postcard and CBOR; reading CBOR in place |
//! | `round_trip` `marks` `whole` `changes` | the three checks above |
//! | `trials` `skipped` | for the reader: decodes edited bytes; records the values that the decoder skips |
//! | `names` `partners` | for the reader: which texts name fields or variants; which element of a list has become which |
//! | `type_shape` | stored hashes that tell the versions of a type apart |
//! | `earlier_versions` | the fingerprints that a request had before its type gained fields |
//! | `json_check` `cbor_as_json` | what JSON cannot hold of a typed document; stored values shown as JSON |

mod cbor;
#[cfg(any(feature = "pages", all(feature = "cli", feature = "actors")))]
mod cbor_as_json;
mod changes;
mod compact;
mod described;
#[cfg(feature = "replicated_log")]
mod earlier_versions;
mod hash;
mod json_check;
mod marks;
mod names;
mod partners;
mod round_trip;
mod skipped;
mod trials;
mod type_shape;
mod walk;
mod whole;

#[cfg(any(feature = "pages", all(feature = "cli", feature = "actors")))]
pub(crate) use cbor_as_json::cbor_to_json;
pub(crate) use compact::from_compact;
pub(crate) use described::{from_described, to_described};
#[cfg(feature = "replicated_log")]
pub use earlier_versions::earlier_fingerprints;
pub(crate) use hash::{ValueHash, join};
pub(crate) use json_check::check_json;
pub(crate) use marks::write_marked;
pub(crate) use round_trip::{check_head, try_json};
pub use type_shape::hash_positions;
pub(crate) use type_shape::{Layout, outline};
pub(crate) use whole::{encode_again, from_unsealed, from_whole};

use compact::CompactWriter;
use described::DescribedWriter;
use hash::{ContentHasher, Hasher};
use serde::{Serialize, de::DeserializeOwned};

/// How a value becomes bytes: see [`MessageBody::ENCODING`](crate::MessageBody::ENCODING).
///
/// The sender decodes each value once, and refuses it if the result differs. The comparison ignores the order in maps
/// and sets, and takes NaN as equal to NaN. Both encodings refuse these values:
///
/// - `Ok(())`, a `u128`, an `IpAddr` or a `SocketAddr` inside `flatten` or `tag`, and a flattened unit variant;
/// - an `untagged` variant that an earlier one would read;
/// - a filled field with `skip_deserializing`.
///
/// The comparison sees only what `Serialize` shows. So it can confuse variants that look alike, unless their enum is
/// the whole message.
///
/// Serde decodes a `Vec<u8>` byte by byte, so send large binary data as `Bytes`.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Encoding {
    /// The fields in their order, without names ([postcard](https://docs.rs/postcard)): the smallest and fastest.
    ///
    /// Sender and receiver need the same fields. This encoding cannot carry `serde_json::Value`, or types with the
    /// serde attributes `skip_serializing_if`, `flatten`, `tag` or `untagged`.
    ///
    /// It also refuses a variant after one with `#[serde(skip)]`. The bytes do not show that a type has changed, so
    /// a [message](crate::MessageBody) also carries a hash of its field names, and a receiver with another type refuses it.
    Compact,
    /// The fields with their names ([CBOR](https://www.rfc-editor.org/rfc/rfc8949)). Serde's attributes work.
    ///
    /// A receiver ignores fields that it does not know, and fills in missing fields that have `#[serde(default)]`.
    /// So a type can gain fields while old and new programs run together.
    ///
    /// A `Vec<u8>` takes up to two bytes for each byte; in the compact encoding, it takes one.
    SelfDescribing,
}

/// A value cannot be encoded or decoded. The text continues a sentence about the value: "the message cannot be ...".
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// The value's `Serialize` has failed, or the value would not arrive as it is.
    #[error("{start}: {0}", start = super::error::texts::CANNOT_BE_ENCODED)]
    Encode(String),
    /// The bytes are no value of the type.
    #[error("cannot be decoded: {0}")]
    Decode(String),
}

/// Why a value has no bytes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0}")]
    Unencodable(String),
    #[error("{0}")]
    WouldNotArrive(String),
}

impl Encoding {
    /// Encodes a value, for components that carry users' values in their own messages. The bytes are decoded once,
    /// and the result is compared with the value.
    ///
    /// # Errors
    /// The value cannot be encoded, or a receiver would decode another value.
    #[inline]
    pub fn to_bytes<T: Serialize + DeserializeOwned>(self, value: &T) -> Result<Vec<u8>, EncodingError> {
        self.encode(value).map_err(|why| EncodingError::Encode(why.to_string()))
    }

    /// Decodes the result of [`Encoding::to_bytes`].
    ///
    /// # Errors
    /// The bytes are no value of the type `T`.
    #[inline]
    pub fn from_bytes<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, EncodingError> {
        self.decode(bytes).map_err(EncodingError::Decode)
    }

    /// Returns bytes that decode to `value`.
    #[inline]
    pub(crate) fn encode<T: Serialize + DeserializeOwned>(self, value: &T) -> Result<Vec<u8>, Refusal> {
        let tried = match self {
            Encoding::Compact => {
                let walkers = (CompactWriter::new(), Hasher::default());
                let (writer, hasher) = walk::walk(value, walkers).map_err(Refusal::Unencodable)?;
                let bytes = writer.finish().map_err(Refusal::Unencodable)?;
                round_trip::try_compact(value, hasher.finish(), &bytes).map(|()| bytes)
            }
            Encoding::SelfDescribing => {
                let walkers = (DescribedWriter::new(), Hasher::default());
                let (writer, hasher) = walk::walk(value, walkers).map_err(Refusal::Unencodable)?;
                let bytes = writer.finish();
                round_trip::try_described(value, hasher.finish(), &bytes).map(|()| bytes)
            }
        };
        tried.map_err(Refusal::WouldNotArrive)
    }

    #[inline]
    pub(crate) fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        match self {
            Encoding::Compact => from_compact(bytes),
            Encoding::SelfDescribing => from_described(bytes),
        }
    }
}

/// Encodes a value that is stored, such as a state, for [`decode_whole`] in this or another version of the program.
///
/// The bytes are [self-describing](Encoding::SelfDescribing). They also tell which fields look empty but differ from
/// their default, such as `Some(0)`. Each such field, and each variant with empty content, takes one more byte, or seven
/// if its name has 24 bytes or more. Up to seven more bytes record that the writer's type has read the value back. A value
/// with empty fields that have a default is decoded once more, without them.
///
/// # Errors
/// As [`Encoding::to_bytes`].
pub fn encode_whole<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, EncodingError> {
    let mut bytes: Vec<u8> = to_whole(value).map_err(EncodingError::Encode)?;
    // Callers keep these bytes, and their budgets count only the length.
    bytes.shrink_to_fit();
    Ok(bytes)
}

/// As [`encode_whole`], with only the cause as its error.
pub(crate) fn to_whole<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, String> {
    let (bytes, hash) = marks::to_marked(value)?;
    round_trip::try_described(value, hash, &bytes).map(|()| bytes)
}

/// Decodes a [self-describing](Encoding::SelfDescribing) value that will be stored again, such as a state.
///
/// # Errors
/// The bytes are no value of the type `T`, or have a field or a variant that `T` does not read, not even by an `alias`.
/// An unknown field passes if it is none, false, zero or without elements, unless [`encode_whole`] has found that this
/// is not its default.
///
/// In a value from [`encode_whole`], a part also counts as unread if `T` empties or drops it, and would accept any data in
/// its place. Examples are `skip_deserializing`, and a `deserialize_with` that ignores decoding errors. For the same reason,
/// `T` cannot keep only the last elements of a list, or drop elements that hold a `Value` or an enum with `other`.
///
/// Any other change by `T` counts as its migration, also if it maps an unknown code to a default, clears unknown bit flags,
/// or rounds an `f64` to an `f32`. The log gets one warning for each type and field whose stored content does not come
/// back, also for a removed field. The order in a list is not compared, nor is a part that is written differently each time,
/// as with a fresh nonce.
pub fn decode_whole<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    from_whole(bytes).map_err(EncodingError::Decode)
}

/// Returns a hash of a value's content, to recognise a repeated request. All machines and versions give the same hash.
///
/// The names of types and the order in maps and sets do not count. The hash does not resist deliberate collisions.
///
/// # Errors
/// The value's `Serialize` has failed.
pub fn fingerprint<T: Serialize + ?Sized>(value: &T) -> Result<u64, EncodingError> {
    walk::walk(value, ContentHasher::default()).map(|hasher| hasher.finish().get()).map_err(EncodingError::Encode)
}

/// As [`fingerprint`], but leaves out the parts that are written differently each time, such as a field that is encrypted
/// with a fresh nonce. So equal values have the same hash, and so do values that differ only in such parts.
///
/// # Errors
/// As [`fingerprint`].
#[cfg(feature = "replicated_log")]
pub fn steady_fingerprint<T: Serialize>(value: &T) -> Result<u64, EncodingError> {
    let first = fingerprint(value)?;
    // A short nonce can repeat by chance, so hash several times before concluding that no part changes.
    if (0..round_trip::WALKS).all(|_| fingerprint(value) == Ok(first)) {
        return Ok(first);
    }
    round_trip::steady_content(value).map_err(EncodingError::Encode)
}
