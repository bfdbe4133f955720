//! Documents from the types of a program. What the type would change or drop is refused.

use super::compact::compact_request;
use super::document::Document;
use super::error::StoreError;
use super::json;
use super::query::text::{elements, members};
use crate::base::encoding::{check_json, try_json};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// A JSON string that no document is expected to contain.
const MARKER: &str = r#""nodewright: is this field read?""#;

/// A value of the type `T`, or a reference to it. So `insert("people", &ada)` and `insert("people", json!({..}))` both work.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored as a document",
    note = "the store reads each value back before it is written: derive `Serialize` and `Deserialize`, with owned fields",
    note = "or pass `serde_json::to_value(..)?`"
)]
pub trait AsDocument<T>: Borrow<T> {}

impl<T: Serialize + DeserializeOwned> AsDocument<T> for T {}
impl<T: Serialize + DeserializeOwned> AsDocument<T> for &T {}

impl Document {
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
        // The comparison finds every change, but `check_json` has the more exact words for the limits of JSON.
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
        // A known field is missing too if it has an alias, or `skip_serializing_if`. Such a field notices another value.
        let is_ignored = |value: &[u8]| {
            let start = value.as_ptr().addr() - stored.as_ptr().addr();
            let marked = [&stored[..start], MARKER.as_bytes(), &stored[start + value.len()..]].concat();
            written_back(&marked).is_some_and(|text| memchr::memmem::find(&text, MARKER.as_bytes()).is_none())
        };
        missing.into_iter().find(|(_, value)| is_ignored(value)).map(|(path, _)| path)
    }
}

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
