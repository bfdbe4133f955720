//! Sort orders: a list of fields, each ascending or descending, with the id as the last field.
//!
//! `["-age", "name"]` sorts by `age` descending, then by `name`, then by `_id`. The id makes each position unique,
//! so a page can resume after a [key](Sort::key). Missing fields sort before all values.

use super::order::{compare_fields, encode_field};
use super::path::Path;
use super::{ID, QueryError, TERMS_MAX, as_json};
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
        Self { fields: vec![(id(), Direction::Ascending)] }
    }
}

fn id() -> Path {
    ID.parse().expect("a plain name is a path")
}

impl Sort {
    /// Parses a sort: a list of paths, or a comma-separated string of paths. The prefix `-` means descending.
    ///
    /// # Errors
    /// Fails if the sort is malformed or too long.
    pub fn parse(value: &Value) -> Result<Self, QueryError> {
        let shape = QueryError::Shape { what: "a sort", wants: "a list of paths, such as [\"-age\", \"name\"]" };
        let names: Vec<&str> = match value {
            Value::Null => Vec::new(),
            Value::String(names) => names.split(',').map(str::trim).collect(),
            Value::Array(list) => list.iter().map(Value::as_str).collect::<Option<_>>().ok_or(shape)?,
            _ => return Err(shape),
        };
        if names.len() > TERMS_MAX {
            return Err(QueryError::TooLong { what: "the sort" });
        }
        let field = |name: &&str| {
            let (name, direction) = match name.strip_prefix('-') {
                Some(name) => (name, Direction::Descending),
                None => (name.strip_prefix('+').unwrap_or(name), Direction::Ascending),
            };
            Ok((name.parse()?, direction))
        };
        let mut fields: Vec<(Path, Direction)> = names.iter().map(field).collect::<Result<_, _>>()?;
        let id = id();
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
        let orders = self.fields.iter().map(|(path, direction)| {
            let order = compare_fields(path.get(a), path.get(b));
            if *direction == Direction::Descending { order.reverse() } else { order }
        });
        orders.into_iter().find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// Returns the document's sort key. Keys compare bytewise in the order of [`Sort::compare`].
    pub(crate) fn key(&self, document: &Value) -> Vec<u8> {
        let mut key = Vec::new();
        for (path, direction) in &self.fields {
            let start = key.len();
            encode_field(path.get(document), &mut key);
            if *direction == Direction::Descending {
                key[start..].iter_mut().for_each(|byte| *byte = !*byte);
            }
        }
        key
    }

    /// Returns the sort as JSON, which [`Sort::parse`] reads.
    pub fn to_json(&self) -> Value {
        // The parser adds the id. With the id a sort of `TERMS_MAX` fields would be too long to be read again.
        let fields = match self.fields.split_last() {
            Some(((path, Direction::Ascending), fields)) if *path == id() => fields,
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
