//! Decodes a value unless that drops a field. A replica that ignored a newer program's field would differ silently.

use crate::encoding::{EncodingError, from_described, to_described};
use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Decodes a [self-describing](crate::Encoding::SelfDescribing) value that will be stored again, such as a state.
///
/// # Errors
/// The bytes are no value of the type `T`, or have a field that `T` would drop. Unknown fields must be empty: none,
/// false, zero, or without elements.
pub fn decode_whole<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    try_whole(bytes).map_err(EncodingError::Decode)
}

/// As [`decode_whole`], with only the cause as its error.
pub(super) fn try_whole<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let value: T = from_described(bytes)?;
    let again = to_described(&value)?;
    // A hash map changes the order of the bytes, but not their sum.
    let sum = |bytes: &[u8]| (bytes.len(), bytes.iter().map(|byte| u64::from(*byte)).sum::<u64>());
    if sum(&again) != sum(bytes)
        && let Some(field) = dropped(&from_described(bytes)?, &from_described(&again)?)
    {
        return Err(format!("this program does not know the field `{field}`"));
    }
    Ok(value)
}

/// Returns the name of a field with content that `sent` has and `kept` lacks.
fn dropped(sent: &Value, kept: &Value) -> Option<String> {
    let (mut sent_names, mut kept_names) = (Names::new(), Names::new());
    collect(sent, false, &mut sent_names);
    collect(kept, true, &mut kept_names);
    sent_names
        .into_iter()
        .find(|(name, count)| kept_names.get(name).is_none_or(|kept| kept < count))
        .map(|it| it.0.into())
}

/// How often each text is a key. Counting needs no pairing of the elements of unordered collections.
type Names<'a> = std::collections::BTreeMap<&'a str, u64>;

fn collect<'a>(value: &'a Value, with_empty: bool, names: &mut Names<'a>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(item, with_empty, names)),
        Value::Tag(_, inner) => collect(inner, with_empty, names),
        Value::Map(entries) => {
            for (key, value) in entries {
                if let Some(name) = key.as_text().filter(|_| with_empty || !is_empty(value)) {
                    *names.entry(name).or_default() += 1;
                }
                collect(key, with_empty, names);
                collect(value, with_empty, names);
            }
        }
        _ => {}
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Integer(number) => i128::from(*number) == 0,
        Value::Float(number) => *number == 0.0,
        Value::Text(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
        _ => false,
    }
}
