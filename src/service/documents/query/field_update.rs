//! The effect of each patch operator on one field.

use super::DEPTH_MAX;
use super::array_text::{add_absent, pop_first, pop_last, pull, push};
use super::condition::{Condition, needle};
use super::draft::Draft;
use super::lean::{Lean, LeanValue};
use super::number::{product, sum};
use super::order::compare;
use super::path::{Path, PathSegment, Reached};
use super::text::depth;
use crate::base::error::Effect;
use bytes::Bytes;
use serde_json::Number;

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
