//! The parsed form of a filter, and its evaluation.

use super::lean::{Lean, LeanNumber, LeanValue};
use super::order::{ValueType, compare};
use super::path::{Path, Reached};
use super::pattern::Pattern;

use std::cmp::Ordering;

/// A condition on a document, or on an element of an array.
#[derive(Clone, Debug)]
pub(super) enum Condition {
    And(Vec<Condition>),
    Or(Vec<Condition>),
    Not(Box<Condition>),
    /// The test holds for at least one place that the path reaches. A path through an array reaches several.
    Field(Path, Test),
    /// The value itself passes the test, as in `{"$elemMatch": {"$gt": 3}}`.
    Itself(Test),
}

/// A test of one value. Negative operators, such as `$ne`, are a [`Condition::Not`] around a test.
#[derive(Clone, Debug)]
pub(super) enum Test {
    /// `$eq` and `$in`. The values are sorted and have no duplicates.
    In(Vec<LeanValue>),
    Compare {
        operand: LeanValue,
        order: Ordering,
        or_equal: bool,
    },
    Prefix(String),
    Regex(Pattern),
    Type(ValueType),
    Exists,
    Exact(LeanValue),
    Contains(LeanValue),
    /// A condition on the length of an array.
    Size(Box<Condition>),
    /// `$elemMatch`
    Element(Box<Condition>),
}

impl Condition {
    pub(super) fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }

    pub(super) fn matches(&self, value: Lean<'_>) -> bool {
        self.holds(Reached::Element(value))
    }

    pub(super) fn holds(&self, subject: Reached<'_>) -> bool {
        match self {
            Self::And(conditions) => conditions.iter().all(|condition| condition.holds(subject)),
            Self::Or(conditions) => conditions.iter().any(|condition| condition.holds(subject)),
            Self::Not(condition) => !condition.holds(subject),
            Self::Field(path, test) => subject.value().is_some_and(|value| path.any(value, |end| test.holds(end))),
            Self::Itself(test) => test.holds(subject),
        }
    }

    /// Returns all tested paths.
    pub(super) fn paths(&self) -> Vec<&Path> {
        match self {
            Self::And(conditions) | Self::Or(conditions) => conditions.iter().flat_map(Self::paths).collect(),
            Self::Not(condition) => condition.paths(),
            Self::Field(path, _) => vec![path],
            Self::Itself(_) => Vec::new(),
        }
    }

    /// Returns all tested paths, also those of elements, as they continue the path `outer`.
    pub(super) fn paths_below(&self, outer: Option<&Path>) -> Vec<Path> {
        match self {
            Self::And(all) | Self::Or(all) => all.iter().flat_map(|it| it.paths_below(outer)).collect(),
            Self::Not(inner) | Self::Itself(Test::Element(inner)) => inner.paths_below(outer),
            Self::Field(path, test) => {
                let path = Path::of_names(outer.into_iter().chain([path]).flat_map(Path::names));
                let inner = if let Test::Element(inner) = test { inner.paths_below(Some(&path)) } else { Vec::new() };
                [path].into_iter().chain(inner).collect()
            }
            Self::Itself(_) => Vec::new(),
        }
    }

    /// Calls `visit` with each test, the whole path of its field, and whether the test is negated. `outer` is the path of
    /// the value that this condition tests. The tests of a `$size` concern no field, and are left out.
    pub(super) fn for_each_test(
        &self,
        outer: Option<&Path>,
        is_negated: bool,
        visit: &mut dyn FnMut(&Path, &Test, bool),
    ) {
        let (path, test) = match (self, outer) {
            (Self::And(all) | Self::Or(all), _) => {
                return all.iter().for_each(|condition| condition.for_each_test(outer, is_negated, visit));
            }
            (Self::Not(inner), _) => return inner.for_each_test(outer, !is_negated, visit),
            (Self::Field(path, test), None) | (Self::Itself(test), Some(path)) => (path, test),
            (Self::Field(path, test), Some(outer)) => (&Path::of_names(outer.names().chain(path.names())), test),
            (Self::Itself(_), None) => return,
        };
        visit(path, test, is_negated);
        if let Test::Element(inner) = test {
            inner.for_each_test(Some(path), is_negated, visit);
        }
    }

    /// Compiles the [deferred](super::pattern::deferred) patterns. `outer` is the path of the value that is tested.
    pub(super) fn compile_patterns(&self, outer: Option<&Path>) {
        self.for_each_test(outer, false, &mut |_, test, _| {
            if let Test::Regex(pattern) = test {
                pattern.regex();
            }
        });
    }

    /// Returns bytes that the compact text of each matching value contains.
    pub(super) fn needle(&self) -> Option<String> {
        let texts = self.required().into_iter().filter_map(|(_, test)| match test {
            Test::In(values) => needle(values),
            _ => None,
        });
        texts.max_by_key(String::len)
    }

    /// Returns tests that every matching document passes.
    pub(super) fn required(&self) -> Vec<(&Path, &Test)> {
        match self {
            Self::And(conditions) => conditions.iter().flat_map(Self::required).collect(),
            Self::Or(conditions) if conditions.len() == 1 => conditions[0].required(),
            Self::Field(path, test) => vec![(path, test)],
            _ => Vec::new(),
        }
    }
}

/// Returns a substring that occurs in the compact text of every value equal to one of `values`, so that a text search
/// can skip other values. `None` unless `values` is a single string, boolean or small unsigned integer.
pub(super) fn needle(values: &[LeanValue]) -> Option<String> {
    /// A larger integer can be equal to a double with an exponent.
    const PLAIN_BELOW: u64 = 1_000_000_000_000_000;
    let [value] = values else { return None };
    match value.root() {
        Lean::String(_) | Lean::Bool(_) | Lean::Number(LeanNumber::Unsigned(..PLAIN_BELOW)) => {
            Some(value.root().to_string())
        }
        _ => None,
    }
}

impl Test {
    /// Returns the values with which the test compares a whole field or element.
    pub(super) fn compared_values(&self) -> &[LeanValue] {
        match self {
            Self::In(values) => values,
            Self::Compare { operand, .. } | Self::Exact(operand) => std::slice::from_ref(operand),
            _ => &[],
        }
    }

    pub(super) fn accepts_missing_field(&self) -> bool {
        matches!(self, Self::In(_) | Self::Compare { .. }) && self.accepts(Lean::Null)
    }

    fn holds(&self, end: Reached<'_>) -> bool {
        match end {
            Reached::Field(array @ Lean::Array(items)) if self.applies_to_elements() => {
                self.accepts(array) || items.iter().any(|item| self.accepts(item))
            }
            Reached::Field(value) | Reached::Element(value) => self.accepts(value),
            Reached::Missing => self.accepts_missing_field(),
            Reached::DeadEnd => false,
        }
    }

    fn applies_to_elements(&self) -> bool {
        matches!(self, Self::In(_) | Self::Compare { .. } | Self::Prefix(_) | Self::Regex(_) | Self::Type(_))
    }

    fn accepts(&self, value: Lean<'_>) -> bool {
        match (self, value) {
            (Self::In(list), _) => list.binary_search_by(|item| compare(item.root(), value)).is_ok(),
            (Self::Compare { operand, order: wanted, or_equal }, _)
                if ValueType::of(operand.root()) == ValueType::of(value) =>
            {
                let found = compare(value, operand.root());
                found == *wanted || *or_equal && found.is_eq()
            }
            (Self::Prefix(start), Lean::String(text)) => text.starts_with(start.as_str()),
            (Self::Regex(pattern), Lean::String(text)) => pattern.matches(text),
            (Self::Type(wanted), _) => ValueType::of(value) == *wanted,
            (Self::Exists, _) => true,
            (Self::Exact(operand), _) => compare(value, operand.root()).is_eq(),
            (Self::Contains(part), Lean::Array(items)) => items.iter().any(|item| compare(item, part.root()).is_eq()),
            (Self::Contains(part), Lean::String(text)) => {
                matches!(part.root(), Lean::String(part) if text.contains(part))
            }
            (Self::Size(condition), Lean::Array(items)) => {
                condition.matches(Lean::Number(LeanNumber::Unsigned(items.len() as u64)))
            }
            (Self::Element(condition), Lean::Array(items)) => items.iter().any(|item| condition.matches(item)),
            _ => false,
        }
    }
}
