//! A JSON value that is being changed. Parts that no change has entered stay text, and are copied as text.

use super::path::PathSegment;
use super::text::{elements, members, write_list, write_name};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// See [the module](self).
#[derive(Clone)]
pub(crate) enum Draft<'t> {
    Text(Cow<'t, [u8]>),
    Object(BTreeMap<Cow<'t, str>, Draft<'t>>),
    Array(Vec<Draft<'t>>),
}

impl<'t> Draft<'t> {
    pub(super) const NULL: Self = Self::new(b"null");

    /// Starts with compact JSON text.
    pub(crate) const fn new(text: &'t [u8]) -> Self {
        Draft::Text(Cow::Borrowed(text))
    }

    /// Creates a number or a string.
    pub(crate) fn scalar(value: impl Into<Value>) -> Self {
        Draft::Text(value.into().to_string().into_bytes().into())
    }

    /// Splits the text of an object or an array into its parts.
    pub(crate) fn open(&mut self) -> &mut Self {
        match *self {
            Draft::Text(Cow::Borrowed(text @ [b'{', ..])) => {
                *self = Draft::Object(members(text).map(|(name, value)| (name, Draft::new(value))).collect());
            }
            Draft::Text(Cow::Borrowed(text @ [b'[', ..])) => {
                *self = Draft::Array(elements(text).map(Draft::new).collect())
            }
            _ => {}
        }
        self
    }

    /// Returns the value at `steps`. The path enters an array only by a position.
    pub(super) fn at(&mut self, steps: &[PathSegment]) -> Option<&mut Self> {
        steps.iter().try_fold(self, |parent, step| match parent.open() {
            Draft::Object(fields) => fields.get_mut(step.name.as_str()),
            Draft::Array(items) => items.get_mut(step.index?),
            Draft::Text(_) => None,
        })
    }

    /// Returns the name of the value's type for error messages.
    pub(super) fn type_name(&self) -> &'static str {
        match self.text().first() {
            Some(b'{') => "an object",
            Some(b'[') => "an array",
            Some(b'"') => "a string",
            Some(b'n') => "null",
            Some(b't' | b'f') => "true or false",
            _ => "a number",
        }
    }

    pub(crate) fn text(&self) -> Cow<'_, [u8]> {
        let Draft::Text(text) = self else {
            let mut text = Vec::new();
            self.write(&mut text);
            return text.into();
        };
        Cow::Borrowed(text)
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Draft::Text(text) => out.extend_from_slice(text),
            Draft::Object(fields) => write_list(*b"{}", fields, out, |(name, value), out| {
                write_name(name, out);
                value.write(out);
            }),
            Draft::Array(items) => write_list(*b"[]", items, out, Draft::write),
        }
    }
}
