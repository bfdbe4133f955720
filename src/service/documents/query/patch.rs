//! Patches modify documents.

use super::order::{compare, encoded, equal};
use super::path::{Path, PathSegment};
use super::{ID, QueryError, TERMS_MAX, as_json, too_deep};
use crate::error::Effect;
use serde_json::{Map, Number, Value, json};
use std::collections::BTreeSet;

const OPERATORS: &str = "$set, $unset, $inc, $min, $max, $push, $add, $pull";

/// Patches modify documents. There are two formats, distinguished by the first character of the field names:
///
/// - **Operators**, if the names begin with `$`: `{"$set": {"a.b": 1}, "$inc": {"n": 2}}`.
/// - **Merge patch** (RFC 7396), if none does: `{"a": {"b": 1}, "old": null}`; `null`
///   removes a field, objects are merged, all else is replaced.
///
/// | operator | effect on the field |
/// |---|---|
/// | `$set` | sets the value; creates missing parent objects |
/// | `$unset` | removes the field; takes a list of paths. Later array elements move up |
/// | `$inc` | adds a number; a missing field starts at 0. Integers stay integers; overflowing 64 bits is an error |
/// | `$min` `$max` | replaces it where the operand is less (greater) in the sort order, or it is missing |
/// | `$push` | appends a value to an array, or several with `{"$each": [..]}`; a missing array starts empty |
/// | `$add` | like `$push`, but skips values that the array already contains |
/// | `$pull` | removes equal elements of an array |
///
/// A patch is applied atomically. Two changes of the same field are rejected, so the order of operators does not
/// matter. A change of the id is also rejected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Patch(PatchKind);

#[derive(Clone, PartialEq, Eq, Debug)]
enum PatchKind {
    Operators(Vec<(Path, FieldUpdate)>),
    Merge(Map<String, Value>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum FieldUpdate {
    Set(Value),
    Unset,
    Inc(Number),
    Min(Value),
    Max(Value),
    Push(Vec<Value>),
    Add(Vec<Value>),
    Pull(Value),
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
    /// An array index is out of bounds.
    #[error("'{path}' is past the end of the array, which has {length} elements")]
    NoElement {
        /// Path of the element.
        path: String,
        /// Length of the array.
        length: usize,
    },
    /// A sum overflows a 64-bit integer or a float.
    #[error("'{path}' would be out of range")]
    Overflow {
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

impl Patch {
    /// Parses a patch.
    ///
    /// # Errors
    /// Fails if the patch is malformed, exceeds a limit, changes the id, or changes a field twice.
    pub fn parse(value: &Value) -> Result<Self, QueryError> {
        let Value::Object(fields) = value else {
            let wants = "an object: operators, such as {\"$set\": {\"a.b\": 1}}, or fields to merge";
            return Err(QueryError::Shape { what: "a patch", wants });
        };
        if too_deep(value) {
            return Err(QueryError::TooDeep { what: "the patch" });
        }
        if !fields.keys().any(|name| name.starts_with('$')) {
            if fields.contains_key(ID) {
                return Err(QueryError::IdChange);
            }
            return Ok(Self(PatchKind::Merge(fields.clone())));
        }
        let mut changes = Vec::new();
        for (operator, operand) in fields {
            parse_operator(operator, operand, &mut changes)?;
        }
        changes.sort_by(|(a, _), (b, _)| a.cmp(b));
        for pair in changes.windows(2) {
            // A path sorts directly before its descendants, so comparing neighbours is enough.
            if pair[0].0.overlaps(&pair[1].0) {
                return Err(QueryError::Conflict(pair[0].0.to_string(), pair[1].0.to_string()));
            }
        }
        if changes.iter().any(|(path, _)| path.steps()[0].name == ID) {
            return Err(QueryError::IdChange);
        }
        Ok(Self(PatchKind::Operators(changes)))
    }

    /// Returns a patched copy of the document.
    ///
    /// # Errors
    /// The patch does not fit; nothing is changed.
    pub fn apply(&self, document: &Value) -> Result<Value, PatchError> {
        let mut out = document.clone();
        match &self.0 {
            PatchKind::Merge(fields) => merge(&mut out, fields),
            PatchKind::Operators(changes) => {
                // Apply in reverse, so that removing an array element does not shift the remaining targets.
                for (path, change) in changes.iter().rev() {
                    change.apply(path, &mut out)?;
                }
            }
        }
        if too_deep(&out) { Err(PatchError::TooDeep) } else { Ok(out) }
    }

    /// Returns the work to change a document of this length, as the number of bytes that
    /// are read and written.
    pub(crate) fn cost(&self, bytes: usize) -> u64 {
        let removed = match &self.0 {
            PatchKind::Operators(changes) => changes.iter().filter(|(_, change)| *change == FieldUpdate::Unset).count(),
            PatchKind::Merge(_) => 0,
        };
        // Each removal shifts the later elements, which takes about a sixteenth of their parsing time.
        (bytes as u64).saturating_mul(2 + removed as u64 / 16)
    }

    /// Returns the patch as JSON, which [`Patch::parse`] reads.
    pub fn to_json(&self) -> Value {
        let changes = match &self.0 {
            PatchKind::Merge(fields) => return Value::Object(fields.clone()),
            PatchKind::Operators(changes) => changes,
        };
        let mut out = Map::new();
        for (path, change) in changes {
            let (operator, operand) = match change {
                FieldUpdate::Set(value) => ("$set", value.clone()),
                FieldUpdate::Unset => ("$unset", Value::Null),
                FieldUpdate::Inc(by) => ("$inc", json!(by)),
                FieldUpdate::Min(value) => ("$min", value.clone()),
                FieldUpdate::Max(value) => ("$max", value.clone()),
                FieldUpdate::Push(values) => ("$push", each_to_json(values)),
                FieldUpdate::Add(values) => ("$add", each_to_json(values)),
                FieldUpdate::Pull(value) => ("$pull", value.clone()),
            };
            let of_operator = out.entry(operator).or_insert_with(|| json!({}));
            if let Value::Object(fields) = of_operator {
                fields.insert(path.to_string(), operand);
            }
        }
        if out.is_empty() {
            out.insert("$set".into(), json!({})); // an empty object would be read as a merge patch
        }
        Value::Object(out)
    }
}

fn parse_operator(operator: &str, operand: &Value, out: &mut Vec<(Path, FieldUpdate)>) -> Result<(), QueryError> {
    let wants = |wants| QueryError::Operand { operator: operator.into(), wants };
    if !operator.starts_with('$') {
        return Err(QueryError::Mixed { field: operator.into() });
    }
    if !OPERATORS.split(", ").any(|known| known == operator) {
        return Err(QueryError::UnknownOperator { operator: operator.into(), known: OPERATORS });
    }
    let fields: Vec<(&str, &Value)> = match operand {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.as_str(), value)).collect(),
        Value::Array(names) if operator == "$unset" => {
            let name = |name: &'_ Value| name.as_str().map(str::to_owned);
            let names: Option<Vec<_>> = names.iter().map(name).collect();
            for name in names.ok_or_else(|| wants("a list of paths"))? {
                out.push((name.parse()?, FieldUpdate::Unset));
            }
            Vec::new()
        }
        _ if operator == "$unset" => return Err(wants("a list of paths")),
        _ => return Err(wants("an object of paths and operands")),
    };
    for (name, value) in fields {
        let change = match operator {
            "$set" => FieldUpdate::Set(value.clone()),
            "$unset" => FieldUpdate::Unset,
            "$inc" => match value {
                Value::Number(by) => FieldUpdate::Inc(by.clone()),
                _ => return Err(wants("numbers")),
            },
            "$min" => FieldUpdate::Min(value.clone()),
            "$max" => FieldUpdate::Max(value.clone()),
            "$push" => FieldUpdate::Push(each(operator, value)?),
            "$add" => FieldUpdate::Add(each(operator, value)?),
            _ => FieldUpdate::Pull(value.clone()),
        };
        out.push((name.parse()?, change));
    }
    if out.len() > TERMS_MAX { Err(QueryError::TooLong { what: "the patch" }) } else { Ok(()) }
}

/// Parses a single value, or the list in `{"$each": [..]}`.
fn each(operator: &str, value: &Value) -> Result<Vec<Value>, QueryError> {
    match value {
        Value::Object(fields) if fields.contains_key("$each") => match (fields.len(), &fields["$each"]) {
            (1, Value::Array(values)) => Ok(values.clone()),
            _ => Err(QueryError::Operand { operator: operator.into(), wants: "a list in '$each', and no other field" }),
        },
        value => Ok(vec![value.clone()]),
    }
}

/// The operand that [`each`] reads. A single value stays as it is: written as a list, it
/// could be nested deeper than the limit.
fn each_to_json(values: &[Value]) -> Value {
    match values {
        [value] if value.get("$each").is_none() => value.clone(),
        values => json!({ "$each": values }),
    }
}

/// RFC 7396, section 2.
fn merge(target: &mut Value, patch: &Map<String, Value>) {
    if !target.is_object() {
        *target = json!({});
    }
    let Value::Object(fields) = target else { return };
    for (name, value) in patch {
        match value {
            Value::Null => {
                fields.remove(name);
            }
            Value::Object(inner) => merge(fields.entry(name.as_str()).or_insert(Value::Null), inner),
            value => {
                fields.insert(name.clone(), value.clone());
            }
        }
    }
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

impl FieldUpdate {
    fn apply(&self, path: &Path, document: &mut Value) -> Result<(), PatchError> {
        let Some((last, before)) = path.steps().split_last() else { return Ok(()) };
        let makes = !matches!(self, Self::Unset | Self::Pull(_));
        let Some(parent) = descend(path, before, document, makes)? else { return Ok(()) };
        match parent {
            Value::Object(fields) => match self.changed(path, fields.get(&last.name))? {
                UpdatedValue::To(value) => drop(fields.insert(last.name.clone(), value)),
                UpdatedValue::Gone => drop(fields.remove(&last.name)),
                UpdatedValue::Not => {}
            },
            Value::Array(items) => {
                let (length, at) = (items.len(), last.index.unwrap_or(usize::MAX));
                match items.get(at).map(|old| self.changed(path, Some(old))).transpose()? {
                    Some(UpdatedValue::To(value)) => items[at] = value,
                    Some(UpdatedValue::Gone) => drop(items.remove(at)),
                    None if makes => return Err(PatchError::NoElement { path: path.to_string(), length }),
                    _ => {}
                }
            }
            other if makes => return Err(not_entered(path, other)),
            _ => {}
        }
        Ok(())
    }

    fn changed(&self, path: &Path, old: Option<&Value>) -> Result<UpdatedValue, PatchError> {
        let wrong = |found: &Value, wants| PatchError::Type { path: path.to_string(), found: named(found), wants };
        let array = || match old {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) => Ok(items.clone()),
            Some(other) => Err(wrong(other, "an array")),
        };
        Ok(match self {
            Self::Unset => UpdatedValue::Gone,
            Self::Set(value) => UpdatedValue::To(value.clone()),
            Self::Inc(by) => match old {
                None => UpdatedValue::To(Value::Number(by.clone())),
                Some(Value::Number(old)) => match sum(old, by) {
                    Some(sum) => UpdatedValue::To(Value::Number(sum)),
                    None => return Err(PatchError::Overflow { path: path.to_string() }),
                },
                Some(other) => return Err(wrong(other, "a number")),
            },
            Self::Min(value) if old.is_some_and(|old| compare(value, old).is_ge()) => UpdatedValue::Not,
            Self::Max(value) if old.is_some_and(|old| compare(value, old).is_le()) => UpdatedValue::Not,
            Self::Min(value) | Self::Max(value) => UpdatedValue::To(value.clone()),
            Self::Push(values) => {
                let mut items = array()?;
                items.extend(values.iter().cloned());
                UpdatedValue::To(Value::Array(items))
            }
            Self::Add(values) => {
                let mut items = array()?;
                // Equal values have equal encodings. Comparing every pair of values would take minutes for long arrays.
                let mut present: BTreeSet<Vec<u8>> = items.iter().map(encoded).collect();
                items.extend(values.iter().filter(|value| present.insert(encoded(value))).cloned());
                UpdatedValue::To(Value::Array(items))
            }
            Self::Pull(value) => {
                if old.is_none() {
                    return Ok(UpdatedValue::Not);
                }
                let mut items = array()?;
                items.retain(|item| !equal(item, value));
                UpdatedValue::To(Value::Array(items))
            }
        })
    }
}

enum UpdatedValue {
    To(Value),
    Gone,
    Not,
}

/// Returns the value at `steps`. Creates missing objects along the path if `makes` is set.
fn descend<'v>(
    path: &Path,
    steps: &[PathSegment],
    value: &'v mut Value,
    makes: bool,
) -> Result<Option<&'v mut Value>, PatchError> {
    let mut value = value;
    for step in steps {
        value = match value {
            Value::Object(fields) => {
                if makes && !fields.contains_key(&step.name) {
                    fields.insert(step.name.clone(), json!({}));
                }
                match fields.get_mut(&step.name) {
                    Some(value) => value,
                    None => return Ok(None),
                }
            }
            Value::Array(items) => {
                let length = items.len();
                match step.index.and_then(|at| items.get_mut(at)) {
                    Some(value) => value,
                    None if makes => return Err(PatchError::NoElement { path: path.to_string(), length }),
                    None => return Ok(None),
                }
            }
            other => return if makes { Err(not_entered(path, other)) } else { Ok(None) },
        };
    }
    Ok(Some(value))
}

fn not_entered(path: &Path, found: &Value) -> PatchError {
    PatchError::Type { path: path.to_string(), found: named(found), wants: "an object or an array as its parent" }
}

/// Adds two integers exactly, and other numbers as floats. Returns `None` on overflow.
fn sum(a: &Number, b: &Number) -> Option<Number> {
    let integer = |number: &Number| number.as_i64().map(i128::from).or(number.as_u64().map(i128::from));
    match (integer(a), integer(b)) {
        (Some(a), Some(b)) => Number::from_i128(a + b).filter(|sum| sum.is_i64() || sum.is_u64()),
        _ => Number::from_f64(a.as_f64()? + b.as_f64()?),
    }
}

as_json!(Patch, "the patch");
