//! Writes and reads the snapshot of a large state incrementally, so that it is never in memory as one block of bytes.
//!
//! [`Pieces`] collects the bytes for writing. [`FieldPlace`] and [`Fields`] decode them while they arrive.

use crate::base::codec::{ENDS_EARLY, Undecodable, put_head, put_varint, why_undecodable};
use bytes::{Buf, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

/// Copied bytes are collected in pieces of about this size.
const PIECE_BYTES: usize = 1 << 20;

/// This many entries of a map are encoded at once.
const RUN_ENTRIES: usize = 512;

/// A sequence of bytes that grows at its end, stored as a list of pieces. So it needs no large allocation, is not moved
/// while it grows, and can be freed piece by piece. A piece can also be encoded lazily, when it is taken. As an
/// [`io::Write`], it never fails.
#[derive(Clone, Default)]
pub struct Pieces {
    closed: VecDeque<Piece>,
    closed_bytes: usize,
    /// The bytes after the closed pieces.
    open: Vec<u8>,
}

type Encode = Arc<dyn Fn(&mut Vec<u8>) + Send + Sync>;

#[derive(Clone)]
enum Piece {
    Ready(Bytes),
    Later { length: usize, encode: Encode },
}

impl Piece {
    fn into_bytes(self) -> Bytes {
        match self {
            Piece::Ready(bytes) => bytes,
            Piece::Later { length, encode } => {
                let mut bytes = Vec::with_capacity(length);
                encode(&mut bytes);
                // The length of the section is already written. With another length, the file would have valid
                // checksums, but be unreadable.
                assert_eq!(bytes.len(), length, "a piece of a snapshot has changed");
                bytes.into()
            }
        }
    }
}

impl std::fmt::Debug for Pieces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pieces({} bytes)", self.len())
    }
}

impl Pieces {
    /// Shorter bytes are copied, because a piece of their own would cost a good part of their size.
    pub const SHARED_BYTES_MIN: usize = 512;

    /// Returns the number of bytes.
    pub fn len(&self) -> usize {
        self.closed_bytes + self.open.len()
    }

    /// Returns whether there are no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends `bytes`. Long bytes are shared, not copied.
    pub fn push(&mut self, bytes: Bytes) {
        if bytes.len() < Self::SHARED_BYTES_MIN {
            return self.put(|out| out.extend_from_slice(&bytes));
        }
        self.close();
        self.closed_bytes += bytes.len();
        self.closed.push_back(Piece::Ready(bytes));
    }

    /// Appends the `length` bytes that `encode` appends to its argument, but calls it only when they are written. It must
    /// be short, because it then blocks the replica.
    pub fn put_later(&mut self, length: usize, encode: impl Fn(&mut Vec<u8>) + Send + Sync + 'static) {
        self.close();
        self.closed_bytes += length;
        self.closed.push_back(Piece::Later { length, encode: Arc::new(encode) });
    }

    /// Appends a map of `owner` in postcard's encoding, without a copy: the entries are encoded when they are written.
    #[cfg_attr(not(feature = "sharing"), allow(dead_code, reason = "only the sharing directory has such maps"))]
    pub fn put_map<S, K, V>(
        &mut self,
        owner: &Arc<S>,
        map: impl Fn(&S) -> &BTreeMap<K, V> + Copy + Send + Sync + 'static,
    ) where
        S: Send + Sync + 'static,
        K: Serialize + Ord + Clone + Send + Sync + 'static,
        V: Serialize,
    {
        self.put(|out| put_head(out, &map(owner).len()));
        let (mut rest, mut scratch) = (map(owner).iter().peekable(), Vec::new());
        while let Some(first) = rest.peek().map(|(key, _)| (*key).clone()) {
            scratch.clear();
            rest.by_ref().take(RUN_ENTRIES).for_each(|entry| put_head(&mut scratch, &entry));
            let owner = owner.clone();
            self.put_later(scratch.len(), move |out| {
                map(&owner).range(&first..).take(RUN_ENTRIES).for_each(|entry| put_head(out, &entry));
            });
        }
    }

    /// Appends what `write` appends to its argument. Call this for each item of a large state, not once for all.
    pub fn put(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.open);
        if self.open.len() >= PIECE_BYTES {
            self.close();
        }
    }

    /// Appends `item` prefixed with its length, as [`put_item`](crate::base::codec::put_item) does, without a copy.
    pub fn push_item(&mut self, item: Pieces) {
        self.put(|out| put_varint(out, item.len() as u64));
        self.append(item);
    }

    /// Appends all bytes of `other` without a copy.
    pub fn append(&mut self, mut other: Pieces) {
        self.close();
        // The appended list is usually the long one, so it stays in place.
        self.closed.drain(..).rev().for_each(|piece| other.closed.push_front(piece));
        other.closed_bytes += self.closed_bytes;
        *self = other;
    }

    /// Moves the first `length` bytes to the end of `out`, or all bytes if there are fewer.
    pub(super) fn take(&mut self, mut length: usize, out: &mut Vec<u8>) {
        self.close();
        while length > 0
            && let Some(mut first) = self.closed.pop_front().map(Piece::into_bytes)
        {
            let part = length.min(first.len());
            out.extend_from_slice(&first[..part]);
            first.advance(part);
            (length, self.closed_bytes) = (length - part, self.closed_bytes - part);
            if !first.is_empty() {
                self.closed.push_front(Piece::Ready(first));
            }
        }
    }

    /// Moves all bytes to the end of `out`.
    pub fn move_to(mut self, out: &mut Vec<u8>) {
        out.reserve(self.len());
        self.take(usize::MAX, out);
    }

    /// Returns all bytes in one allocation.
    #[cfg(test)]
    pub fn into_vec(self) -> Vec<u8> {
        let mut out = Vec::new();
        self.move_to(&mut out);
        out
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            self.closed_bytes += self.open.len();
            self.closed.push_back(Piece::Ready(std::mem::take(&mut self.open).into_boxed_slice().into()));
        }
    }
}

impl From<Bytes> for Pieces {
    fn from(bytes: Bytes) -> Self {
        let mut pieces = Pieces::default();
        pieces.push(bytes);
        pieces
    }
}

impl io::Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        bytes.chunks(PIECE_BYTES).for_each(|part| self.put(|out| out.extend_from_slice(part)));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The position within a large postcard value that is read while its bytes arrive.
///
/// Postcard writes the fields of a struct one after the other, and a list or a map as its length and its elements. So a
/// function that names the fields in their order can run again for each new part, and skip what it has already read.
#[derive(Default)]
pub struct FieldPlace {
    /// The number of complete fields.
    done: usize,
    /// The missing elements of the next field, once its length is read.
    left: Option<usize>,
}

/// One attempt to read the remaining fields of a value.
pub struct Fields<'a, 'b> {
    bytes: &'a mut &'b [u8],
    place: &'a mut FieldPlace,
    /// The number of fields that this attempt has named.
    named: usize,
}

impl FieldPlace {
    /// Continues to read a value from the front of `bytes`. Returns whether it is complete; the next value may then begin.
    ///
    /// # Errors
    /// The bytes are invalid, or they are the last ones and the value is incomplete.
    pub fn read(
        &mut self,
        bytes: &mut &[u8],
        is_end: bool,
        fields: impl FnOnce(&mut Fields<'_, '_>) -> Result<(), Undecodable>,
    ) -> Result<bool, String> {
        match fields(&mut Fields { bytes, place: self, named: 0 }) {
            Err(ENDS_EARLY) if !is_end => return Ok(false),
            outcome => outcome.map_err(why_undecodable)?,
        }
        *self = FieldPlace::default();
        Ok(true)
    }
}

impl Fields<'_, '_> {
    /// Reads a short field.
    pub fn value<T: DeserializeOwned>(&mut self, field: &mut T) -> Result<(), Undecodable> {
        self.field(|it| it.take().map(|value| *field = value))
    }

    /// Reads a list, a set or a map, element by element.
    pub fn elements<T: DeserializeOwned>(&mut self, mut add: impl FnMut(T)) -> Result<(), Undecodable> {
        self.sequence(|it, _| it.take().map(&mut add).map(|()| 1))
    }

    /// Reads length-prefixed bytes, in parts.
    pub fn bytes(&mut self, mut add: impl FnMut(&[u8])) -> Result<(), Undecodable> {
        self.sequence(|it, left| {
            let part = it.bytes.split_off(..left.min(it.bytes.len())).filter(|part| !part.is_empty());
            part.inspect(|part| add(part)).map(<[u8]>::len).ok_or(ENDS_EARLY)
        })
    }

    /// Reads a length, and calls `read` with the number of missing elements until it has read all of them.
    fn sequence(
        &mut self,
        mut read: impl FnMut(&mut Self, usize) -> Result<usize, Undecodable>,
    ) -> Result<(), Undecodable> {
        self.field(|it| {
            let mut left = it.place.left.map_or_else(|| it.take(), Ok)?;
            while left > 0 {
                it.place.left = Some(left);
                left -= read(it, left)?;
            }
            Ok(())
        })
    }

    fn field(&mut self, read: impl FnOnce(&mut Self) -> Result<(), Undecodable>) -> Result<(), Undecodable> {
        self.named += 1;
        if self.named > self.place.done {
            read(self)?;
            *self.place = FieldPlace { done: self.named, left: None };
        }
        Ok(())
    }

    fn take<T: DeserializeOwned>(&mut self) -> Result<T, Undecodable> {
        let (value, rest) = postcard::take_from_bytes(self.bytes)?;
        *self.bytes = rest;
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn copied_and_shared_bytes_keep_their_order_and_are_freed_when_taken() {
        let shared = Bytes::from(vec![7; 4000]);
        let long: Vec<u8> = (0..3 * PIECE_BYTES).map(|n| (n % 251) as u8).collect();
        let (mut item, mut all, mut expected) = (Pieces::default(), Pieces::from(Bytes::from("a")), b"a".to_vec());
        item.push("b".into());
        item.push(shared.clone());
        item.write_all(&long).unwrap();
        item.put(|out| out.push(b'c'));
        all.push_item(item);
        crate::base::codec::put_item(&mut expected, |out| out.extend([b"b", &shared[..], &long, b"c"].concat()));
        assert_eq!(all.len(), expected.len());
        assert!(!shared.is_unique() && all.closed.iter().all(|piece| piece.clone().into_bytes().len() <= PIECE_BYTES));
        let mut taken = Vec::new();
        all.take(5000, &mut taken);
        assert!(shared.is_unique());
        assert!(taken == expected[..5000] && all.into_vec() == expected[5000..]);
    }

    #[test]
    fn a_map_has_the_bytes_of_postcard() {
        for entries in [0, 1, RUN_ENTRIES, 3 * RUN_ENTRIES + 1] {
            let map = Arc::new(BTreeMap::from_iter((0..entries).map(|key| (key, key.to_string()))));
            let mut pieces = Pieces::default();
            pieces.put_map(&map, |map| map);
            assert_eq!(pieces.into_vec(), postcard::to_vec(&map).unwrap());
        }
    }

    #[test]
    fn a_later_piece_is_encoded_only_when_its_turn_comes() {
        let (mut all, state) = (Pieces::default(), Arc::new(*b"0123456789"));
        all.put(|out| out.push(b'<'));
        for _ in 0..3 {
            let state = state.clone();
            all.put_later(10, move |out| out.extend_from_slice(&*state));
        }
        all.put(|out| out.push(b'>'));
        assert_eq!(all.len(), 32);
        let mut taken = Vec::new();
        all.take(13, &mut taken);
        assert_eq!((&taken[..], Arc::strong_count(&state)), (&b"<012345678901"[..], 2));
        assert_eq!(all.into_vec(), b"234567890123456789>");
    }

    type Value = (String, BTreeMap<u64, String>, Vec<u8>, Vec<u64>, u64);

    fn read(bytes: &[u8], part_bytes: usize) -> Result<Value, String> {
        let (mut value, mut place, mut read) = (Value::default(), FieldPlace::default(), 0);
        for end in (0..bytes.len()).step_by(part_bytes).chain([bytes.len()]) {
            let mut rest = &bytes[read..end];
            let is_whole = place.read(&mut rest, end == bytes.len(), |fields| {
                fields.value(&mut value.0)?;
                fields.elements(|(key, text)| _ = value.1.insert(key, text))?;
                fields.bytes(|part| value.2.extend(part))?;
                fields.elements(|number| value.3.push(number))?;
                fields.value(&mut value.4)
            })?;
            assert_eq!(is_whole, end == bytes.len());
            read = end - rest.len();
        }
        Ok(value)
    }

    #[test]
    fn a_value_is_the_same_in_parts_of_any_size_and_a_missing_end_is_an_error() {
        let map = (0..200).map(|key| (key << 20, "x".repeat(key as usize % 7))).collect();
        let value: Value = ("name".into(), map, (0..=255).collect(), Vec::new(), u64::MAX);
        let bytes = postcard::to_vec(&value).unwrap();
        [1, 2, 7, 300, bytes.len()].into_iter().for_each(|part| assert_eq!(read(&bytes, part), Ok(value.clone())));
        assert!((0..bytes.len()).all(|end| read(&bytes[..end], 50).is_err()));
    }
}
