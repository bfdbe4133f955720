//! Patches modify documents.

pub use super::field_update::{PatchContext, PatchError};

use super::field_update::FieldUpdate;
use super::filter::Filter;
use super::filter_parser::{FilterCost, FilterParser, sorted_literals};
use super::path::Path;
use super::{ID, QueryError, TERMS_MAX, as_json, is_operator, literal, too_deep, visiting_cost};
use serde_json::{Map, Value, json};
use std::sync::Arc;

const OPERATORS: &str = "$set, $setOnInsert, $unset, $rename, $inc, $mul, $min, $max, $currentDate, $push, $addToSet, \
                         $add, $pop, $pull, $pullAll";

/// Patches modify documents. There are two formats, distinguished by the first character of the field names:
///
/// - **Operators** as in MongoDB, if the names begin with `$`: `{"$set": {"a.b": 1}, "$inc": {"n": 2}}`.
/// - **Merge patch** (RFC 7396), if none does: `{"a": {"b": 1}, "old": null}`; `null`
///   removes a field, objects are merged, all else is replaced.
///
/// | operator | effect on the field |
/// |---|---|
/// | `$set` | sets the value; creates missing parent objects, and fills a short array with null |
/// | `$setOnInsert` | like `$set`, but only if an upsert creates the document |
/// | `$unset` | removes the field; also takes a list of paths. An array element becomes null |
/// | `$rename` | moves the value to another path, outside arrays |
/// | `$inc` `$mul` | adds or multiplies; a missing field starts at 0. Overflowing 64 bits is an error for integers |
/// | `$min` `$max` | sets the value if it is less (greater) in the sort order, or if the field is missing |
/// | `$currentDate` | with `true`, sets the time of the receiving node: `"2026-01-31T08:00:00.000Z"` |
/// | `$push` | appends a value, or several with `{"$each": [..]}`; `"$slice": -10` then keeps the last ten |
/// | `$addToSet` `$add` | like `$push`, but skips values that the array already contains |
/// | `$pop` | removes the last (1) or the first (-1) element |
/// | `$pull` | removes the elements that equal a value, pass tests (`{"$gt": 3}`) or match a filter |
/// | `$pullAll` | removes the elements that equal a value of the list |
///
/// A patch is applied atomically. Two changes of the same field are rejected, so the order of operators does not
/// matter. A change of the id is also rejected.
#[derive(Clone)]
pub struct Patch(Arc<ParsedPatch>);

struct ParsedPatch {
    source: Map<String, Value>,
    /// Sorted by path. `None` for a merge patch.
    updates: Option<Vec<(Path, FieldUpdate)>>,
    /// The cost of the conditions in `$pull`.
    cost: FilterCost,
    operand_cost: u64,
}

/// Returns whether `name` is an operator of patches.
pub(crate) fn is_patch_operator(name: &str) -> bool {
    name.starts_with('$') && OPERATORS.split(", ").any(|known| known == name)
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
        let mut conditions = FilterParser::default();
        let updates = match fields.keys().any(|name| is_operator(name)) {
            true => Some(parse_updates(fields, &mut conditions)?),
            false if fields.contains_key(ID) => return Err(QueryError::IdChange),
            false => literal(value).map(|_| None)?,
        };
        Ok(Self(Arc::new(ParsedPatch {
            source: fields.clone(),
            updates,
            cost: conditions.cost(),
            operand_cost: visiting_cost(value),
        })))
    }

    /// Returns a patched copy of the document. This function reads no clock: `$currentDate` sets the start of 1970.
    ///
    /// # Errors
    /// The patch does not fit; nothing is changed.
    pub fn apply(&self, document: &Value) -> Result<Value, PatchError> {
        self.apply_in(PatchContext::default(), document.clone())
    }

    pub(crate) fn apply_in(&self, context: PatchContext, mut document: Value) -> Result<Value, PatchError> {
        match &self.0.updates {
            None => merge(&mut document, &self.0.source),
            Some(updates) => {
                updates.iter().try_for_each(|(path, update)| update.apply(path, &mut document, context))?
            }
        }
        if too_deep(&document) { Err(PatchError::TooDeep) } else { Ok(document) }
    }

    /// Returns the document that an upsert inserts: the values that `filter` demands, changed by this patch.
    pub(crate) fn new_document(&self, filter: &Filter, unix_ms: u64) -> Result<Value, PatchError> {
        if let Some((path, _)) = first_overlap(filter.equalities().map(|(path, _)| path).collect()) {
            return Err(PatchError::Ambiguous { path: path.to_string() });
        }
        let (mut document, context) = (json!({}), PatchContext { unix_ms, inserts: true });
        for (path, value) in filter.equalities() {
            FieldUpdate::Set(value.clone()).apply(path, &mut document, context)?;
        }
        self.apply_in(context, document)
    }

    /// Returns the names of the document's fields that the patch reads or changes.
    pub(crate) fn roots(&self) -> Vec<&str> {
        match &self.0.updates {
            None => self.0.source.keys().map(String::as_str).collect(),
            Some(updates) => changed_paths(updates).map(Path::root).collect(),
        }
    }

    pub(crate) fn cost(&self) -> FilterCost {
        self.0.cost
    }

    /// Returns the work that the patch's own size causes for each document, even for an empty document.
    pub(crate) fn operand_cost(&self) -> u64 {
        self.0.operand_cost
    }

    /// Returns the patch as JSON, which [`Patch::parse`] reads.
    pub fn to_json(&self) -> Value {
        Value::Object(self.0.source.clone())
    }
}

fn changed_paths(updates: &[(Path, FieldUpdate)]) -> impl Iterator<Item = &Path> {
    let targets = updates.iter().filter_map(|(_, update)| match update {
        FieldUpdate::Rename(target) => Some(target),
        _ => None,
    });
    updates.iter().map(|(path, _)| path).chain(targets)
}

fn first_overlap(mut paths: Vec<&Path>) -> Option<(&Path, &Path)> {
    // A path sorts directly before its descendants, so comparing neighbours is enough.
    paths.sort();
    paths.windows(2).find(|pair| pair[0].overlaps(pair[1])).map(|pair| (pair[0], pair[1]))
}

fn parse_updates(
    operators: &Map<String, Value>,
    conditions: &mut FilterParser,
) -> Result<Vec<(Path, FieldUpdate)>, QueryError> {
    let mut updates: Vec<(Path, FieldUpdate)> = Vec::new();
    for (operator, operands) in operators {
        for (name, operand) in parse_operands(operator, operands)? {
            if updates.len() == TERMS_MAX {
                return Err(QueryError::TooLong { what: "the patch" });
            }
            updates.push((name.parse()?, parse_update(operator, operand, conditions)?));
        }
    }
    updates.sort_by(|(a, _), (b, _)| a.cmp(b));
    if let Some((a, b)) = first_overlap(changed_paths(&updates).collect()) {
        return Err(QueryError::Conflict(a.to_string(), b.to_string()));
    }
    let names_new_id =
        updates.iter().any(|(path, it)| matches!(it, FieldUpdate::SetOnInsert(_)) && *path == Path::id());
    if !names_new_id && changed_paths(&updates).any(|path| path.root() == ID) {
        return Err(QueryError::IdChange);
    }
    Ok(updates)
}

/// Returns the paths of an operator, each with its operand.
fn parse_operands<'v>(operator: &str, operands: &'v Value) -> Result<Vec<(&'v str, &'v Value)>, QueryError> {
    let wants = |wants| QueryError::Operand { operator: operator.into(), wants };
    match operands {
        _ if !is_operator(operator) => Err(QueryError::Mixed { field: operator.into() }),
        _ if !is_patch_operator(operator) => {
            Err(QueryError::UnknownOperator { operator: operator.into(), known: OPERATORS })
        }
        Value::Object(fields) => Ok(fields.iter().map(|(name, operand)| (name.as_str(), operand)).collect()),
        _ if operator == "$unset" => {
            let names = operands.as_array().and_then(|names| names.iter().map(|it| Some((it.as_str()?, it))).collect());
            names.ok_or_else(|| wants("a list of paths"))
        }
        _ => Err(wants("an object of paths and operands")),
    }
}

fn parse_update(operator: &str, operand: &Value, conditions: &mut FilterParser) -> Result<FieldUpdate, QueryError> {
    let wants = |wants| QueryError::Operand { operator: operator.into(), wants };
    let number = || operand.as_number().cloned().ok_or_else(|| wants("numbers"));
    Ok(match operator {
        "$set" => FieldUpdate::Set(literal(operand)?),
        "$setOnInsert" => FieldUpdate::SetOnInsert(literal(operand)?),
        "$unset" => literal(operand).map(|_| FieldUpdate::Unset)?,
        "$rename" => FieldUpdate::Rename(operand.as_str().ok_or_else(|| wants("the new paths"))?.parse()?),
        "$inc" => FieldUpdate::Inc(number()?),
        "$mul" => FieldUpdate::Mul(number()?),
        "$min" => FieldUpdate::Min(literal(operand)?),
        "$max" => FieldUpdate::Max(literal(operand)?),
        "$currentDate" if *operand == true || *operand == json!({"$type": "date"}) => FieldUpdate::CurrentDate,
        "$currentDate" => return Err(wants("true")),
        "$push" => {
            let slice = operand.get("$slice").map(|it| it.as_i64().ok_or_else(|| wants("an integer in '$slice'")));
            let values =
                each(operand, &["$each", "$slice"]).ok_or_else(|| wants("a list in '$each', and at most '$slice'"))?;
            FieldUpdate::Push(values.iter().map(literal).collect::<Result<_, _>>()?, slice.transpose()?)
        }
        "$addToSet" | "$add" => {
            let values = each(operand, &["$each"]).ok_or_else(|| wants("a list in '$each', and no other field"))?;
            FieldUpdate::Add(values.iter().map(literal).collect::<Result<_, _>>()?)
        }
        "$pop" if *operand == 1 => FieldUpdate::PopLast,
        "$pop" if *operand == -1 => FieldUpdate::PopFirst,
        "$pop" => return Err(wants("1 for the last element, or -1 for the first element")),
        "$pull" if operand.is_object() => FieldUpdate::Pull(conditions.element(operand)?),
        "$pull" => FieldUpdate::PullAll(vec![literal(operand)?]),
        _ => FieldUpdate::PullAll(sorted_literals(operand.as_array().ok_or_else(|| wants("lists of values"))?)?),
    })
}

/// Returns a single value, or the list in `{"$each": [..]}` if the object has only `allowed` names.
fn each<'v>(operand: &'v Value, allowed: &[&str]) -> Option<&'v [Value]> {
    let Some(values) = operand.get("$each") else { return Some(std::slice::from_ref(operand)) };
    operand.as_object()?.keys().all(|name| allowed.contains(&name.as_str())).then_some(values.as_array()?)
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

as_json!(Patch, "the patch");
super::same_as_json!(Patch);
