//! The tests of a filter that every document passes if their field is misspelled, or has another type.
//!
//! `{"zip": {"$ne": "10115"}}` is meant to spare some documents. If all zip codes are numbers, or the field is `Zip`, it
//! spares none. That is the usual meaning of filters, so the store accepts it, but the command line asks for
//! confirmation before it writes.

use super::condition::Test;
use super::lean::LeanValue;
use super::order::ValueType;
use super::{Filter, Path};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A field that a test of the filter relies on. If no document has it, the test excludes no document.
pub(crate) struct NeededField {
    /// The field and its types, as in `'zip' of the type string`.
    pub(crate) description: String,
    /// A filter for the documents that have this field.
    pub(crate) filter: Value,
}

impl Filter {
    /// Returns the fields that the filter needs in order to exclude documents.
    pub(crate) fn needed_fields(&self) -> Vec<NeededField> {
        let mut fields = BTreeMap::new();
        self.condition().for_each_test(None, false, &mut |path, test, is_negated| {
            if let Some(types) = needed_types(test, is_negated) {
                let NeededField { description, filter } = NeededField::new(path, &types);
                fields.insert(description, filter);
            }
        });
        fields.into_iter().map(|(description, filter)| NeededField { description, filter }).collect()
    }
}

impl NeededField {
    fn new(path: &Path, types: &BTreeSet<&str>) -> Self {
        let path = path.to_string();
        if types.is_empty() {
            return NeededField { description: format!("'{path}'"), filter: json!({ path: { "$exists": true } }) };
        }
        let description = format!("'{path}' of the type {}", Vec::from_iter(types.iter().copied()).join(" or "));
        let tests = Vec::from_iter(types.iter().map(|name| json!({ &path: { "$type": name } })));
        NeededField { description, filter: json!({ "$or": tests }) }
    }
}

/// Returns the types of which the field needs one; an empty set stands for any type. Returns `None` if a document without
/// the field fails the test, because a mistake then selects nothing.
fn needed_types(test: &Test, is_negated: bool) -> Option<BTreeSet<&'static str>> {
    let operands = test.compared_values().iter().map(LeanValue::root);
    if !is_negated {
        return test.accepts_missing_field().then(BTreeSet::new);
    }
    let types: Vec<ValueType> = match test {
        Test::Exists | Test::Type(ValueType::Null) => return Some(BTreeSet::new()),
        Test::Type(wanted) => vec![*wanted],
        Test::Prefix(_) | Test::Regex(_) => vec![ValueType::String],
        Test::Contains(_) => vec![ValueType::String, ValueType::Array],
        Test::Size(_) | Test::Element(_) => vec![ValueType::Array],
        Test::In(_) | Test::Compare { .. } | Test::Exact(_) => {
            operands.filter(|operand| !operand.is_null()).map(ValueType::of).collect()
        }
    };
    (!types.is_empty()).then(|| types.into_iter().map(type_name).collect())
}

/// Returns the operand of `$type`.
fn type_name(value_type: ValueType) -> &'static str {
    match value_type {
        ValueType::Null => "null",
        ValueType::Number => "number",
        ValueType::String => "string",
        ValueType::Object => "object",
        ValueType::Array => "array",
        ValueType::Bool => "bool",
    }
}
