//! Decodes queries and forms (`application/x-www-form-urlencoded`).

use percent_encoding::percent_decode;

/// Maximum number of decoded fields. The limit keeps a large body from becoming many allocations.
const FIELDS_MAX: usize = 4096;

/// The names and values of a query or a form, in their order.
#[derive(Clone, Default, Debug)]
pub struct Fields {
    fields: Vec<(String, String)>,
    has_replacements: bool,
}

impl Fields {
    /// Decodes `name=value&name=value`. A malformed escape stays as it is.
    pub fn parse(encoded: &[u8]) -> Self {
        let fields: Vec<(String, String)> = form_urlencoded::parse(encoded).into_owned().take(FIELDS_MAX).collect();
        let is_replaced = |(_, value): &(String, String)| value.contains(char::REPLACEMENT_CHARACTER);
        let has_replacements: bool = fields.iter().any(is_replaced) && percent_decode(encoded).decode_utf8().is_err();
        Fields { fields, has_replacements }
    }

    /// Returns whether bytes that are no UTF-8 were replaced in a value.
    pub(super) fn has_replacements(&self) -> bool {
        self.has_replacements
    }

    /// Returns the names of all fields.
    #[cfg(feature = "sharing")]
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|(name, _)| name.as_str()).filter(|name| !name.is_empty())
    }

    /// Returns the first value with this name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).first().copied()
    }

    /// Returns all values with this name, such as the values of checked boxes.
    pub fn all(&self, name: &str) -> Vec<&str> {
        self.fields.iter().filter(|(key, _)| key == name).map(|(_, value)| value.as_str()).collect()
    }
}
