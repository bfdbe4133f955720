//! Derives the ranges of index keys that can match a filter.
//!
//! An index key is the concatenation of one key for each field. An array field has one key for each element.
//! The ranges contain at least one index key of every matching document. They may contain other documents too, so
//! callers must still check [`Filter::matches`].

use super::condition::{Condition, Test};
use super::filter::Filter;
use super::lean::{Lean, LeanValue};
use super::order::{BEYOND, NO_ELEMENTS, NULL, ValueType, after, encode_beginning, encoded};
use super::path::{Path, PathSegment};

/// A half-open range of keys, compared bytewise.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Range {
    /// Inclusive lower bound.
    pub from: Vec<u8>,
    /// Exclusive upper bound.
    pub to: Vec<u8>,
    /// Whether the range is a single value of the field, so that the next field can narrow it further.
    pub(super) point: bool,
}

impl Range {
    fn all() -> Self {
        Self { from: vec![NO_ELEMENTS], to: vec![BEYOND], point: false }
    }

    fn point(from: Vec<u8>) -> Self {
        Self { to: after(from.clone()), from, point: true }
    }

    fn starting_with(text: &str) -> Self {
        let mut from = Vec::new();
        encode_beginning(text, &mut from);
        Self { to: after(from.clone()), from, point: false }
    }

    fn class(class: ValueType) -> Self {
        let (from, to) = class.bytes();
        Self { from: vec![from], to: vec![to], point: false }
    }

    /// Returns the intersection of two ranges.
    fn and(&self, other: &Self) -> Option<Self> {
        let from = self.from.clone().max(other.from.clone());
        let to = self.to.clone().min(other.to.clone());
        (from < to).then_some(Self { from, to, point: self.point || other.point })
    }

    /// Returns whether the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from.as_slice() <= key && key < self.to.as_slice()
    }
}

/// Disjoint ranges in ascending order.
type Ranges = Vec<Range>;

/// Maximum size of the lower bounds of a compound index's ranges, in bytes.
const RANGES_BYTES_MAX: usize = 1 << 20;

fn size(ranges: &[Range]) -> usize {
    ranges.iter().map(|range| range.from.len()).sum()
}

fn union(mut ranges: Ranges) -> Ranges {
    ranges.sort();
    let mut out: Ranges = Vec::with_capacity(ranges.len());
    for range in ranges {
        match out.last_mut() {
            Some(last) if range.from < last.to || (range.from == last.to && !range.point && !last.point) => {
                if range.to > last.to {
                    last.to = range.to;
                }
                // Two overlapping points are equal.
                last.point &= range.point;
            }
            _ => out.push(range),
        }
    }
    out
}

fn intersection(a: &[Range], b: &[Range]) -> Ranges {
    let (mut out, mut i, mut j) = (Vec::new(), 0, 0);
    while let (Some(x), Some(y)) = (a.get(i), b.get(j)) {
        out.extend(x.and(y));
        if x.to <= y.to { i += 1 } else { j += 1 }
    }
    out
}

/// Returns the keys of fields that are equal to `value` or have `value` as an element.
fn equal_to(value: &LeanValue) -> impl Iterator<Item = Range> + use<> {
    let value = value.root();
    // The index has no key for a whole array field, but a key for its first element.
    let first = match value {
        Lean::Array(items) => Some(items.get(0).map_or(vec![NO_ELEMENTS], encoded)),
        _ => None,
    };
    first.into_iter().chain([encoded(value)]).map(Range::point)
}

impl Test {
    /// Returns the ranges for the tested field, or for the tested element.
    fn ranges(&self) -> Ranges {
        match self {
            Self::In(list) => union(list.iter().flat_map(equal_to).collect()),
            Self::Exact(value) => union(equal_to(value).collect()),
            Self::Compare { operand, order, or_equal } if !operand.root().is_array() => {
                let (class, point) =
                    (Range::class(ValueType::of(operand.root())), Range::point(encoded(operand.root())));
                let bound = if order.is_gt() == *or_equal { point.from } else { point.to };
                let range = if order.is_gt() { Range { from: bound, ..class } } else { Range { to: bound, ..class } };
                if range.from < range.to { vec![range] } else { Vec::new() }
            }
            Self::Prefix(start) => vec![Range::starting_with(start)],
            Self::Regex(pattern) => vec![Range::starting_with(pattern.prefix())],
            Self::Type(class) if *class != ValueType::Array => vec![Range::class(*class)],
            _ => vec![Range::all()],
        }
    }
}

impl Condition {
    /// Returns the ranges for the field at `steps`. With `has_many_keys`, a document may have several keys there.
    fn ranges(&self, steps: &[PathSegment], has_many_keys: bool) -> Ranges {
        let all = || vec![Range::all()];
        // A path that names a position does not visit all elements.
        let visits_elements = || steps.iter().all(|step| step.index.is_none());
        match self {
            // `[1, 9]` matches `{"$gt": 5, "$lt": 3}`, although no single key passes both tests.
            Self::And(conditions) if has_many_keys => {
                let each = conditions.iter().map(|condition| condition.ranges(steps, true));
                each.min_by_key(|ranges| (*ranges == all(), ranges.iter().any(|range| !range.point)))
                    .unwrap_or_else(all)
            }
            Self::And(conditions) => conditions
                .iter()
                .fold(all(), |ranges, condition| intersection(&ranges, &condition.ranges(steps, false))),
            Self::Or(conditions) => union(conditions.iter().flat_map(|it| it.ranges(steps, has_many_keys)).collect()),
            Self::Field(path, Test::Element(condition)) => match steps.strip_prefix(path.steps()) {
                // The element itself has one key, so all tests narrow the range together.
                Some(rest) if visits_elements() => condition.ranges(rest, has_many_keys && !rest.is_empty()),
                _ => all(),
            },
            Self::Field(path, Test::Contains(part)) if path.steps() == steps && visits_elements() => {
                match part.root() {
                    Lean::String(_) => vec![Range::class(ValueType::String)],
                    element => vec![Range::point(encoded(element))],
                }
            }
            Self::Field(path, test) if path.steps() == steps => test.ranges(),
            Self::Itself(test) if steps.is_empty() => test.ranges(),
            _ => all(),
        }
    }
}

/// The key ranges that a query has to read from an index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyRanges {
    /// Disjoint ranges in ascending order; empty if the filter can never match.
    pub ranges: Vec<Range>,
    /// Number of leading index fields that narrow the search: 0 means a scan of
    /// the whole index.
    pub fields: usize,
    /// Number of leading fields that are bound to single values. Within each range, keys are in
    /// the order of the fields that follow.
    pub points: usize,
    /// Number of leading fields that have the same value in all ranges.
    pub fixed: usize,
    /// Whether documents without the first field may match. If so, a sparse index is unusable, because it omits
    /// these documents.
    pub missing: bool,
}

impl Filter {
    /// Returns the key ranges for an index over `paths`, at most about `ranges_max`. If a further field would exceed
    /// this limit, the remaining fields are left to [`Filter::matches`].
    ///
    /// `has_many_keys` says, for the position of a path, whether a document has several keys there.
    pub(crate) fn key_ranges(
        &self,
        paths: &[Path],
        has_many_keys: impl Fn(usize) -> bool,
        ranges_max: usize,
    ) -> KeyRanges {
        let start = Range { from: Vec::new(), to: vec![BEYOND], point: true };
        let mut found = KeyRanges { ranges: vec![start], fields: 0, points: 0, fixed: 0, missing: true };
        for (at, path) in paths.iter().enumerate() {
            let next = self.condition().ranges(path.steps(), has_many_keys(at));
            if at == 0 {
                let demands_field = |(tested, test): &(&Path, &Test)| *tested == path && matches!(test, Test::Exists);
                found.missing = next.iter().any(|range| range.contains(&[NULL]))
                    && !self.condition().required().iter().any(demands_field);
            }
            // Each range gets a copy of the earlier fields' values, which may be long.
            let copied = found.ranges.len() * size(&next) + next.len() * size(&found.ranges);
            if next == [Range::all()]
                || at > 0 && copied > RANGES_BYTES_MAX
                || found.ranges.len() * next.len() > ranges_max.max(1)
            {
                break;
            }
            let joined = |first: &Range, next: &Range| Range {
                from: [&first.from[..], &next.from[..]].concat(),
                to: [&first.from[..], &next.to[..]].concat(),
                point: next.point,
            };
            found.ranges = found.ranges.iter().flat_map(|first| next.iter().map(|next| joined(first, next))).collect();
            found.fields = at + 1;
            if !found.ranges.iter().all(|range| range.point) {
                break;
            }
            found.points = at + 1;
            found.fixed += usize::from(found.ranges.len() == 1);
        }
        found
    }
}
