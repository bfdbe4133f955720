//! The items of CBOR (RFC 8949, section 3), read in place.
//!
//! CBOR allows a length in more bytes than it needs, and all decoders read both forms alike. The long form on the name
//! of a field is its [mark](super::marks). The long form at the start of a value is its [`seal`].

use super::hash::{join, of_bytes};
use std::ops::Range;

pub(super) const POSITIVE: u8 = 0x00;
pub(super) const NEGATIVE: u8 = 0x20;
pub(super) const BYTES: u8 = 0x40;
pub(super) const TEXT: u8 = 0x60;
pub(super) const LIST: u8 = 0x80;
pub(super) const MAP: u8 = 0xa0;
pub(super) const TAG: u8 = 0xc0;
pub(super) const FALSE: u8 = 0xf4;
pub(super) const NULL: u8 = 0xf6;
/// Stands for the length of an item that [`END`] closes.
pub(super) const NO_LENGTH: u8 = 31;
pub(super) const END: u8 = 0xff;
/// Maximum nesting. It is higher than the decoder's limit of 256 levels, so each decodable value has an [`Item`].
const DEPTH_MAX: usize = 520;

/// Appends the head of an item: its major type, and its number or length.
#[inline]
pub(super) fn put_head(out: &mut Vec<u8>, major: u8, number: u64) {
    match number {
        0..24 => out.push(major | number as u8),
        24..256 => out.extend_from_slice(&[major | 24, number as u8]),
        _ => {
            let width = (number.ilog2() / 8 + 1).next_power_of_two();
            out.push(major | (24 + width.ilog2() as u8));
            // Append all eight bytes and then truncate, because a copy of constant length needs no call of `memcpy`.
            out.extend_from_slice(&(number << (64 - 8 * width)).to_be_bytes());
            out.truncate(out.len() - 8 + width as usize);
        }
    }
}

/// Returns whether an encoded value is none, false, zero, or without elements.
#[inline]
pub(super) fn is_empty(value: &[u8]) -> bool {
    matches!(value, [POSITIVE | BYTES | TEXT | LIST | MAP | FALSE | NULL] | [0x9f | 0xbf, END] | [0xf9, 0, 0])
}

/// Marks the key that begins at `at`, if it is a text.
pub(super) fn mark(out: &mut Vec<u8>, at: usize) {
    match Head::at(out, at) {
        Some(Head { major: TEXT, number: Some(length @ 0..24), .. }) => {
            out[at] = length as u8;
            out.insert(at, TEXT | 24);
        }
        Some(Head { major: TEXT, number: Some(length), end }) => {
            out.splice(at..end, [TEXT | 27].into_iter().chain(length.to_be_bytes()));
        }
        _ => {}
    }
}

/// Records that the writer's type reads `value` back unchanged. Only the start of the value is needed.
///
/// The seal encodes the length of a list, a map or a text in more bytes than needed. A map of indefinite length carries
/// the seal on its first key, in one of two forms that no mark uses: one for a marked key, one for an unmarked key.
pub(super) fn seal(value: &mut Vec<u8>) {
    let (at, head, size) = match Head::at(value, 0) {
        Some(head @ Head { major: TEXT | LIST | MAP, number: Some(0..24), .. }) => (0, head, 24),
        Some(head @ Head { major: LIST | MAP, number: Some(..0x1_0000_0000), .. }) => (0, head, 27),
        Some(Head { major: MAP, number: None, end }) => match Head::at(value, end) {
            Some(key @ Head { major: TEXT, number: Some(0..256), .. }) => {
                (end, key, 25 + u8::from(is_mark(&value[end..])))
            }
            _ => return,
        },
        _ => return,
    };
    let length = head.number.unwrap_or(0).to_be_bytes();
    let digits = length[8 - (1 << (size - 24))..].iter().copied();
    value.splice(at..head.end, [head.major | size].into_iter().chain(digits));
}

/// See [`seal`].
#[inline]
pub(super) fn is_sealed(value: &[u8]) -> bool {
    matches!(
        value,
        [0x78 | 0x98 | 0xb8, 0..24, ..]
            | [0x9b | 0xbb, 0, 0, 0, 0, ..]
            | [0xbf, 0x79, 0, ..]
            | [0xbf, 0x7a, 0, 0, 0, ..]
    )
}

fn is_mark(key: &[u8]) -> bool {
    matches!(key, [0x78, 0..24, ..] | [0x7a, 0, 0, 0, ..] | [0x7b, ..])
}

/// Returns `bytes` with `new` in place of `old`, a range in the map that begins at `map`. The map gains `more` entries.
pub(super) fn with_entries(bytes: &[u8], map: usize, old: Range<usize>, new: &[u8], more: i64) -> Vec<u8> {
    let mut edited = [&bytes[..old.start], new, &bytes[old.end..]].concat();
    if let Some(Head { number: Some(length), end, .. }) = Head::at(bytes, map) {
        let mut head = Vec::new();
        put_head(&mut head, MAP, length.saturating_add_signed(more));
        edited.splice(map..end, head);
    }
    edited
}

#[derive(Copy, Clone)]
struct Head {
    major: u8,
    number: Option<u64>,
    end: usize,
}

impl Head {
    fn at(bytes: &[u8], at: usize) -> Option<Head> {
        let first = *bytes.get(at)?;
        let (number, width) = match first & 31 {
            small @ 0..24 => (Some(small.into()), 0),
            size @ 24..28 => {
                let digits = bytes[at + 1..].get(..1usize << (size - 24))?;
                (Some(digits.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))), digits.len())
            }
            NO_LENGTH if first != END => (None, 0),
            _ => return None,
        };
        Some(Head { major: first & !31, number, end: at + 1 + width })
    }
}

/// A well-formed item in an encoded value.
#[derive(Copy, Clone)]
pub(super) struct Item<'a> {
    all: &'a [u8],
    start: usize,
    head: Head,
    end: usize,
    hash: u64,
}

impl<'a> Item<'a> {
    pub(super) fn root(bytes: &'a [u8]) -> Option<Self> {
        Item::at(bytes, 0, DEPTH_MAX)
    }

    fn at(all: &'a [u8], start: usize, depth_left: usize) -> Option<Self> {
        let head = Head::at(all, start)?;
        let (mut end, mut sum) = (head.end, 0u64);
        let mut left = match (head.major, head.number) {
            (LIST | MAP, length) | (_, length @ None) => length,
            (BYTES | TEXT, Some(length)) => {
                let content = all[end..].get(..usize::try_from(length).ok()?)?;
                (end, sum) = (end + content.len(), of_bytes(content));
                Some(0)
            }
            (major, Some(number)) => {
                sum = join(all[start].into(), number);
                Some((major == TAG).into())
            }
        };
        while left.map_or(all.get(end) != Some(&END), |left| left > 0) {
            let mut hash = 0;
            for _ in 0..if head.major == MAP { 2 } else { 1 } {
                let part = Item::at(all, end, depth_left.checked_sub(1)?)?;
                (end, hash) = (part.end, join(hash, part.hash));
            }
            (sum, left) = (sum.wrapping_add(hash), left.map(|left| left - 1));
        }
        Some(Item { all, start, head, end: end + usize::from(left.is_none()), hash: join(head.major.into(), sum) })
    }

    pub(super) fn major(self) -> u8 {
        self.head.major
    }

    /// Returns a hash of the item's content. It ignores marks, and the order in maps and lists.
    pub(super) fn hash(self) -> u64 {
        self.hash
    }

    pub(super) fn range(self) -> Range<usize> {
        self.start..self.end
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        &self.all[self.range()]
    }

    pub(super) fn is_integer(self) -> bool {
        matches!(self.major(), POSITIVE | NEGATIVE) && self.head.number.is_some()
    }

    pub(super) fn text(self) -> Option<&'a str> {
        (self.major() == TEXT).then(|| str::from_utf8(&self.all[self.head.end..self.end]).ok())?
    }

    /// Returns the start of a text for an error message, and `..` for other items.
    pub(super) fn shown(self) -> String {
        self.text().unwrap_or("..").escape_debug().take(80).collect()
    }

    pub(super) fn is_marked(self) -> bool {
        is_mark(self.bytes())
    }

    /// Returns the item that begins where this one ends: of a key, its value.
    pub(super) fn next(self) -> Option<Self> {
        Item::at(self.all, self.end, DEPTH_MAX)
    }

    /// Lists the items in a list or behind a tag; of a map, keys and values in turn.
    pub(super) fn parts(self) -> impl Iterator<Item = Self> {
        let mut at = if matches!(self.major(), LIST | MAP | TAG) { self.head.end } else { self.end };
        std::iter::from_fn(move || Item::at(&self.all[..self.end], at, DEPTH_MAX).inspect(|part| at = part.end))
    }

    /// Lists the texts at all depths.
    pub(super) fn texts(self) -> impl Iterator<Item = Self> {
        let mut at = self.start;
        std::iter::from_fn(move || {
            while at < self.end {
                match Head::at(self.all, at) {
                    Some(Head { major: TEXT | BYTES, .. }) => {
                        return Item::at(self.all, at, DEPTH_MAX).inspect(|string| at = string.end);
                    }
                    head => at = head.map_or(at + 1, |head| head.end),
                }
            }
            None
        })
        .filter(|string| string.major() == TEXT)
    }

    /// Returns the entry of a map with the length one, which is also the form of a variant with content.
    pub(super) fn lone_entry(self) -> Option<(Self, Self)> {
        (self.major() == MAP && self.head.number == Some(1)).then(|| self.entries().next())?
    }

    pub(super) fn entries(self) -> impl Iterator<Item = (Self, Self)> {
        let mut parts = self.parts();
        std::iter::from_fn(move || parts.next().zip(parts.next()))
    }
}
