//! Paths, the order of values, and JSON as the first release read it.
//!
//! ```text
//!   missing < null < false < true < numbers < strings < arrays < objects
//! ```

use crate::service::documents::document::Document;
use crate::service::documents::json::{self, RAW_KEY};
use crate::service::documents::query::order::{self, encode_text};
use serde_json::{Map, Value};
use std::fmt;

/// The key of a missing field.
pub(super) const MISSING: u8 = 0x08;
/// Greater than all keys.
pub(super) const BEYOND: u8 = 0x70;
/// That release followed special keys until its stack overflowed. Deeper values count as invalid here.
const EXPANDED_DEPTH_MAX: usize = 256;

/// The names of a path. Paths sort by their names, so `a.10` comes before `a.2`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path(Vec<String>);

impl Path {
    pub(super) fn new(text: &str) -> Self {
        let (mut names, mut name, mut chars) = (Vec::new(), String::new(), text.chars());
        while let Some(c) = chars.next() {
            match c {
                '\\' => name.extend(chars.next()),
                '.' => names.push(std::mem::take(&mut name)),
                c => name.push(c),
            }
        }
        names.push(name);
        Path(names)
    }

    pub(super) fn names(&self) -> &[String] {
        &self.0
    }

    /// Returns the value at this path. The path enters an array only by a position.
    pub(super) fn get<'v>(&self, document: &'v Value) -> Option<&'v Value> {
        self.0.iter().try_fold(document, |value, name| match value {
            Value::Array(items) => items.get(position(name)?),
            value => value.get(name),
        })
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(|name| name.replace('\\', "\\\\").replace('.', "\\.")).collect();
        f.write_str(&names.join("."))
    }
}

/// Reads a name as the position of an array element.
pub(super) fn position(name: &str) -> Option<usize> {
    name.parse().ok().filter(|_| name == "0" || !name.starts_with(['0', '+']))
}

/// Returns bytes that sort like the value. No key is a prefix of another key.
pub(super) fn key(value: &Value) -> Vec<u8> {
    let mut key = Vec::new();
    encode(value, &mut key);
    key
}

pub(super) fn field_key(field: Option<&Value>) -> Vec<u8> {
    field.map_or_else(|| vec![MISSING], key)
}

/// Returns the half-open range of first bytes that the keys of this value's type have.
pub(super) fn type_bytes(value: &Value) -> (u8, u8) {
    match value {
        Value::Null => (0x10, 0x11),
        Value::Bool(_) => (0x20, 0x22),
        Value::Number(_) => (0x30, 0x33),
        Value::String(_) => (0x40, 0x41),
        Value::Array(_) => (0x50, 0x51),
        Value::Object(_) => (0x60, 0x61),
    }
}

fn encode(value: &Value, out: &mut Vec<u8>) {
    let first = type_bytes(value).0;
    match value {
        Value::Null | Value::Number(_) | Value::String(_) => order::encode(value, out),
        Value::Bool(value) => out.push(first + u8::from(*value)),
        Value::Array(items) => {
            out.push(first);
            items.iter().for_each(|item| encode(item, out));
            out.push(0);
        }
        Value::Object(fields) => {
            out.push(first);
            for (name, value) in fields {
                encode_text(name, out);
                encode(value, out);
            }
            out.push(0);
        }
    }
}

/// Returns a document's fields. Invalid text gives an empty object.
pub(super) fn fields(document: &Document) -> Value {
    parse(document.as_bytes()).unwrap_or_else(|| Map::new().into())
}

/// Parses JSON as `serde_json` does with `raw_value`: a patch with the special key was refused, and must stay so.
pub(super) fn parse(text: &[u8]) -> Option<Value> {
    let mut value = json::parse(text).ok()?;
    expand(&mut value, EXPANDED_DEPTH_MAX).map(|()| value)
}

fn expand(value: &mut Value, depth_left: usize) -> Option<()> {
    let depth_left = depth_left.checked_sub(1)?;
    match value {
        Value::Object(fields) if fields.keys().next().is_some_and(|name| name == RAW_KEY) => {
            let text = fields[RAW_KEY].as_str().filter(|_| fields.len() == 1)?;
            *value = json::parse(text.as_bytes()).ok()?;
            expand(value, depth_left)
        }
        Value::Object(fields) => fields.values_mut().try_for_each(|field| expand(field, depth_left)),
        Value::Array(items) => items.iter_mut().try_for_each(|item| expand(item, depth_left)),
        _ => Some(()),
    }
}
