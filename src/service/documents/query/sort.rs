//! Sort orders: a list of fields, each ascending or descending, with the id as the last field.
//!
//! `["-age", "name"]` sorts by `age` descending, then by `name`, then by `_id`. The id makes each position unique,
//! so a page can resume after a [key](Sort::key). A missing field sorts like null. An array sorts by its smallest
//! element, or by its largest element in descending order.

use super::filter::FilterCost;
use super::lean::{Lean, LeanValue};
use super::order::encoded_len;
use super::path::{Path, split_list};
use super::{QueryError, TERMS_MAX, as_json};
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// The sort direction of a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// Smallest value first.
    Ascending,
    /// Largest value first.
    Descending,
}

impl Direction {
    /// Inverts the bytes of a descending field, so that larger values come first.
    fn turn(self, mut key: Vec<u8>) -> Vec<u8> {
        if self == Direction::Descending {
            key.iter_mut().for_each(|byte| *byte = !*byte);
        }
        key
    }
}

/// A parsed sort. The default sorts by id.
///
/// `Sort::parse(&json!("-score,name"))` sorts by falling score, then by name. `str::parse` expects JSON text, so a
/// string needs its quotation marks there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sort {
    /// The last field is always the id.
    fields: Vec<(Path, Direction)>,
}

impl Default for Sort {
    fn default() -> Self {
        Self { fields: vec![(Path::id(), Direction::Ascending)] }
    }
}

impl Sort {
    /// Parses a sort: a list of paths, or a comma-separated string of paths. The prefix `-` means descending.
    /// `{"age": -1}` works for one field only, because the fields of a JSON object have no order.
    ///
    /// # Errors
    /// Fails if the sort is malformed or too long.
    pub fn parse(value: &Value) -> Result<Self, QueryError> {
        let shape = QueryError::Shape { what: "a sort", wants: "a list of paths, such as [\"-age\", \"name\"]" };
        let listed = Vec::from_iter(value.as_str().into_iter().flat_map(split_list).take(TERMS_MAX + 1));
        let names: Vec<&str> = match value {
            Value::Null => Vec::new(),
            Value::String(_) => listed.iter().map(|name| name.trim()).collect(),
            Value::Array(list) => list.iter().map(Value::as_str).collect::<Option<_>>().ok_or(shape)?,
            Value::Object(fields) if fields.len() <= 1 => {
                let signed = fields.iter().map(|(name, direction)| match direction.as_i64() {
                    Some(1) => Some(format!("+{name}")),
                    Some(-1) => Some(format!("-{name}")),
                    _ => None,
                });
                return Self::parse(&signed.collect::<Option<Value>>().ok_or(shape)?);
            }
            _ => return Err(shape),
        };
        if names.len() > TERMS_MAX {
            return Err(QueryError::TooLong { what: "the sort" });
        }
        let field = |name: &&str| {
            super::check_spelling(name)?;
            let (name, direction) = match name.strip_prefix('-') {
                Some(name) => (name, Direction::Descending),
                None => (name.strip_prefix('+').unwrap_or(name), Direction::Ascending),
            };
            Ok((name.parse()?, direction))
        };
        let mut fields: Vec<(Path, Direction)> = names.iter().map(field).collect::<Result<_, _>>()?;
        let id = Path::id();
        // A repeated field has no effect on the order.
        let mut named = BTreeSet::new();
        fields.retain(|(path, _)| named.insert(path.clone()));
        match fields.iter().position(|(path, _)| *path == id) {
            Some(at) => fields.truncate(at + 1), // ids are unique, so later fields have no effect
            None => fields.push((id, Direction::Ascending)),
        }
        Ok(Self { fields })
    }

    /// The fields in their order; the last is the id.
    pub fn fields(&self) -> &[(Path, Direction)] {
        &self.fields
    }

    /// Compares two documents in this order.
    pub fn compare(&self, a: &Value, b: &Value) -> Ordering {
        self.key(LeanValue::from(a).root()).cmp(&self.key(LeanValue::from(b).root()))
    }

    /// Returns the paths that the sort reads.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.fields.iter().map(|(path, _)| path)
    }

    pub(crate) fn cost(&self) -> FilterCost {
        FilterCost::of_paths(self.fields.len())
    }

    /// Returns the document's sort key. Keys compare bytewise.
    pub(crate) fn key(&self, document: Lean<'_>) -> Vec<u8> {
        let mut key = Vec::new();
        for (path, direction) in &self.fields {
            let mut first: Option<Vec<u8>> = None;
            path.for_each_key(document, |key| {
                let key = direction.turn(key);
                if first.as_ref().is_none_or(|first| key < *first) {
                    first = Some(key);
                }
            });
            key.extend(first.unwrap_or_default());
        }
        key
    }

    /// Returns the first `fields` fields of a sort key, encoded as in an index.
    pub(crate) fn index_prefix(&self, key: &[u8], fields: usize) -> Vec<u8> {
        let mut prefix = Vec::new();
        for (_, direction) in self.fields.iter().take(fields) {
            let rest = direction.turn(key[prefix.len()..].to_vec());
            prefix.extend_from_slice(&rest[..encoded_len(&rest)]);
        }
        prefix
    }

    /// Returns the sort as JSON, which [`Sort::parse`] reads.
    pub fn to_json(&self) -> Value {
        // The parser adds the id. With the id a sort of `TERMS_MAX` fields would be too long to be read again.
        let fields = match self.fields.split_last() {
            Some(((path, Direction::Ascending), fields)) if *path == Path::id() => fields,
            _ => &self.fields,
        };
        let name = |(path, direction): &(Path, Direction)| match direction {
            Direction::Ascending => format!("+{path}"),
            Direction::Descending => format!("-{path}"),
        };
        json!(fields.iter().map(name).collect::<Vec<_>>())
    }
}

as_json!(Sort, "the sort");
