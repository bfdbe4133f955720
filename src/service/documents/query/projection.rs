//! Projections select the fields that a query returns.
//!
//! `["name", "address.city"]` returns these fields and the id; `["-secret", "-notes.draft"]` returns all other
//! fields. Inclusions and exclusions cannot be mixed, except for `-_id`. A path into an array applies to each
//! element; numbers are not array positions here.

use super::path::{Path, PathSegment, split_list};
use super::text::{elements, is_object, members, parsed, write_list, write_name};
use super::{ID, QueryError, TERMS_MAX, as_json, flag};
use crate::service::documents::json::sorted;
use serde_json::{Value, json};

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
        let listed = Vec::from_iter(value.as_str().into_iter().flat_map(split_list).take(TERMS_MAX + 1));
        let names: Vec<&str> = match value {
            Value::Null => Vec::new(),
            Value::String(_) => listed
                .iter()
                .map(|name| name.trim())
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
        if self.is_all() { document.clone() } else { parsed(&self.apply_to_text(document.to_string().as_bytes())) }
    }

    /// Like [`Projection::apply`], for compact text. It parses nothing.
    pub(crate) fn apply_to_text(&self, document: &[u8]) -> Vec<u8> {
        let (id, mut out) = (Path::id(), Vec::new());
        let includes = !self.included.is_empty() && is_object(document);
        let paths: Vec<_> = match includes {
            // Beside included paths, only the id can be excluded.
            true => {
                let shows_id = self.excluded.is_empty();
                let others = self.included.iter().filter(|path| path.root() != ID);
                others.chain(shows_id.then_some(&id)).map(Path::steps).collect()
            }
            false => self.excluded.iter().map(Path::steps).collect(),
        };
        write_selected(document, &paths, includes, &mut out);
        out
    }

    /// Returns the work to apply the projection to a document of this length, as the number
    /// of bytes that could be read in the same time: each path is compared with every field.
    pub(crate) fn cost(&self, bytes: usize) -> u64 {
        let paths = self.included.len() + self.excluded.len();
        (bytes as u64).saturating_mul(paths as u64) / 16
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.included.iter().chain(&self.excluded)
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

/// Writes the parts of `value` that `paths` include, or else the parts that they do not exclude.
fn write_selected(value: &[u8], paths: &[&[PathSegment]], includes: bool, out: &mut Vec<u8>) {
    // An included path that continues below a scalar selects nothing.
    let remains = |value: &[u8]| !includes || matches!(value, [b'{' | b'[', ..]);
    match value {
        [b'[', ..] if !paths.is_empty() => {
            write_list(*b"[]", elements(value).filter(|item| remains(item)), out, |item, out| {
                write_selected(item, paths, includes, out);
            });
        }
        [b'{', ..] if includes || !paths.is_empty() => {
            let fields = members(value).filter_map(|(name, value)| {
                let below = paths.iter().filter_map(|path| path.split_first());
                let below: Vec<_> = below.filter(|(first, _)| first.name == name).map(|(_, rest)| rest).collect();
                match below.iter().any(|rest| rest.is_empty()) {
                    true => includes.then_some((name, value, None)),
                    false if below.is_empty() => (!includes).then_some((name, value, None)),
                    false => remains(value).then_some((name, value, Some(below))),
                }
            });
            write_list(*b"{}", fields, out, |(name, value, below), out| {
                write_name(&name, out);
                match below {
                    Some(below) => write_selected(value, &below, includes, out),
                    None => out.extend_from_slice(value),
                }
            });
        }
        _ => out.extend_from_slice(value),
    }
}

as_json!(Projection, "the projection");
