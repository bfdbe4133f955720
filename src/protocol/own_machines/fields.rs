//! Decodes the commands of cluster level 2. What this code accepts, replicas have applied: it must never get stricter.

use crate::base::encoding::{encode_again, from_described, from_unsealed};
use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Decodes a command, unless it has a field that `T` does not read and that is not empty.
pub(super) fn from_level_2<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let value: T = from_described(bytes)?;
    let again = encode_again(&value, bytes)?;
    // A hash map changes the order of the bytes, but not their sum.
    let sum = |bytes: &[u8]| (bytes.len(), bytes.iter().map(|byte| u64::from(*byte)).sum::<u64>());
    if sum(&again) != sum(bytes) && dropped(&from_described(bytes)?, &from_described(&again)?).is_some() {
        // The field may have an alias.
        return from_unsealed(bytes);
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
