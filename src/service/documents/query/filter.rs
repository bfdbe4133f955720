//! Filters select documents.

use super::order::{ValueType, compare, equal};
use super::path::Path;
use super::{QueryError, TERMS_MAX, as_json, too_deep};
use serde_json::{Map, Value, json};

const OF_FILTERS: &str = "$and, $or, $not";
const OF_FIELDS: &str = "$eq, $ne, $gt, $gte, $lt, $lte, $in, $nin, $exists, $prefix, $contains, $size, $not";
const OF_SIZES: &str = "$eq, $ne, $gt, $gte, $lt, $lte, $in, $nin";

/// Filters select documents. A filter is a JSON object of paths and tests, all of which must match.
///
/// ```json
/// {"age": {"$gte": 18, "$lt": 65}, "address.city": "Graz", "$or": [{"tags": {"$contains": "a"}}, {"vip": true}]}
/// ```
///
/// | test | matches if the field exists and |
/// |---|---|
/// | a plain value, `$eq` | is equal |
/// | `$gt` `$gte` `$lt` `$lte` | has the operand's type and compares accordingly in the sort order |
/// | `$in` | is equal to one of the list |
/// | `$prefix` | is a string with this prefix |
/// | `$contains` | is an array with an equal element, or a string with this substring |
/// | `$size` | has this number of elements, fields or characters; the operand may also be tests: `{"$gt": 2}` |
/// | `$ne` `$nin` | differs from the value (from all values); also matches a **missing** field |
/// | `$exists` | the operand is `true`; `false` matches a missing field |
/// | `$not` | at least one nested test fails |
///
/// `$and` and `$or` combine lists of filters, and `$not` negates a filter. `null` is a value: a field
/// that is `null` exists. An object without operators is compared as a whole.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Filter(pub(super) FilterNode);

/// The structure of a filter. [`FilterNode::to_json`] writes it in the form in which it was
/// read, so that a filter within the limits is within the limits on every other node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum FilterNode {
    /// The members of a filter object. All of them must match.
    Fields(Vec<FilterNode>),
    And(Vec<FilterNode>),
    Or(Vec<FilterNode>),
    Not(Box<FilterNode>),
    Field(Path, Vec<Test>),
}

/// A condition on a field.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Test {
    Eq(Value),
    Ne(Value),
    Gt(Value),
    Gte(Value),
    Lt(Value),
    Lte(Value),
    /// The values are sorted and have no duplicates.
    In(Vec<Value>),
    /// The values are sorted and have no duplicates.
    Nin(Vec<Value>),
    Exists(bool),
    Prefix(String),
    Contains(Value),
    Size(Vec<Test>),
    Not(Vec<Test>),
}

impl Default for Filter {
    fn default() -> Self {
        Self(FilterNode::Fields(Vec::new()))
    }
}

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// Fails if the filter is malformed or exceeds a limit.
    pub fn parse(value: &Value) -> Result<Self, QueryError> {
        if too_deep(value) {
            return Err(QueryError::TooDeep { what: "the filter" });
        }
        Parser { terms: 0 }.filter(value).map(Self)
    }

    /// Creates a filter that matches documents that are equal to `example` in all of its fields. The keys of
    /// `example` are paths.
    ///
    /// # Errors
    /// Fails if a key is not a valid path.
    pub fn exact(example: &Map<String, Value>) -> Result<Self, QueryError> {
        let literal = |(name, value): (&String, &Value)| (name.clone(), json!({ "$eq": value }));
        if let Some(name) = example.keys().find(|name| name.starts_with('$')) {
            return Err(QueryError::Path { path: name.clone(), why: "starts with '$', like an operator" });
        }
        Self::parse(&Value::Object(example.iter().map(literal).collect()))
    }

    /// Returns whether the document matches.
    pub fn matches(&self, document: &Value) -> bool {
        self.0.matches(document)
    }

    /// Returns whether the filter is empty and therefore matches every document.
    pub(crate) fn is_all(&self) -> bool {
        matches!(&self.0, FilterNode::Fields(nodes) if nodes.is_empty())
    }

    /// Returns a function that gives the work to test a document of a length in bytes, as
    /// the number of bytes that are read at most. Parsing reads the document once. Tests
    /// such as `$contains` may read it once more. Every other test counts as 16 bytes.
    pub(crate) fn cost(&self) -> impl Fn(usize) -> u64 + use<> {
        let (tests, scans) = self.0.count();
        move |bytes| (bytes as u64).saturating_mul(1 + scans) + 16 * tests
    }

    /// Returns the filter as JSON, which [`Filter::parse`] reads.
    pub fn to_json(&self) -> Value {
        self.0.to_json()
    }
}

impl FilterNode {
    fn matches(&self, document: &Value) -> bool {
        match self {
            Self::Fields(nodes) | Self::And(nodes) => nodes.iter().all(|node| node.matches(document)),
            Self::Or(nodes) => nodes.iter().any(|node| node.matches(document)),
            Self::Not(node) => !node.matches(document),
            Self::Field(path, tests) => holds(tests, path.get(document)),
        }
    }

    /// Counts the tests, and how many of them may read a whole document.
    fn count(&self) -> (u64, u64) {
        match self {
            Self::Fields(nodes) | Self::And(nodes) | Self::Or(nodes) => sum(nodes.iter().map(FilterNode::count)),
            Self::Not(node) => node.count(),
            Self::Field(_, tests) => sum(tests.iter().map(Test::count)),
        }
    }

    fn to_json(&self) -> Value {
        match self {
            Self::Fields(nodes) => Value::Object(nodes.iter().map(FilterNode::member).collect()),
            node => Value::Object(Map::from_iter([node.member()])),
        }
    }

    /// Returns the node as one member of a filter object.
    fn member(&self) -> (String, Value) {
        let list = |nodes: &[FilterNode]| nodes.iter().map(FilterNode::to_json).collect::<Value>();
        match self {
            Self::Fields(nodes) | Self::And(nodes) => ("$and".into(), list(nodes)),
            Self::Or(nodes) => ("$or".into(), list(nodes)),
            Self::Not(node) => ("$not".into(), node.to_json()),
            Self::Field(path, tests) => match tests.as_slice() {
                [Test::Eq(value)] if !has_operators(value) => (path.to_string(), value.clone()),
                tests => (path.to_string(), tests_to_json(tests)),
            },
        }
    }
}

fn sum(counts: impl Iterator<Item = (u64, u64)>) -> (u64, u64) {
    counts.fold((0, 0), |(tests, scans), (more, longer)| (tests + more, scans + longer))
}

/// Whether a value is an object of operators, such as `{"$gt": 3}`.
fn has_operators(value: &Value) -> bool {
    value.as_object().is_some_and(|fields| fields.keys().any(|name| name.starts_with('$')))
}

fn holds(tests: &[Test], field: Option<&Value>) -> bool {
    tests.iter().all(|test| test.holds(field))
}

fn tests_to_json(tests: &[Test]) -> Value {
    Value::Object(tests.iter().map(Test::to_json).map(|(name, value)| (name.to_owned(), value)).collect())
}

fn is_in(list: &[Value], value: &Value) -> bool {
    list.binary_search_by(|item| compare(item, value)).is_ok()
}

impl Test {
    fn holds(&self, field: Option<&Value>) -> bool {
        let Some(value) = field else {
            return match self {
                Self::Ne(_) | Self::Nin(_) => true,
                Self::Exists(wanted) => !wanted,
                Self::Not(tests) => !holds(tests, None),
                _ => false,
            };
        };
        let ordered =
            |operand: &Value| (ValueType::of(operand) == ValueType::of(value)).then(|| compare(value, operand));
        match self {
            Self::Eq(operand) => equal(value, operand),
            Self::Ne(operand) => !equal(value, operand),
            Self::Gt(operand) => ordered(operand).is_some_and(|order| order.is_gt()),
            Self::Gte(operand) => ordered(operand).is_some_and(|order| order.is_ge()),
            Self::Lt(operand) => ordered(operand).is_some_and(|order| order.is_lt()),
            Self::Lte(operand) => ordered(operand).is_some_and(|order| order.is_le()),
            Self::In(list) => is_in(list, value),
            Self::Nin(list) => !is_in(list, value),
            Self::Exists(wanted) => *wanted,
            Self::Prefix(start) => value.as_str().is_some_and(|text| text.starts_with(start.as_str())),
            Self::Contains(part) => match (value, part) {
                (Value::Array(items), part) => items.iter().any(|item| equal(item, part)),
                (Value::String(text), Value::String(part)) => text.contains(part.as_str()),
                _ => false,
            },
            Self::Size(tests) => size(value).is_some_and(|size| holds(tests, Some(&json!(size)))),
            Self::Not(tests) => !holds(tests, Some(value)),
        }
    }

    /// See [`FilterNode::count`].
    fn count(&self) -> (u64, u64) {
        let is_long = |operand: &Value| operand.is_array() || operand.is_object();
        let scans = match self {
            Self::Eq(operand) | Self::Ne(operand) => is_long(operand),
            Self::Gt(operand) | Self::Gte(operand) | Self::Lt(operand) | Self::Lte(operand) => is_long(operand),
            Self::In(list) | Self::Nin(list) => list.iter().any(is_long),
            Self::Contains(_) | Self::Size(_) => true,
            Self::Exists(_) | Self::Prefix(_) => false,
            Self::Not(tests) => return sum(tests.iter().map(Test::count)),
        };
        (1, u64::from(scans))
    }

    fn to_json(&self) -> (&'static str, Value) {
        match self {
            Self::Eq(operand) => ("$eq", operand.clone()),
            Self::Ne(operand) => ("$ne", operand.clone()),
            Self::Gt(operand) => ("$gt", operand.clone()),
            Self::Gte(operand) => ("$gte", operand.clone()),
            Self::Lt(operand) => ("$lt", operand.clone()),
            Self::Lte(operand) => ("$lte", operand.clone()),
            Self::In(list) => ("$in", json!(list)),
            Self::Nin(list) => ("$nin", json!(list)),
            Self::Exists(wanted) => ("$exists", json!(wanted)),
            Self::Prefix(start) => ("$prefix", json!(start)),
            Self::Contains(part) => ("$contains", part.clone()),
            Self::Size(tests) => match tests.as_slice() {
                [Self::Eq(count)] if count.is_u64() => ("$size", count.clone()),
                tests => ("$size", tests_to_json(tests)),
            },
            Self::Not(tests) => ("$not", tests_to_json(tests)),
        }
    }
}

fn size(value: &Value) -> Option<usize> {
    match value {
        Value::Array(items) => Some(items.len()),
        Value::Object(fields) => Some(fields.len()),
        Value::String(text) => Some(text.chars().count()),
        _ => None,
    }
}

/// Reads a filter and counts its terms: each test, and each value of `$in` and `$nin`.
struct Parser {
    terms: usize,
}

impl Parser {
    fn term(&mut self, count: usize) -> Result<(), QueryError> {
        self.terms += count;
        if self.terms > TERMS_MAX { Err(QueryError::TooLong { what: "the filter" }) } else { Ok(()) }
    }

    fn filter(&mut self, value: &Value) -> Result<FilterNode, QueryError> {
        let Value::Object(fields) = value else {
            return Err(QueryError::Shape { what: "a filter", wants: "an object, such as {\"age\": {\"$gte\": 18}}" });
        };
        // An empty filter is a term as well: this bounds the length of `$and` and `$or`.
        self.term(usize::from(fields.is_empty()))?;
        let mut nodes = Vec::with_capacity(fields.len());
        for (name, value) in fields {
            nodes.push(match name.as_str() {
                "$and" => FilterNode::And(self.filters(name, value)?),
                "$or" => FilterNode::Or(self.filters(name, value)?),
                "$not" => FilterNode::Not(Box::new(self.filter(value)?)),
                name if name.starts_with('$') => {
                    return Err(QueryError::UnknownOperator { operator: name.into(), known: OF_FILTERS });
                }
                name => FilterNode::Field(name.parse()?, self.tests(value)?),
            });
        }
        Ok(if nodes.len() == 1 { nodes.swap_remove(0) } else { FilterNode::Fields(nodes) })
    }

    fn filters(&mut self, operator: &str, value: &Value) -> Result<Vec<FilterNode>, QueryError> {
        match value {
            Value::Array(list) if !list.is_empty() => list.iter().map(|value| self.filter(value)).collect(),
            _ => Err(QueryError::Operand { operator: operator.into(), wants: "a list of filters, at least one" }),
        }
    }

    /// Parses a field's tests. A plain value is an equality test.
    fn tests(&mut self, value: &Value) -> Result<Vec<Test>, QueryError> {
        match value {
            Value::Object(fields) if has_operators(value) => {
                fields.iter().map(|(name, value)| self.test(name, value)).collect()
            }
            value => {
                self.term(1)?;
                Ok(vec![Test::Eq(value.clone())])
            }
        }
    }

    fn test(&mut self, operator: &str, value: &Value) -> Result<Test, QueryError> {
        // The other operators count the tests or the values within them.
        self.term(usize::from(!["$in", "$nin", "$not", "$size"].contains(&operator)))?;
        let wants = |wants| QueryError::Operand { operator: operator.into(), wants };
        Ok(match operator {
            "$eq" => Test::Eq(value.clone()),
            "$ne" => Test::Ne(value.clone()),
            "$gt" => Test::Gt(value.clone()),
            "$gte" => Test::Gte(value.clone()),
            "$lt" => Test::Lt(value.clone()),
            "$lte" => Test::Lte(value.clone()),
            "$in" => Test::In(self.list(operator, value)?),
            "$nin" => Test::Nin(self.list(operator, value)?),
            "$exists" => Test::Exists(value.as_bool().ok_or_else(|| wants("true or false"))?),
            "$prefix" => Test::Prefix(value.as_str().ok_or_else(|| wants("a string"))?.to_owned()),
            "$contains" => Test::Contains(value.clone()),
            "$size" => Test::Size(self.size(value)?),
            "$not" => match value {
                value if has_operators(value) => Test::Not(self.tests(value)?),
                _ => return Err(wants("an object of operators, such as {\"$gt\": 3}")),
            },
            _ if operator.starts_with('$') => {
                return Err(QueryError::UnknownOperator { operator: operator.into(), known: OF_FIELDS });
            }
            _ => return Err(QueryError::Mixed { field: operator.into() }),
        })
    }

    fn list(&mut self, operator: &str, value: &Value) -> Result<Vec<Value>, QueryError> {
        let Value::Array(list) = value else {
            return Err(QueryError::Operand { operator: operator.into(), wants: "a list of values" });
        };
        self.term(list.len().max(1))?;
        let mut list = list.clone();
        list.sort_by(compare);
        list.dedup_by(|a, b| equal(a, b));
        Ok(list)
    }

    fn size(&mut self, value: &Value) -> Result<Vec<Test>, QueryError> {
        let wants = "a count, or tests of it such as {\"$gt\": 2}";
        match value {
            Value::Number(count) if count.is_u64() => self.tests(value),
            Value::Object(tests) if !tests.is_empty() => {
                if let Some(name) = tests.keys().find(|name| !OF_SIZES.split(", ").any(|known| known == *name)) {
                    return Err(QueryError::UnknownOperator { operator: name.clone(), known: OF_SIZES });
                }
                self.tests(value)
            }
            _ => Err(QueryError::Operand { operator: "$size".into(), wants }),
        }
    }
}

as_json!(Filter, "the filter");
