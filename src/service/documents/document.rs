//! A document: an immutable, shared JSON object, stored as text. It can be made from a program's own type, unless a typed read
//! would then give another value.

use super::compact::compact_request;
use super::error::StoreError;
use super::json;
use super::query::draft::Draft;
use super::query::lean::LeanValue;
use super::query::patch::is_patch_operator;
use super::query::text::{WantedFields, depth, elements, is_object, members, plain_end};
use super::query::{DEPTH_MAX, ID, Projection, too_deep};
use crate::base::encoding::{check_json, try_json};
use serde::de::{DeserializeOwned, Error as _, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use std::borrow::{Borrow, Cow};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Longest document, in bytes of its compact JSON text.
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Maximum length of an id, in bytes. An id must not be empty.
pub const ID_BYTES_MAX: usize = 256;
/// A JSON string that no document is expected to contain. It replaces the value of a field, to see whether a type reads that field.
const MARKER: &str = r#""nodewright: is this field read?""#;

/// A document's JSON text: compact, fields sorted by name, so that equal documents
/// have equal bytes. Cloning shares it.
///
/// Whole numbers from `i64::MIN` to `u64::MAX` are exact; others are doubles.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Document(Arc<[u8]>);

impl Document {
    /// Creates a document from a JSON value.
    ///
    /// # Errors
    /// Fails if the value is not an object, is nested too deeply, is longer than 16 MiB, has an invalid `_id`, or is
    /// a patch.
    pub fn new(value: &Value) -> Result<Self, StoreError> {
        // Writing the text of a deeper value could overflow the stack.
        if value.is_object() && too_deep(value) {
            return Err(nested_too_deeply());
        }
        let text = json::normalized(if value.is_object() { value } else { &Value::Null });
        let text = text.and_then(|value| serde_json::to_vec(&value));
        Document::from_compact(&text.map_err(|error| StoreError::Document(error.to_string()))?)
    }

    /// Like [`Document::new`], for [compact text](super::compact).
    pub(crate) fn from_compact(text: &[u8]) -> Result<Self, StoreError> {
        if !is_object(text) {
            return Err(StoreError::Document("it is not an object: write {\"field\": value, ..}".into()));
        }
        if depth(text) > DEPTH_MAX {
            return Err(nested_too_deeply());
        }
        // The fields are sorted by name, and `$` sorts before `_id`, so the loop can stop at the id.
        for (name, value) in members(text).take_while(|(name, _)| **name <= *ID) {
            if name == ID {
                check_id(value)?;
            } else if is_patch_operator(&name) {
                return Err(StoreError::Document(format!("'{name}' is an operator: send it as a patch")));
            }
        }
        Document::from_text(text)
    }

    /// Refuses the result of a patch if no client could store it again, so that each backup can be restored.
    pub(super) fn check_storable(&self) -> Result<(), StoreError> {
        let mut names = members(self.as_bytes()).map(|(name, _)| name).take_while(|name| **name < *ID);
        names.find(|name| is_patch_operator(name)).map_or(Ok(()), |name| {
            Err(StoreError::Document(format!("'{name}' is an operator, so only a nested field can have this name")))
        })
    }

    /// Wraps compact text as a document. Checks only its length.
    pub(super) fn from_text(text: impl AsRef<[u8]>) -> Result<Self, StoreError> {
        let text = text.as_ref();
        if text.len() > DOCUMENT_BYTES_MAX {
            let length = text.len();
            return Err(StoreError::Document(format!("it has {length} bytes, the limit is {DOCUMENT_BYTES_MAX}")));
        }
        Ok(Document(text.into()))
    }

    /// Parses a document from JSON text.
    ///
    /// # Errors
    /// As [`Document::new`], and if the text is invalid JSON. `NaN` and infinities are invalid, and so are an
    /// integer beyond 64 bits that would be rounded, and two different values for one name.
    pub fn parse(json: &[u8]) -> Result<Self, StoreError> {
        let text = compact_request(json, usize::MAX).map_err(|fault| StoreError::Document(format!("it {fault}")))?;
        Document::from_compact(&text)
    }

    /// Wraps document text from the log without validation.
    pub(super) fn from_bytes(bytes: &[u8]) -> Self {
        Document(bytes.into())
    }

    /// Returns the document as a JSON value. Invalid text, which only a faulty program writes, gives an empty object.
    pub fn value(&self) -> Value {
        json::parse(&self.0).unwrap_or_else(|_| Value::Object(Map::new()))
    }

    /// Returns the `_id` field, if present.
    pub fn id(&self) -> Option<String> {
        self.borrowed_id().map(Cow::into_owned)
    }

    pub(super) fn borrowed_id(&self) -> Option<Cow<'_, str>> {
        // Fast path: the id is usually the first field, and seldom has escapes.
        if let Some(rest) = self.0.strip_prefix(br#"{"_id":""#)
            && let (id, [b'"', b',' | b'}', ..]) = rest.split_at(plain_end(rest, 0))
            && id.iter().all(|byte| *byte >= b' ')
        {
            return str::from_utf8(id).ok().map(Cow::Borrowed);
        }
        serde_json::from_slice(self.id_text()?).ok().map(Cow::Owned)
    }

    fn id_text(&self) -> Option<&[u8]> {
        members(&self.0).find(|(name, _)| name == ID).map(|(_, text)| text)
    }

    /// Returns the document with a valid id. Calls `id` to generate a missing id.
    pub(crate) fn with_id(&self, id: impl FnOnce() -> String) -> Result<Self, StoreError> {
        if let Some(text) = self.id_text() {
            return check_id(text).map(|()| self.clone());
        }
        let mut draft = Draft::new(&self.0);
        if let Draft::Object(fields) = draft.open() {
            fields.insert(ID.into(), Draft::scalar(id()));
        }
        Document::from_text(draft.text())
    }

    /// Returns an object with only these fields. Skipping the other fields is much faster than parsing them.
    pub(crate) fn fields(&self, wanted: &WantedFields<'_>) -> LeanValue {
        let mut fields = LeanValue::default();
        fields.read(&self.0, Some(wanted));
        fields
    }

    /// Returns the fields that a projection selects.
    pub(super) fn projected(&self, projection: &Projection) -> Result<Self, StoreError> {
        if projection.is_all() {
            return Ok(self.clone());
        }
        Document::from_compact(&projection.apply_to_text(&self.0))
    }

    /// Returns the JSON text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the length of the JSON text in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// A document is never empty: it is at least `{}`.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Creates a document from any value with fields, for example a struct. The field `_id` is the id.
    ///
    /// The document is read back as a `T` and compared with `value`, so a later typed read gives what you have stored.
    ///
    /// ```
    /// use nodewright::documents::Document;
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Lamp {
    ///     #[serde(rename = "_id")]
    ///     id: String,
    ///     price: f32,
    /// }
    ///
    /// let lamp = Document::from_typed(&Lamp { id: "desk".into(), price: 19.99 })?;
    /// assert_eq!(lamp.to_string(), r#"{"_id":"desk","price":19.99}"#);
    /// # Ok::<(), nodewright::documents::StoreError>(())
    /// ```
    ///
    /// # Errors
    /// As [`Document::new`], and if a typed read would fail or give another value. Examples are NaN, `Some(None)`, and an
    /// `untagged` variant that an earlier variant would read.
    pub fn from_typed<T: Serialize + DeserializeOwned>(value: &T) -> Result<Self, StoreError> {
        // The comparison finds every change, but `check_json` gives a better message for what JSON cannot hold.
        let refused = |why: String| StoreError::Document(check_json(value).err().unwrap_or(why));
        let document = Document::from_compact(&compact_text(value).map_err(refused)?)?;
        try_json(value, &|| json::read(document.as_bytes()))
            .map_err(|why| refused(format!("it cannot be read back as it is ({why}): correct its type")))?;
        Ok(document)
    }

    /// Returns the path of a field that a typed read ignores, so that writing the value back would delete the field.
    ///
    /// A field that is null does not count. A document that is no `T` has no such field, because nobody has read it as one.
    pub(crate) fn field_unknown_to<T: Serialize + DeserializeOwned>(&self) -> Option<String> {
        let written_back = |text: &[u8]| compact_text(&json::read::<T>(text).ok()?).ok();
        let (stored, mut missing) = (self.as_bytes(), BTreeMap::new());
        find_missing(stored, &written_back(stored)?, "", &mut missing);
        // A field that `T` knows can also be missing from the written text, if it has an alias or
        // `skip_serializing_if`. To tell it from an ignored field, replace its value with the marker: `T` then rejects
        // the marker or writes it back.
        let is_ignored = |value: &[u8]| {
            let start = value.as_ptr().addr() - stored.as_ptr().addr();
            let marked = [&stored[..start], MARKER.as_bytes(), &stored[start + value.len()..]].concat();
            written_back(&marked).is_some_and(|text| memchr::memmem::find(&text, MARKER.as_bytes()).is_none())
        };
        missing.into_iter().find(|(_, value)| is_ignored(value)).map(|(path, _)| path)
    }
}

fn nested_too_deeply() -> StoreError {
    StoreError::Document(format!("it is nested deeper than {DEPTH_MAX}"))
}

/// Checks that the text of a value is a valid id.
fn check_id(text: &[u8]) -> Result<(), StoreError> {
    match serde_json::from_slice::<String>(text) {
        Ok(id) => id_fault(&id).map_or(Ok(()), |why| Err(StoreError::Document(format!("its '{ID}' {why}")))),
        _ => Err(StoreError::Document(format!("its '{ID}' is not a string: write it in quotes, or leave it out"))),
    }
}

/// Returns the reason why `id` is invalid, or `None` for a valid id.
pub(super) fn id_fault(id: &str) -> Option<String> {
    match id.len() {
        0 => Some("is empty".into()),
        length if length > ID_BYTES_MAX => Some(format!("has {length} bytes, the limit is {ID_BYTES_MAX}")),
        _ => None,
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl TryFrom<Value> for Document {
    type Error = StoreError;

    fn try_from(value: Value) -> Result<Self, StoreError> {
        Document::new(&value)
    }
}

impl TryFrom<&Value> for Document {
    type Error = StoreError;

    fn try_from(value: &Value) -> Result<Self, StoreError> {
        Document::new(value)
    }
}

/// Serializes as an object in human-readable formats, and as JSON text in binary formats.
impl Serialize for Document {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => LeanValue::parse(&self.0).root().serialize(serializer),
            false => serializer.serialize_bytes(&self.0),
        }
    }
}

impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextKey;
        impl Visitor<'_> for TextKey {
            type Value = Document;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a document's text")
            }
            fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Document, E> {
                Ok(Document::from_bytes(bytes))
            }
        }
        match deserializer.is_human_readable() {
            true => Document::new(&json::value(deserializer)?).map_err(D::Error::custom),
            false => deserializer.deserialize_bytes(TextKey),
        }
    }
}

/// A value of the type `T`, or a reference to it. So `insert("people", &ada)` and `insert("people", json!({..}))` both work.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored as a document",
    note = "the store reads each value back before it is written: derive `Serialize` and `Deserialize`, with owned fields",
    note = "or pass `serde_json::to_value(..)?`"
)]
pub trait AsDocument<T>: Borrow<T> {}

impl<T: Serialize + DeserializeOwned> AsDocument<T> for T {}

impl<T: Serialize + DeserializeOwned> AsDocument<T> for &T {}

/// Writes the text directly. A `serde_json::Value` would widen the `f32` 19.99 to 19.989999771118164.
fn compact_text<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    let text = serde_json::to_vec(value).map_err(|error| format!("it cannot be written as JSON: {error}"))?;
    compact_request(&text, usize::MAX).map_err(|fault| format!("it {fault}"))
}

/// Collects the fields that `stored` has and `kept` lacks, by their paths. The elements of an array share one path.
fn find_missing<'s>(stored: &'s [u8], kept: &[u8], path: &str, missing: &mut BTreeMap<String, &'s [u8]>) {
    match (stored, kept) {
        _ if stored == kept => {}
        ([b'{', ..], [b'{', ..]) => {
            let kept = BTreeMap::from_iter(members(kept));
            for (name, value) in members(stored).filter(|(_, value)| *value != b"null") {
                let path = if path.is_empty() { name.to_string() } else { format!("{path}.{name}") };
                match kept.get(&*name) {
                    Some(kept) => find_missing(value, kept, &path, missing),
                    None => _ = missing.entry(path).or_insert(value),
                }
            }
        }
        ([b'[', ..], [b'[', ..]) => {
            elements(stored).zip(elements(kept)).for_each(|(stored, kept)| find_missing(stored, kept, path, missing));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::{Value, json};

    #[derive(Serialize, Deserialize)]
    struct Order {
        #[serde(alias = "client")]
        customer: String,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        items: Vec<Item>,
    }

    #[derive(Serialize, Deserialize)]
    struct Item {
        price: f32,
    }

    #[test]
    fn an_f32_keeps_its_shortest_digits() {
        assert_eq!(Document::from_typed(&Item { price: 19.99 }).expect("valid").to_string(), r#"{"price":19.99}"#);
    }

    #[test]
    fn only_a_field_that_the_type_ignores_is_unknown() {
        for (stored, unknown) in [
            (json!({"customer": "a", "note": "x"}), Some("note")),
            (json!({"customer": "a", "items": [{"price": 1}, {"price": 2, "tax": 0}]}), Some("items.tax")),
            (json!({"client": "a", "items": [], "note": null}), None),
            (json!({"shape": "of another type"}), None),
        ] {
            let document = Document::new(&stored).expect("valid");
            assert_eq!(document.field_unknown_to::<Order>().as_deref(), unknown, "{stored}");
            assert_eq!(document.field_unknown_to::<Value>(), None);
        }
    }
}
