//! The effect of each patch operator on one field.

use super::condition::Condition;
use super::number::{product, sum};
use super::order::{compare, encoded};
use super::path::{Path, PathSegment, Reached};
use crate::error::Effect;
use serde_json::{Number, Value, json};
use std::collections::BTreeSet;

/// Maximum number of nulls that one change appends to an array.
const PADDING_MAX: usize = 1000;

/// The circumstances in which a patch is applied.
#[derive(Clone, Copy, Default, Debug)]
pub struct PatchContext {
    /// The time for `$currentDate`, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Whether an upsert creates the document.
    pub inserts: bool,
}

/// An operator with its operand.
pub(super) enum FieldUpdate {
    Set(Value),
    SetOnInsert(Value),
    Unset,
    Rename(Path),
    Inc(Number),
    Mul(Number),
    Min(Value),
    Max(Value),
    CurrentDate,
    /// The new elements, and the operand of `$slice`.
    Push(Vec<Value>, Option<i64>),
    Add(Vec<Value>),
    PopFirst,
    PopLast,
    Pull(Condition),
    /// The values are sorted.
    PullAll(Vec<Value>),
}

/// The reason why a patch cannot be applied. The document is unchanged.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PatchError {
    /// The field has the wrong type.
    #[error("'{path}' is {found}, expected {wants}")]
    Type {
        /// Path of the field.
        path: String,
        /// The actual type.
        found: &'static str,
        /// The type that the operator needs.
        wants: &'static str,
    },
    /// A position needs more than 1,000 new elements.
    #[error("'{path}' is too far past the end of the array, which has {length} elements")]
    NoElement {
        /// Path of the element.
        path: String,
        /// Length of the array.
        length: usize,
    },
    /// A result overflows a 64-bit integer or a float.
    #[error("'{path}' would be out of range")]
    Overflow {
        /// Path of the field.
        path: String,
    },
    /// An upsert demands several values for a field.
    #[error("the upsert has several values for '{path}', so the new document is ambiguous")]
    Ambiguous {
        /// Path of the field.
        path: String,
    },
    /// The result is nested too deep.
    #[error("the document would be nested deeper than {}", super::DEPTH_MAX)]
    TooDeep,
}

impl PatchError {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

impl FieldUpdate {
    pub(super) fn apply(&self, path: &Path, document: &mut Value, context: PatchContext) -> Result<(), PatchError> {
        let old = path.get(document);
        match self {
            Self::SetOnInsert(_) if !context.inserts => {}
            Self::SetOnInsert(id) if *path == Path::id() && old.is_some_and(|old| old != id) => {
                return Err(PatchError::Ambiguous { path: path.to_string() });
            }
            Self::Min(value) if old.is_some_and(|old| compare(value, old).is_ge()) => {}
            Self::Max(value) if old.is_some_and(|old| compare(value, old).is_le()) => {}
            Self::PopFirst | Self::PopLast | Self::Pull(_) | Self::PullAll(_) | Self::Rename(_) if old.is_none() => {
                // Without an error, `{"$pull": {"items.tags": 1}}` would seem to work on the elements of `items`.
                check_parents(path, document, |parent, step| {
                    parent.is_object() || (parent.is_array() && step.index.is_some())
                })?;
            }
            Self::Set(value) | Self::SetOnInsert(value) | Self::Min(value) | Self::Max(value) => {
                *field(path, document, Value::Null)? = value.clone();
            }
            Self::CurrentDate => *field(path, document, Value::Null)? = date(context.unix_ms).into(),
            Self::Unset => _ = remove(path, document),
            Self::Rename(target) => rename(path, target, document)?,
            Self::Inc(by) => calculate(path, document, |old| sum(old, by))?,
            Self::Mul(by) => calculate(path, document, |old| product(old, by))?,
            Self::Push(values, slice) => {
                let items = array(path, document)?;
                items.extend_from_slice(values);
                let kept = slice.map_or(u64::MAX, i64::unsigned_abs).min(items.len() as u64) as usize;
                match slice {
                    Some(..0) => drop(items.drain(..items.len() - kept)),
                    _ => items.truncate(kept),
                }
            }
            Self::Add(values) => {
                let items = array(path, document)?;
                // Equal values have equal encodings. Comparing every pair of values would take minutes for long arrays.
                let mut absent: BTreeSet<Vec<u8>> = values.iter().map(encoded).collect();
                items.iter().for_each(|item| _ = absent.remove(&encoded(item)));
                items.extend(values.iter().filter(|value| absent.remove(&encoded(value))).cloned());
            }
            Self::PopFirst => {
                let items = array(path, document)?;
                items.drain(..items.len().min(1));
            }
            Self::PopLast => _ = array(path, document)?.pop(),
            Self::Pull(condition) => array(path, document)?.retain(|item| !condition.holds(Reached::Field(item))),
            Self::PullAll(values) => {
                array(path, document)?.retain(|item| values.binary_search_by(|value| compare(value, item)).is_err());
            }
        }
        Ok(())
    }
}

/// Writes a time with a fixed number of digits, so that the order of the texts is the order of the times.
fn date(unix_ms: u64) -> String {
    format!("{:.3}", jiff::Timestamp::from_millisecond(unix_ms as i64).unwrap_or_default())
}

/// Returns the field at `path`. A missing field gets the value `initial`, and missing parents become objects.
fn field<'v>(path: &Path, document: &'v mut Value, initial: Value) -> Result<&'v mut Value, PatchError> {
    let mut value = document;
    for (depth, step) in path.steps().iter().enumerate() {
        let new = || if depth + 1 == path.steps().len() { initial.clone() } else { json!({}) };
        value = match (value, step.index) {
            (Value::Object(fields), _) => fields.entry(step.name.as_str()).or_insert_with(new),
            (Value::Array(items), Some(at)) => {
                if at > items.len() + PADDING_MAX {
                    return Err(PatchError::NoElement { path: path.to_string(), length: items.len() });
                }
                if at >= items.len() {
                    items.resize(at, Value::Null);
                    items.push(new());
                }
                &mut items[at]
            }
            (other, _) => return Err(wrong_parent(path, depth, other)),
        };
    }
    Ok(value)
}

fn array<'v>(path: &Path, document: &'v mut Value) -> Result<&'v mut Vec<Value>, PatchError> {
    match field(path, document, json!([]))? {
        Value::Array(items) => Ok(items),
        other => Err(PatchError::Type { path: path.to_string(), found: named(other), wants: "an array" }),
    }
}

fn calculate(path: &Path, document: &mut Value, result: impl Fn(&Number) -> Option<Number>) -> Result<(), PatchError> {
    match field(path, document, json!(0))? {
        Value::Number(number) => {
            *number = result(number).ok_or_else(|| PatchError::Overflow { path: path.to_string() })?
        }
        other => return Err(PatchError::Type { path: path.to_string(), found: named(other), wants: "a number" }),
    }
    Ok(())
}

/// Removes a field and returns its value. An array element becomes null, so the other elements keep their positions.
fn remove(path: &Path, document: &mut Value) -> Option<Value> {
    let (last, parents) = path.steps().split_last()?;
    match path.first(parents.len()).get_mut(document)? {
        Value::Object(fields) => fields.remove(&last.name),
        Value::Array(items) => items.get_mut(last.index?).map(Value::take),
        _ => None,
    }
}

fn rename(source: &Path, target: &Path, document: &mut Value) -> Result<(), PatchError> {
    for path in [source, target] {
        check_parents(path, document, |parent, _| parent.is_object())?;
    }
    if let Some(value) = remove(source, document) {
        *field(target, document, Value::Null)? = value;
    }
    Ok(())
}

/// Checks that each existing parent along `path` fits the name that follows the parent.
fn check_parents(path: &Path, document: &Value, fits: fn(&Value, &PathSegment) -> bool) -> Result<(), PatchError> {
    path.steps().iter().enumerate().try_for_each(|(depth, step)| match path.first(depth).get(document) {
        Some(parent) if !fits(parent, step) => Err(wrong_parent(path, depth, parent)),
        _ => Ok(()),
    })
}

fn wrong_parent(path: &Path, depth: usize, parent: &Value) -> PatchError {
    PatchError::Type { path: path.first(depth).to_string(), found: named(parent), wants: "an object" }
}

/// Returns the name of the value's type for error messages.
fn named(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    }
}
