//! Filters select documents.

use super::condition::{Condition, Test};
use super::filter_parser::{FilterCost, FilterParser};
use super::lean::{Lean, LeanValue};
use super::path::{DOLLAR_NAME, Path};
use super::{QueryError, as_json, checked};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Filters select documents, as in MongoDB. A filter is a JSON object of paths and tests, all of which must match.
///
/// ```json
/// {"age": {"$gte": 18, "$lt": 65}, "address.city": "Graz", "$or": [{"tags": "math"}, {"vip": true}]}
/// ```
///
/// | test | matches if the field, or an element of its array, |
/// |---|---|
/// | a plain value, `$eq` | is equal; `null` also matches a missing field |
/// | `$gt` `$gte` `$lt` `$lte` | has the operand's type and compares accordingly |
/// | `$in` | is equal to a value of the list |
/// | `$regex` | is a string that matches; `$options` takes `i`, `m`, `s` and `x`. `^text` can use an index |
/// | `$prefix` | is a string with this prefix |
/// | `$type` | is a `null`, `bool`, `number`, `string`, `array` or `object` |
///
/// | test | matches if |
/// |---|---|
/// | `$ne` `$nin` `$not` | `$eq`, `$in` or the nested tests do not match |
/// | `$exists` | the field exists (`true`) or is missing (`false`) |
/// | `$all` | each value of the list matches |
/// | `$elemMatch` | one element of the array passes all nested tests, or matches the nested filter |
/// | `$size` | the array has this length; the operand may also be tests: `{"$gt": 2}` |
/// | `$contains` | the field is an array with an equal element, or a string with this substring |
/// | `$exact` | the field exists and is equal as a whole |
///
/// `$and`, `$or` and `$nor` combine lists of filters, and `$not` negates a filter. `items.sku` tests each object in the
/// array `items`. Without `$elemMatch`, different elements may pass different tests.
///
/// Dates are strings. The store refuses a date in another form than the stored ones, because it would compare wrongly.
#[derive(Clone)]
pub struct Filter(Arc<ParsedFilter>);

struct ParsedFilter {
    /// Other nodes get the filter as it was written, so the filter is within the limits there, too.
    source: Value,
    condition: Condition,
    cost: FilterCost,
}

impl Default for Filter {
    fn default() -> Self {
        let (condition, cost) = (Condition::And(Vec::new()), FilterCost::default());
        Self(Arc::new(ParsedFilter { source: json!({}), condition, cost }))
    }
}

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// Fails if the filter is malformed or exceeds a limit.
    pub fn parse(value: &Value) -> Result<Self, QueryError> {
        let source = checked(value, "the filter")?.into_owned();
        let mut parser = FilterParser::default();
        let condition = parser.filter(&source)?;
        Ok(Self(Arc::new(ParsedFilter { source, condition, cost: parser.cost() })))
    }

    /// Creates a filter that matches documents that are equal to `example` in all of its fields. The keys of
    /// `example` are paths. An array does not match by one of its elements, and a missing field does not match null.
    ///
    /// # Errors
    /// Fails if a key is not a valid path, or if `example` is empty: it would match all documents.
    pub fn exact(example: &Map<String, Value>) -> Result<Self, QueryError> {
        if example.is_empty() {
            let why = "an empty example matches all documents: name a field, or use the filter {} if you mean all";
            return Err(QueryError::Mistake(why.into()));
        }
        let literal = |(name, value): (&String, &Value)| (name.clone(), json!({ "$exact": value }));
        if let Some(name) = example.keys().find(|name| name.starts_with('$')) {
            return Err(QueryError::Path { path: name.clone(), why: DOLLAR_NAME });
        }
        Self::parse(&Value::Object(example.iter().map(literal).collect()))
    }

    /// Returns whether the document matches.
    pub fn matches(&self, document: &Value) -> bool {
        self.selects(LeanValue::from(document).root())
    }

    /// See [`Filter::matches`]. The document needs only the fields of [`Filter::paths`].
    pub(crate) fn selects(&self, document: Lean<'_>) -> bool {
        self.condition().matches(document)
    }

    /// Returns the filter as JSON, which [`Filter::parse`] reads.
    pub fn to_json(&self) -> Value {
        self.0.source.clone()
    }

    pub(super) fn condition(&self) -> &Condition {
        &self.0.condition
    }

    /// Returns whether the filter is empty and therefore matches every document.
    pub(crate) fn is_all(&self) -> bool {
        matches!(self.condition(), Condition::And(conditions) if conditions.is_empty())
    }

    pub(crate) fn cost(&self) -> FilterCost {
        self.0.cost
    }

    /// Like [`FilterCost::is_large`], but also right for a filter from a log entry, whose patterns it compiles.
    pub(crate) fn is_large(&self) -> bool {
        let mut is_large = self.cost().is_large;
        if self.cost().patterns > 0 {
            self.condition().for_each_test(None, false, &mut |_, test, _| {
                is_large = is_large || matches!(test, Test::Regex(pattern) if pattern.is_large());
            });
        }
        is_large
    }

    /// See [`Condition::compile_patterns`].
    pub(crate) fn compile_patterns(&self) {
        self.condition().compile_patterns(None);
    }

    /// Returns the paths that the filter reads.
    pub(crate) fn paths(&self) -> Vec<&Path> {
        self.condition().paths()
    }

    /// Like [`Filter::paths`], with the paths inside `$elemMatch`, each from the start of the document.
    pub(crate) fn full_paths(&self) -> Vec<Path> {
        self.condition().paths_below(None)
    }

    /// Returns the fields for which the filter demands one value. An upsert starts with these fields.
    pub(super) fn equalities(&self) -> impl Iterator<Item = (&Path, Lean<'_>)> {
        self.condition().required().into_iter().filter_map(|(path, test)| match test {
            Test::In(values) if values.len() == 1 => Some((path, values[0].root())),
            Test::Exact(value) => Some((path, value.root())),
            _ => None,
        })
    }
}

as_json!(Filter, "the filter");
super::same_as_json!(Filter);
