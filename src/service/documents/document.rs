//! A document: an immutable, shared JSON object, stored as text.

use super::compact::compact_request;
use super::error::StoreError;
use super::json;
use super::query::draft::Draft;
use super::query::lean::LeanValue;
use super::query::patch::is_patch_operator;
use super::query::text::{WantedFields, depth, is_object, members, plain_end};
use super::query::{DEPTH_MAX, ID, Projection, too_deep};
use serde::de::{Error as _, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// Longest document, in bytes of its compact JSON text.
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Maximum length of an id, in bytes. An id must not be empty.
pub const ID_BYTES_MAX: usize = 256;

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
        // The fields are sorted, and operators come before the id.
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

    /// Checks only the length of compact text.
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
        // Few fields sort before the id, and few ids have escapes.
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
