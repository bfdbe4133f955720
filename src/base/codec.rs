//! Byte layouts inside a block: a run of length-prefixed messages, each a
//! postcard header followed by raw body bytes.
//!
//! A component passes *blocks* to a link; a block is encoded once and shared by all peers. A user passes *batches*
//! to a delivery component. Both have the format `[length varint][bytes]`, repeated. Decoding checks every length
//! against the remaining input, and never allocates memory based on a declared size.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

/// Why postcard cannot read a value from a slice. People get the text of [`why_undecodable`].
pub type Undecodable = postcard::DeserializerError<postcard::UnexpectedEnd, !>;

/// The bytes end inside the value.
pub const ENDS_EARLY: Undecodable = Undecodable::Decode(postcard::DecodeError::Pop(postcard::UnexpectedEnd));

/// Returns whether the error means that the type needs a self-describing encoding.
pub fn needs_descriptions(error: &Undecodable) -> bool {
    use postcard::DeserializerError::{UnsupportedDeserAny, UnsupportedDeserIdent, UnsupportedDeserIgnoredAny};
    matches!(error, UnsupportedDeserAny | UnsupportedDeserIdent | UnsupportedDeserIgnoredAny)
}

/// Explains an error in words. Its own text is only the name of a variant, such as `Pop`.
pub fn why_undecodable(error: Undecodable) -> String {
    match error {
        ENDS_EARLY => "the bytes end before the last field".into(),
        Undecodable::Custom(_) => "the type's `Deserialize` rejects the value".into(),
        _ if needs_descriptions(&error) => {
            "the compact encoding cannot carry `serde_json::Value`, or enums with `tag` or `untagged`".into()
        }
        _ => format!("the bytes do not match the fields ({error})"),
    }
}

/// Appends `value` as a LEB128 varint.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Reads a varint from the front of `input`: the value and its length.
pub fn take_varint(input: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0u64;
    for (i, byte) in input.iter().take(10).enumerate() {
        let bits = u64::from(byte & 0x7f);
        if i == 9 && bits > 1 {
            return None;
        }
        value |= bits << (7 * i);
        if byte & 0x80 == 0 {
            return Some((value, i + 1));
        }
    }
    None
}

/// Appends the output of `write` as one length-prefixed item.
///
/// Reserves one byte for the length, and moves the item only if the length needs more. This keeps small messages fast.
pub fn put_item(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.push(0);
    write(out);
    let len = out.len() - at - 1;
    if len < 0x80 {
        out[at] = len as u8;
    } else {
        let mut prefix = Vec::with_capacity(10);
        put_varint(&mut prefix, len as u64);
        out.splice(at..=at, prefix);
    }
}

/// The items of a run, as ranges; stops at the first malformed length.
#[derive(Debug, Clone)]
pub struct Items<'a> {
    rest: &'a [u8],
    at: usize,
    malformed: bool,
}

impl<'a> Items<'a> {
    /// The items in `run`.
    pub fn new(run: &'a [u8]) -> Self {
        Items { rest: run, at: 0, malformed: false }
    }

    /// Returns whether the iteration stopped at a malformed item.
    pub fn malformed(&self) -> bool {
        self.malformed
    }
}

impl<'a> Iterator for Items<'a> {
    /// Offset of the item's first byte in the run, and the item.
    type Item = (usize, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let taken = match self.rest {
            [len, ..] if *len < 0x80 => Some((u64::from(*len), 1)),
            _ => take_varint(self.rest),
        };
        let Some((len, prefix)) = taken else {
            self.malformed = true;
            self.rest = &[];
            return None;
        };
        let end = usize::try_from(len).ok().and_then(|len| len.checked_add(prefix));
        match end.filter(|end| *end <= self.rest.len()) {
            Some(end) => {
                let item = (self.at + prefix, &self.rest[prefix..end]);
                self.rest = &self.rest[end..];
                self.at += end;
                Some(item)
            }
            None => {
                self.malformed = true;
                self.rest = &[];
                None
            }
        }
    }
}

/// Returns how many bytes [`put_item`] appends for an item that consists of `head`, without encoding it.
#[cfg(feature = "replicated_log")]
pub fn item_length<T: Serialize + ?Sized>(head: &T) -> usize {
    let length: usize = postcard::serialized_size(head).unwrap_or(0);
    length + 1 + length.max(1).ilog2() as usize / 7
}

/// Appends a header, encoded with postcard.
pub fn put_head<T: Serialize + ?Sized>(out: &mut Vec<u8>, head: &T) {
    // Writing to a Vec fails only if the value cannot be serialized. The header is then sent empty, and every
    // receiver counts it as malformed.
    let at = out.len();
    if postcard::serialize_with_flavor(head, &mut *out).is_err() {
        log::error!("cannot serialize a message header of type {}", std::any::type_name::<T>());
        out.truncate(at);
    }
}

/// Decodes the header of an item. Returns the header and the offset of the body.
pub fn take_head<T: DeserializeOwned>(item: &[u8]) -> Option<(T, usize)> {
    let (head, body) = postcard::take_from_bytes(item).ok()?;
    Some((head, item.len() - body.len()))
}

/// A sequence of messages that is sent, stored and delivered as a unit.
///
/// All messages that a user broadcasts between two flushes form one batch. Each message
/// keeps its identity ([`MessageId`](super::id::MessageId)), but windows,
/// acknowledgements and copies are counted in batches.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Batch {
    run: Bytes,
    count: u32,
}

impl Batch {
    /// Validates bytes received from the network. Returns `None` unless they contain exactly `count`
    /// well-formed items.
    pub fn checked(run: Bytes, count: u32) -> Option<Self> {
        let mut items = Items::new(&run);
        let seen = items.by_ref().take(count as usize + 1).count();
        (seen == count as usize && !items.malformed() && count > 0).then_some(Batch { run, count })
    }

    /// Creates a batch without validation, from bytes that were checked before or encoded locally.
    pub(crate) fn known(run: Bytes, count: u32) -> Self {
        Batch { run, count }
    }

    /// Returns the number of messages.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the encoded messages.
    pub fn run(&self) -> &Bytes {
        &self.run
    }

    /// The messages in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        Items::new(&self.run).map(|(_, item)| item)
    }
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Batch({} in {} B)", self.count, self.run.len())
    }
}

/// A batch under construction.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct BatchBuilder {
    run: Vec<u8>,
    count: u32,
}

impl BatchBuilder {
    /// Appends the message that `write` writes.
    #[inline]
    pub fn push(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        put_item(&mut self.run, write);
        self.count += 1;
    }

    /// Appends a message whose length is known: `write` must write exactly `len` bytes. Unlike `push`, this method
    /// never moves a long message to make room for its length.
    #[inline]
    pub fn push_exact(&mut self, len: usize, write: impl FnOnce(&mut Vec<u8>)) {
        put_varint(&mut self.run, len as u64);
        let start = self.run.len();
        write(&mut self.run);
        debug_assert_eq!(self.run.len() - start, len);
        self.count += 1;
    }

    /// Appends all of `batch`.
    pub fn append(&mut self, batch: &Batch) {
        self.run.extend_from_slice(&batch.run);
        self.count += batch.count;
    }

    /// Encoded bytes so far.
    pub fn bytes(&self) -> usize {
        self.run.len()
    }

    /// Messages so far.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the batch and resets the builder. Returns `None` if the builder is empty.
    pub fn take(&mut self) -> Option<Batch> {
        if self.count == 0 {
            return None;
        }
        // Copy a short batch, so that it does not keep the large buffer of an earlier batch alive.
        let run = if self.run.len() < self.run.capacity() / 2 {
            let copy = Bytes::copy_from_slice(&self.run);
            self.run.clear();
            copy
        } else {
            // A publisher ends a batch just after it exceeds 64 KiB. Keep up to 68 KiB of capacity for the next batch,
            // so that its last message causes no reallocation and copy.
            let capacity = self.run.capacity().min(68 << 10);
            Bytes::from(std::mem::replace(&mut self.run, Vec::with_capacity(capacity)))
        };
        Some(Batch { run, count: std::mem::take(&mut self.count) })
    }
}

/// Helpers for the fuzz targets in `tests/lab/fuzz`.
#[cfg(feature = "lab")]
pub mod fuzzing {
    use super::{put_head, take_head};
    use serde::{Serialize, de::DeserializeOwned};

    /// If `input` begins with a valid header, asserts that the header survives a round trip and does not grow.
    pub fn stays_itself<T: Serialize + DeserializeOwned + std::fmt::Debug>(input: &[u8]) {
        let Some((head, bytes)) = take_head::<T>(input) else { return };
        let mut once = Vec::new();
        put_head(&mut once, &head);
        assert!(once.len() <= bytes, "{head:?} grows from {bytes} to {} bytes", once.len());
        let (again, end) = take_head::<T>(&once).unwrap_or_else(|| panic!("{head:?} does not decode any more"));
        assert_eq!(end, once.len(), "{head:?}");
        let mut twice = Vec::new();
        put_head(&mut twice, &again);
        assert_eq!(once, twice, "{head:?}");
    }
}

/// Returns whether `bytes` begin with a later version of the magic number `mark`, whose last digit is its version.
pub(crate) fn has_newer_mark(bytes: &[u8], mark: &[u8]) -> bool {
    let Some((version, name)) = mark.split_last() else { return false };
    bytes.strip_prefix(name).and_then(<[u8]>::first).is_some_and(|found| found.is_ascii_digit() && found > version)
}

#[cfg(test)]
pub(crate) mod pinned;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn items_read_what_was_put(items in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..400), 1..20)) {
            let mut builder = BatchBuilder::default();
            for item in &items {
                builder.push(|out| out.extend_from_slice(item));
            }
            let batch = builder.take().expect("not empty");
            let read: Vec<Vec<u8>> = batch.iter().map(<[u8]>::to_vec).collect();
            prop_assert_eq!(&read, &items);
            prop_assert!(Batch::checked(batch.run().clone(), items.len() as u32).is_some());
            prop_assert!(Batch::checked(batch.run().clone(), items.len() as u32 + 1).is_none());
            prop_assert!(Batch::checked(batch.run().slice(..batch.run().len() - 1), items.len() as u32).is_none()
                || items.last().is_some_and(Vec::is_empty));
        }

        #[test]
        fn junk_never_panics(junk in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut items = Items::new(&junk);
            for (at, item) in items.by_ref() {
                prop_assert!(at + item.len() <= junk.len());
            }
        }

        #[test]
        fn varints_read_what_was_put(value in any::<u64>()) {
            let mut out = Vec::new();
            put_varint(&mut out, value);
            prop_assert_eq!(take_varint(&out), Some((value, out.len())));
        }
    }
}
