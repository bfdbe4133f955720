//! The patches of the first release. `$unset` closes the gap in an array, and `$set` never extends an array.

use super::value::{Path, key, parse, position};
use crate::service::documents::document::Document;
use crate::service::documents::error::StoreError;
use crate::service::documents::query::number::sum;
use crate::service::documents::query::too_deep;
use serde::Deserialize;
use serde_json::{Map, Number, Value, json};
use std::collections::{BTreeMap, BTreeSet};

const DOCUMENT_BYTES_MAX: usize = 512 << 10;
const STEPS_MAX: usize = 32;

#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(super) enum Patch {
    Operators(BTreeMap<Path, Change>),
    Merge(Map<String, Value>),
}

pub(super) enum Change {
    Set(Value),
    Unset,
    Inc(Number),
    Min(Value),
    Max(Value),
    Push(Vec<Value>),
    Add(Vec<Value>),
    /// The key of the elements to remove.
    Pull(Vec<u8>),
}

impl TryFrom<String> for Patch {
    type Error = StoreError;

    fn try_from(text: String) -> Result<Self, StoreError> {
        // The normal form is deeper than the patch that the proposer has checked.
        parse(text.as_bytes()).filter(|value| !too_deep(value)).and_then(Patch::read).ok_or(StoreError::Unreadable)
    }
}

impl Patch {
    fn read(value: Value) -> Option<Self> {
        let Value::Object(fields) = value else { return None };
        if !fields.keys().any(|name| name.starts_with('$')) {
            return Some(Patch::Merge(fields));
        }
        let mut changes = BTreeMap::new();
        for (operator, operands) in &fields {
            for (path, operand) in operands.as_object()? {
                let path = Some(Path::new(path)).filter(|path| path.names().len() <= STEPS_MAX)?;
                changes.insert(path, Change::read(operator, operand)?);
            }
        }
        Some(Patch::Operators(changes))
    }

    pub(super) fn apply(&self, id: &str, mut document: Value) -> Result<Document, StoreError> {
        let refused = |why| StoreError::Patch { id: id.into(), why };
        match self {
            Patch::Merge(fields) => merge(&mut document, fields),
            Patch::Operators(changes) => {
                changes.iter().rev().try_for_each(|(path, it)| it.apply(path, &mut document)).map_err(refused)?;
            }
        }
        if too_deep(&document) {
            return Err(refused("the document would be nested deeper than 64".into()));
        }
        document.sort_all_objects();
        let text = document.to_string();
        match text.len() {
            ..=DOCUMENT_BYTES_MAX => Ok(Document::from_bytes(text.as_bytes())),
            length => {
                Err(StoreError::Document(format!("it has {length} bytes, at most {DOCUMENT_BYTES_MAX} are taken")))
            }
        }
    }
}

impl Change {
    fn read(operator: &str, operand: &Value) -> Option<Self> {
        Some(match operator {
            "$set" => Change::Set(operand.clone()),
            "$unset" => Change::Unset,
            "$inc" => Change::Inc(operand.as_number()?.clone()),
            "$min" => Change::Min(operand.clone()),
            "$max" => Change::Max(operand.clone()),
            "$push" => Change::Push(operand["$each"].as_array()?.clone()),
            "$add" => Change::Add(operand["$each"].as_array()?.clone()),
            "$pull" => Change::Pull(key(operand)),
            _ => return None,
        })
    }

    fn apply(&self, path: &Path, document: &mut Value) -> Result<(), String> {
        if matches!(self, Change::Unset | Change::Pull(_)) && path.get(document).is_none() {
            return Ok(());
        }
        let Some((last, parents)) = path.names().split_last() else { return Ok(()) };
        let element = |name: &str, length: usize| {
            let at = position(name).filter(|at| *at < length);
            at.ok_or_else(|| format!("'{path}' is behind the end of the array, which has {length} elements"))
        };
        let no_parent = |found: &Value| wrong_type(path, found, "on the way an object or an array");
        let parent = parents.iter().try_fold(document, |value, name| match value {
            Value::Object(fields) => Ok(fields.entry(name).or_insert_with(|| json!({}))),
            Value::Array(items) => element(name, items.len()).map(|at| &mut items[at]),
            other => Err(no_parent(other)),
        })?;
        match parent {
            Value::Object(fields) => {
                let new = self.changed(path, fields.remove(last))?;
                fields.extend(new.map(|value| (last.clone(), value)));
            }
            Value::Array(items) => {
                let at = element(last, items.len())?;
                match self.changed(path, Some(items[at].take()))? {
                    Some(value) => items[at] = value,
                    None => _ = items.remove(at),
                }
            }
            other => return Err(no_parent(other)),
        }
        Ok(())
    }

    /// Returns the new value of a field; `None` removes the field.
    fn changed(&self, path: &Path, old: Option<Value>) -> Result<Option<Value>, String> {
        let array = |old| match old {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) => Ok(items),
            Some(other) => Err(wrong_type(path, &other, "an array")),
        };
        Ok(Some(match (self, old) {
            (Change::Unset, _) => return Ok(None),
            (Change::Inc(by), None) => by.clone().into(),
            (Change::Inc(by), Some(Value::Number(old))) => {
                sum(&old, by).ok_or_else(|| format!("'{path}' would be out of range"))?.into()
            }
            (Change::Inc(_), Some(other)) => return Err(wrong_type(path, &other, "a number")),
            (Change::Min(value), Some(old)) if key(value) >= key(&old) => old,
            (Change::Max(value), Some(old)) if key(value) <= key(&old) => old,
            (Change::Set(value) | Change::Min(value) | Change::Max(value), _) => value.clone(),
            (Change::Push(values), old) => array(old)?.into_iter().chain(values.iter().cloned()).collect(),
            (Change::Add(values), old) => {
                let items = array(old)?;
                let mut present: BTreeSet<_> = items.iter().map(key).collect();
                items.into_iter().chain(values.iter().filter(|value| present.insert(key(value))).cloned()).collect()
            }
            (Change::Pull(pulled), old) => array(old)?.into_iter().filter(|item| key(item) != *pulled).collect(),
        }))
    }
}

/// RFC 7396, section 2.
fn merge(target: &mut Value, patch: &Map<String, Value>) {
    let mut fields = if let Value::Object(fields) = target.take() { fields } else { Map::new() };
    for (name, value) in patch {
        match value {
            Value::Null => _ = fields.remove(name),
            Value::Object(inner) => merge(fields.entry(name).or_insert(Value::Null), inner),
            value => _ = fields.insert(name.clone(), value.clone()),
        }
    }
    *target = fields.into();
}

fn wrong_type(path: &Path, found: &Value, wants: &str) -> String {
    let found = match found {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    };
    format!("'{path}' is {found}, {wants} is wanted")
}
