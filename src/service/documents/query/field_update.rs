//! The effect of each patch operator on one field.
//!
//! Arrays are changed as text, because a list of their elements would need several times the memory of a long array.

use super::DEPTH_MAX;
use super::condition::{Condition, needle};
use super::draft::Draft;
use super::lean::{Lean, LeanValue};
use super::number::{product, sum};
use super::order::{append, compare, encoded};
use super::path::{Path, PathSegment, Reached};
use super::text::{depth, element_at, elements, length};
use crate::base::error::Effect;
use bytes::Bytes;
use memchr::memmem::Finder;
use serde_json::Number;
use std::collections::BTreeSet;
use std::ops::Range;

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

/// An operator with its operand. `Bytes` are JSON text.
pub(super) enum FieldUpdate {
    Set(Bytes),
    SetOnInsert(Bytes),
    Unset,
    Rename(Path),
    Inc(Number),
    Mul(Number),
    Min(Bytes),
    Max(Bytes),
    CurrentDate,
    /// An array of new elements, and the operand of `$slice`.
    Push(Bytes, Option<i64>),
    Add(Bytes),
    PopFirst,
    PopLast,
    Pull(Condition),
    /// The values are sorted.
    PullAll(Vec<LeanValue>),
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
    #[error("the document would be nested deeper than {}", DEPTH_MAX)]
    TooDeep,
}

impl PatchError {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

impl FieldUpdate {
    pub(super) fn apply<'t>(
        &'t self,
        path: &'t Path,
        document: &mut Draft<'t>,
        context: PatchContext,
    ) -> Result<(), PatchError> {
        let old = document.at(path.steps()).map(|old| &*old);
        let order =
            |operand| old.map(|old| compare(LeanValue::parse(operand).root(), LeanValue::parse(&old.text()).root()));
        match self {
            Self::SetOnInsert(_) if !context.inserts => {}
            Self::SetOnInsert(id) if *path == Path::id() && order(id).is_some_and(|order| order.is_ne()) => {
                return Err(PatchError::Ambiguous { path: path.to_string() });
            }
            Self::Min(value) if order(value).is_some_and(|order| order.is_ge()) => {}
            Self::Max(value) if order(value).is_some_and(|order| order.is_le()) => {}
            Self::PopFirst | Self::PopLast | Self::Pull(_) | Self::PullAll(_) | Self::Rename(_) if old.is_none() => {
                // Without an error, `{"$pull": {"items.tags": 1}}` would seem to work on the elements of `items`.
                check_parents(path, document, |step| step.index.is_some())?;
            }
            Self::Set(value) | Self::SetOnInsert(value) | Self::Min(value) | Self::Max(value) => {
                set(path, document, Draft::new(value))?;
            }
            Self::CurrentDate => set(path, document, Draft::scalar(date(context.unix_ms)))?,
            Self::Unset => _ = remove(path, document),
            Self::Rename(target) => {
                [path, target].into_iter().try_for_each(|path| check_parents(path, document, |_| false))?;
                remove(path, document).map_or(Ok(()), |value| set(target, document, value))?;
            }
            Self::Inc(by) => calculate(path, document, |old| sum(old, by))?,
            Self::Mul(by) => calculate(path, document, |old| product(old, by))?,
            Self::Push(values, slice) => {
                check_depth(path, values)?;
                change_array(path, document, |array| push(array, values, *slice))?;
            }
            Self::Add(values) => {
                check_depth(path, values)?;
                change_array(path, document, |array| add_absent(array, values))?;
            }
            Self::PopFirst => change_array(path, document, pop_first)?,
            Self::PopLast => change_array(path, document, pop_last)?,
            Self::Pull(condition) => {
                let is_pulled = |item: Lean<'_>| condition.holds(Reached::Field(item));
                change_array(path, document, |array| pull(array, condition.needle().as_deref(), is_pulled))?;
            }
            Self::PullAll(values) => change_array(path, document, |array| {
                let is_pulled = |item: Lean<'_>| values.binary_search_by(|value| compare(value.root(), item)).is_ok();
                pull(array, needle(values).as_deref(), is_pulled)
            })?,
        }
        Ok(())
    }
}

/// Writes a time with a fixed number of digits, so that the order of the texts is the order of the times.
fn date(unix_ms: u64) -> String {
    format!("{:.3}", jiff::Timestamp::from_millisecond(unix_ms as i64).unwrap_or_default())
}

fn check_depth(path: &Path, value: &[u8]) -> Result<(), PatchError> {
    if path.steps().len() + depth(value) > DEPTH_MAX { Err(PatchError::TooDeep) } else { Ok(()) }
}

pub(super) fn set<'t>(path: &'t Path, document: &mut Draft<'t>, value: Draft<'t>) -> Result<(), PatchError> {
    check_depth(path, &value.text())?;
    field(path, document, b"null").map(|field| *field = value)
}

/// Returns the field at `path`. A missing field gets the text `initial`, and missing parents become objects.
fn field<'d, 't>(
    path: &'t Path,
    document: &'d mut Draft<'t>,
    initial: &'t [u8],
) -> Result<&'d mut Draft<'t>, PatchError> {
    let mut value = document;
    for (depth, step) in path.steps().iter().enumerate() {
        let new = Draft::new(if depth + 1 == path.steps().len() { initial } else { b"{}" });
        value = match (value.open(), step.index) {
            (Draft::Object(fields), _) => fields.entry(step.name.as_str().into()).or_insert(new),
            (Draft::Array(items), Some(at)) => {
                if at > items.len() + PADDING_MAX {
                    return Err(PatchError::NoElement { path: path.to_string(), length: items.len() });
                }
                if at >= items.len() {
                    items.resize(at, Draft::NULL);
                    items.push(new);
                }
                &mut items[at]
            }
            (other, _) => return Err(wrong_type(&path.first(depth), other, "an object")),
        };
    }
    Ok(value)
}

/// Replaces the text of an array. No other change of the same patch enters that array.
fn change_array<'t>(
    path: &'t Path,
    document: &mut Draft<'t>,
    change: impl FnOnce(&[u8]) -> Vec<u8>,
) -> Result<(), PatchError> {
    let field = field(path, document, b"[]")?;
    let changed = match &*field.text() {
        array @ [b'[', ..] => change(array),
        _ => return Err(wrong_type(path, field, "an array")),
    };
    *field = Draft::Text(changed.into());
    Ok(())
}

fn calculate<'t>(
    path: &'t Path,
    document: &mut Draft<'t>,
    result: impl Fn(&Number) -> Option<Number>,
) -> Result<(), PatchError> {
    let field = field(path, document, b"0")?;
    let is_number = matches!(field.text().first(), Some(b'-' | b'0'..=b'9'));
    let old = if is_number { LeanValue::parse(&field.text()) } else { LeanValue::default() };
    let Lean::Number(old) = old.root() else {
        return Err(wrong_type(path, field, "a number"));
    };
    *field = Draft::scalar(result(&old.into()).ok_or_else(|| PatchError::Overflow { path: path.to_string() })?);
    Ok(())
}

/// Removes a field and returns its value. An array element becomes null, so the other elements keep their positions.
fn remove<'t>(path: &Path, document: &mut Draft<'t>) -> Option<Draft<'t>> {
    let (last, parents) = path.steps().split_last()?;
    match document.at(parents)?.open() {
        Draft::Object(fields) => fields.remove(last.name.as_str()),
        Draft::Array(items) => items.get_mut(last.index?).map(|item| std::mem::replace(item, Draft::NULL)),
        Draft::Text(_) => None,
    }
}

/// Checks that each existing parent along `path` is an object, or an array that the next name may enter.
fn check_parents(
    path: &Path,
    document: &mut Draft<'_>,
    enters_array: fn(&PathSegment) -> bool,
) -> Result<(), PatchError> {
    let steps = path.steps();
    (0..steps.len()).try_for_each(|depth| match document.at(&steps[..depth]).map(Draft::open) {
        None | Some(Draft::Object(_)) => Ok(()),
        Some(Draft::Array(_)) if enters_array(&steps[depth]) => Ok(()),
        Some(parent) => Err(wrong_type(&path.first(depth), parent, "an object")),
    })
}

fn wrong_type(path: &Path, found: &Draft<'_>, wants: &'static str) -> PatchError {
    PatchError::Type { path: path.to_string(), found: found.type_name(), wants }
}

/// Appends the elements of the array `values`. `slice` keeps that number of first elements, or of last ones if it is negative.
pub(super) fn push(array: &[u8], values: &[u8], slice: Option<i64>) -> Vec<u8> {
    let all = joined([content(array), content(values)]);
    let kept = |count: i64| usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    match slice {
        None => all,
        Some(count @ ..0) => part(&all, elements(&all).count().saturating_sub(kept(count))..usize::MAX),
        Some(count) => part(&all, 0..kept(count)),
    }
}

/// Appends the elements of the array `values` that are still missing.
fn add_absent(array: &[u8], values: &[u8]) -> Vec<u8> {
    // Equal values have equal encodings. Comparing every pair of values would take minutes for long arrays.
    let (mut absent, mut key, mut parts) = (BTreeSet::new(), Vec::new(), vec![content(array)]);
    LeanValue::for_each_element(values, |value, _| _ = absent.insert(encoded(value)));
    let mut take = |value: Lean<'_>| {
        key.clear();
        append(value, &mut key);
        absent.remove(&key)
    };
    LeanValue::for_each_element(array, |item, _| _ = take(item));
    LeanValue::for_each_element(values, |value, text| parts.extend(take(value).then_some(text)));
    joined(parts)
}

fn pop_first(array: &[u8]) -> Vec<u8> {
    part(array, 1..usize::MAX)
}

fn pop_last(array: &[u8]) -> Vec<u8> {
    part(array, 0..elements(array).count().saturating_sub(1))
}

/// Removes the elements that `is_pulled` selects. `needle`, if given, must occur in the text of each such element;
/// elements without it are then not parsed.
pub(super) fn pull(array: &[u8], needle: Option<&str>, is_pulled: impl Fn(Lean<'_>) -> bool) -> Vec<u8> {
    // Each run of remaining elements is copied at once. `kept` is the offset at which the current run starts.
    let (mut out, mut kept) = (Vec::with_capacity(array.len()), 1);
    out.push(b'[');
    let mut test = |item: Lean<'_>, start: usize, length: usize| {
        if is_pulled(item) {
            out.extend_from_slice(&array[kept..start]);
            kept = start + length + 1;
        }
    };
    let mut next = 1;
    match needle.map(Finder::new) {
        None => LeanValue::for_each_element(array, |item, text| {
            test(item, next, text.len());
            next += text.len() + 1;
        }),
        Some(finder) => {
            let mut item = LeanValue::default();
            while let Some(found) = array.get(next..).and_then(|rest| finder.find(rest)) {
                let start = next + element_at(&array[next..], found);
                let text = &array[start..start + length(&array[start..])];
                if !text.is_empty() {
                    item.read(text, None);
                    test(item.root(), start, text.len());
                }
                next = start + text.len() + 1;
            }
        }
    }
    out.extend_from_slice(array.get(kept..array.len().saturating_sub(1)).unwrap_or_default());
    closed(out)
}

/// Returns the text between the brackets.
fn content(array: &[u8]) -> &[u8] {
    array.get(1..array.len().saturating_sub(1)).unwrap_or_default()
}

/// Returns an array of the elements at these positions.
fn part(array: &[u8], positions: Range<usize>) -> Vec<u8> {
    let all = content(array);
    let offset = |position| match position {
        usize::MAX => all.len(),
        _ => elements(array).take(position).map(|element| element.len() + 1).sum::<usize>().min(all.len()),
    };
    joined([&all[offset(positions.start)..offset(positions.end)]])
}

/// Returns an array of these lists of elements.
fn joined<'t>(lists: impl IntoIterator<Item = &'t [u8]>) -> Vec<u8> {
    let mut out = vec![b'['];
    for list in lists.into_iter().filter(|list| !list.is_empty()) {
        out.reserve(list.len() + 1);
        out.extend_from_slice(list.strip_suffix(b",").unwrap_or(list));
        out.push(b',');
    }
    closed(out)
}

fn closed(mut out: Vec<u8>) -> Vec<u8> {
    out.pop_if(|byte| *byte == b',');
    out.push(b']');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_gives_what_a_list_of_the_elements_gives() {
        const ELEMENTS: [&str; 7] = ["1", "-2.5", r#""],\"""#, "[]", r#"{"a":[1,{}],"b":"ä"}"#, "null", "[[1],2]"];
        let text = |list: &[&str]| format!("[{}]", list.join(",")).into_bytes();
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let mut list = || Vec::from_iter((0..random.usize(..5)).map(|_| ELEMENTS[random.usize(..7)]));
            let (items, values) = (list(), list());
            let (array, all, count) = (text(&items), [&items[..], &values].concat(), random.usize(1..10));
            assert_eq!(push(&array, &text(&values), None), text(&all));
            assert_eq!(push(&array, &text(&values), Some(count as i64 - 1)), text(&all[..all.len().min(count - 1)]));
            assert_eq!(
                push(&array, &text(&values), Some(-(count as i64))),
                text(&all[all.len().saturating_sub(count)..])
            );
            assert_eq!(pop_first(&array), text(&items[items.len().min(1)..]));
            assert_eq!(pop_last(&array), text(&items[..items.len().saturating_sub(1)]));
            let kept = Vec::from_iter(items.iter().copied().filter(|item| !values.contains(item)));
            assert_eq!(pull(&array, None, |item| values.contains(&&*item.to_string())), text(&kept));
            for needle in ["1", "]", ",", "ä", r#""],"#, "x"] {
                let is_pulled = |item: &str| values.contains(&item) && item.contains(needle);
                let kept = Vec::from_iter(items.iter().copied().filter(|item| !is_pulled(item)));
                assert_eq!(pull(&array, Some(needle), |item| is_pulled(&item.to_string())), text(&kept), "{needle}");
            }
            let is_new = |at: &usize| *at < items.len() || !all[..*at].contains(&all[*at]);
            let set = Vec::from_iter((0..all.len()).filter(is_new).map(|at| all[at]));
            assert_eq!(add_absent(&array, &text(&values)), text(&set));
        }
    }
}
