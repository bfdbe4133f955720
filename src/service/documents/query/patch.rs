//! Patches modify documents.

pub use super::field_update::{PatchContext, PatchError};

use super::condition::Condition;
use super::draft::Draft;
use super::field_update::{FieldUpdate, set};
use super::filter::{Filter, FilterCost, FilterParser, sorted_literals};
use super::path::Path;
use super::text::{depth, elements, is_object, members, names, parsed};
use super::{DEPTH_MAX, ID, QueryError, TERMS_MAX, as_json, checked, is_operator, literal, too_deep};
use crate::service::documents::json::{RAW_KEY, normalized};
use bytes::Bytes;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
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
/// | `$inc` `$mul` | adds or multiplies; a missing field starts at 0. Overflowing 64 bits is an error for integers, and so is `$inc` of an integer from 2^53 on by a float |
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
    /// Compact JSON text. Large operands are never parsed on the replicas.
    source: Bytes,
    /// Sorted by path. `None` for a merge patch.
    updates: Option<Vec<(Path, FieldUpdate)>>,
    /// The cost of the conditions in `$pull`.
    cost: FilterCost,
}

/// Names with the text of their values.
type Members<'t> = Vec<(Cow<'t, str>, &'t [u8])>;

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
        Self::from_request(checked(value, "the patch")?.to_string(), None)
    }

    /// Reads the compact text of a new patch. A patch of the document `id` may repeat that id, as clients do that send
    /// a whole document back.
    pub(crate) fn from_request(mut text: String, id: Option<&str>) -> Result<Self, QueryError> {
        if depth(text.as_bytes()) > DEPTH_MAX {
            return Err(QueryError::TooDeep { what: "the patch" });
        }
        // A patch refuses operator names inside its values, and `RAW_KEY` looks like one. But `operand` and
        // `literal_text` let it pass for the sake of old log entries, so new patches are checked for it here.
        if has_raw_key(text.as_bytes()) {
            return Err(QueryError::Misplaced { operator: RAW_KEY.into() });
        }
        if let Some(id) = id.filter(|_| text.contains(ID)) {
            text = without_id(text.as_bytes(), id);
        }
        Self::from_compact(text)
    }

    /// Reads the text that [`Patch::compact`] has returned.
    fn from_compact(text: String) -> Result<Self, QueryError> {
        let source = Bytes::from(text);
        if !is_object(&source) || depth(&source) > DEPTH_MAX {
            let wants = "an object: operators, such as {\"$set\": {\"a.b\": 1}}, or fields to merge";
            return Err(QueryError::Shape { what: "a patch", wants });
        }
        let (fields, mut conditions) = (Vec::from_iter(members(&source)), FilterParser::default());
        let updates = match fields.iter().any(|(name, _)| is_operator(name)) {
            true => Some(parse_updates(&source, fields, &mut conditions)?),
            false if fields.iter().any(|(name, _)| name == ID) => return Err(QueryError::IdChange),
            false => literal_text(source.clone()).map(|_| None)?,
        };
        let mut cost = conditions.cost();
        cost.has_dollar_name |= changed_paths(updates.as_deref().unwrap_or_default()).any(Path::has_dollar_name);
        Ok(Self(Arc::new(ParsedPatch { source, updates, cost })))
    }

    pub(super) fn compact(&self) -> &str {
        str::from_utf8(&self.0.source).unwrap_or_default()
    }

    /// Returns a patched copy of the document. This function reads no clock: `$currentDate` sets the start of 1970.
    ///
    /// # Errors
    /// The patch does not fit; nothing is changed.
    pub fn apply(&self, document: &Value) -> Result<Value, PatchError> {
        // The store gives each number one spelling, and `$pull` relies on that.
        let normal = if too_deep(document) { None } else { normalized(document).ok() };
        let text = normal.as_deref().unwrap_or(document).to_string();
        self.apply_to_text(PatchContext::default(), text.as_bytes()).map(|text| parsed(&text))
    }

    pub(crate) fn apply_to_text(&self, context: PatchContext, document: &[u8]) -> Result<Vec<u8>, PatchError> {
        let mut draft = Draft::new(document);
        match &self.0.updates {
            None => merge(&mut draft, &self.0.source),
            Some(updates) => updates.iter().try_for_each(|(path, update)| update.apply(path, &mut draft, context))?,
        }
        // Growing by doubling would copy a large document again.
        let mut text = Vec::with_capacity(document.len() + self.0.source.len());
        draft.write(&mut text);
        Ok(text)
    }

    /// Returns the document that an upsert inserts: the values that `filter` demands, changed by this patch.
    pub(crate) fn new_document(&self, filter: &Filter, unix_ms: u64) -> Result<Vec<u8>, PatchError> {
        if let Some((path, _)) = first_overlap(filter.equalities().map(|(path, _)| path).collect()) {
            return Err(PatchError::Ambiguous { path: path.to_string() });
        }
        let values: Vec<_> = filter.equalities().map(|(path, value)| (path, value.to_string())).collect();
        let mut draft = Draft::new(b"{}");
        values.iter().try_for_each(|(path, value)| set(path, &mut draft, Draft::new(value.as_bytes())))?;
        self.apply_to_text(PatchContext { unix_ms, inserts: true }, &draft.text())
    }

    /// Returns the paths that the operators change or test.
    pub(crate) fn full_paths(&self) -> Vec<Path> {
        let updates = self.0.updates.as_deref().unwrap_or_default();
        let tested = self.pulls().flat_map(|(path, condition)| condition.paths_below(Some(path)));
        changed_paths(updates).cloned().chain(tested).collect()
    }

    /// Returns the conditions of `$pull`, each with the path of its array.
    pub(super) fn pulls(&self) -> impl Iterator<Item = (&Path, &Condition)> {
        self.0.updates.iter().flatten().filter_map(|(path, update)| match update {
            FieldUpdate::Pull(condition) => Some((path, condition)),
            _ => None,
        })
    }

    /// See [`Condition::compile_patterns`].
    pub(crate) fn compile_patterns(&self) {
        self.pulls().for_each(|(path, condition)| condition.compile_patterns(Some(path)));
    }

    /// Returns whether the patch has operators. Otherwise, it is a merge patch.
    #[cfg(feature = "http")]
    pub(crate) fn has_operators(&self) -> bool {
        self.0.updates.is_some()
    }

    /// Refuses to add a float to an integer from 2^53 on, where the sum would be rounded. Replicas run this check from cluster level 3
    /// on, so its result must never change.
    pub(crate) fn check_exact_sums(&self, document: &[u8]) -> Result<(), PatchError> {
        let mut draft = Draft::new(document);
        for (path, update) in self.0.updates.iter().flatten() {
            if matches!(update, FieldUpdate::Inc(by) if by.is_f64())
                && let Some(old) = draft.at(path.steps())
                && let Some(old) = str::from_utf8(&old.text()).ok().and_then(|text| text.parse::<i128>().ok())
                && old.unsigned_abs() >= 1 << f64::MANTISSA_DIGITS
            {
                let (found, wants) = ("too large for a float", "`$inc` by an integer, such as 1 instead of 1.0");
                return Err(PatchError::Type { path: path.to_string(), found, wants });
            }
        }
        Ok(())
    }

    /// Refuses a merge patch with the name `a.b` for a document that has only `b` inside `a`. The patch would miss that
    /// field. Replicas run this check from cluster level 3 on, so its result must never change.
    pub(crate) fn check_merged_names(&self, document: &[u8]) -> Result<(), QueryError> {
        fn field<'t>(object: &'t [u8], name: &str) -> Option<&'t [u8]> {
            members(object).find(|(found, _)| found == name).map(|(_, value)| value)
        }
        /// Each name may read the whole document.
        const NAMES_MAX: usize = 8;
        if self.0.updates.is_some() {
            return Ok(());
        }
        let mut dotted = members(&self.0.source).map(|(name, _)| name).filter(|it| it.contains('.')).take(NAMES_MAX);
        match dotted.find(|name| name.split('.').try_fold(document, field).is_some() && field(document, name).is_none())
        {
            Some(name) => Err(QueryError::Path {
                path: name.chars().take(80).collect(),
                why: "is one name in a patch without operators, and misses the inner field: use '$set' or '$unset'",
            }),
            None => Ok(()),
        }
    }

    pub(crate) fn cost(&self) -> FilterCost {
        self.0.cost
    }

    /// Returns the work that the patch's own size causes for each document, even for an empty document.
    pub(crate) fn operand_cost(&self) -> u64 {
        self.0.source.len() as u64
    }

    /// Returns the patch as JSON, which [`Patch::parse`] reads.
    pub fn to_json(&self) -> Value {
        parsed(&self.0.source)
    }
}

/// Removes the change of the id to `id` from a merge patch, or from `$set`.
fn without_id(text: &[u8], id: &str) -> String {
    let (mut patch, id) = (Draft::new(text), Draft::scalar(id));
    let remove = |draft: &mut Draft<'_>| {
        if let Draft::Object(fields) = draft.open() {
            fields.retain(|name, value| name != ID || value.text() != id.text());
        }
    };
    remove(&mut patch);
    if let Draft::Object(operators) = &mut patch {
        operators.get_mut("$set").map(remove);
    }
    String::from_utf8_lossy(&patch.text()).into_owned()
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
    source: &Bytes,
    operators: Members<'_>,
    conditions: &mut FilterParser,
) -> Result<Vec<(Path, FieldUpdate)>, QueryError> {
    let mut updates: Vec<(Path, FieldUpdate)> = Vec::new();
    for (operator, operands) in operators {
        for (name, operand) in parse_operands(&operator, operands)? {
            if updates.len() == TERMS_MAX {
                return Err(QueryError::TooLong { what: "the patch" });
            }
            updates.push((name.parse()?, parse_update(&operator, source.slice_ref(operand), conditions)?));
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
fn parse_operands<'v>(operator: &str, operands: &'v [u8]) -> Result<Members<'v>, QueryError> {
    let wants = |wants| QueryError::Operand { operator: operator.into(), wants };
    match operands {
        _ if !is_operator(operator) => Err(QueryError::Mixed { field: operator.into() }),
        _ if !is_patch_operator(operator) => {
            Err(QueryError::UnknownOperator { operator: operator.into(), known: OPERATORS })
        }
        [b'{', ..] => Ok(members(operands).collect()),
        [b'[', ..] if operator == "$unset" => {
            let names = elements(operands).map(|name| serde_json::from_slice(name).map(|path| (path, name)));
            names.collect::<Result<_, _>>().map_err(|_| wants("a list of paths"))
        }
        _ if operator == "$unset" => Err(wants("a list of paths")),
        _ => Err(wants("an object of paths and operands")),
    }
}

fn parse_update(operator: &str, text: Bytes, conditions: &mut FilterParser) -> Result<FieldUpdate, QueryError> {
    let wants = |wants| QueryError::Operand { operator: operator.into(), wants };
    let value = || operand(&text);
    let number = || value().as_number().cloned().ok_or_else(|| wants("numbers"));
    Ok(match operator {
        "$set" => FieldUpdate::Set(literal_text(text)?),
        "$setOnInsert" => FieldUpdate::SetOnInsert(literal_text(text)?),
        "$unset" => literal_text(text).map(|_| FieldUpdate::Unset)?,
        "$rename" => FieldUpdate::Rename(value().as_str().ok_or_else(|| wants("the new paths"))?.parse()?),
        "$inc" => FieldUpdate::Inc(number()?),
        "$mul" => FieldUpdate::Mul(number()?),
        "$min" => FieldUpdate::Min(literal_text(text)?),
        "$max" => FieldUpdate::Max(literal_text(text)?),
        "$currentDate" if value() == true || value() == json!({"$type": "date"}) => FieldUpdate::CurrentDate,
        "$currentDate" => return Err(wants("true")),
        "$push" => {
            let (values, slice) =
                each(&text).ok_or_else(|| wants("a list in '$each', and at most an integer in '$slice'"))?;
            FieldUpdate::Push(literal_text(values)?, slice)
        }
        "$addToSet" | "$add" => match each(&text) {
            Some((values, None)) => FieldUpdate::Add(literal_text(values)?),
            _ => return Err(wants("a list in '$each', and no other field")),
        },
        "$pop" if value() == 1 => FieldUpdate::PopLast,
        "$pop" if value() == -1 => FieldUpdate::PopFirst,
        "$pop" => return Err(wants("1 for the last element, or -1 for the first element")),
        "$pull" if is_object(&text) => FieldUpdate::Pull(conditions.element(&value())?),
        "$pull" => FieldUpdate::PullAll(vec![literal(&value())?]),
        _ => FieldUpdate::PullAll(sorted_literals(value().as_array().ok_or_else(|| wants("lists of values"))?)?),
    })
}

/// Parses an operand. The release c7e58cf read an operand with [`RAW_KEY`] as null, and so accepted the patch. Its
/// log entries must stay valid.
fn operand(text: &[u8]) -> Value {
    if has_raw_key(text) { Value::Null } else { parsed(text) }
}

/// Returns whether an object in compact text starts with [`RAW_KEY`].
fn has_raw_key(text: &[u8]) -> bool {
    let is_first_key =
        |at: usize| text[at..].strip_prefix(RAW_KEY.as_bytes()).is_some_and(|rest| rest.starts_with(b"\":"));
    memchr::memchr_iter(b'$', text).any(|at| text[..at].ends_with(b"{\"") && is_first_key(at))
}

/// Like [`literal`], for text. As in [`operand`], text with [`RAW_KEY`] passes.
fn literal_text(text: Bytes) -> Result<Bytes, QueryError> {
    let operator =
        names(&text).filter(|name| name.starts_with(b"$")).map(String::from_utf8_lossy).find(|it| is_operator(it));
    match operator.filter(|_| !has_raw_key(&text)) {
        Some(operator) => Err(QueryError::Misplaced { operator: operator.chars().take(80).collect() }),
        None => Ok(text.clone()),
    }
}

/// Reads `{"$each": [..], "$slice": 3}`, or a single value. Returns the text of an array, and the slice.
fn each(operand: &Bytes) -> Option<(Bytes, Option<i64>)> {
    let mut fields: BTreeMap<_, _> = members(operand).collect();
    let Some(values) = fields.remove("$each") else { return Some(([b"[", &operand[..], b"]"].concat().into(), None)) };
    let slice = fields.remove("$slice").map(serde_json::from_slice).transpose().ok()?;
    (fields.is_empty() && values.starts_with(b"[")).then(|| (operand.slice_ref(values), slice))
}

/// RFC 7396, section 2.
fn merge<'t>(target: &mut Draft<'t>, patch: &'t [u8]) {
    let mut fields = match target.open() {
        Draft::Object(fields) => std::mem::take(fields),
        _ => BTreeMap::new(),
    };
    for (name, value) in members(patch) {
        match value {
            b"null" => _ = fields.remove(&name),
            [b'{', ..] => merge(fields.entry(name).or_insert(Draft::NULL), value),
            _ => _ = fields.insert(name, Draft::new(value)),
        }
    }
    *target = Draft::Object(fields);
}

as_json!(Patch, "the patch", Patch::compact, Patch::from_compact);
super::same_as_json!(Patch);
