//! The parsed form in which queries see a JSON value.
//!
//! A [`Value`] takes 640 bytes for the smallest object, eighty times its text, in many small allocations that the
//! allocator keeps. A [`LeanValue`] takes at most eight times its text, in one allocation for each level.

use super::text::{WantedFields, is_object, length, plain_end};
use crate::service::documents::json;
use serde::{Serialize, Serializer};
use serde_json::{Number, Value};
use std::fmt;

/// Text that is nested more deeply reads as null. This is twice the depth of a document, and bounds the stack.
const NESTING_MAX: usize = 2 * super::DEPTH_MAX;

/// A JSON value as flat lists of cells. [`LeanValue::root`] reads it.
#[derive(Clone, Default)]
pub(crate) struct LeanValue {
    root: Cell,
    /// The cells of each depth. So the parts of an array or an object are adjacent, although the text is read only once.
    levels: Vec<Vec<Cell>>,
    strings: String,
}

#[derive(Clone, Copy, Default)]
enum Cell {
    #[default]
    Null,
    Bool(bool),
    Unsigned(u64),
    Negative(i64),
    Float(f64),
    /// A part of the strings.
    String(Span),
    /// The level that holds the elements, and their range in it.
    Array(u32, Span),
    /// The level that holds the members, and their range in it. Names and values alternate, sorted by name.
    Object(u32, Span),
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

    /// Parses compact text into this value, and reuses its allocations. With `wanted`, only these fields of an object
    /// are read; objects inside arrays are read whole.
    pub(crate) fn read(&mut self, text: &[u8], wanted: Option<&WantedFields<'_>>) {
        self.clear();
        self.root = self.parse_wanted(text, wanted, 0);
    }

    /// Calls `visit` with each element of an array, and with its text.
    pub(super) fn for_each_element<'t>(array: &'t [u8], mut visit: impl FnMut(Lean<'_>, &'t [u8])) {
        let (text, mut element, mut at) = (str::from_utf8(array).unwrap_or_default(), LeanValue::default(), 0);
        while enter_part(text, &mut at) {
            let start = at;
            element.clear();
            element.root = element.parse_cell(text, &mut at, 0);
            visit(element.root(), &array[start..at.min(array.len())]);
        }
    }

    fn clear(&mut self) {
        self.strings.clear();
        self.levels.iter_mut().for_each(Vec::clear);
    }

    fn parse_wanted(&mut self, text: &[u8], wanted: Option<&WantedFields<'_>>, level: usize) -> Cell {
        let Some(wanted) = wanted.filter(|wanted| !wanted.is_whole() && is_object(text)) else {
            return str::from_utf8(text).map_or(Cell::Null, |text| self.parse_cell(text, &mut 0, level));
        };
        let first = self.open(level);
        for (name, inner, value) in wanted.members(text) {
            let field = [self.string(name), self.parse_wanted(value, Some(inner), level + 1)];
            self.levels[level].extend(field);
        }
        self.close_object(level, first)
    }

    /// Parses the value at `at`, and moves `at` past it.
    fn parse_cell(&mut self, text: &str, at: &mut usize, level: usize) -> Cell {
        let (start, rest) = (*at, text.as_bytes().get(*at..).unwrap_or_default());
        match rest {
            _ if level == NESTING_MAX => {
                *at += length(rest);
                return Cell::Null;
            }
            [bracket @ (b'{' | b'['), ..] => {
                let first = self.open(level);
                while enter_part(text, at) {
                    let part = self.parse_cell(text, at, level + 1);
                    self.levels[level].push(part);
                }
                *at += 1;
                return if *bracket == b'{' { self.close_object(level, first) } else { self.close_array(level, first) };
            }
            [b'"', ..] => {
                let end = plain_end(rest, 1);
                if rest.get(end) == Some(&b'"') {
                    *at += end + 1;
                    return self.string(&text[start + 1..start + end]);
                }
            }
            // Most numbers are small integers.
            _ => {
                let digits = rest.iter().take(18).take_while(|byte| byte.is_ascii_digit());
                let (count, sum) = digits.fold((0, 0), |(count, sum), it| (count + 1, 10 * sum + u64::from(it - b'0')));
                if count > 0 && matches!(rest.get(count), None | Some(b',' | b']' | b'}')) {
                    *at += count;
                    return Cell::Unsigned(sum);
                }
            }
        }
        *at += length(rest);
        json::parse(&rest[..*at - start]).map_or(Cell::Null, |scalar| self.copy_cell(&scalar, level))
    }

    fn copy_cell(&mut self, value: &Value, level: usize) -> Cell {
        match value {
            Value::Null => Cell::Null,
            Value::Bool(value) => Cell::Bool(*value),
            Value::Number(number) => match number.into() {
                LeanNumber::Unsigned(number) => Cell::Unsigned(number),
                LeanNumber::Negative(number) => Cell::Negative(number),
                LeanNumber::Float(number) => Cell::Float(number),
            },
            Value::String(text) => self.string(text),
            Value::Array(items) => {
                let first = self.open(level);
                for item in items {
                    let item = self.copy_cell(item, level + 1);
                    self.levels[level].push(item);
                }
                self.close_array(level, first)
            }
            Value::Object(fields) => {
                let first = self.open(level);
                for (name, value) in fields {
                    let field = [self.string(name), self.copy_cell(value, level + 1)];
                    self.levels[level].extend(field);
                }
                self.close_object(level, first)
            }
        }
    }

    /// Returns the position of the next cell of a level.
    fn open(&mut self, level: usize) -> usize {
        if level == self.levels.len() {
            self.levels.push(Vec::new());
        }
        self.levels[level].len()
    }

    fn close_array(&self, level: usize, first: usize) -> Cell {
        Cell::Array(level as u32, Span::new(first, self.levels[level].len()))
    }

    fn close_object(&mut self, level: usize, first: usize) -> Cell {
        let (cells, strings) = (&mut self.levels[level], &self.strings);
        // Some features of `serde_json` give the fields another order.
        cells[first..].as_chunks_mut::<2>().0.sort_unstable_by(|[a, _], [b, _]| a.name(strings).cmp(b.name(strings)));
        Cell::Object(level as u32, Span::new(first, cells.len()))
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
        self.view(self.root)
    }

    #[inline]
    fn view(&self, cell: Cell) -> Lean<'_> {
        let cells = |level: u32, span: Span| &self.levels[level as usize][span.range()];
        match cell {
            Cell::Null => Lean::Null,
            Cell::Bool(value) => Lean::Bool(value),
            Cell::Unsigned(number) => Lean::Number(LeanNumber::Unsigned(number)),
            Cell::Negative(number) => Lean::Number(LeanNumber::Negative(number)),
            Cell::Float(number) => Lean::Number(LeanNumber::Float(number)),
            Cell::String(_) => Lean::String(self.name(cell)),
            Cell::Array(level, span) => Lean::Array(Items { whole: self, cells: cells(level, span) }),
            Cell::Object(level, span) => Lean::Object(Fields { whole: self, pairs: cells(level, span).as_chunks().0 }),
        }
    }

    /// Calls `visit` once for each element of the array at `steps`, with the element in the array's place. A step is a
    /// name, and its position if it is a number. Null counts as an empty array, and another value as one element.
    pub(super) fn unwind<'s, E>(
        &mut self,
        mut steps: impl Iterator<Item = (&'s str, Option<usize>)>,
        mut visit: impl FnMut(Lean<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let found = steps.try_fold((self.root, None), |(parent, _), (name, index)| {
            let (level, at) = match (parent, self.view(parent)) {
                (Cell::Array(level, span), _) => (level as usize, span.range().nth(index?)?),
                (Cell::Object(level, span), Lean::Object(fields)) => {
                    (level as usize, span.start as usize + 2 * fields.position(name)? + 1)
                }
                _ => return None,
            };
            Some((self.levels[level][at], Some((level, at))))
        });
        match found {
            None | Some((Cell::Null, _)) => Ok(()),
            Some((Cell::Array(inner, span), Some((level, at)))) => span.range().try_for_each(|element| {
                self.levels[level][at] = self.levels[inner as usize][element];
                visit(self.root())
            }),
            Some(_) => visit(self.root()),
        }
    }
}

/// Moves `at` from the bracket or separator there to the next part of an array or object. Returns false at its end.
fn enter_part(text: &str, at: &mut usize) -> bool {
    if !matches!(text.as_bytes().get(*at), Some(b'[' | b'{' | b',' | b':')) {
        return false;
    }
    *at += 1;
    !matches!(text.as_bytes().get(*at), Some(b']' | b'}') | None)
}

impl Cell {
    fn name(self, strings: &str) -> &str {
        if let Cell::String(part) = self { &strings[part.range()] } else { "" }
    }
}

impl From<&Value> for LeanValue {
    fn from(value: &Value) -> Self {
        let mut copy = LeanValue::default();
        copy.root = copy.copy_cell(value, 0);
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
    cells: &'v [Cell],
}

impl<'v> Items<'v> {
    pub(super) fn iter(self) -> impl ExactSizeIterator<Item = Lean<'v>> {
        self.cells.iter().map(|cell| self.whole.view(*cell))
    }

    pub(super) fn get(self, at: usize) -> Option<Lean<'v>> {
        self.cells.get(at).map(|cell| self.whole.view(*cell))
    }

    pub(super) fn len(self) -> usize {
        self.cells.len()
    }
}

/// The fields of an object, in the order of their names.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'v> {
    whole: &'v LeanValue,
    pairs: &'v [[Cell; 2]],
}

impl<'v> Fields<'v> {
    pub(super) fn iter(self) -> impl ExactSizeIterator<Item = (&'v str, Lean<'v>)> {
        self.pairs.iter().map(|[name, value]| (self.whole.name(*name), self.whole.view(*value)))
    }

    fn position(self, name: &str) -> Option<usize> {
        // Names are short, and a call of `memcmp` costs more than this loop.
        self.pairs.binary_search_by(|[other, _]| self.whole.name(*other).bytes().cmp(name.bytes())).ok()
    }
}

impl Lean<'_> {
    /// Returns a field of an object.
    pub(crate) fn field(self, name: &str) -> Option<Self> {
        let Self::Object(fields) = self else { return None };
        Some(fields.whole.view(fields.pairs[fields.position(name)?][1]))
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
