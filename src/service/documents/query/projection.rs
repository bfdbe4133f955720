//! Projections select the fields that a query returns.
//!
//! `["name", "address.city"]` returns these fields and the id; `["-secret", "-notes.draft"]` returns all other
//! fields. Inclusions and exclusions cannot be mixed, except for `-_id`. A path into an array applies to each
//! element; numbers are not array positions here.

use super::path::{Path, PathSegment};
use super::{ID, QueryError, TERMS_MAX, as_json, flag};
use crate::service::documents::json::sorted;
use serde_json::{Map, Value, json};

/// A parsed projection. The default projection returns all fields.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Projection {
    included: Vec<Path>,
    excluded: Vec<Path>,
}

impl Projection {
    /// Parses a projection: a list of paths, a comma-separated string of paths, or `{"name": 1, "_id": 0}`.
    ///
    /// # Errors
    /// Fails if the projection is malformed, is too long, or mixes inclusions and exclusions.
    pub fn parse(value: &Value) -> Result<Self, QueryError> {
        let wants = "a list of paths to include, such as [\"name\"], or to leave out, such as [\"-secret\"]";
        let shape = QueryError::Shape { what: "a projection", wants };
        let names: Vec<&str> = match value {
            Value::Null => Vec::new(),
            Value::String(names) => names
                .split(',')
                .map(str::trim)
                .map(|name| super::check_spelling(name).map(|()| name))
                .collect::<Result<_, _>>()?,
            Value::Array(list) => list.iter().map(Value::as_str).collect::<Option<_>>().ok_or(shape)?,
            Value::Object(fields) => {
                let fields = sorted(fields);
                let signed = |(name, shown)| Some(format!("{}{name}", if flag(shown)? { '+' } else { '-' }));
                return Self::parse(&fields.iter().map(signed).collect::<Option<Value>>().ok_or(shape)?);
            }
            _ => return Err(shape),
        };
        if names.len() > TERMS_MAX {
            return Err(QueryError::TooLong { what: "the projection" });
        }
        let mut projection = Self::default();
        for name in names {
            match name.strip_prefix('-') {
                Some(name) => projection.excluded.push(name.parse()?),
                None => projection.included.push(name.strip_prefix('+').unwrap_or(name).parse()?),
            }
        }
        let stray = projection.excluded.iter().map(ToString::to_string).find(|path| path != ID);
        match stray {
            Some(path) if !projection.included.is_empty() => {
                Err(QueryError::Path { path, why: "is excluded while other paths are included: list only one kind" })
            }
            _ => Ok(projection),
        }
    }

    /// Returns the selected fields of `document`.
    pub fn apply(&self, document: &Value) -> Value {
        let mut out = match (self.included.is_empty(), document) {
            (false, Value::Object(fields)) => {
                let paths: Vec<&[PathSegment]> = self.included.iter().map(Path::steps).collect();
                let mut out = included(fields, &paths);
                if let Some(id) = fields.get(ID) {
                    out.insert(ID.into(), id.clone());
                }
                Value::Object(out)
            }
            _ => document.clone(),
        };
        self.excluded.iter().for_each(|path| exclude(&mut out, path.steps()));
        out
    }

    /// Returns the work to apply the projection to a document of this length, as the number
    /// of bytes that could be read in the same time: each path is compared with every field.
    pub(crate) fn cost(&self, bytes: usize) -> u64 {
        let paths = self.included.len() + self.excluded.len();
        (bytes as u64).saturating_mul(paths as u64) / 16
    }

    /// Returns the paths to show besides the id. Without such paths, all fields are shown that are not excluded.
    pub(crate) fn included(&self) -> &[Path] {
        &self.included
    }

    /// Returns whether the projection keeps all fields.
    pub(crate) fn is_all(&self) -> bool {
        self.included.is_empty() && self.excluded.is_empty()
    }

    /// The projection as JSON, which [`Projection::parse`] reads.
    pub fn to_json(&self) -> Value {
        let included = self.included.iter().map(|path| format!("+{path}"));
        let excluded = self.excluded.iter().map(|path| format!("-{path}"));
        json!(included.chain(excluded).collect::<Vec<_>>())
    }
}

fn included(fields: &Map<String, Value>, paths: &[&[PathSegment]]) -> Map<String, Value> {
    let mut out = Map::new();
    for (name, value) in fields {
        let under: Vec<&[PathSegment]> = paths
            .iter()
            .filter(|path| path.first().is_some_and(|step| step.name == *name))
            .map(|path| &path[1..])
            .collect();
        if under.iter().any(|path| path.is_empty()) {
            out.insert(name.clone(), value.clone());
        } else if !under.is_empty()
            && let Some(value) = included_value(value, &under)
        {
            out.insert(name.clone(), value);
        }
    }
    out
}

/// Returns the parts of `value` that `paths` select; `None` for a scalar.
fn included_value(value: &Value, paths: &[&[PathSegment]]) -> Option<Value> {
    match value {
        Value::Object(fields) => Some(Value::Object(included(fields, paths))),
        Value::Array(items) => Some(items.iter().filter_map(|item| included_value(item, paths)).collect()),
        _ => None,
    }
}

fn exclude(value: &mut Value, path: &[PathSegment]) {
    let Some((first, rest)) = path.split_first() else { return };
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| exclude(item, path)),
        Value::Object(fields) if rest.is_empty() => {
            fields.remove(&first.name);
        }
        Value::Object(fields) => {
            if let Some(value) = fields.get_mut(&first.name) {
                exclude(value, rest);
            }
        }
        _ => {}
    }
}

as_json!(Projection, "the projection");
