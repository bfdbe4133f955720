//! Watches the decoder for the values that a type skips.
//!
//! That needs no trial, so it holds for any depth and size. But it sees nothing inside `flatten`, `tag` and `untagged`,
//! because serde reads these parts into a buffer first.

use super::described::with_scratch;
use serde::de::{Deserialize, DeserializeOwned, Deserializer};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::marker::PhantomData;

thread_local! {
    /// The number of bytes that the decoder has read. It hides its reader, and `Deserialize` takes no argument.
    static POSITION: Cell<usize> = const { Cell::new(0) };
}

/// Returns the position of each value in `bytes` that `T` skips. The result is empty if `T` rejects the bytes.
pub(super) fn skipped_values<T: DeserializeOwned>(bytes: &[u8]) -> BTreeSet<usize> {
    let reader = Counting { length: bytes.len(), rest: bytes };
    let decoded = with_scratch(bytes.len(), |scratch| ciborium::de::from_reader_with_buffer(reader, scratch));
    decoded.map(|Skipped::<T>(positions, _)| positions).unwrap_or_default()
}

struct Counting<'a> {
    length: usize,
    rest: &'a [u8],
}

impl Read for Counting<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.rest.read(out)?;
        POSITION.set(self.length - self.rest.len());
        Ok(count)
    }
}

struct Skipped<T>(BTreeSet<usize>, PhantomData<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Skipped<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut positions = BTreeSet::new();
        serde_ignored::deserialize::<D, _, T>(from, |_| _ = positions.insert(POSITION.get()))?;
        Ok(Skipped(positions, PhantomData))
    }
}
