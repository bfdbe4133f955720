//! Turns users' JSON into the store's compact text, without building values.
//!
//! A parsed value may need eighty times the memory of its text. The compact text is what [`json::parse`] and
//! `to_string` would give: no whitespace, fields sorted by name, and the last value of a field that is named twice.

use super::json::{self, FieldName};
use super::query::text::string_end;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserializer, Serialize};

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

/// Why a text has no compact form.
#[derive(Debug)]
pub(crate) enum JsonFault {
    /// The parser's error, and the [`advice`].
    Invalid(serde_json::Error, &'static str),
    /// The compact text would have more than this number of bytes.
    TooLong(usize),
    /// This integer has more than 64 bits, and no double has its digits.
    Rounded(String),
    /// An object has this name twice.
    Repeated(String),
}

impl fmt::Display for JsonFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JsonFault::Invalid(error, "") => write!(f, "is not valid JSON: {error}"),
            JsonFault::Invalid(error, advice) => write!(f, "is not valid JSON: {error}; {advice}"),
            JsonFault::TooLong(max) => write!(f, "has more than {max} bytes, even without whitespace and escapes"),
            JsonFault::Repeated(name) => write!(
                f,
                "names '{name}' twice in one object, so one would be lost: remove one, or join two conditions, as in \
                 {{\"$gte\": 18, \"$lt\": 65}}, or use '$and'"
            ),
            JsonFault::Rounded(digits) => {
                write!(f, "has the integer {digits}, which would be rounded beyond 64 bits: write it in quotes")
            }
        }
    }
}

/// Returns the compact text of one JSON value. Stops as soon as the result exceeds `bytes_max`.
#[cfg(any(feature = "http", test))]
pub(crate) fn compact(text: &[u8], bytes_max: usize) -> Result<Vec<u8>, JsonFault> {
    written(text, bytes_max).map(|out| out.text)
}

/// Like [`compact`], but refuses an object with two different values for one name, because one value would be lost. In
/// a filter, that would drop a condition, and a write would change documents that it should not.
pub(crate) fn compact_request(text: &[u8], bytes_max: usize) -> Result<Vec<u8>, JsonFault> {
    written(text, bytes_max).and_then(|out| out.repeated.map_or(Ok(out.text), |name| Err(JsonFault::Repeated(name))))
}

fn written(text: &[u8], bytes_max: usize) -> Result<Output, JsonFault> {
    let room = Vec::with_capacity(text.len().min(bytes_max));
    let mut out = Output { text: room, bytes_max, has_huge_number: false, repeated: None };
    let mut input = serde_json::Deserializer::from_slice(text);
    let written = Writer { out: &mut out, is_number: None }.deserialize(&mut input).and_then(|()| input.end());
    if out.text.len() > bytes_max {
        return Err(JsonFault::TooLong(bytes_max));
    }
    written.map_err(|error| {
        let advice = advice(text, &error);
        JsonFault::Invalid(error, advice)
    })?;
    let suspects = long_integers(if out.has_huge_number { text } else { &[] });
    // Many languages write large doubles as integers, with their shortest or their exact digits. These lose nothing.
    let is_double =
        |digits: &str| digits.parse().is_ok_and(|it: f64| it.to_string() == digits || format!("{it:.0}") == digits);
    let mut suspects = suspects.map(|place| String::from_utf8_lossy(&text[place]));
    match suspects.find(|digits| !is_double(digits)) {
        Some(digits) => Err(JsonFault::Rounded(digits.chars().take(80).collect())),
        None => Ok(out),
    }
}

/// Returns the places of the integers in `text` that have more than 64 bits.
pub(crate) fn long_integers(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    numbers(text).filter(|place| {
        let number = &text[place.clone()];
        let fits = || str::from_utf8(number).ok().and_then(|text| json::integer(text.parse().ok()?)).is_some();
        number.len() >= 20 && number[1..].iter().all(u8::is_ascii_digit) && !fits()
    })
}

/// Returns the places of the numbers in `text`.
pub(crate) fn numbers(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let start = at;
            match text.get(at)? {
                b'"' => at = string_end(text, at + 1),
                b'-' | b'0'..=b'9' => {
                    at += text[at..].iter().take_while(|byte| byte.is_ascii_digit() || b"+-.eE".contains(byte)).count();
                    return Some(start..at);
                }
                _ => at += 1,
            }
        }
    })
}

/// Names the usual cause of an `error` in `text`. Empty if the parser's message says it all.
pub(crate) fn advice(text: &[u8], error: &serde_json::Error) -> &'static str {
    let line = text.split(|byte| *byte == b'\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    let at = error.column().saturating_sub(1).min(line.len());
    let word = &line[at - line[..at].iter().rev().take_while(|byte| byte.is_ascii_alphabetic()).count()..];
    let starts = |words: &str| words.split(' ').any(|known| word.starts_with(known.as_bytes()));
    // Only the text tells: serde_json keeps its error codes private.
    match error.to_string() {
        why if why.starts_with("number out of range") => "numbers beyond 1.8e308 are not supported",
        why if why.starts_with("invalid unicode code point") => "the text must be UTF-8",
        why if why.starts_with("trailing characters") && starts("{") => "several documents need a list: [{..}, {..}]",
        _ if starts("NaN nan Inf inf") => "JSON has no NaN and no infinities: write null or a string",
        _ if starts(
            "ObjectId ISODate NumberLong NumberInt NumberDecimal Long Decimal128 UUID BinData Timestamp new",
        ) =>
        {
            "this is the notation of MongoDB's shell: use mongoexport or EJSON.stringify, or write a plain string"
        }
        _ if starts("True False None") => "this is the notation of Python: use json.dumps",
        _ if starts("' “ „") => "JSON has straight double quotes",
        _ if starts("// /* #") => "JSON has no comments",
        _ => "",
    }
}

/// Parses compact text, but leaves the members named in `kept` unparsed: each becomes a string that holds its JSON
/// text. The objects in the array member `list` are treated in the same way.
#[cfg(feature = "http")]
pub(crate) fn outline(text: &[u8], kept: &[&str], list: &str) -> serde_json::Value {
    use super::query::text::{elements, is_object, members};
    if !is_object(text) {
        return json::parse(text).unwrap_or_default();
    }
    let member = |(name, value): (Cow<'_, str>, &[u8])| match &*name {
        known if kept.contains(&known) => (name.to_string(), serde_json::Value::from(String::from_utf8_lossy(value))),
        known if known == list && value.starts_with(b"[") => {
            (name.to_string(), elements(value).map(|item| outline(item, kept, list)).collect())
        }
        _ => (name.to_string(), json::parse(value).unwrap_or_default()),
    };
    members(text).map(member).collect()
}

struct Output {
    text: Vec<u8>,
    bytes_max: usize,
    /// Whether a double is so large that it may come from an integer beyond 64 bits.
    has_huge_number: bool,
    /// A name that one object has twice, with different values.
    repeated: Option<String>,
}

impl Output {
    fn scalar<E: Error>(&mut self, value: impl Serialize) -> Result<(), E> {
        serde_json::to_writer(&mut self.text, &value).map_err(E::custom)
    }

    /// Rewrites the members from `start` on in the order of their names.
    fn sort(&mut self, start: usize, mut members: Vec<(Cow<'_, str>, Range<usize>)>) {
        // Of equal names, the last member comes first, and so survives.
        members.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.1.start.cmp(&a.1.start)));
        members.dedup_by(|a, b| {
            if a.0 == b.0 && self.text[a.1.clone()] != self.text[b.1.clone()] {
                self.repeated = Some(a.0.chars().take(80).collect());
            }
            a.0 == b.0
        });
        let unsorted = self.text.split_off(start);
        for (_, place) in members {
            self.text.extend_from_slice(&unsorted[place.start - start..place.end - start]);
        }
    }

    /// Closes an array or an object. Each element was written with a trailing comma, so the bracket replaces the last
    /// one.
    fn close(&mut self, bracket: u8) {
        self.text.pop_if(|byte| *byte == b',');
        self.text.push(bracket);
    }
}

/// Appends one value. It follows the rules of [`json`], whichever features `serde_json` has.
struct Writer<'a> {
    out: &'a mut Output,
    /// Present where a map may stand for a number; see [`json::may_be_number`].
    is_number: Option<&'a mut bool>,
}

impl<'de> DeserializeSeed<'de> for Writer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if self.out.text.len() > self.out.bytes_max {
            return Err(D::Error::custom("too long"));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.out.scalar(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.out.scalar(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.out.scalar(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.out.scalar(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.out.has_huge_number |= value.abs() >= 9e18;
        if value.is_finite() { self.out.scalar(value) } else { Err(E::custom("number out of range")) }
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.out.scalar(value)
    }

    fn visit_string<E: Error>(mut self, value: String) -> Result<(), E> {
        let (Some(is_number), Ok(number)) = (self.is_number.take(), value.parse()) else {
            return self.visit_str(&value);
        };
        *is_number = true;
        self.visit_f64(number)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<(), A::Error> {
        self.out.text.push(b'[');
        while input.next_element_seed(Writer { out: self.out, is_number: None })?.is_some() {
            self.out.text.push(b',');
        }
        self.out.close(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<(), A::Error> {
        let (out, mut members, mut is_number) = (self.out, Vec::new(), false);
        out.text.push(b'{');
        let start = out.text.len();
        while let Some(FieldName(name)) = input.next_key()? {
            let (member, may_be_number) = (out.text.len(), members.is_empty() && json::may_be_number(&name));
            out.scalar(&name)?;
            out.text.push(b':');
            let value = out.text.len();
            input.next_value_seed(Writer { out, is_number: may_be_number.then_some(&mut is_number) })?;
            if is_number {
                out.text.drain(start - 1..value);
                return Ok(());
            }
            out.text.push(b',');
            members.push((name, member..out.text.len()));
        }
        if !members.is_sorted_by(|a, b| a.0 < b.0) {
            out.sort(start, members);
        }
        out.close(b'}');
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns JSON with whitespace, escapes, repeated names and all kinds of numbers.
    fn random_json(random: &mut fastrand::Rng, depth: u32) -> String {
        const NAMES: [&str; 9] = ["a", "b", "", "\\u0061", "a\\\"", "a#", "\\n", "ä,", json::RAW_KEY];
        const SCALARS: [&str; 9] =
            ["null", "true", "-0", "1.50", "1E15", "18446744073709551615", "-9223372036854775808", "1e20", "\"\\/]\""];
        let length = random.usize(..5);
        match random.u32(..if depth == 0 { 2 } else { 5 }) {
            0 => SCALARS[random.usize(..9)].into(),
            1 => format!(" {:e}\n", random.f64() * 10f64.powi(random.i32(-30..30))),
            2 => format!("[{} ]", Vec::from_iter((0..length).map(|_| random_json(random, depth - 1))).join(",")),
            _ => {
                let member = |_| format!("\"{}\": {}", NAMES[random.usize(..9)], random_json(random, depth - 1));
                format!("{{ {}}}", Vec::from_iter((0..length).map(member)).join(",\r\n"))
            }
        }
    }

    #[test]
    fn the_compact_text_is_that_of_the_parsed_value_also_after_damage() {
        for seed in 0..3000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut text = random_json(&mut random, 4).into_bytes();
            if seed % 3 == 0 {
                let at = random.usize(..text.len());
                text[at] = random.u8(..);
            }
            let expected = json::parse(&text).ok().map(|value| value.to_string().into_bytes());
            match compact(&text, usize::MAX) {
                Err(JsonFault::Rounded(_)) => assert_eq!(seed % 3, 0),
                found => assert_eq!(found.ok(), expected, "seed {seed}"),
            }
        }
    }

    #[test]
    fn a_request_may_repeat_a_name_only_with_the_same_value() {
        let found = |text: &str| compact_request(text.as_bytes(), 100).map_err(|fault| fault.to_string());
        assert!(found(r#"{"age":{"$gte":18},"b":1,"age":{"$lt":65}}"#).is_err_and(|why| why.contains("'age' twice")));
        assert!(found(r#"{"filter":{"s":{"$ne":"x","$ne":"y"}}}"#).is_err_and(|why| why.contains("'$ne' twice")));
        assert_eq!(found(r#"{"a":1, "a": 1}"#), Ok(br#"{"a":1}"#.to_vec()));
    }

    #[test]
    fn a_fault_names_its_cause() {
        for (text, why) in [
            (&br#"{"price":NaN}"#[..], "no NaN"),
            (br#"{"price":-Infinity}"#, "no NaN"),
            (b"{\n\"_id\": ObjectId(\"65a1\")}", "MongoDB's shell"),
            (b"{'a':1}", "double quotes"),
            (br#"{"a":None}"#, "Python"),
            (b"{\"a\":\"K\xf6ln\"}", "UTF-8"),
            (b"{}\n{}", "need a list"),
            (b"[\"100000000000000000002\",100000000000000000001]", "integer 100000000000000000001,"),
            (b"-9223372036854775809", "rounded"),
            (&[b"[", &b"1,".repeat(100)[..], b"x"].concat(), "more than 100 bytes"),
        ] {
            let found = compact(text, 100).expect_err(why).to_string();
            assert!(found.contains(why), "{found}");
        }
        assert!(compact(b"[100000000000000000000,1.00000000000000000001e20]", 100).is_ok());
    }
}
