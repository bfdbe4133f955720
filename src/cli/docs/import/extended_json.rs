//! Converts MongoDB's Extended JSON to plain JSON. A value without an exact plain form stays as it is.

use super::digits::{rounded_numbers, significant};
use crate::base::words::counted;
use crate::service::documents::compact::long_integers;
use crate::service::documents::json;
use crate::service::documents::query::ID;
use crate::service::documents::query::text::{elements, members, names};
use jiff::civil::{DateTime, datetime};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Number, Value};
use std::borrow::Cow;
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

/// The name under which integers beyond 64 bits are counted.
const LONG_INTEGER: &str = "long integer";
/// No wrapper with a plain form has a longer text, in bytes. Longer ones are not parsed.
const WRAPPER_BYTES_MAX: usize = 64 << 10;

/// Counts the values of each type that an import has converted or kept.
#[derive(Default)]
pub(in crate::cli::docs) struct Conversions {
    /// The entry `_id` counts ids that became strings.
    pub(super) converted: BTreeMap<&'static str, u64>,
    pub(super) kept: BTreeMap<&'static str, u64>,
    /// Whether the id of a single document had a type wrapper.
    pub(super) had_wrapped_id: bool,
    /// Number of documents whose id was null.
    null_ids: u64,
    /// Number of numbers that lose digits, and the first of them.
    rounded: u64,
    first_rounded: Option<String>,
    /// The first converted date, as it is stored.
    first_date: Option<Value>,
}

impl Conversions {
    /// Puts the integers beyond 64 bits in JSON text into quotes. As numbers, they would be rounded.
    pub(super) fn quote_long_integers<'t>(&mut self, text: &'t [u8]) -> Cow<'t, [u8]> {
        let (mut quoted, mut copied) = (Vec::new(), 0);
        for place in long_integers(text) {
            [&text[copied..place.start], b"\"", &text[place.clone()], b"\""]
                .iter()
                .for_each(|part| quoted.extend(*part));
            copied = place.end;
            *self.converted.entry(LONG_INTEGER).or_default() += 1;
        }
        if quoted.is_empty() { text.into() } else { [&quoted, &text[copied..]].concat().into() }
    }

    /// Counts the numbers in JSON text that have more digits than a double.
    pub(in crate::cli::docs) fn count_rounded(&mut self, text: &[u8]) {
        for number in rounded_numbers(text) {
            self.rounded += 1;
            self.first_rounded.get_or_insert_with(|| number.chars().take(60).collect());
        }
    }

    /// Makes the id in the compact text of a document a string. Null is no id, so it is removed.
    pub(super) fn quote_id(&mut self, document: Vec<u8>) -> Vec<u8> {
        let Some(id) = id_of(&document).filter(|id| !id.starts_with(b"\"")) else { return document };
        let start = id.as_ptr().addr() - document.as_ptr().addr();
        if id == b"null" {
            self.null_ids += 1;
            let (before, after) = (&document[..start - r#""_id":"#.len()], &document[start + id.len()..]);
            return match after.strip_prefix(b",") {
                Some(after) => [before, after].concat(),
                None => [before.strip_suffix(b",").unwrap_or(before), after].concat(),
            };
        }
        *self.converted.entry(ID).or_default() += 1;
        // For MongoDB, 7.0 and 7 are the same id.
        let quoted = Value::from(String::from_utf8_lossy(id.strip_suffix(b".0").unwrap_or(id))).to_string();
        [&document[..start], quoted.as_bytes(), &document[start + id.len()..]].concat()
    }

    /// Converts the values in the compact text of a document, or of a list of documents.
    pub(in crate::cli::docs) fn convert(&mut self, text: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        self.had_wrapped_id = text.starts_with(b"{") && id_of(text).is_some_and(|id| id.starts_with(b"{"));
        self.append_parts(text, &mut out, if text.starts_with(b"[") { Self::append_document } else { Self::append });
        out
    }

    fn append_document(&mut self, text: &[u8], out: &mut Vec<u8>) {
        self.append_parts(text, out, Self::append);
    }

    /// Appends a value, and lets `part` append its elements, or its names and values.
    fn append_parts(&mut self, text: &[u8], out: &mut Vec<u8>, part: fn(&mut Self, &[u8], &mut Vec<u8>)) {
        let mut at = 0;
        if matches!(text, [b'[' | b'{', ..]) && names(text).any(|name| name.starts_with(b"$")) {
            // Compact text has exactly one character before each part.
            for element in elements(text) {
                out.push(text[at]);
                part(self, element, out);
                at += 1 + element.len();
            }
        }
        out.extend_from_slice(&text[at..]);
    }

    /// The parser limits the depth of `text`, and so the depth of this recursion.
    fn append(&mut self, text: &[u8], out: &mut Vec<u8>) {
        let mut names = members(text).map(|(name, _)| name).take_while(|name| **name < *"%");
        let Some(&(name, converter)) = names.find_map(|name| TYPES.iter().find(|(known, _)| *known == name)) else {
            return self.append_parts(text, out, Self::append);
        };
        let wrapper = if text.len() <= WRAPPER_BYTES_MAX { json::parse(text).unwrap_or_default() } else { Value::Null };
        let plain = match wrapper.as_object().map(|fields| fields.len()) {
            Some(1) => converter(&wrapper[name]),
            // The form of `mongoexport` before version 4.2.
            Some(2) if name == "$binary" => {
                uuid(&serde_json::json!({ "base64": wrapper[name], "subType": wrapper["$type"] }))
            }
            // A conversion would lose the further fields.
            _ => None,
        };
        if name == "$date" && self.first_date.is_none() {
            self.first_date.clone_from(&plain);
        }
        let counts = if plain.is_some() { &mut self.converted } else { &mut self.kept };
        *counts.entry(name).or_default() += 1;
        out.extend_from_slice(plain.map(|plain| plain.to_string()).as_ref().map_or(text, String::as_bytes));
    }

    pub(super) fn add(&mut self, other: Conversions) {
        self.null_ids += other.null_ids;
        self.rounded += other.rounded;
        self.first_rounded = self.first_rounded.take().or(other.first_rounded);
        self.first_date = self.first_date.take().or(other.first_date);
        for (totals, counts) in [(&mut self.converted, other.converted), (&mut self.kept, other.kept)] {
            for (name, count) in counts {
                *totals.entry(name).or_default() += count;
            }
        }
    }

    /// Returns the report for people. Plain JSON gives no lines.
    pub(in crate::cli::docs) fn lines(&self) -> impl Iterator<Item = String> {
        let parts = [
            ("converted to strings and numbers", &self.converted),
            ("kept as objects, because JSON has no exact form", &self.kept),
        ];
        let counts = parts.into_iter().filter(|(_, counts)| !counts.is_empty()).map(|(title, counts)| {
            let counts: Vec<String> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
            format!("{title}: {}", counts.join(", "))
        });
        counts.chain(self.notes())
    }

    /// Returns what the counts do not tell: the spelling of dates, new ids, and lost digits.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let ids = (self.null_ids > 0)
            .then(|| format!("new ids for {} whose {ID} is null", counted(self.null_ids, "document")));
        let rounded = |first| {
            format!("rounded to a double: {}, first {first}; quotes keep all digits", counted(self.rounded, "number"))
        };
        let date = self.first_date.as_ref().map(|date| format!("the first $date is stored as {date}"));
        date.into_iter().chain(ids).chain(self.first_rounded.as_ref().map(rounded))
    }
}

fn id_of(document: &[u8]) -> Option<&[u8]> {
    members(document).take_while(|(name, _)| **name <= *ID).find(|(name, _)| name == ID).map(|(_, id)| id)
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
    let number = integer(content).or_else(|| double(content))?;
    (significant(&number.to_string()) == significant(content.as_str()?)).then_some(number)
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
    if !matches!(content["subType"].as_str(), Some("04" | "4")) || content.as_object()?.len() != 2 {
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

    /// Converts a value inside a document, and returns the result and the number of kept values.
    fn converted(value: &Value) -> (Value, usize) {
        let mut conversions = Conversions::default();
        let text = conversions.convert(json!({ "a": [1, { "b": value, "c": "$" }] }).to_string().as_bytes());
        (json::parse(&text).expect("valid")["a"][1]["b"].take(), conversions.kept.len())
    }

    #[test]
    fn long_integers_and_ids_become_strings() {
        let mut conversions = Conversions::default();
        let text = br#"{"A":"100000000000000000001","_id":7.0,"n":[-100000000000000000001,18446744073709551615]}"#;
        let text = conversions.quote_long_integers(text).into_owned();
        let expected = r#"{"A":"100000000000000000001","_id":"7","n":["-100000000000000000001",18446744073709551615]}"#;
        assert_eq!(String::from_utf8_lossy(&conversions.quote_id(text)), expected);
        assert_eq!(conversions.converted, [(ID, 1), (LONG_INTEGER, 1)].into());
    }

    #[test]
    fn rare_forms_are_converted() {
        let (base64, uuid) = ("Ej5FZ+ibEtOkVkJmFBdAAA==", json!("123e4567-e89b-12d3-a456-426614174000"));
        for (value, plain) in [
            (json!({"$binary": {"base64": base64, "subType": "4"}}), uuid.clone()),
            (json!({"$binary": base64, "$type": "04"}), uuid),
            (json!({"$date": "2024-03-01T01:00:00.5+0200"}), json!("2024-02-29T23:00:00.500Z")),
            (json!({"$date": -1}), json!("1969-12-31T23:59:59.999Z")),
            (json!({"$numberDecimal": "9223372036854775807"}), json!(i64::MAX)),
            (json!({"$numberDecimal": "-1.50E-7"}), json!(-1.5e-7)),
            (json!({"$numberDecimal": "0.00"}), json!(0.0)),
        ] {
            assert_eq!(converted(&value), (plain, 0));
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
            json!({"$binary": "Ej5FZ+ibEtOkVkJmFBdAAA==", "$type": "03"}),
        ] {
            assert_eq!(converted(&original), (original, 1));
        }
    }
}
