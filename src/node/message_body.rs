//! Types whose values can be sent, and their form on the wire.
//!
//! Compact bytes have no field names. If a type gains, loses or reorders a field during a deployment, the bytes often
//! still decode, but as another value. So the sender appends a hash of the names and positions in its value, and the
//! receiver compares that with the hash of the value that it has decoded.
//!
//! ```text
//! value...  hash:u32  marker:u32      little endian; marker = hash ^ the value's length ^ MAGIC
//! ```
//!
//! Version 0.3.0 sends no hash, and ignores any bytes after a value. Its messages can stay in a replicated log, so a
//! receiver must read both forms. The marker tells it whether a hash is present.

use super::error::SendError;
use crate::base::encoding::{Encoding, Refusal, from_compact, hash_positions};
use crate::base::envelope::Envelope;
use crate::base::id::Kind;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::type_name;
use std::fmt::Write;

/// A type whose values can be sent. It has a stable name, a version and an encoding on the wire.
///
/// ```
/// use nodewright::{Encoding, MessageBody};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Chat { line: String }
///
/// impl MessageBody for Chat {
///     const KIND: &'static str = "chat";
///     const ENCODING: Encoding = Encoding::SelfDescribing;
/// }
/// ```
///
/// The sender refuses a value that would arrive as another one: [`SendError::WouldNotArrive`].
/// [The guide](crate::guide::changing_types) explains how a type can change in a running cluster.
pub trait MessageBody: Serialize + DeserializeOwned {
    /// Stable name, unique among the types of a cluster.
    const KIND: &'static str;
    /// Raise the version when old receivers can no longer read the type. A node can have callbacks and handlers
    /// for several versions. It reports a message of any other version as [`Undecodable`](crate::Undecodable).
    const VERSION: u16 = 1;
    /// How values become bytes. Another encoding counts as another version.
    ///
    /// With the default, [`Encoding::Compact`], sender and receiver need the same fields and variants: a receiver reports
    /// any other message as [`Undecodable`](crate::Undecodable). Choose [`Encoding::SelfDescribing`] for a type that
    /// should gain fields while old and new programs run together.
    const ENCODING: Encoding = Encoding::Compact;
}

/// The kind, version and encoding of a [`MessageBody`]. Sender and receiver must agree on all three.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) struct BodyType {
    pub(super) kind: &'static str,
    pub(super) version: u16,
    pub(super) encoding: Encoding,
}

/// Marks the kinds of self-describing messages, so that no receiver, however old, reads them as compact ones.
const SELF_DESCRIBING: u32 = Kind::of("self-describing").0;

impl BodyType {
    pub(super) const fn of<T: MessageBody>() -> Self {
        BodyType { kind: T::KIND, version: T::VERSION, encoding: T::ENCODING }
    }

    pub(super) const fn envelope(self) -> Envelope {
        let mark = match self.encoding {
            Encoding::Compact => 0,
            Encoding::SelfDescribing => SELF_DESCRIBING,
        };
        Envelope { kind: Kind(Kind::of(self.kind).0 ^ mark), version: self.version }
    }

    /// Returns the type that `envelope` names, if it has the same kind as this type.
    pub(super) fn sibling(self, envelope: Envelope) -> Option<BodyType> {
        let types = [Encoding::Compact, Encoding::SelfDescribing].map(|encoding| BodyType {
            version: envelope.version,
            encoding,
            ..self
        });
        types.into_iter().find(|sibling| sibling.envelope() == envelope)
    }

    /// The name of requests of this type. The version travels beside the name.
    pub(super) fn request_name(self) -> String {
        match self.encoding {
            Encoding::Compact => ["request:", self.kind].concat(),
            Encoding::SelfDescribing => ["self-describing request:", self.kind].concat(),
        }
    }

    /// Names this type for people. Requests carry this text as the expected answer type: never change the text.
    pub(super) fn label(self) -> String {
        let encoding = match self.encoding {
            Encoding::Compact => "compact",
            Encoding::SelfDescribing => "self-describing",
        };
        let mut label = String::with_capacity(self.kind.len() + 36);
        let _ = write!(label, "'{}' version {} ({encoding})", self.kind, self.version); // a string takes any text
        label
    }
}

/// The parameter in which a caller names the type of the answer.
pub(super) const EXPECTED_ANSWER: &str = "answer";

/// Returns the envelope and the encoded value.
pub(super) fn encode<T: MessageBody>(value: &T) -> Result<(Envelope, Vec<u8>), SendError> {
    let type_name = type_name::<T>();
    let body = T::ENCODING.encode(value).map_err(|refusal| match refusal {
        Refusal::Unencodable(_) => SendError::Unencodable(type_name),
        Refusal::WouldNotArrive(why) => SendError::WouldNotArrive { type_name, encoding: T::ENCODING, why },
    })?;
    let body = match T::ENCODING {
        Encoding::Compact => append_layout_hash(value, body).ok_or(SendError::Unencodable(type_name))?,
        Encoding::SelfDescribing => body,
    };
    Ok((const { BodyType::of::<T>().envelope() }, body))
}

/// Decodes a body from [`encode`]. The error is the cause.
pub(super) fn decode<T: MessageBody>(body: &[u8]) -> Result<T, String> {
    match T::ENCODING {
        Encoding::Compact => decode_with_layout_check(body, from_compact),
        Encoding::SelfDescribing => T::ENCODING.decode(body),
    }
}

/// Mixed into the marker, so that a body without a hash that ends in zeros is not mistaken for one with a hash. With a
/// hash of 0, the marker is 0 only if the length equals this constant, which is larger than any length.
const MAGIC: u32 = u32::from_le_bytes(*b"type");

fn layout_hash<T: Serialize>(value: &T) -> Option<u32> {
    hash_positions(value).ok().map(|hash| hash as u32)
}

fn marker(hash: u32, encoded: &[u8]) -> u32 {
    hash ^ encoded.len() as u32 ^ MAGIC
}

/// Appends the hash of `value` to its compact bytes. Returns `None` if the value's `Serialize` fails.
fn append_layout_hash<T: Serialize>(value: &T, mut encoded: Vec<u8>) -> Option<Vec<u8>> {
    let hash = layout_hash(value)?;
    let trailer = [hash, marker(hash, &encoded)];
    encoded.extend(trailer.into_iter().flat_map(u32::to_le_bytes));
    Some(encoded)
}

/// Decodes the value in `body`, and refuses it if the sender's type had other fields or variants.
fn decode_with_layout_check<T: Serialize>(body: &[u8], decode: fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let Some((encoded, hash)) = split_layout_hash(body) else { return decode(body) };
    decode(encoded).and_then(|value| match layout_hash(&value) == Some(hash) {
        true => Ok(value),
        false => Err("the sender's type has other fields or variants, or other names for them; raise `VERSION` when \
                      a compact type changes, or use `Encoding::SelfDescribing`"
            .into()),
    })
}

fn split_layout_hash(body: &[u8]) -> Option<(&[u8], u32)> {
    let (rest, last) = body.split_last_chunk()?;
    let (encoded, hash) = rest.split_last_chunk()?;
    let hash = u32::from_le_bytes(*hash);
    (u32::from_le_bytes(*last) == marker(hash, encoded)).then_some((encoded, hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_0_3_0_reads_our_bytes_and_we_read_its_bytes() {
        let value = (7_u8, vec![0_u8; 9]);
        let plain = postcard::to_vec(&value).expect("bytes");
        let checked = append_layout_hash(&value, plain.clone()).expect("bytes");
        assert_eq!(from_compact(&checked), Ok(value.clone()));
        assert_eq!(decode_with_layout_check(&plain, from_compact), Ok(value.clone()));
        assert_eq!(decode_with_layout_check(&checked, from_compact), Ok(value));
    }
}
