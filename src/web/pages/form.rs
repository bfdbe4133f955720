//! Decodes queries and forms (`application/x-www-form-urlencoded`).

use crate::base::words::percent_decoded;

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
        let field = |pair: &[u8]| {
            let mut halves = pair.splitn(2, |byte| *byte == b'=').map(decode);
            (halves.next().unwrap_or_default(), halves.next().unwrap_or_default())
        };
        let fields: Vec<(String, String)> = encoded.split(|byte| *byte == b'&').take(FIELDS_MAX).map(field).collect();
        let is_replaced = |(_, value): &(String, String)| value.contains(char::REPLACEMENT_CHARACTER);
        let has_replacements: bool =
            fields.iter().any(is_replaced) && std::str::from_utf8(&percent_decoded(encoded).0).is_err();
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

fn decode(encoded: &[u8]) -> String {
    let spaced = Vec::from_iter(encoded.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }));
    String::from_utf8_lossy(&percent_decoded(&spaced).0).into_owned()
}
