//! Records which name and which sort of content a value's type has at each position. Compact bytes have only the positions.
//!
//! The content does not count, because it may differ after each decoding: a hash map has another order, or a field is
//! computed from the clock. Records are stored, so their form must never change.

use super::EncodingError;
use super::hash::{join, of_text};
use super::walk::{Group, Leaf, Name, Part, Variant, Walker, walk};
use serde::Serialize;
use std::collections::BTreeSet;

/// A hash of the struct's or enum's name, the position, and a hash of the name there with the way to one piece.
type Entry = (u16, u16, u32);

/// Returns a record of the fields and variants in `value`, with their positions: about 8 bytes for each distinct one. Store
/// it beside [compact](crate::Encoding::Compact) bytes that a later program may read, for [`check_positions`].
///
/// # Errors
/// The value's `Serialize` has failed.
pub fn record_positions<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodingError> {
    let entries = walk(value, Positions::default()).map_err(EncodingError::Encode)?.entries;
    let word = |(of, at, name): Entry| u64::from(of) << 48 | u64::from(at) << 32 | u64::from(name);
    Ok(entries.into_iter().flat_map(|entry| word(entry).to_le_bytes()).collect())
}

/// Checks a value that was decoded from compact bytes against the result of [`record_positions`].
///
/// # Errors
/// Fields or variants were reordered, renamed, added, removed or wrapped. A variant that the decoder computes looks the same.
pub fn check_positions<T: Serialize + ?Sized>(value: &T, record: &[u8]) -> Result<(), EncodingError> {
    let entry = |word: u64| ((word >> 48) as u16, (word >> 32) as u16, word as u32);
    let stored: Vec<Entry> = record.as_chunks().0.iter().map(|word| entry(u64::from_le_bytes(*word))).collect();
    // A type that the record lacks may only have a new name.
    let fits = |&(of, at, way): &Entry| {
        let is_known = stored.iter().any(|it| it.0 == of);
        stored.iter().any(|it| (it.0 == of || !is_known) && (it.1, it.2) == (at, way))
    };
    let entries = walk(value, Positions::default()).map_err(EncodingError::Decode)?.entries;
    let why = "it was stored from a type with other fields or variants, or with another order of these";
    if entries.iter().all(fits) { Ok(()) } else { Err(EncodingError::Decode(why.into())) }
}

/// A field or a variant, and the way from there to the present piece.
#[derive(Clone, Copy, Default)]
struct Place {
    of: u64,
    at: u32,
    way: u64,
}

impl Place {
    fn of(variant: Variant) -> Self {
        Place { of: of_text(variant.of), at: variant.index, way: of_text(variant.name) }
    }

    fn then(self, step: u64) -> Self {
        Place { way: join(self.way, step), ..self }
    }
}

#[derive(Default)]
struct Positions {
    entries: BTreeSet<Entry>,
    place: Place,
}

impl Positions {
    /// Records a piece of this sort, and returns the place of its content.
    fn add(&mut self, sort: u8) -> Place {
        let place = self.place.then(sort.into());
        self.entries.insert((place.of as u16, place.at as u16, place.way as u32));
        place
    }
}

impl Walker for Positions {
    /// In a struct, this is the place of its next field.
    type Open = Place;

    fn leaf(&mut self, leaf: Leaf<'_>) {
        // Numbers of more than 8 bits have the same bytes in each width.
        self.add(match leaf {
            Leaf::Bool(_) => b'b',
            Leaf::Unsigned(_, 8) => b'u',
            Leaf::Unsigned(..) => b'U',
            Leaf::Signed(_, 8) => b'i',
            Leaf::Signed(..) => b'I',
            Leaf::F32(_) => b'f',
            Leaf::F64(_) => b'F',
            Leaf::Char(_) | Leaf::Text(_) | Leaf::Label(_) => b't',
            Leaf::Bytes(_) | Leaf::ByteList(_) => b'[',
            Leaf::None => b'?',
            Leaf::Unit(_) => b'0',
            Leaf::Variant(_) => b'v',
        });
        if let Leaf::Variant(variant) = leaf {
            self.place = Place::of(variant);
            self.add(b'0');
        }
    }

    fn open(&mut self, group: Group, _: Name) -> Place {
        self.place = match group {
            Group::Newtype(_) => self.place,
            Group::Some => self.add(b'?'),
            Group::List(..) => self.add(b'['),
            Group::Map(_) => self.add(b'm'),
            Group::Tuple(_, length) => self.add(b'(').then(length as u64),
            Group::Variant(variant) => {
                self.add(b'v');
                Place::of(variant)
            }
            Group::Struct(name, length) => {
                // Two enums may have variants of one name.
                let within = if self.place.way == of_text(name) { self.place.of } else { 0 };
                self.add(b'{');
                Place { of: join(within, of_text(name)), at: 0, way: length as u64 }
            }
        };
        self.place
    }

    fn before(&mut self, open: &mut Place, part: Part) {
        self.place = match part {
            Part::Field(name) => {
                let field = open.then(of_text(name));
                open.at += 1;
                field
            }
            Part::Item | Part::Key => *open,
            Part::Value => open.then(1),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Defines a struct under the name `Item`.
    macro_rules! item {
        ($($field:ident: $of:ty = $value:expr),*) => {{
            #[derive(Serialize)]
            struct Item { $($field: $of),* }
            Item { $($field: $value),* }
        }};
    }

    #[derive(Serialize)]
    enum State {
        Open,
        Paid,
        Held { why: u8 },
    }

    fn fits(stored: &impl Serialize, read: &impl Serialize) -> bool {
        check_positions(read, &record_positions(stored).expect("a record")).is_ok()
    }

    #[test]
    fn other_content_fits() {
        #[derive(Serialize)]
        struct Renamed {
            id: u64,
            states: Vec<State>,
        }
        let stored = item!(id: u32 = 1, states: Vec<State> = vec![State::Open, State::Held { why: 1 }]);
        assert!(fits(&stored, &item!(id: u32 = 2, states: Vec<State> = vec![])));
        assert!(fits(&stored, &Renamed { id: 1, states: vec![State::Held { why: 2 }, State::Open] }));
    }

    #[test]
    fn other_fields_do_not_fit() {
        let stored = (item!(a: u8 = 1, b: u8 = 0), 5);
        assert!(!fits(&stored, &(item!(b: u8 = 1, a: u8 = 0), 5)));
        assert!(!fits(&stored, &(item!(a: u8 = 1), 0)));
        assert!(!fits(&stored, &(item!(a: u8 = 1, b: u8 = 0, c: Option<u8> = None), 5)));
        assert!(!fits(&stored, &(item!(a: u8 = 1, b: Option<u8> = None), 5)));
        assert!(!fits(&vec![0_u8, 1], &vec![None::<u8>, Some(1)]));
    }

    #[test]
    fn other_variants_do_not_fit() {
        #[derive(Serialize)]
        #[serde(rename = "State")]
        enum Changed {
            Paid,
            Open,
            Held,
        }
        assert!(!fits(&[State::Open, State::Paid], &[Changed::Paid, Changed::Open]));
        assert!(!fits(&State::Held { why: 1 }, &Changed::Held));
        assert!(!fits(&State::Open, &State::Paid), "as after `#[serde(skip)]` on the first variant");
    }

    #[test]
    fn the_record_is_pinned() {
        let record = record_positions(&vec![Some(State::Held { why: 1 })]).expect("a record");
        assert_eq!((record.len(), crc32c::crc32c(&record)), (40, 2_545_407_704));
    }
}
