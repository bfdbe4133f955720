//! The encodings of users' values.

mod shape;
mod trial;

pub(crate) use trial::{check_arrival, check_skipped_fields};

use serde::{Serialize, de::DeserializeOwned};

/// How a value becomes bytes: see [`MessageBody::ENCODING`](crate::MessageBody::ENCODING).
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Encoding {
    /// The fields in their order, without names ([postcard](https://docs.rs/postcard)): the smallest and fastest.
    ///
    /// Sender and receiver need the same fields. This encoding cannot carry `serde_json::Value`, or types with the
    /// serde attributes `skip_serializing_if`, `flatten`, `tag` or `untagged`.
    Compact,
    /// The fields with their names ([CBOR](https://www.rfc-editor.org/rfc/rfc8949)). Serde's attributes work.
    ///
    /// A receiver ignores fields that it does not know, and fills in missing fields that have `#[serde(default)]`.
    /// So a type can gain fields while old and new programs run together.
    SelfDescribing,
}

/// A value cannot be encoded or decoded. The text continues a sentence about the value: "the message cannot be ...".
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// The value's `Serialize` has failed, or the value would not arrive as it is.
    #[error("cannot be encoded: {0}")]
    Encode(String),
    /// The bytes are no value of the type.
    #[error("cannot be decoded: {0}")]
    Decode(String),
}

impl Encoding {
    /// Encodes a value, for components that carry users' values in their own messages.
    ///
    /// # Errors
    /// The value cannot be encoded, or a receiver would decode another value.
    #[inline]
    pub fn to_bytes<T: Serialize + DeserializeOwned>(self, value: &T) -> Result<Vec<u8>, EncodingError> {
        let bytes = self.encode(value).map_err(EncodingError::Encode)?;
        check_arrival(self, value, &bytes).map_err(EncodingError::Encode)?;
        Ok(bytes)
    }

    /// Decodes the result of [`Encoding::to_bytes`].
    ///
    /// # Errors
    /// The bytes are no value of the type `T`.
    #[inline]
    pub fn from_bytes<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, EncodingError> {
        self.decode(bytes).map_err(EncodingError::Decode)
    }

    #[inline]
    pub(crate) fn encode<T: Serialize>(self, value: &T) -> Result<Vec<u8>, String> {
        match self {
            Encoding::Compact => postcard::to_stdvec(value).map_err(|error| error.to_string()),
            Encoding::SelfDescribing => to_described(value),
        }
    }

    /// A compact value may be followed by more bytes: they are the fields that a newer sender has appended.
    #[inline]
    pub(crate) fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        match self {
            Encoding::Compact => postcard::from_bytes(bytes).map_err(|error| compact_error(&error)),
            Encoding::SelfDescribing => from_described(bytes),
        }
    }
}

/// Describes why bytes of [`Encoding::Compact`] cannot be decoded.
fn compact_error(error: &postcard::Error) -> String {
    match error {
        postcard::Error::WontImplement => {
            "the compact encoding cannot carry `serde_json::Value`, or enums with `tag` or `untagged`".into()
        }
        postcard::Error::DeserializeUnexpectedEnd => "the bytes end before the last field".into(),
        postcard::Error::SerdeDeCustom => "the type's `Deserialize` rejects the value".into(),
        other => format!("the bytes do not match the fields ({other})"),
    }
}

/// Longest text or byte string that a type can borrow while it is decoded. Owned strings have no limit.
const BORROWED_BYTES_MAX: usize = 16 << 20;

/// Encodes a value as [`Encoding::SelfDescribing`].
pub(crate) fn to_described<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(128);
    match ciborium::into_writer(value, &mut bytes) {
        Ok(()) => Ok(bytes),
        Err(ciborium::ser::Error::Value(why)) => Err(why),
        Err(ciborium::ser::Error::Io(error)) => Err(error.to_string()),
    }
}

/// Decodes exactly one value of [`Encoding::SelfDescribing`].
pub(crate) fn from_described<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, String> {
    use ciborium::de::Error;
    // Types that parse a borrowed string fail if the string does not fit into this buffer.
    let (mut small, mut large) = ([0; 256], Vec::new());
    let scratch = if bytes.len() <= small.len() {
        &mut small[..]
    } else {
        large.resize(bytes.len().min(BORROWED_BYTES_MAX), 0);
        &mut large[..]
    };
    match ciborium::de::from_reader_with_buffer(&mut bytes, scratch) {
        Ok(value) if bytes.is_empty() => Ok(value),
        Ok(_) => Err(format!("{} bytes follow the value", bytes.len())),
        Err(Error::Semantic(_, why)) => Err(why),
        Err(Error::Io(_)) => Err("the bytes end inside the value".into()),
        Err(Error::Syntax(at)) => Err(format!("byte {at} is not valid CBOR")),
        Err(Error::RecursionLimitExceeded) => Err("the value has more than 256 levels".into()),
    }
}
