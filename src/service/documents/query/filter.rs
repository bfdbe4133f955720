//! Filters select documents. This file parses them, checks their limits and estimates their cost; `condition` evaluates them.

use super::condition::{Condition, Test};
use super::lean::{Lean, LeanValue};
use super::order::{ValueType, compare};
use super::path::{DOLLAR_NAME, Path};
use super::pattern::Pattern;
use super::{LISTED_MAX, QueryError, TERMS_MAX, as_json, checked, flag, is_operator, literal};
use serde_json::{Map, Value, json};
use std::cmp::Ordering;
use std::sync::Arc;

const OF_FILTERS: &str = "$and, $or, $nor, $not";
const OF_FIELDS: &str = "$eq, $ne, $gt, $gte, $lt, $lte, $in, $nin, $exists, $type, $regex, $all, $elemMatch, $size, \
                         $not, $prefix, $contains, $exact";
const OF_SIZES: &str = "$eq, $ne, $gt, $gte, $lt, $lte, $in, $nin";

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
    /// The filter as it was written. Other nodes receive this form, so a filter that is within the limits here is
    /// within them there, too.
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

type Parsed = Result<Condition, QueryError>;

/// The parts of a filter that cause work. Work is measured in bytes that could be parsed in the same time.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct FilterCost {
    tests: u64,
    /// How often the tests may read a whole document.
    passes: u64,
    pub(crate) patterns: u64,
    /// Whether a list or a pattern exceeds the limits of cluster level 1. Replicas of that level cannot read it.
    /// Patterns whose compilation is [deferred](super::pattern::deferred) count as small, here and in `patterns`.
    pub(crate) is_large: bool,
    /// See [`Path::has_dollar_name`].
    pub(crate) has_dollar_name: bool,
}

impl FilterCost {
    /// Returns the cost of following this number of paths.
    pub(super) fn of_paths(paths: usize) -> Self {
        FilterCost { tests: paths as u64, ..FilterCost::default() }
    }

    /// Returns the work to parse and test a document of this length.
    pub(crate) fn of_text(self, bytes: usize) -> u64 {
        (bytes as u64).saturating_mul(1 + self.passes).saturating_add(16 * self.tests)
    }

    /// Like [`FilterCost::of_elements`], for text. A comma stands before nearly every element.
    pub(crate) fn of_elements_in(self, text: &[u8]) -> u64 {
        if self.tests == 0 { 0 } else { self.tests * memchr::memchr_iter(b',', text).count() as u64 }
    }

    /// Returns the further work for the arrays in `value`: each test may visit each element.
    pub(crate) fn of_elements(self, value: Lean<'_>) -> u64 {
        match value {
            _ if self.tests == 0 => 0,
            Lean::Array(items) => items.iter().map(|item| 2 * self.tests + self.of_elements(item)).sum(),
            Lean::Object(fields) => fields.iter().map(|(_, field)| self.of_elements(field)).sum(),
            _ => 0,
        }
    }
}

/// Reads conditions, and counts their parts.
#[derive(Default)]
pub(super) struct FilterParser {
    terms: usize,
    /// Number of values in the lists of `$in` and `$nin`.
    listed: usize,
    /// The values after the first of each list. At cluster level 1, they count as terms.
    further_values: usize,
    cost: FilterCost,
}

/// Returns the members of an object of operators, such as `{"$gt": 3}`.
fn operators(value: &Value) -> Option<&Map<String, Value>> {
    value.as_object().filter(|fields| fields.keys().any(|name| is_operator(name)))
}

fn expects(operator: &str, wants: &'static str) -> QueryError {
    QueryError::Operand { operator: operator.into(), wants }
}

impl FilterParser {
    pub(super) fn cost(&self) -> FilterCost {
        FilterCost { is_large: self.cost.is_large || self.terms + self.further_values > TERMS_MAX, ..self.cost }
    }

    fn count(&mut self, terms: usize) -> Result<(), QueryError> {
        self.terms += terms;
        if self.terms > TERMS_MAX { Err(QueryError::TooLong { what: "the filter" }) } else { Ok(()) }
    }

    pub(super) fn filter(&mut self, value: &Value) -> Parsed {
        let Value::Object(fields) = value else {
            return Err(QueryError::Shape { what: "a filter", wants: "an object, such as {\"age\": {\"$gte\": 18}}" });
        };
        // An empty filter is a term as well: this bounds the length of `$and` and `$or`.
        self.count(usize::from(fields.is_empty()))?;
        let conditions = fields.iter().map(|(name, value)| match name.as_str() {
            "$and" => self.filters(name, value).map(Condition::And),
            "$or" => self.filters(name, value).map(Condition::Or),
            "$nor" => Ok(Condition::Or(self.filters(name, value)?).negated()),
            "$not" => Ok(self.filter(value)?.negated()),
            // A name such as `$ net` is a field, not a misspelled operator. It goes on to the path parser, whose error
            // shows how to escape it.
            name if is_operator(name) && name[1..].starts_with(char::is_lowercase) => {
                Err(QueryError::UnknownOperator { operator: name.into(), known: OF_FILTERS })
            }
            name => self.tests(Some(&name.parse()?), value),
        });
        conditions.collect::<Result<_, _>>().map(Condition::And)
    }

    fn filters(&mut self, operator: &str, value: &Value) -> Result<Vec<Condition>, QueryError> {
        match value {
            Value::Array(list) if !list.is_empty() => list.iter().map(|value| self.filter(value)).collect(),
            _ => Err(expects(operator, "a list of filters, at least one")),
        }
    }

    /// Reads a condition on an array element: tests of the element, or a filter for an object.
    pub(super) fn element(&mut self, value: &Value) -> Parsed {
        let is_test = |name: &String| is_operator(name) && !["$and", "$or", "$nor"].contains(&name.as_str());
        if operators(value).is_some_and(|fields| fields.keys().any(is_test)) {
            return self.tests(None, value);
        }
        let is_array = Condition::Itself(Test::Type(ValueType::Array));
        let is_object = Condition::Itself(Test::Type(ValueType::Object));
        // In `$pull`, the test of the type would also accept an array that contains an object.
        Ok(Condition::And(vec![is_array.negated(), is_object, self.filter(value)?]))
    }

    /// Reads the tests of a field or, without a path, of the value itself. A plain value is a test for equality.
    fn tests(&mut self, path: Option<&Path>, value: &Value) -> Parsed {
        let Some(fields) = operators(value) else { return self.leaf(path, Test::In(vec![literal(value)?])) };
        let tests = fields.iter().filter(|(name, _)| *name != "$options" || !fields.contains_key("$regex"));
        let tests = tests.map(|(name, operand)| match name.as_str() {
            "$regex" => self.pattern(path, operand, fields.get("$options")),
            operator => self.test(path, operator, operand),
        });
        tests.collect::<Result<_, _>>().map(Condition::And)
    }

    fn test(&mut self, path: Option<&Path>, operator: &str, operand: &Value) -> Parsed {
        let wants = |wants| expects(operator, wants);
        let list = || operand.as_array().ok_or_else(|| wants("a list of values"));
        let comparison = |order, or_equal| literal(operand).map(|operand| Test::Compare { operand, order, or_equal });
        let test = match operator {
            "$eq" => Test::In(vec![operand.into()]),
            "$ne" => Test::In(vec![literal(operand)?]),
            "$gt" | "$gte" => comparison(Ordering::Greater, operator == "$gte")?,
            "$lt" | "$lte" => comparison(Ordering::Less, operator == "$lte")?,
            "$in" | "$nin" => {
                self.listed += list()?.len();
                self.further_values += list()?.len().saturating_sub(1);
                if self.listed > LISTED_MAX {
                    return Err(QueryError::TooManyValues);
                }
                Test::In(sorted_literals(list()?)?)
            }
            "$exists" if flag(operand).is_some() => Test::Exists,
            "$exists" => return Err(wants("true or false")),
            "$type" => {
                Test::Type(value_type(operand).ok_or_else(|| wants("null, bool, number, string, array or object"))?)
            }
            "$prefix" => Test::Prefix(operand.as_str().ok_or_else(|| wants("a string"))?.to_owned()),
            "$contains" => Test::Contains(literal(operand)?),
            "$exact" => Test::Exact(operand.into()),
            "$size" => Test::Size(Box::new(self.size(operand)?)),
            "$elemMatch" if operand.is_object() => Test::Element(Box::new(self.element(operand)?)),
            "$elemMatch" => return Err(wants("an object, such as {\"$gt\": 3} or {\"sku\": \"a\"}")),
            "$all" => return self.all(path, list()?),
            "$not" if operators(operand).is_some() => return Ok(self.tests(path, operand)?.negated()),
            "$not" => return Err(wants("an object of operators, such as {\"$gt\": 3}")),
            "$options" => return Err(wants("'$regex' in the same object")),
            "$oid" | "$date" => return Err(QueryError::Misplaced { operator: operator.into() }),
            _ if is_operator(operator) => {
                return Err(QueryError::UnknownOperator { operator: operator.into(), known: OF_FIELDS });
            }
            _ => return Err(QueryError::Mixed { field: operator.into() }),
        };
        let is_negative = matches!((operator, flag(operand)), ("$ne" | "$nin", _) | ("$exists", Some(false)));
        self.leaf(path, test).map(|condition| if is_negative { condition.negated() } else { condition })
    }

    fn leaf(&mut self, path: Option<&Path>, test: Test) -> Parsed {
        let is_long = |operand: &LeanValue| operand.root().is_array() || operand.root().is_object();
        // Nested conditions have counted their own terms.
        self.count(usize::from(!matches!(test, Test::Size(_) | Test::Element(_))))?;
        self.cost.tests += 1;
        self.cost.has_dollar_name |= path.is_some_and(Path::has_dollar_name);
        self.cost.passes += match &test {
            Test::In(list) => list.iter().any(is_long).into(),
            Test::Compare { operand, .. } | Test::Exact(operand) => is_long(operand).into(),
            Test::Regex(pattern) => pattern.passes().min(1 << 20),
            Test::Contains(_) => 1,
            _ => 0,
        };
        Ok(match path {
            Some(path) => Condition::Field(path.clone(), test),
            None => Condition::Itself(test),
        })
    }

    fn pattern(&mut self, path: Option<&Path>, pattern: &Value, options: Option<&Value>) -> Parsed {
        let pattern = pattern.as_str().ok_or_else(|| expects("$regex", "a string"))?;
        let options = options.map_or(Some(""), Value::as_str).ok_or_else(|| expects("$options", "a string"))?;
        let pattern = Pattern::new(pattern, options, &mut self.cost.patterns)?;
        self.cost.is_large |= pattern.is_known_as_large();
        self.leaf(path, Test::Regex(pattern))
    }

    fn all(&mut self, path: Option<&Path>, list: &[Value]) -> Parsed {
        if list.is_empty() {
            return self.leaf(path, Test::In(Vec::new())); // matches nothing, as in MongoDB
        }
        let tests = list.iter().map(|item| match item.get("$elemMatch") {
            Some(_) => self.tests(path, item),
            None => self.leaf(path, Test::In(vec![literal(item)?])),
        });
        tests.collect::<Result<_, _>>().map(Condition::And)
    }

    fn size(&mut self, value: &Value) -> Parsed {
        match value {
            Value::Number(count) if count.is_u64() => self.tests(None, value),
            Value::Object(tests) if !tests.is_empty() => {
                match tests.keys().find(|name| !OF_SIZES.split(", ").any(|known| known == *name)) {
                    Some(name) => Err(QueryError::UnknownOperator { operator: name.clone(), known: OF_SIZES }),
                    None => self.tests(None, value),
                }
            }
            _ => Err(expects("$size", "a count, or tests of it such as {\"$gt\": 2}")),
        }
    }
}

/// Returns the values in their order, without duplicates.
pub(super) fn sorted_literals(values: &[Value]) -> Result<Vec<LeanValue>, QueryError> {
    let mut values = values.iter().map(literal).collect::<Result<Vec<_>, _>>()?;
    values.sort_by(|a, b| compare(a.root(), b.root()));
    values.dedup_by(|a, b| compare(a.root(), b.root()).is_eq());
    Ok(values)
}

fn value_type(name: &Value) -> Option<ValueType> {
    Some(match name.as_str()? {
        "null" => ValueType::Null,
        "bool" => ValueType::Bool,
        "number" => ValueType::Number,
        "string" => ValueType::String,
        "array" => ValueType::Array,
        "object" => ValueType::Object,
        _ => return None,
    })
}
