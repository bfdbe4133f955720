//! Records which name a value's type gives to each position. Compact bytes have only the positions.
//!
//! The content does not count, because it may differ after each decoding: a hash map has another order, or a field is
//! computed from the clock. Records are stored, so their form must never change.

use super::EncodingError;
use super::hash::{join, of_text};
use super::walk::{Group, Leaf, Name, Part, Variant, Walker, walk};
use serde::Serialize;
use std::collections::BTreeSet;

/// A hash of the struct's or enum's name, the position, and a hash of the name there.
type Entry = (u16, u16, u32);

/// Returns a record of the fields and variants in `value`, with their positions: 8 bytes for each distinct one. Store it
/// beside [compact](crate::Encoding::Compact) bytes that a later program may read, for [`check_positions`].
///
/// # Errors
/// The value's `Serialize` has failed.
pub fn record_positions<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodingError> {
    let entries = walk(value, Positions::default()).map_err(EncodingError::Encode)?.0;
    let word = |(of, at, name): Entry| u64::from(of) << 48 | u64::from(at) << 32 | u64::from(name);
    Ok(entries.into_iter().flat_map(|entry| word(entry).to_le_bytes()).collect())
}

/// Checks a value that was decoded from compact bytes against the result of [`record_positions`].
///
/// # Errors
/// A position has another name now, because fields or variants were reordered or renamed.
pub fn check_positions<T: Serialize + ?Sized>(value: &T, record: &[u8]) -> Result<(), EncodingError> {
    let entry = |word: u64| ((word >> 48) as u16, (word >> 32) as u16, word as u32);
    let stored: Vec<Entry> = record.as_chunks().0.iter().map(|word| entry(u64::from_le_bytes(*word))).collect();
    let fits = |&(of, at, name): &Entry| match stored.iter().any(|it| it.0 == of) {
        // The bytes cannot have led to a position that the record lacks: the decoder has computed that variant.
        true => stored.contains(&(of, at, name)) || stored.iter().all(|it| (it.0, it.1) != (of, at)),
        // The type itself may have a new name.
        false => stored.iter().any(|it| (it.1, it.2) == (at, name)),
    };
    let entries = walk(value, Positions::default()).map_err(EncodingError::Decode)?.0;
    let why = "it was stored from a type with other names, or with another order of its fields or variants";
    if entries.iter().all(fits) { Ok(()) } else { Err(EncodingError::Decode(why.into())) }
}

#[derive(Default)]
struct Positions(BTreeSet<Entry>);

impl Positions {
    fn add(&mut self, of: Name, at: u32, name: Name) {
        let [of, name] = [of, name].map(|text| join(0, of_text(text)));
        self.0.insert((of as u16, at as u16, name as u32));
    }
}

impl Walker for Positions {
    /// The name of a struct, and the position of its next field.
    type Open = (Name, u32);

    fn leaf(&mut self, leaf: Leaf<'_>) {
        if let Leaf::Variant(Variant { of, index, name }) = leaf {
            self.add(of, index, name);
        }
    }

    fn open(&mut self, group: Group, _: Name) -> Self::Open {
        if let Group::Variant(variant) = group {
            self.leaf(Leaf::Variant(variant));
        }
        (if let Group::Struct(name, _) = group { name } else { "" }, 0)
    }

    fn before(&mut self, (of, at): &mut Self::Open, part: Part) {
        if let Part::Field(name) = part {
            self.add(of, *at, name);
            *at += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    enum State {
        Open,
        Overdue,
    }

    #[derive(Serialize)]
    struct Bill {
        paid: u8,
        states: Vec<State>,
    }

    #[test]
    fn only_the_names_of_positions_count() {
        #[derive(Serialize)]
        #[serde(rename = "State")]
        enum Swapped {
            Overdue,
        }
        #[derive(Serialize)]
        struct Renamed<T> {
            paid: u8,
            states: Vec<T>,
        }
        #[derive(Serialize)]
        struct Reordered {
            states: Vec<State>,
            paid: u8,
        }
        let record = record_positions(&Bill { paid: 1, states: vec![State::Open] }).expect("a record");
        assert_eq!(record.len(), 24);
        assert!(check_positions(&Bill { paid: 2, states: vec![] }, &record).is_ok());
        assert!(check_positions(&Bill { paid: 1, states: vec![State::Overdue] }, &record).is_ok());
        assert!(check_positions(&Renamed { paid: 1, states: vec![State::Open] }, &record).is_ok());
        assert!(check_positions(&Renamed { paid: 1, states: vec![Swapped::Overdue] }, &record).is_err());
        assert!(check_positions(&Reordered { paid: 1, states: vec![] }, &record).is_err());
    }

    #[test]
    fn the_record_is_pinned() {
        assert_eq!(record_positions(&State::Overdue), Ok(0x7ce5_0001_07c9_a8cf_u64.to_le_bytes().into()));
    }
}
