//! Reads JSON in the same way, whichever features of `serde_json` a program enables.
//!
//! Any dependency of a user's program can enable these features, so two replicas may differ in them:
//!
//! | feature | effect on [`Value`] | here |
//! |---|---|---|
//! | `raw_value` | parses the string under a special key as JSON, with a fresh depth limit | no key is special |
//! | `arbitrary_precision` | keeps all digits, and has a special key for numbers | 64-bit integers and doubles |
//! | `preserve_order` | keeps fields in the order of their insertion | fields are sorted by name |
//!
//! So users' JSON must never pass through `Value::deserialize`.

use serde::de::{DeserializeOwned, DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Number, Value};
use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::LazyLock;

/// The special key of `raw_value`. The releases 4a6ecef and c7e58cf had that feature.
pub(super) const RAW_KEY: &str = "$serde_json::private::RawValue";
/// With `arbitrary_precision`, a visitor gets most numbers as a map with this key.
const NUMBER_KEY: &str = "$serde_json::private::Number";

/// The keys that are special for [`Value`] in this program.
static SPECIAL_KEYS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let is_special = |key: &&str| format!(r#"{{"{key}":"1"}}"#).parse().is_ok_and(|value: Value| value.is_number());
    [RAW_KEY, NUMBER_KEY].into_iter().filter(is_special).collect()
});
static KEEPS_DIGITS: LazyLock<bool> = LazyLock::new(|| Number::from_u128(u128::MAX).is_some());
static KEEPS_ORDER: LazyLock<bool> =
    LazyLock::new(|| !Map::from_iter(["b", "a"].map(|name| (name.into(), Value::Null))).keys().is_sorted());

/// A value that is read by the rules of this module.
#[derive(Deserialize, Default)]
#[serde(transparent)]
pub(crate) struct Plain(#[serde(deserialize_with = "value")] pub(crate) Value);

impl Deref for Plain {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.0
    }
}

/// Converts the fields of an object. `Map::deserialize` would read them as [`Value`] does.
#[cfg(feature = "http")]
pub(crate) fn object(fields: std::collections::BTreeMap<String, Plain>) -> Map<String, Value> {
    fields.into_iter().map(|(name, Plain(value))| (name, value)).collect()
}

/// Parses JSON text.
pub(crate) fn parse(text: &[u8]) -> serde_json::Result<Value> {
    serde_json::from_slice(text).map(|Plain(value)| value)
}

/// Reads a value. Use this in `#[serde(deserialize_with)]`.
pub(crate) fn value<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    ValueReader { is_number: None }.deserialize(deserializer)
}

/// Reads the store's compact text into a type of the user, which may contain a [`Value`].
///
/// # Errors
/// The text does not fit the type, or an object has only keys that are special in this program.
pub(crate) fn read<T: DeserializeOwned>(text: &[u8]) -> serde_json::Result<T> {
    if SPECIAL_KEYS.iter().any(|key| memchr::memmem::find(text, key.as_bytes()).is_some()) {
        return serde_json::from_slice(&serde_json::to_vec(&SpecialKeysLast(&parse(text)?))?);
    }
    serde_json::from_slice(text)
}

/// Writes a value so that [`Value`] reads it unchanged: only the first key of an object can be special.
struct SpecialKeysLast<'v>(&'v Value);

impl Serialize for SpecialKeysLast<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => serializer.collect_seq(items.iter().map(SpecialKeysLast)),
            Value::Object(fields) => {
                let fields = fields.iter().map(|(name, value)| (name.as_str(), SpecialKeysLast(value)));
                let (special, plain): (Vec<_>, Vec<_>) = fields.partition(|(name, _)| SPECIAL_KEYS.contains(name));
                if let ([(name, _), ..], []) = (&special[..], &plain[..]) {
                    let why =
                        format!("this program's serde_json would misread the key '{name}': use `Document::value`");
                    return Err(serde::ser::Error::custom(why));
                }
                serializer.collect_map(plain.into_iter().chain(special))
            }
            scalar => scalar.serialize(serializer),
        }
    }
}

/// Returns a value from elsewhere as [`parse`] would have made it. The caller has checked its depth.
///
/// # Errors
/// A number is beyond the range of doubles.
pub(super) fn normalized(foreign: &Value) -> serde_json::Result<Cow<'_, Value>> {
    if *KEEPS_DIGITS || *KEEPS_ORDER { value(foreign).map(Cow::Owned) } else { Ok(Cow::Borrowed(foreign)) }
}

/// Returns the fields in the order of their names.
pub(super) fn sorted(fields: &Map<String, Value>) -> Cow<'_, Map<String, Value>> {
    let mut fields = Cow::Borrowed(fields);
    if *KEEPS_ORDER && !fields.keys().is_sorted() {
        fields.to_mut().sort_keys();
    }
    fields
}

struct ValueReader<'a> {
    /// Present for the value of [`NUMBER_KEY`]. The reader sets it if the map around the value only stands for a number.
    is_number: Option<&'a mut bool>,
}

/// The name of a field, borrowed from the input if possible.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct FieldName<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);

/// Returns whether a map with this first key may only stand for a number.
#[expect(clippy::ptr_arg, reason = "only a borrowed key comes from the parser itself")]
pub(super) fn may_be_number(name: &Cow<'_, str>) -> bool {
    matches!(name, Cow::Borrowed(NUMBER_KEY)) && *KEEPS_DIGITS
}

impl<'de> DeserializeSeed<'de> for ValueReader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueReader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        value(deserializer)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok(integer(value).map_or_else(|| (value as f64).into(), Value::Number))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok(u64::try_from(value).map_or_else(|_| (value as f64).into(), Value::from))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E: Error>(self, value: String) -> Result<Value, E> {
        // Only the digits of a number arrive as an owned string after a borrowed key.
        let Some(is_number) = self.is_number else { return Ok(value.into()) };
        let Ok(number) = value.parse() else { return Ok(value.into()) };
        *is_number = true;
        Number::from_f64(number).map(Value::Number).ok_or_else(|| E::custom("number out of range"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Plain(item)) = input.next_element()? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        let (mut fields, mut is_number) = (Map::new(), false);
        while let Some(FieldName(name)) = input.next_key()? {
            let may_be_number = may_be_number(&name) && fields.is_empty();
            let value = input.next_value_seed(ValueReader { is_number: may_be_number.then_some(&mut is_number) })?;
            if is_number {
                return Ok(value);
            }
            fields.insert(name.into_owned(), value);
        }
        fields.sort_keys();
        Ok(Value::Object(fields))
    }
}

/// Returns an integer as a number; `None` beyond 64 bits.
pub(super) fn integer(value: i128) -> Option<Number> {
    u64::try_from(value).map(Number::from).or_else(|_| i64::try_from(value).map(Number::from)).ok()
}
