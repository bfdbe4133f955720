//! Field paths: names joined by dots.
//!
//! `address.city` is the field `city` of the object `address`; `tags.0` the first
//! element of the array `tags` (or the field `0` of an object). A dot or a backslash
//! in a name is written with a backslash before it, and so is a `$` at the start of a name.
//!
//! In filters, sorts and indexes, a path also looks into arrays: `items.sku` reaches the field `sku` of each object in
//! the array `items`.

use super::lean::{Items, Lean};
use super::order::{NO_ELEMENTS, NULL, encoded};
use super::text::WantedFields;
use super::{ID, QueryError, is_operator};
use serde_json::Value;
use std::fmt;
use std::str::FromStr;

/// Maximum number of segments in a path.
pub const STEPS_MAX: usize = 32;
/// Longest path, in bytes.
pub const PATH_BYTES_MAX: usize = 512;

/// Why a name with an unescaped `$` is refused.
pub(super) const DOLLAR_NAME: &str = "has a name that starts with '$': write such a field as in '\\$ net' (in JSON: \
                                      \"\\\\$ net\"), and name an array element by its position, as in 'items.0'";

/// A field's place in a document.
///
/// Dots join the names: `address.city`. A backslash stands before a dot or a backslash in a name, and before a `$` at
/// its start: `PM2\.5`, `\$ net`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Path(Vec<PathSegment>);

/// One name of a path.
///
/// The position is compared before the name, so that `a.2` comes before `a.10`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct PathSegment {
    /// The position of an array element, if the name is a number.
    pub(super) index: Option<usize>,
    pub(super) name: String,
}

impl PathSegment {
    fn new(name: String) -> Self {
        let canonical = name == "0" || !name.starts_with('0');
        let digits = !name.is_empty() && name.len() <= 9 && name.bytes().all(|byte| byte.is_ascii_digit());
        let index = if canonical && digits { name.parse().ok() } else { None };
        Self { index, name }
    }

    fn get<'v>(&self, value: Lean<'v>) -> Option<Lean<'v>> {
        match value {
            Lean::Array(items) => items.get(self.index?),
            _ => value.field(&self.name),
        }
    }
}

/// One end of a path in a document. A path through an array has one end for each element.
#[derive(Clone, Copy)]
pub(super) enum Reached<'v> {
    /// The value of a field. If the value is an array, tests also apply to its elements.
    Field(Lean<'v>),
    /// An element of an array, tested as a whole.
    Element(Lean<'v>),
    /// The field is missing, which counts as null.
    Missing,
    /// The path cannot continue inside an array. As in MongoDB, this end sorts like null but does not match null.
    DeadEnd,
}

impl<'v> Reached<'v> {
    pub(super) fn value(self) -> Option<Lean<'v>> {
        match self {
            Self::Field(value) | Self::Element(value) => Some(value),
            Self::Missing | Self::DeadEnd => None,
        }
    }

    /// Returns the elements of an array field, or else the single value.
    fn values(self) -> impl Iterator<Item = Lean<'v>> {
        let items = if let Self::Field(Lean::Array(items)) = self { Some(items) } else { None };
        items.into_iter().flat_map(Items::iter).chain(self.value().filter(|_| items.is_none()))
    }
}

/// Calls `test` for each end of `steps` below `value`, until `test` returns true.
fn any_end<'v>(steps: &[PathSegment], value: Lean<'v>, test: &mut dyn FnMut(Reached<'v>) -> bool) -> bool {
    let Some((step, rest)) = steps.split_first() else { return test(Reached::Field(value)) };
    match (value, step.get(value)) {
        (Lean::Array(_), Some(item)) if rest.is_empty() => test(Reached::Element(item)),
        (Lean::Array(_), Some(item)) if !item.is_object() && !item.is_array() => test(Reached::DeadEnd),
        (_, Some(inner)) => any_end(rest, inner, test),
        (Lean::Array(items), None) if items.len() == 0 => test(Reached::DeadEnd),
        (Lean::Array(items), None) => {
            items.iter().any(|item| if item.is_object() { any_end(steps, item, test) } else { test(Reached::DeadEnd) })
        }
        (_, None) => test(Reached::Missing),
    }
}

impl Path {
    /// Returns the path of a document's id.
    pub(crate) fn id() -> Self {
        Self(vec![PathSegment::new(ID.into())])
    }

    /// Returns the path through these names, which have no escapes.
    pub(crate) fn of_names<S: Into<String>>(names: impl IntoIterator<Item = S>) -> Self {
        let path = Self(names.into_iter().map(|name| PathSegment::new(name.into())).collect());
        debug_assert!(!path.0.is_empty(), "a path has a name");
        path
    }

    /// Returns whether the path needs the escape `\$`, which replicas read from cluster level 3 on.
    pub(crate) fn has_dollar_name(&self) -> bool {
        self.names().any(is_operator)
    }

    /// Tells users how to write this path.
    pub(crate) fn spelling(&self) -> String {
        let text = self.to_string();
        format!("{} in JSON, and '{}' in a list of paths", Value::from(text.as_str()), text.replace(',', r"\,"))
    }

    /// Returns the names of the path, without escapes.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|step| step.name.as_str())
    }

    /// Returns the name of the document's field in which the path starts.
    pub(crate) fn root(&self) -> &str {
        &self.0[0].name
    }

    /// Returns whether `test` holds for an end of this path.
    pub(super) fn any<'v>(&self, document: Lean<'v>, mut test: impl FnMut(Reached<'v>) -> bool) -> bool {
        any_end(&self.0, document, &mut test)
    }

    /// Returns whether the path reaches a value.
    pub(crate) fn exists(&self, document: Lean<'_>) -> bool {
        self.any(document, |end| end.value().is_some())
    }

    /// Calls `visit` with each value that the path reaches, until it fails. An array field gives its elements.
    pub(crate) fn try_for_each<'v, E>(
        &self,
        document: Lean<'v>,
        mut visit: impl FnMut(Lean<'v>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut outcome = Ok(());
        self.any(document, |end| {
            // Unlike a filter, MongoDB's `distinct` also looks into an array at a position.
            outcome = end.value().map_or(end, Reached::Field).values().try_for_each(&mut visit);
            outcome.is_err()
        });
        outcome
    }

    /// Calls `visit` with each key under which the field is indexed and sorted. There is at least one key.
    pub(crate) fn for_each_key(&self, document: Lean<'_>, mut visit: impl FnMut(Vec<u8>)) {
        self.any(document, |end| {
            match end {
                Reached::Missing | Reached::DeadEnd => visit(vec![NULL]),
                Reached::Field(Lean::Array(items)) if items.len() == 0 => visit(vec![NO_ELEMENTS]),
                _ => end.values().for_each(|value| visit(encoded(value))),
            }
            false
        });
    }

    /// Returns the path of the first `steps` names. With 0, the path leads to the document itself.
    pub(super) fn first(&self, steps: usize) -> Self {
        Self(self.0[..steps].to_vec())
    }

    /// Returns the value at this path in `document`. The path enters an array only by a position.
    pub fn get<'v>(&self, document: &'v Value) -> Option<&'v Value> {
        self.0.iter().try_fold(document, |value, step| match value {
            Value::Array(items) => items.get(step.index?),
            value => value.get(&step.name),
        })
    }

    /// See [`Path::get`].
    pub(crate) fn get_lean<'v>(&self, document: Lean<'v>) -> Option<Lean<'v>> {
        self.0.iter().try_fold(document, |value, step| step.get(value))
    }

    pub(super) fn steps(&self) -> &[PathSegment] {
        &self.0
    }

    /// Returns whether the paths are equal or one path is a prefix of the other.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(a, b)| a == b)
    }
}

impl FromStr for Path {
    type Err = QueryError;

    fn from_str(text: &str) -> Result<Self, QueryError> {
        let refused = |why| Err(QueryError::Path { path: text.chars().take(80).collect(), why });
        if text.len() > PATH_BYTES_MAX {
            return refused("is longer than 512 bytes");
        }
        let (mut steps, mut name, mut chars) = (Vec::new(), String::new(), text.chars());
        let mut escaped_dollars = Vec::new();
        while let Some(c) = chars.next() {
            match c {
                '\\' => match chars.next() {
                    Some(c @ ('.' | '\\')) => name.push(c),
                    Some('$') if name.is_empty() => {
                        escaped_dollars.push(steps.len());
                        name.push('$');
                    }
                    _ => return refused(r"has an invalid escape: write a backslash in a name as \\ (in JSON: \\\\)"),
                },
                '.' => steps.push(PathSegment::new(std::mem::take(&mut name))),
                c => name.push(c),
            }
        }
        steps.push(PathSegment::new(name));
        if text.is_empty() {
            return refused("has an empty name");
        } else if steps.iter().any(|step| step.name.is_empty()) {
            return refused(r#"has an empty name: write a dot in a name as in 'No\.' (in JSON: "No\\.")"#);
        }
        // The escape `\$` is required for names that look like operators, and refused for all others. With only one
        // spelling for each name, `has_dollar_name` can tell from the names whether the text had the escape.
        match steps.iter().enumerate().find(|(at, step)| is_operator(&step.name) != escaped_dollars.contains(at)) {
            Some((_, step)) if is_operator(&step.name) => return refused(DOLLAR_NAME),
            Some(_) => return refused("needs no backslash before '$'"),
            None => {}
        }
        if steps.len() > STEPS_MAX {
            return refused("has more than 32 steps");
        }
        Ok(Self(steps))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, step) in self.0.iter().enumerate() {
            let dot = if at > 0 { "." } else { "" };
            let escape = if is_operator(&step.name) { "\\" } else { "" };
            write!(f, "{dot}{escape}{}", step.name.replace('\\', "\\\\").replace('.', "\\."))?;
        }
        Ok(())
    }
}

/// Splits a list at its commas. `\,` is a comma inside an item; all other escapes stay.
pub(crate) fn split_list(text: &str) -> impl Iterator<Item = String> {
    let mut is_escaped = false;
    let items = text.split(move |c| {
        let separates = c == ',' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        separates
    });
    items.map(|item| item.replace(r"\,", ","))
}

impl<'p> FromIterator<&'p Path> for WantedFields<'p> {
    fn from_iter<I: IntoIterator<Item = &'p Path>>(paths: I) -> Self {
        let mut all = WantedFields::default();
        for path in paths {
            all.add(path.steps().iter().map(|step| &*step.name));
        }
        all
    }
}
