//! Shows CBOR as JSON. What JSON lacks becomes text, so that no digit is lost.

use ciborium::Value as Cbor;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns `None` if the bytes are no CBOR.
pub(crate) fn cbor_to_json(bytes: &[u8]) -> Option<Value> {
    ciborium::from_reader(bytes).ok().map(converted)
}

fn converted(value: Cbor) -> Value {
    match value {
        Cbor::Bool(flag) => flag.into(),
        Cbor::Text(text) => text.into(),
        Cbor::Integer(number) => integer(number.into()),
        Cbor::Float(number) if number.is_finite() => number.into(),
        Cbor::Float(number) => number.to_string().into(),
        Cbor::Bytes(bytes) => String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).into(),
        Cbor::Array(items) => items.into_iter().map(converted).collect(),
        Cbor::Map(entries) => map(entries),
        // These two tags are integers beyond 64 bits.
        Cbor::Tag(2, _) if let Ok(number) = value.deserialized::<u128>() => number.to_string().into(),
        Cbor::Tag(3, _) if let Ok(number) = value.deserialized::<i128>() => number.to_string().into(),
        Cbor::Tag(_, inner) => converted(*inner),
        _ => Value::Null,
    }
}

fn integer(number: i128) -> Value {
    let exact = u64::try_from(number).map(Value::from).or_else(|_| i64::try_from(number).map(Value::from));
    exact.unwrap_or_else(|_| number.to_string().into())
}

/// Returns an object, or a list of pairs if two keys have the same name.
fn map(entries: Vec<(Cbor, Cbor)>) -> Value {
    let pairs: Vec<[Value; 2]> = entries.into_iter().map(|(key, value)| [key, value].map(converted)).collect();
    let names: Vec<String> =
        pairs.iter().map(|[key, _]| key.as_str().map_or_else(|| key.to_string(), Into::into)).collect();
    let mut seen: BTreeSet<&str> = BTreeSet::new();
    match names.iter().all(|name| seen.insert(name)) {
        true => names.into_iter().zip(pairs).map(|(name, [_, value])| (name, value)).collect(),
        false => pairs.into_iter().map(Vec::from).collect(),
    }
}

#[cfg(test)]
mod tests {
    use crate::base::encoding::encode_whole;
    use serde_json::json;
    use std::collections::BTreeMap;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct State {
        #[serde(default)]
        marked: Option<u8>,
        wide: (u128, i128, u64),
        pairs: BTreeMap<(u8, bool), f64>,
    }

    #[test]
    fn values_that_json_lacks_keep_their_content() {
        let state = State {
            marked: Some(0),
            wide: (u128::MAX, i128::MIN, u64::MAX),
            pairs: [((1, true), f64::INFINITY)].into(),
        };
        let wide = json!([u128::MAX.to_string(), i128::MIN.to_string(), u64::MAX]);
        let shown = super::cbor_to_json(&encode_whole(&state).unwrap());
        assert_eq!(shown, Some(json!({ "marked": 0, "wide": wide, "pairs": { "[1,true]": "inf" } })));
    }

    #[test]
    fn keys_with_the_same_name_are_both_shown() {
        let state = BTreeMap::from([(None, 1), (Some("null".to_owned()), 2)]);
        assert_eq!(super::cbor_to_json(&encode_whole(&state).unwrap()), Some(json!([[null, 1], ["null", 2]])));
    }
}
