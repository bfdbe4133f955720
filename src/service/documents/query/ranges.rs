//! Derives the ranges of index keys that can match a filter.
//!
//! An index key is the concatenation of the [encodings](super::order::encode_field) of its fields, including
//! missing fields. [`Filter::ranges`] handles one path, and [`Filter::key_ranges`] handles all paths of an index.
//! The ranges contain every matching document. They may contain other documents too, so callers must still check
//! [`Filter::matches`].

use super::filter::{Filter, FilterNode, Test};
use super::order::{BEYOND, MISSING, ValueType, after, encode_beginning, encoded};
use super::path::Path;
use serde_json::Value;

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
        Self { from: vec![MISSING], to: vec![BEYOND], point: false }
    }

    fn missing() -> Self {
        Self { from: vec![MISSING], to: vec![MISSING + 1], point: true }
    }

    fn present() -> Self {
        Self { from: vec![MISSING + 1], to: vec![BEYOND], point: false }
    }

    fn point(value: &Value) -> Self {
        let from = encoded(value);
        Self { to: after(from.clone()), from, point: true }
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

impl Test {
    fn ranges(&self) -> Ranges {
        let within = |operand: &Value, from: Option<Vec<u8>>, to: Option<Vec<u8>>| {
            let class = Range::class(ValueType::of(operand));
            let range = Range { from: from.unwrap_or(class.from), to: to.unwrap_or(class.to), point: false };
            if range.from < range.to { vec![range] } else { Vec::new() }
        };
        match self {
            Self::Eq(value) => vec![Range::point(value)],
            Self::Gt(value) => within(value, Some(after(encoded(value))), None),
            Self::Gte(value) => within(value, Some(encoded(value)), None),
            Self::Lt(value) => within(value, None, Some(encoded(value))),
            Self::Lte(value) => within(value, None, Some(after(encoded(value)))),
            Self::In(list) => union(list.iter().map(Range::point).collect()),
            Self::Exists(true) => vec![Range::present()],
            Self::Exists(false) => vec![Range::missing()],
            Self::Prefix(start) => {
                let mut from = Vec::new();
                encode_beginning(start, &mut from);
                vec![Range { to: after(from.clone()), from, point: false }]
            }
            Self::Contains(Value::String(_)) => {
                union(vec![Range::class(ValueType::String), Range::class(ValueType::Array)])
            }
            Self::Contains(_) => vec![Range::class(ValueType::Array)],
            Self::Size(_) => union([ValueType::String, ValueType::Array, ValueType::Object].map(Range::class).to_vec()),
            Self::Ne(_) | Self::Nin(_) | Self::Not(_) => vec![Range::all()],
        }
    }
}

impl FilterNode {
    fn ranges(&self, path: &Path) -> Ranges {
        let all = || vec![Range::all()];
        match self {
            Self::Fields(nodes) | Self::And(nodes) => {
                nodes.iter().fold(all(), |ranges, node| intersection(&ranges, &node.ranges(path)))
            }
            Self::Or(nodes) => union(nodes.iter().flat_map(|node| node.ranges(path)).collect()),
            Self::Not(_) => all(),
            Self::Field(field, tests) if field == path => {
                tests.iter().fold(all(), |ranges, test| intersection(&ranges, &test.ranges()))
            }
            Self::Field(..) => all(),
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
    /// Whether documents without the first field may match. If so, a sparse index is unusable, because it omits
    /// these documents.
    pub missing: bool,
}

impl Filter {
    /// Returns ranges of a field's encoding that contain all matching documents.
    pub(crate) fn ranges(&self, path: &Path) -> Vec<Range> {
        self.0.ranges(path)
    }

    /// Returns the key ranges for an index over `paths`, at most about `ranges_max`. If a further field would exceed
    /// this limit, the remaining fields are left to [`Filter::matches`].
    pub(crate) fn key_ranges(&self, paths: &[Path], ranges_max: usize) -> KeyRanges {
        let start = Range { from: Vec::new(), to: vec![BEYOND], point: true };
        let mut found = KeyRanges { ranges: vec![start], fields: 0, points: 0, missing: true };
        for (at, path) in paths.iter().enumerate() {
            let next = self.ranges(path);
            if at == 0 {
                found.missing = next.iter().any(|range| range.contains(&[MISSING]));
            }
            if next == [Range::all()] || found.ranges.len() * next.len() > ranges_max.max(1) {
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
        }
        found
    }
}
