//! The parsed form in which queries see a JSON value.
//!
//! A [`Value`] takes 640 bytes for the smallest object, eighty times its text, in many small allocations that the
//! allocator keeps. A [`LeanValue`] takes at most eight times its text, in two allocations.

use super::text::{WantedFields, elements, members};
use crate::service::documents::json;
use serde::{Serialize, Serializer};
use serde_json::{Number, Value};
use std::cmp::Ordering;
use std::fmt;

/// Text that is nested more deeply reads as null. This is twice the depth of a document, and bounds the stack.
const NESTING_MAX: usize = 2 * super::DEPTH_MAX;

/// A JSON value as a flat list of cells. [`LeanValue::root`] reads it.
#[derive(Clone, Default)]
pub(crate) struct LeanValue {
    /// The first cell is the value itself. The parts of an array or an object are adjacent.
    cells: Vec<Cell>,
    strings: String,
}

#[derive(Clone, Copy)]
enum Cell {
    Null,
    Bool(bool),
    Number(LeanNumber),
    /// A part of the strings.
    String(Span),
    /// Cells.
    Array(Span),
    /// Cells, in which names and values alternate. The names are sorted.
    Object(Span),
    /// A part of the parent's text, during parsing.
    Unread(Span),
}

#[derive(Clone, Copy)]
struct Span {
    start: u32,
    end: u32,
}

impl Span {
    /// Requests and documents are far below 4 GiB.
    fn new(start: usize, end: usize) -> Self {
        Span { start: start as u32, end: end as u32 }
    }

    /// Returns the place of `part` in `text`.
    fn of(part: &[u8], text: &[u8]) -> Self {
        let start = part.as_ptr().addr() - text.as_ptr().addr();
        Span::new(start, start + part.len())
    }

    fn range(self) -> std::ops::Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// A number that can be copied.
#[derive(Clone, Copy)]
pub(crate) enum LeanNumber {
    Unsigned(u64),
    Negative(i64),
    Float(f64),
}

impl From<&Number> for LeanNumber {
    fn from(number: &Number) -> Self {
        let integer = number.as_u64().map(Self::Unsigned).or(number.as_i64().map(Self::Negative));
        integer.unwrap_or_else(|| Self::Float(number.as_f64().unwrap_or(0.0)))
    }
}

impl From<LeanNumber> for Number {
    fn from(number: LeanNumber) -> Self {
        match number {
            LeanNumber::Unsigned(number) => number.into(),
            LeanNumber::Negative(number) => number.into(),
            LeanNumber::Float(number) => Number::from_f64(number).unwrap_or(0.into()),
        }
    }
}

impl LeanValue {
    /// Parses compact text. Invalid text gives an arbitrary value, but never a panic.
    pub(crate) fn parse(text: &[u8]) -> Self {
        let mut value = LeanValue::default();
        value.read(text, None);
        value
    }

    /// Replaces the value with compact text, and keeps its memory. Of objects outside of arrays, only the `wanted`
    /// fields are read.
    pub(crate) fn read(&mut self, text: &[u8], wanted: Option<&WantedFields<'_>>) {
        self.strings.clear();
        self.cells.clear();
        self.cells.push(Cell::Null);
        self.cells[0] = self.parse_cell(text, wanted, NESTING_MAX);
    }

    fn parse_cell(&mut self, text: &[u8], wanted: Option<&WantedFields<'_>>, levels: usize) -> Cell {
        let first = self.cells.len();
        match text {
            _ if levels == 0 => Cell::Null,
            [b'{', ..] => {
                let wanted = wanted.filter(|wanted| !wanted.is_whole());
                let mut add = |name: &str, value| {
                    let name = self.string(name);
                    self.cells.extend([name, Cell::Unread(Span::of(value, text))]);
                };
                match wanted {
                    Some(wanted) => wanted.members(text).for_each(|(name, _, value)| add(name, value)),
                    None => members(text).for_each(|(name, value)| add(&name, value)),
                }
                Cell::Object(self.parse_parts(first, text, wanted, levels)).sorted(self)
            }
            [b'[', ..] => {
                self.cells.extend(elements(text).map(|element| Cell::Unread(Span::of(element, text))));
                Cell::Array(self.parse_parts(first, text, None, levels))
            }
            [b'"', content @ .., b'"'] if !content.contains(&b'\\') => {
                str::from_utf8(content).map_or(Cell::Null, |content| self.string(content))
            }
            // Most numbers are small integers.
            [b'0'..=b'9', ..] if text.len() < 19 && text.iter().all(u8::is_ascii_digit) => {
                Cell::Number(LeanNumber::Unsigned(text.iter().fold(0, |all, digit| 10 * all + u64::from(digit - b'0'))))
            }
            _ => json::parse(text).map_or(Cell::Null, |scalar| self.copy_cell(&scalar)),
        }
    }

    /// Parses the unread cells from `first` on, which are parts of `text`.
    fn parse_parts(&mut self, first: usize, text: &[u8], wanted: Option<&WantedFields<'_>>, levels: usize) -> Span {
        let parts = Span::new(first, self.cells.len());
        for at in parts.range() {
            if let Cell::Unread(part) = self.cells[at] {
                let wanted = wanted.and_then(|wanted| wanted.inside(self.name(self.cells[at - 1])));
                self.cells[at] = self.parse_cell(&text[part.range()], wanted, levels - 1);
            }
        }
        parts
    }

    fn copy_cell(&mut self, value: &Value) -> Cell {
        let first = self.cells.len();
        match value {
            Value::Null => Cell::Null,
            Value::Bool(value) => Cell::Bool(*value),
            Value::Number(number) => Cell::Number(number.into()),
            Value::String(text) => self.string(text),
            Value::Array(items) => {
                self.cells.resize(first + items.len(), Cell::Null);
                for (at, item) in (first..).zip(items) {
                    self.cells[at] = self.copy_cell(item);
                }
                Cell::Array(Span::new(first, first + items.len()))
            }
            Value::Object(fields) => {
                self.cells.resize(first + 2 * fields.len(), Cell::Null);
                for (at, (name, value)) in (first..).step_by(2).zip(fields) {
                    (self.cells[at], self.cells[at + 1]) = (self.string(name), self.copy_cell(value));
                }
                Cell::Object(Span::new(first, first + 2 * fields.len())).sorted(self)
            }
        }
    }

    fn string(&mut self, text: &str) -> Cell {
        self.strings.push_str(text);
        Cell::String(Span::new(self.strings.len() - text.len(), self.strings.len()))
    }

    fn name(&self, cell: Cell) -> &str {
        cell.name(&self.strings)
    }

    /// Returns the value for reading. The default is null.
    pub(crate) fn root(&self) -> Lean<'_> {
        self.cells.first().map_or(Lean::Null, |cell| self.view(*cell))
    }

    fn view(&self, cell: Cell) -> Lean<'_> {
        match cell {
            Cell::Null | Cell::Unread(_) => Lean::Null,
            Cell::Bool(value) => Lean::Bool(value),
            Cell::Number(number) => Lean::Number(number),
            Cell::String(_) => Lean::String(self.name(cell)),
            Cell::Array(cells) => Lean::Array(Items { whole: self, cells }),
            Cell::Object(cells) => Lean::Object(Fields { whole: self, cells }),
        }
    }

    /// Calls `visit` once for each element of the array at `steps`, with the element in the array's place. A step is a
    /// name, and its position if it is a number. Null counts as an empty array, and another value as one element.
    pub(super) fn unwind<'s, E>(
        &mut self,
        mut steps: impl Iterator<Item = (&'s str, Option<usize>)>,
        mut visit: impl FnMut(Lean<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let place = steps.try_fold(0, |at, (name, index)| match self.view(*self.cells.get(at)?) {
            Lean::Array(items) => items.cells.range().nth(index?),
            Lean::Object(fields) => fields.place(name),
            _ => None,
        });
        let Some(place) = place else { return Ok(()) };
        let elements = match self.cells[place] {
            Cell::Null => 0..0,
            Cell::Array(cells) => cells.range(),
            _ => place..place + 1,
        };
        for element in elements {
            self.cells[place] = self.cells[element];
            visit(self.root())?;
        }
        Ok(())
    }
}

impl Cell {
    fn name(self, strings: &str) -> &str {
        if let Cell::String(part) = self { &strings[part.range()] } else { "" }
    }

    /// Sorts the fields of an object. Some features of `serde_json` give them another order.
    fn sorted(self, whole: &mut LeanValue) -> Self {
        if let Cell::Object(cells) = self {
            let (fields, strings) = (whole.cells[cells.range()].as_chunks_mut::<2>().0, &whole.strings);
            fields.sort_unstable_by(|[a, _], [b, _]| a.name(strings).cmp(b.name(strings)));
        }
        self
    }
}

impl From<&Value> for LeanValue {
    fn from(value: &Value) -> Self {
        let mut copy = LeanValue { cells: vec![Cell::Null], strings: String::new() };
        copy.cells[0] = copy.copy_cell(value);
        copy
    }
}

impl fmt::Debug for LeanValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.root(), f)
    }
}

/// A value within a [`LeanValue`].
#[derive(Clone, Copy, Default)]
pub(crate) enum Lean<'v> {
    #[default]
    Null,
    Bool(bool),
    Number(LeanNumber),
    String(&'v str),
    Array(Items<'v>),
    Object(Fields<'v>),
}

/// The elements of an array.
#[derive(Clone, Copy)]
pub(crate) struct Items<'v> {
    whole: &'v LeanValue,
    cells: Span,
}

impl<'v> Items<'v> {
    pub(super) fn iter(self) -> impl ExactSizeIterator<Item = Lean<'v>> {
        self.whole.cells[self.cells.range()].iter().map(|cell| self.whole.view(*cell))
    }

    pub(super) fn get(self, at: usize) -> Option<Lean<'v>> {
        self.whole.cells[self.cells.range()].get(at).map(|cell| self.whole.view(*cell))
    }

    pub(super) fn len(self) -> usize {
        self.cells.range().len()
    }
}

/// The fields of an object, in the order of their names.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'v> {
    whole: &'v LeanValue,
    cells: Span,
}

impl<'v> Fields<'v> {
    fn pairs(self) -> &'v [[Cell; 2]] {
        self.whole.cells[self.cells.range()].as_chunks().0
    }

    pub(super) fn iter(self) -> impl ExactSizeIterator<Item = (&'v str, Lean<'v>)> {
        self.pairs().iter().map(|[name, value]| (self.whole.name(*name), self.whole.view(*value)))
    }

    /// Returns the position of a field's value among all cells.
    fn place(self, name: &str) -> Option<usize> {
        let order = |[other, _]: &[Cell; 2]| -> Ordering { self.whole.name(*other).cmp(name) };
        Some(self.cells.start as usize + 2 * self.pairs().binary_search_by(order).ok()? + 1)
    }
}

impl Lean<'_> {
    /// Returns a field of an object.
    pub(crate) fn field(self, name: &str) -> Option<Self> {
        let Self::Object(fields) = self else { return None };
        Some(fields.whole.view(fields.whole.cells[fields.place(name)?]))
    }

    pub(crate) fn is_null(self) -> bool {
        matches!(self, Self::Null)
    }

    pub(super) fn is_array(self) -> bool {
        matches!(self, Self::Array(_))
    }

    pub(super) fn is_object(self) -> bool {
        matches!(self, Self::Object(_))
    }
}

impl Serialize for Lean<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(value),
            Self::Number(number) => Number::from(number).serialize(serializer),
            Self::String(text) => serializer.serialize_str(text),
            Self::Array(items) => serializer.collect_seq(items.iter()),
            Self::Object(fields) => serializer.collect_map(fields.iter()),
        }
    }
}

/// Writes compact JSON text, or indented text for `{:#}`.
impl fmt::Display for Lean<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if f.alternate() { serde_json::to_string_pretty(self) } else { serde_json::to_string(self) };
        f.write_str(&text.map_err(|_| fmt::Error)?)
    }
}
