//! The parsed form in which queries see a JSON value.
//!
//! A [`Value`] takes 640 bytes for the smallest object, eighty times its text. A [`Lean`] value takes at most about
//! sixteen times its text, and borrows its strings.

use super::text::{elements, members};
use crate::service::documents::json;
use serde::{Serialize, Serializer};
use serde_json::{Number, Value};
use std::borrow::Cow;
use std::fmt;

/// Text that is nested more deeply reads as null. This is twice the depth of a document, and bounds the stack.
const NESTING_MAX: usize = 2 * super::DEPTH_MAX;

/// See [the module](self).
#[derive(Clone, Default, Debug)]
pub(crate) enum Lean<'t> {
    #[default]
    Null,
    Bool(bool),
    Number(Number),
    String(Cow<'t, str>),
    Array(Box<[Lean<'t>]>),
    /// Sorted by name. Build it with [`Lean::object`].
    Object(Box<[(Cow<'t, str>, Lean<'t>)]>),
}

impl<'t> Lean<'t> {
    /// Parses compact text. Invalid text gives an arbitrary value, but never a panic.
    pub(crate) fn parse(text: &'t [u8]) -> Self {
        Self::parse_nested(text, NESTING_MAX)
    }

    fn parse_nested(text: &'t [u8], levels: usize) -> Self {
        let inner = |text| Self::parse_nested(text, levels - 1);
        match text {
            _ if levels == 0 => Self::Null,
            [b'{', ..] => Self::object(members(text).map(|(name, value)| (name, inner(value)))),
            [b'[', ..] => Self::Array(elements(text).map(inner).collect()),
            [b'"', content @ .., b'"'] if !content.contains(&b'\\') => {
                str::from_utf8(content).map_or(Self::Null, |content| Self::String(content.into()))
            }
            _ => match json::parse(text) {
                Ok(Value::Bool(value)) => Self::Bool(value),
                Ok(Value::Number(number)) => Self::Number(number),
                Ok(Value::String(content)) => Self::String(content.into()),
                _ => Self::Null,
            },
        }
    }

    /// Creates an object from fields with different names, in any order.
    pub(crate) fn object(fields: impl IntoIterator<Item = (Cow<'t, str>, Self)>) -> Self {
        let mut fields: Box<[_]> = fields.into_iter().collect();
        fields.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        Self::Object(fields)
    }

    /// Returns a copy that borrows nothing.
    pub(crate) fn detached(&self) -> Lean<'static> {
        match self {
            Self::Null => Lean::Null,
            Self::Bool(value) => Lean::Bool(*value),
            Self::Number(number) => Lean::Number(number.clone()),
            Self::String(text) => Lean::String(text.to_string().into()),
            Self::Array(items) => Lean::Array(items.iter().map(Self::detached).collect()),
            Self::Object(fields) => {
                Lean::Object(fields.iter().map(|(name, value)| (name.to_string().into(), value.detached())).collect())
            }
        }
    }

    /// Returns a field of an object.
    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        let Self::Object(fields) = self else { return None };
        Some(&fields[position(fields, name)?].1)
    }

    pub(super) fn field_mut(&mut self, name: &str) -> Option<&mut Self> {
        let Self::Object(fields) = self else { return None };
        Some(&mut fields[position(fields, name)?].1)
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(super) fn is_array(&self) -> bool {
        matches!(self, Self::Array(_))
    }

    pub(super) fn is_object(&self) -> bool {
        matches!(self, Self::Object(_))
    }
}

fn position(fields: &[(Cow<'_, str>, Lean<'_>)], name: &str) -> Option<usize> {
    fields.binary_search_by(|(other, _)| other.as_ref().cmp(name)).ok()
}

impl<'t> From<&'t Value> for Lean<'t> {
    fn from(value: &'t Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => Self::Number(number.clone()),
            Value::String(text) => Self::String(text.into()),
            Value::Array(items) => Self::Array(items.iter().map(Self::from).collect()),
            Value::Object(fields) => Self::object(fields.iter().map(|(name, value)| (name.into(), value.into()))),
        }
    }
}

impl Serialize for Lean<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Number(number) => number.serialize(serializer),
            Self::String(text) => serializer.serialize_str(text),
            Self::Array(items) => serializer.collect_seq(items),
            Self::Object(fields) => serializer.collect_map(fields.iter().map(|(name, value)| (name, value))),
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
