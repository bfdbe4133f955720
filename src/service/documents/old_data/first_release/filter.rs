//! The filters of the first release. An array is compared as a whole, and null differs from a missing field.

use super::value::{BEYOND, MISSING, Path, field_key, key, parse, type_bytes};
use crate::service::documents::error::StoreError;
use crate::service::documents::query::order::after;
use crate::service::documents::query::too_deep;
use serde::Deserialize;
use serde_json::{Value, json};

const TERMS_MAX: usize = 1000;
const RANGES_MAX: usize = 256;

#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(super) enum Filter {
    And(Vec<Filter>),
    Or(Vec<Filter>),
    Not(Box<Filter>),
    Field(Path, Vec<Test>),
}

pub(super) enum Test {
    /// The field's key is in one of these ranges, which are sorted and do not overlap.
    Within(Vec<Range>),
    Contains(Value),
    Size(Vec<Test>),
    Not(Vec<Test>),
}

/// A half-open range of keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Range {
    pub(super) from: Vec<u8>,
    pub(super) to: Vec<u8>,
    /// Whether the range is a single value, so that the next field of an index can narrow it.
    is_point: bool,
}

/// The keys of an index outside of which no document matches.
pub(super) struct KeyRanges {
    pub(super) ranges: Vec<Range>,
    /// Number of leading fields that narrow the ranges.
    pub(super) fields: usize,
    /// Number of these fields that are bound to single values.
    pub(super) points: usize,
}

impl TryFrom<String> for Filter {
    type Error = StoreError;

    fn try_from(text: String) -> Result<Self, StoreError> {
        // The normal form is deeper and longer than the filter that the proposer has checked.
        let (value, mut terms) = (parse(text.as_bytes()).filter(|value| !too_deep(value)), 0);
        let filter = value.and_then(|value| Filter::read(&value, &mut terms));
        filter.filter(|_| terms <= TERMS_MAX).ok_or(StoreError::Unreadable)
    }
}

impl Filter {
    fn read(value: &Value, terms: &mut usize) -> Option<Self> {
        let Some((name, value)) = value.as_object()?.iter().next() else { return Some(Filter::And(Vec::new())) };
        *terms += 1;
        let mut list = || value.as_array()?.iter().map(|value| Filter::read(value, terms)).collect::<Option<_>>();
        Some(match name.as_str() {
            "$and" => Filter::And(list()?),
            "$or" => Filter::Or(list()?),
            "$not" => Filter::Not(Box::new(Filter::read(value, terms)?)),
            name => Filter::Field(Path::new(name), Test::read_all(value, terms)?),
        })
    }

    pub(super) fn matches(&self, document: &Value) -> bool {
        match self {
            Filter::And(filters) => filters.iter().all(|filter| filter.matches(document)),
            Filter::Or(filters) => filters.iter().any(|filter| filter.matches(document)),
            Filter::Not(filter) => !filter.matches(document),
            Filter::Field(path, tests) => all_hold(tests, path.get(document)),
        }
    }

    /// Returns whether a document without this field may match.
    pub(super) fn allows_missing(&self, path: &Path) -> bool {
        is_within(&self.ranges(path), &[MISSING])
    }

    pub(super) fn key_ranges(&self, paths: &[Path]) -> KeyRanges {
        let mut found = KeyRanges { ranges: vec![Range::between(Vec::new(), vec![BEYOND])], fields: 0, points: 0 };
        for next in paths.iter().map(|path| self.ranges(path)) {
            if next == all_keys() || found.ranges.len() * next.len() > RANGES_MAX {
                break;
            }
            let joined = |first: &Range, next: &Range| Range {
                from: [&first.from[..], &next.from].concat(),
                to: [&first.from[..], &next.to].concat(),
                is_point: next.is_point,
            };
            found.ranges = found.ranges.iter().flat_map(|first| next.iter().map(|next| joined(first, next))).collect();
            found.fields += 1;
            if !found.ranges.iter().all(|range| range.is_point) {
                break;
            }
            found.points += 1;
        }
        found
    }

    fn ranges(&self, path: &Path) -> Vec<Range> {
        match self {
            Filter::And(filters) => filters.iter().map(|filter| filter.ranges(path)).fold(all_keys(), intersection),
            Filter::Or(filters) => union(filters.iter().flat_map(|filter| filter.ranges(path)).collect()),
            Filter::Field(field, tests) if field == path => {
                tests.iter().map(Test::ranges).fold(all_keys(), intersection)
            }
            _ => all_keys(),
        }
    }
}

impl Test {
    fn read_all(value: &Value, terms: &mut usize) -> Option<Vec<Self>> {
        value.as_object()?.iter().map(|(operator, operand)| Test::read(operator, operand, terms)).collect()
    }

    fn read(operator: &str, operand: &Value, terms: &mut usize) -> Option<Self> {
        *terms += 1;
        let (point, class) = (Range::point(key(operand)), Range::of_type(operand));
        let between = |from, to| Test::Within(if from < to { vec![Range::between(from, to)] } else { Vec::new() });
        let test = match operator {
            "$eq" | "$ne" => Test::Within(vec![point]),
            "$gt" => between(point.to, class.to),
            "$gte" => between(point.from, class.to),
            "$lt" => between(class.from, point.from),
            "$lte" => between(class.from, point.to),
            "$in" | "$nin" => {
                let list = operand.as_array()?;
                *terms += list.len();
                Test::Within(union(list.iter().map(key).map(Range::point).collect()))
            }
            "$exists" if operand.as_bool()? => between(vec![MISSING + 1], vec![BEYOND]),
            "$exists" => Test::Within(vec![Range::point(vec![MISSING])]),
            "$prefix" => {
                let start = point.from.strip_suffix(&[0, 0])?; // the end of a string
                between(start.to_vec(), after(start.to_vec()))
            }
            "$contains" => Test::Contains(operand.clone()),
            "$size" => Test::Size(Test::read_all(operand, terms)?),
            "$not" => Test::Not(Test::read_all(operand, terms)?),
            _ => return None,
        };
        Some(if matches!(operator, "$ne" | "$nin") { Test::Not(vec![test]) } else { test })
    }

    fn holds(&self, field: Option<&Value>) -> bool {
        let has_size = |tests, size: usize| all_hold(tests, Some(&size.into()));
        match (self, field) {
            (Test::Within(ranges), _) => is_within(ranges, &field_key(field)),
            (Test::Not(tests), _) => !all_hold(tests, field),
            (Test::Contains(part), Some(Value::Array(items))) => {
                let part = key(part);
                items.iter().any(|item| key(item) == part)
            }
            (Test::Contains(Value::String(part)), Some(Value::String(text))) => text.contains(part),
            (Test::Size(tests), Some(Value::Array(items))) => has_size(tests, items.len()),
            (Test::Size(tests), Some(Value::Object(fields))) => has_size(tests, fields.len()),
            (Test::Size(tests), Some(Value::String(text))) => has_size(tests, text.chars().count()),
            _ => false,
        }
    }

    fn ranges(&self) -> Vec<Range> {
        let of_types = |examples: &[Value]| examples.iter().map(Range::of_type).collect();
        match self {
            Test::Within(ranges) => ranges.clone(),
            Test::Contains(Value::String(_)) => of_types(&[json!(""), json!([])]),
            Test::Contains(_) => of_types(&[json!([])]),
            Test::Size(_) => of_types(&[json!(""), json!([]), json!({})]),
            Test::Not(_) => all_keys(),
        }
    }
}

fn all_hold(tests: &[Test], field: Option<&Value>) -> bool {
    tests.iter().all(|test| test.holds(field))
}

impl Range {
    fn between(from: Vec<u8>, to: Vec<u8>) -> Self {
        Range { from, to, is_point: false }
    }

    fn point(key: Vec<u8>) -> Self {
        Range { to: after(key.clone()), from: key, is_point: true }
    }

    fn of_type(example: &Value) -> Self {
        let (from, to) = type_bytes(example);
        Range::between(vec![from], vec![to])
    }
}

fn all_keys() -> Vec<Range> {
    vec![Range::between(vec![MISSING], vec![BEYOND])]
}

fn is_within(ranges: &[Range], key: &[u8]) -> bool {
    ranges.get(ranges.partition_point(|range| *range.to <= *key)).is_some_and(|range| *range.from <= *key)
}

fn union(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.sort();
    let mut out: Vec<Range> = Vec::new();
    for range in ranges {
        match out.last_mut() {
            Some(last) if range.from < last.to || range.from == last.to && !range.is_point && !last.is_point => {
                last.to = std::mem::take(&mut last.to).max(range.to);
                last.is_point &= range.is_point;
            }
            _ => out.push(range),
        }
    }
    out
}

fn intersection(a: Vec<Range>, b: Vec<Range>) -> Vec<Range> {
    let (mut out, mut i, mut j) = (Vec::new(), 0, 0);
    while let (Some(x), Some(y)) = (a.get(i), b.get(j)) {
        let (from, to) = ((&x.from).max(&y.from).clone(), (&x.to).min(&y.to).clone());
        out.extend((from < to).then_some(Range { from, to, is_point: x.is_point || y.is_point }));
        if x.to <= y.to { i += 1 } else { j += 1 }
    }
    out
}
