//! The encodings of users' values.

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
