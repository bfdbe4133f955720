//! Reads large values in postcard's encoding while their bytes arrive.
//!
//! Postcard writes the fields of a struct one after the other, and a list or a map as its length and its elements. So a
//! function that names the fields in their order can run again for each part, and skip what it has read already.

use crate::base::codec::{ENDS_EARLY, Undecodable, why_undecodable};
use serde::de::DeserializeOwned;

/// How far a value is read.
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

    /// Reads bytes behind their length, in parts.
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
    use std::collections::BTreeMap;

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
