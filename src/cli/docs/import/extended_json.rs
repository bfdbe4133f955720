//! Converts MongoDB's Extended JSON to plain JSON. A value without an exact plain form stays as it is.

use crate::service::documents::query::ID;
use jiff::civil::{DateTime, datetime};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Number, Value};
use std::collections::BTreeMap;

/// Returns the plain form of the content of a type wrapper, such as `"7"` in `{"$numberInt": "7"}`.
type Converter = fn(&Value) -> Option<Value>;

/// The type wrappers of Extended JSON.
const TYPES: &[(&str, Converter)] = &[
    ("$oid", string),
    ("$uuid", string),
    ("$symbol", string),
    ("$date", date),
    ("$numberInt", integer),
    ("$numberLong", integer),
    ("$numberDouble", double),
    ("$numberDecimal", decimal),
    ("$binary", uuid),
    ("$timestamp", |_| None),
    ("$regularExpression", |_| None),
    ("$regex", |_| None),
    ("$code", |_| None),
    ("$dbPointer", |_| None),
    ("$minKey", |_| None),
    ("$maxKey", |_| None),
    ("$undefined", |_| None),
];

/// Counts the values of each type that an import has converted or kept.
#[derive(Default)]
pub(super) struct Conversions {
    /// The entry `_id` counts ids that became strings.
    pub(super) converted: BTreeMap<&'static str, u64>,
    pub(super) kept: BTreeMap<&'static str, u64>,
}

impl Conversions {
    /// Converts all values of `document`, and makes its id a string.
    pub(super) fn apply(document: &mut Map<String, Value>) -> Self {
        let mut conversions = Conversions::default();
        document.values_mut().for_each(|value| conversions.convert(value));
        if let Some(id) = document.get_mut(ID).filter(|id| !id.is_string()) {
            // For MongoDB, 7.0 and 7 are the same id.
            let text = id.to_string();
            *id = text.strip_suffix(".0").unwrap_or(&text).into();
            conversions.converted.insert(ID, 1);
        }
        conversions
    }

    /// The parser limits the depth of `value`, and so the depth of this recursion.
    fn convert(&mut self, value: &mut Value) {
        let fields = match value {
            Value::Object(fields) => fields,
            Value::Array(elements) => return elements.iter_mut().for_each(|element| self.convert(element)),
            _ => return,
        };
        let mut names = fields.keys().filter(|name| name.starts_with('$'));
        let Some(&(name, converter)) = names.find_map(|name| TYPES.iter().find(|(known, _)| known == name)) else {
            return fields.values_mut().for_each(|field| self.convert(field));
        };
        // A conversion would lose any further fields.
        match fields.get(name).filter(|_| fields.len() == 1).and_then(converter) {
            Some(plain) => {
                *value = plain;
                *self.converted.entry(name).or_default() += 1;
            }
            None => *self.kept.entry(name).or_default() += 1,
        }
    }

    pub(super) fn add(&mut self, other: Conversions) {
        for (totals, counts) in [(&mut self.converted, other.converted), (&mut self.kept, other.kept)] {
            for (name, count) in counts {
                *totals.entry(name).or_default() += count;
            }
        }
    }

    /// Returns the report for people. Plain JSON gives no lines.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let parts = [
            ("converted to strings and numbers", &self.converted),
            ("kept as objects, because JSON has no exact form", &self.kept),
        ];
        parts.into_iter().filter(|(_, counts)| !counts.is_empty()).map(|(title, counts)| {
            let counts: Vec<String> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
            format!("{title}: {}", counts.join(", "))
        })
    }
}

fn string(content: &Value) -> Option<Value> {
    content.as_str().map(Value::from)
}

fn integer(content: &Value) -> Option<Value> {
    content.as_str()?.parse::<i64>().ok().map(Value::from)
}

fn double(content: &Value) -> Option<Value> {
    Number::from_f64(content.as_str()?.parse().ok()?).map(Value::from)
}

/// Converts a decimal if the resulting number is printed with the same digits.
fn decimal(content: &Value) -> Option<Value> {
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['+', '-', '.'], "").trim_matches('0').to_string()
    };
    let number = integer(content).or_else(|| double(content))?;
    (digits(&number.to_string()) == digits(content.as_str()?)).then_some(number)
}

/// Uses `DateTime`, because `Timestamp` ends before 9999-12-31, a common value for "never".
fn date(content: &Value) -> Option<Value> {
    let since_1970 = |milliseconds: &Value| {
        datetime(1970, 1, 1, 0, 0, 0, 0).checked_add(SignedDuration::from_millis(milliseconds.as_i64()?)).ok()
    };
    let time: DateTime = match content {
        Value::String(text) => match text.parse::<Timestamp>() {
            Ok(time) => Offset::UTC.to_datetime(time),
            Err(_) => text.strip_suffix('Z')?.parse().ok()?,
        },
        Value::Object(fields) if fields.len() == 1 => since_1970(&integer(fields.get("$numberLong")?)?)?,
        milliseconds => since_1970(milliseconds)?,
    };
    // Strings with negative years would sort in the wrong order.
    (time.year() >= 0 && time.subsec_nanosecond() % 1_000_000 == 0).then(|| format!("{time:.3}Z").into())
}

/// Converts only subtype 4. The byte order of the older subtype 3 depends on the driver that wrote the value.
fn uuid(content: &Value) -> Option<Value> {
    if content["subType"] != "04" || content.as_object()?.len() != 2 {
        return None;
    }
    let bytes = data_encoding::BASE64.decode(content["base64"].as_str()?.as_bytes()).ok()?;
    let hex = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
    Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rare_forms_are_converted() {
        for (mut value, plain) in [
            (json!({"$date": "2024-03-01T01:00:00.5+0200"}), json!("2024-02-29T23:00:00.500Z")),
            (json!({"$date": -1}), json!("1969-12-31T23:59:59.999Z")),
            (json!({"$numberDecimal": "9223372036854775807"}), json!(i64::MAX)),
            (json!({"$numberDecimal": "-1.50E-7"}), json!(-1.5e-7)),
            (json!({"$numberDecimal": "0.00"}), json!(0.0)),
        ] {
            Conversions::default().convert(&mut value);
            assert_eq!(value, plain);
        }
    }

    #[test]
    fn a_value_without_an_exact_form_is_kept_and_counted() {
        for original in [
            json!({"$oid": "65a1b2c3d4e5f60718293a4b", "note": 1}),
            json!({"$date": "2024-02-29T12:00:00.0001Z"}),
            json!({"$date": "2024-02-29T12:00:00"}),
            json!({"$date": i64::MIN}),
            json!({"$numberLong": "9223372036854775808"}),
            json!({"$numberDouble": "-Infinity"}),
            json!({"$numberDecimal": "1E-400"}),
            json!({"$numberDecimal": "1E+400"}),
            json!({"$numberDecimal": "9007199254740993.0"}),
            json!({"$binary": {"base64": "YWJj", "subType": "04"}}),
            json!({"$binary": 4}),
        ] {
            let (mut value, mut conversions) = (original.clone(), Conversions::default());
            conversions.convert(&mut value);
            assert_eq!((value, conversions.kept.len()), (original, 1));
        }
    }
}
