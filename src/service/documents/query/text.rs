//! Finds values in compact JSON text without parsing them.
//!
//! A parsed value needs many times the memory of its text, and a large document takes long to parse. The store writes
//! all its text itself, so these functions do not validate. Invalid text gives arbitrary parts, but never a panic.

use crate::service::documents::json;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Parses text that the store has written.
pub(super) fn parsed(text: &[u8]) -> Value {
    json::parse(text).unwrap_or_default()
}

/// Returns the position of the first quote or backslash from `at` on, or else the length of the text.
#[inline]
pub(crate) fn plain_end(text: &[u8], at: usize) -> usize {
    // Most names and many values end before a vectorised search has begun.
    let rest = text.get(at..).unwrap_or_default();
    let found = rest.iter().take(12).position(|byte| matches!(byte, b'"' | b'\\'));
    found.or_else(|| memchr::memchr2(b'"', b'\\', rest)).map_or(text.len(), |found| at + found)
}

/// Returns the position after the string whose content starts at `at`.
#[inline]
pub(crate) fn string_end(text: &[u8], mut at: usize) -> usize {
    loop {
        at = plain_end(text, at);
        match text.get(at) {
            Some(b'"') => return at + 1,
            Some(_) => at += 2,
            None => return text.len(),
        }
    }
}

/// Returns the length and the depth of the value at the start of `text`. See [`DEPTH_MAX`](super::DEPTH_MAX).
fn measure(text: &[u8]) -> (usize, usize) {
    let (mut at, mut open, mut deepest) = (0, 0, 0);
    while let Some(byte) = text.get(at) {
        at += 1;
        match byte {
            b',' | b':' | b']' | b'}' if open == 0 => return (at - 1, deepest + 1),
            b']' | b'}' => open -= 1,
            b'[' | b'{' => {
                open += 1;
                if open > deepest && !matches!(text.get(at), Some(b']' | b'}')) {
                    deepest = open;
                }
            }
            b'"' => at = string_end(text, at),
            _ => {}
        }
    }
    (text.len(), deepest + 1)
}

/// Returns the length of the value at the start of `text`.
pub(super) fn length(text: &[u8]) -> usize {
    measure(text).0
}

/// Returns the offset of the element that contains the byte at `position`. `list` must start at an element.
pub(super) fn element_at(list: &[u8], position: usize) -> usize {
    let (mut at, mut open, mut start) = (0, 0, 0);
    while let Some(byte) = list[..position].get(at) {
        at += 1;
        match byte {
            b',' if open == 0 => start = at,
            b']' | b'}' => open -= 1,
            b'[' | b'{' => open += 1,
            b'"' => at = string_end(list, at),
            _ => {}
        }
    }
    start
}

pub(crate) fn depth(text: &[u8]) -> usize {
    measure(text).1
}

/// Iterates over the elements of an array. For an object, names and values alternate.
pub(crate) fn elements(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        // Compact text has exactly one character before each element.
        let (element, rest) = text.get(1..).map(|rest| rest.split_at(length(rest)))?;
        text = rest;
        (!element.is_empty()).then_some(element)
    })
}

pub(crate) fn is_object(text: &[u8]) -> bool {
    text.starts_with(b"{")
}

/// Iterates over the names and values of an object. Other values have no members.
pub(crate) fn members(text: &[u8]) -> impl Iterator<Item = (Cow<'_, str>, &[u8])> {
    let mut parts = elements(if is_object(text) { text } else { &[] });
    std::iter::from_fn(move || {
        let quoted = parts.next()?;
        let name = match quoted.contains(&b'\\') {
            true => Cow::Owned(serde_json::from_slice(quoted).ok()?),
            false => Cow::Borrowed(str::from_utf8(quoted.get(1..quoted.len() - 1)?).ok()?),
        };
        Some((name, parts.next()?))
    })
}

/// Iterates over the names of the fields at all depths, with their escapes.
pub(crate) fn names(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let start = at + memchr::memchr(b'"', &text[at..])? + 1;
            at = string_end(text, start);
            if text.get(at) == Some(&b':') {
                return Some(&text[start..at - 1]);
            }
        }
    })
}

/// Counts the values at all depths, and the objects among them. Empty lists and objects count as two values.
#[cfg(feature = "http")]
pub(crate) fn count_values(text: &[u8]) -> (usize, usize) {
    let (mut at, mut values, mut objects) = (0, 1, 0);
    while let Some(byte) = text.get(at) {
        at += 1;
        match byte {
            b'"' => at = string_end(text, at),
            b',' | b'[' => values += 1,
            b'{' => (values, objects) = (values + 1, objects + 1),
            _ => {}
        }
    }
    (values, objects)
}

/// Writes an array or an object. `write` writes one item.
pub(super) fn write_list<T>(
    brackets: [u8; 2],
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    write: impl Fn(T, &mut Vec<u8>),
) {
    out.push(brackets[0]);
    for (position, item) in items.into_iter().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        write(item, out);
    }
    out.push(brackets[1]);
}

/// Writes the name of a field, with its colon.
pub(super) fn write_name(name: &str, out: &mut Vec<u8>) {
    let _ = serde_json::to_writer(&mut *out, name); // writing to memory cannot fail
    out.push(b':');
}

/// The fields of an object that some paths need.
#[derive(Default)]
pub(crate) struct WantedFields<'p> {
    /// Whether a path ends here.
    is_whole: bool,
    inner: BTreeMap<&'p str, WantedFields<'p>>,
}

impl<'p> WantedFields<'p> {
    /// Adds the field that these names lead to.
    pub(super) fn add(&mut self, names: impl Iterator<Item = &'p str>) {
        names.fold(self, |wanted, name| wanted.inner.entry(name).or_default()).is_whole = true;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.inner.is_empty()
    }

    pub(super) fn members<'t>(&self, text: &'t [u8]) -> impl Iterator<Item = (&'p str, &Self, &'t [u8])> {
        let wanted = |(name, value): (Cow<'_, str>, _)| self.inner.get_key_value(&*name).map(|it| (*it.0, it.1, value));
        members(text).filter_map(wanted).take(self.inner.len())
    }

    /// Returns whether all fields of the value are wanted.
    pub(super) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Returns whether the wanted fields have the same text in two values.
    pub(crate) fn are_same(&self, a: &[u8], b: &[u8]) -> bool {
        if self.is_whole || !is_object(a) || !is_object(b) {
            return a == b;
        }
        let mut others = self.members(b);
        let is_same =
            |(name, wanted, a): (_, &Self, _)| others.next().is_some_and(|b| name == b.0 && wanted.are_same(a, b.2));
        self.members(a).all(is_same) && others.next().is_none()
    }
}
