//! The query language: pure functions of JSON values.
//!
//! | file | contents |
//! |---|---|
//! | [`order`] | the total order over mixed types, and bytes in the same order |
//! | [`path`] | where a field is: `address.city`, `tags.0` |
//! | [`filter`] | which documents: `{"age": {"$gte": 18}, "$or": [..]}` |
//! | `condition` `pattern` | evaluates parsed filters; regular expressions |
//! | [`ranges`] | the ranges of index keys that can match a filter |
//! | [`sort`] | in which order: `["-age", "name"]`, the id last |
//! | [`projection`] | which fields: `["name", "address.city"]` or `["-secret"]` |
//! | [`patch`] | what changes: `{"$set": {"a.b": 1}}`, or an RFC 7396 merge patch |
//! | `field_update` | the effect of each patch operator |
//! | `text` `draft` | read and change JSON text without parsing all of it |
//! | `lean` | the parsed parts of a document, in little memory |
//! | `mistakes` | valid filters, patches and paths that nobody means |
//! | `date_forms` `exclusions` | further mistakes: dates in another form; tests that exclude nothing |
//! | [`grouping`] `number` | counts, sums and averages of groups of documents |
//!
//! A document is an object that holds its id as the string field [`ID`], so that
//! filters, sorts and indexes treat the id like any other field.
//!
//! **Guarantee.** All functions are deterministic on every machine: replicas that apply the same patch to the same
//! document get the same bytes. Callers must reject values deeper than [`DEPTH_MAX`] on input, using [`too_deep`].
//! No input causes a panic. Errors name the rejected part.
//!
//! Filters, sorts, projections and patches are serialised as JSON; binary formats contain the JSON text. This keeps
//! log entries and snapshots independent of this program's types.

mod condition;
pub(crate) mod date_forms;
pub(super) mod draft;
#[cfg(all(feature = "cli", feature = "http"))]
pub(crate) mod exclusions;
mod field_update;
pub mod filter;
pub mod grouping;
pub(crate) mod lean;
mod mistakes;
pub(super) mod number;
pub mod order;
pub mod patch;
pub mod path;
mod pattern;
pub mod projection;
pub mod ranges;
#[cfg(any(test, feature = "lab"))]
pub mod reference;
pub mod sort;
pub(crate) mod text;

#[cfg(test)]
mod tests;

pub use filter::Filter;
pub use grouping::Grouping;
pub(crate) use mistakes::check_spelling;

pub use patch::{Patch, PatchContext, PatchError};
pub use path::Path;
#[cfg(test)]
pub(crate) use pattern::compilations_in;
pub(crate) use pattern::{PATTERNS_MAX, PATTERNS_MEMORY, deferred, may_have_patterns};
pub use projection::Projection;
pub use ranges::{KeyRanges, Range};
pub use sort::{Direction, Sort};

use crate::base::error::Effect;
use lean::{Lean, LeanValue};
use serde_json::Value;
use std::borrow::Cow;

/// The field that holds a document's id.
pub const ID: &str = "_id";
/// Deepest nesting of a document, a filter and a patch: a scalar has depth 1, and
/// each array or object around it adds one.
pub const DEPTH_MAX: usize = 64;
/// Maximum number of tests in a filter, changes in a patch, and fields in a sort or a
/// projection. A list of `$in` or `$nin` is one test.
pub const TERMS_MAX: usize = 1_000;
/// Maximum number of values in all lists of `$in` and `$nin` of one filter.
pub const LISTED_MAX: usize = 100_000;

/// Whether `value` is nested deeper than [`DEPTH_MAX`]. Looks no deeper than that.
pub fn too_deep(value: &Value) -> bool {
    fn beyond(value: &Value, left: usize) -> bool {
        match value {
            _ if left == 0 => true,
            Value::Array(items) => items.iter().any(|item| beyond(item, left - 1)),
            Value::Object(fields) => fields.values().any(|field| beyond(field, left - 1)),
            _ => false,
        }
    }
    beyond(value, DEPTH_MAX)
}

/// Checks the depth of a caller's value, and returns the value as other nodes will read it from its text.
fn checked<'v>(value: &'v Value, what: &'static str) -> Result<Cow<'v, Value>, QueryError> {
    if too_deep(value) {
        return Err(QueryError::TooDeep { what });
    }
    super::json::normalized(value).map_err(|error| QueryError::NoJson { what, why: error.to_string() })
}

/// Minimum memory that a value counts as, in bytes. `size_of` would depend on the features of `serde_json`.
const VALUE_BYTES: usize = 32;

/// Returns the memory that the limits count for a value, in bytes.
fn memory(value: Lean<'_>) -> usize {
    /// Minimum memory that an object counts as, in bytes.
    const MAP_BYTES: usize = 640;
    VALUE_BYTES
        + match value {
            Lean::String(text) => text.len(),
            Lean::Array(items) => items.iter().map(memory).sum(),
            Lean::Object(fields) => MAP_BYTES + fields.iter().map(|(name, it)| name.len() + memory(it)).sum::<usize>(),
            _ => 0,
        }
}

/// Estimates the work to visit or copy a value, in bytes of text that could be parsed in the same time.
pub(crate) fn visiting_cost(value: Lean<'_>) -> u64 {
    memory(value) as u64 / 8
}

/// Returns whether a field name is an operator. References and JSON schemas use some names with `$` for data.
fn is_operator(name: &str) -> bool {
    name.starts_with('$') && !["$ref", "$id", "$db", "$schema"].contains(&name)
}

/// Reads `true`, `false`, 1 or 0.
fn flag(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| value.as_u64().filter(|number| *number <= 1).map(|number| number == 1))
}

/// Returns a copy of a value that stands for itself. An operator inside such a value is almost always a mistake.
fn literal(value: &Value) -> Result<LeanValue, QueryError> {
    fn operator(value: &Value) -> Option<&String> {
        match value {
            Value::Array(items) => items.iter().find_map(operator),
            Value::Object(fields) => {
                fields.iter().find_map(|(name, value)| if is_operator(name) { Some(name) } else { operator(value) })
            }
            _ => None,
        }
    }
    match operator(value) {
        Some(operator) => Err(QueryError::Misplaced { operator: operator.chars().take(80).collect() }),
        None => Ok(value.into()),
    }
}

/// The reason why a filter, sort, projection or patch is invalid. The request had no effect.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum QueryError {
    /// The text is not valid JSON.
    #[error("{what} is not valid JSON: {why}")]
    NoJson {
        /// The kind of input, for example "the filter".
        what: &'static str,
        /// The parser's error message.
        why: String,
    },
    /// An operator is unknown.
    #[error("unknown operator '{operator}': known here are {known}")]
    UnknownOperator {
        /// The operator as written.
        operator: String,
        /// The operators that are valid in this position.
        known: &'static str,
    },
    /// An operator stands inside a plain value.
    #[error(
        "'{operator}' has no meaning inside a value: filters have the form {{\"a.b\": {{\"$gt\": 1}}}}, patches \
         have the form {{\"$inc\": {{\"a.b\": 1}}}}, and ids and dates are plain strings, such as \
         \"2024-02-29T12:00:00.000Z\""
    )]
    Misplaced {
        /// The operator as written.
        operator: String,
    },
    /// A regular expression is invalid or too large.
    #[error("'$regex' cannot use this pattern: {0}")]
    Pattern(String),
    /// An operator has an invalid operand.
    #[error("'{operator}' expects {wants}")]
    Operand {
        /// Name of the operator.
        operator: String,
        /// Description of the expected operand.
        wants: &'static str,
    },
    /// Operators and plain fields in one object.
    #[error(
        "'{field}' is mixed with operators: in a patch, move it into '$set'; in a filter, separate them, or use '$eq' to match a literal object"
    )]
    Mixed {
        /// Name of the plain field.
        field: String,
    },
    /// A path is invalid.
    #[error("the path '{path}' {why}")]
    Path {
        /// The path, truncated to 80 characters.
        path: String,
        /// The rule that the path breaks.
        why: &'static str,
    },
    /// The input is nested too deeply.
    #[error("{what} is nested deeper than {DEPTH_MAX}")]
    TooDeep {
        /// The kind of input, for example "the filter".
        what: &'static str,
    },
    /// The input has too many terms.
    #[error("{what} has more than {TERMS_MAX} terms")]
    TooLong {
        /// The kind of input, for example "the filter".
        what: &'static str,
    },
    /// The lists of `$in` and `$nin` have too many values.
    #[error("'$in' and '$nin' have more than {LISTED_MAX} values in all: split the request")]
    TooManyValues,
    /// The input is valid, but almost certainly not what its author meant.
    #[error("{0}")]
    Mistake(String),
    /// The input has the wrong JSON type.
    #[error("{what} must be {wants}")]
    Shape {
        /// The kind of input, for example "a filter".
        what: &'static str,
        /// Description of the expected input.
        wants: &'static str,
    },
    /// Two changes of one patch affect the same field.
    #[error("'{0}' and '{1}' change the same field")]
    Conflict(String, String),
    /// A patch tries to change the id, which is immutable.
    #[error("a document's '{ID}' does not change: delete it and insert another")]
    IdChange,
}

impl QueryError {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// Implements conversions from and to JSON values and text. Binary formats store the JSON text.
macro_rules! as_json {
    ($type:ty, $what:literal) => {
        as_json!($type, $what, ToString::to_string, |text: String| text.parse::<$type>());
    };
    ($type:ty, $what:literal, $to_text:expr, $from_text:expr) => {
        impl TryFrom<&serde_json::Value> for $type {
            type Error = crate::service::documents::query::QueryError;

            fn try_from(value: &serde_json::Value) -> Result<Self, Self::Error> {
                Self::parse(value)
            }
        }

        impl TryFrom<serde_json::Value> for $type {
            type Error = crate::service::documents::query::QueryError;

            fn try_from(value: serde_json::Value) -> Result<Self, Self::Error> {
                Self::parse(&value)
            }
        }

        impl std::str::FromStr for $type {
            type Err = crate::service::documents::query::QueryError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let value = crate::service::documents::json::parse(text.as_bytes()).map_err(|error| {
                    crate::service::documents::query::QueryError::NoJson { what: $what, why: error.to_string() }
                })?;
                Self::parse(&value)
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{}", self.to_json())
            }
        }

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                match serializer.is_human_readable() {
                    true => self.to_json().serialize(serializer),
                    false => $to_text(self).serialize(serializer),
                }
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    let value = crate::service::documents::json::value(deserializer)?;
                    return Self::parse(&value).map_err(serde::de::Error::custom);
                }
                let text = String::deserialize(deserializer)?;
                $from_text(text).map_err(serde::de::Error::custom)
            }
        }
    };
}
use as_json;

/// Compares and shows values by their JSON.
macro_rules! same_as_json {
    ($type:ty) => {
        impl PartialEq for $type {
            fn eq(&self, other: &Self) -> bool {
                self.to_json() == other.to_json()
            }
        }

        impl Eq for $type {}

        impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }
    };
}
use same_as_json;
