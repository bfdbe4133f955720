//! Invariants of the query language, for property tests and the fuzzer, with a slow and simple order of values.
//!
//! `tests/python` compares the meaning of filters and patches with independent implementations.

use super::DEPTH_MAX;
use super::filter::Filter;
use super::lean::{Lean, LeanValue};
use super::order::{compare, encode, encoded, encoded_len};
use super::patch::Patch;
use super::projection::Projection;
use super::sort::Sort;
use serde_json::{Map, Number, Value};
use std::cmp::Ordering;

/// Compares two values in the documented order, independently of the real implementation.
pub fn order(a: &Value, b: &Value) -> Ordering {
    let rank = |value: &Value| match value {
        Value::Null => 0,
        Value::Number(_) => 1,
        Value::String(_) => 2,
        Value::Object(_) => 3,
        Value::Array(_) => 4,
        Value::Bool(_) => 5,
    };
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Number(a), Value::Number(b)) => numbers(a, b),
        (Value::String(a), Value::String(b)) => a.chars().cmp(b.chars()),
        (Value::Array(a), Value::Array(b)) => {
            for at in 0.. {
                match (a.get(at), b.get(at)) {
                    (Some(a), Some(b)) if order(a, b).is_eq() => {}
                    (Some(a), Some(b)) => return order(a, b),
                    (a, b) => return a.is_some().cmp(&b.is_some()),
                }
            }
            Ordering::Equal
        }
        (Value::Object(a), Value::Object(b)) => {
            let list = |fields: &Map<String, Value>| {
                let pairs =
                    fields.iter().flat_map(|(name, value)| [rank(value).into(), name.clone().into(), value.clone()]);
                Value::Array(pairs.collect())
            };
            order(&list(a), &list(b))
        }
        _ => rank(a).cmp(&rank(b)),
    }
}

fn numbers(a: &Number, b: &Number) -> Ordering {
    let integer = |number: &Number| number.as_i64().map(i128::from).or(number.as_u64().map(i128::from));
    let float = |number: &Number| number.as_f64().unwrap_or(0.0);
    match (integer(a), integer(b)) {
        (Some(a), Some(b)) => a.cmp(&b),
        (Some(a), None) => with_float(a, float(b)),
        (None, Some(b)) => with_float(b, float(a)).reverse(),
        (None, None) => float(a).partial_cmp(&float(b)).unwrap_or(Ordering::Equal),
    }
}

fn with_float(integer: i128, float: f64) -> Ordering {
    if float.abs() >= 1e30 {
        return if float > 0.0 { Ordering::Less } else { Ordering::Greater };
    }
    // The integer part fits into an `i128`; the fraction only breaks ties.
    let whole = float.trunc() as i128;
    integer.cmp(&whole).then_with(|| 0.0f64.partial_cmp(&(float - float.trunc())).unwrap_or(Ordering::Equal))
}

/// Checks the invariants of the query language for a filter and two documents.
///
/// # Panics
/// If an invariant is violated.
pub fn judge(filter: &Value, a: &Value, b: &Value) {
    let lean = LeanValue::from(a);
    let (key, other) = (encoded(lean.root()), encoded(LeanValue::from(b).root()));
    assert_eq!(
        LeanValue::parse(a.to_string().as_bytes()).root().to_string(),
        lean.root().to_string(),
        "the text of {a}"
    );
    assert_eq!(encoded_len(&[&key[..], &other[..]].concat()), key.len(), "the end of {a} before {b}");
    assert_eq!(compare(lean.root(), LeanValue::from(b).root()), order(a, b), "{a} to {b}");
    assert_eq!(key.cmp(&other), order(a, b), "the bytes of {a} to those of {b}");
    assert!(key == other || !other.starts_with(&key), "the key of {a} is a prefix of the key of {b}");
    if let Ok(patch) = Patch::parse(filter) {
        assert_eq!(Patch::parse(&patch.to_json()).as_ref(), Ok(&patch), "a patch is read as it is written");
        if let Ok(patched) = patch.apply(a) {
            assert_eq!(patch.apply(a).as_ref(), Ok(&patched));
            let text = patch.apply_to_text(Default::default(), a.to_string().as_bytes());
            assert_eq!(text, Ok(patched.to_string().into_bytes()), "equal documents have equal text");
            assert!(!super::too_deep(&patched) && patched.get(super::ID) == a.get(super::ID));
        }
    }
    if let Ok(sort) = Sort::parse(filter) {
        assert_eq!(
            sort.index_prefix(&sort.key(lean.root()), usize::MAX).len(),
            sort.key(lean.root()).len(),
            "{a} by {sort}"
        );
        assert_eq!(Sort::parse(&sort.to_json()), Ok(sort));
    }
    if let Ok(projection) = Projection::parse(filter) {
        assert_eq!(Projection::parse(&projection.to_json()).as_ref(), Ok(&projection));
        let once = projection.apply(a);
        assert_eq!(projection.apply(&once), once, "{projection} of {a}");
    }
    let Ok(parsed) = Filter::parse(filter) else { return };
    assert_eq!(Filter::parse(&parsed.to_json()).as_ref(), Ok(&parsed), "a filter is read as it is written");
    for document in [a, b] {
        let wanted: super::text::WantedFields<'_> = parsed.paths().into_iter().collect();
        let mut part = LeanValue::default();
        part.read(document.to_string().as_bytes(), Some(&wanted));
        assert_eq!(parsed.selects(part.root()), parsed.matches(document), "{filter} needs more of {document}");
        if parsed.matches(document) {
            in_ranges(&parsed, LeanValue::from(document).root());
        }
    }
}

/// Checks for several indexes that the key ranges contain a key of a matching document.
fn in_ranges(filter: &Filter, document: Lean<'_>) {
    let paths: Vec<_> = ["a", "b", "a.b", "a.0", "_id"].iter().filter_map(|path| path.parse().ok()).collect();
    for first in 0..paths.len() {
        for ranges_max in [1, 3, 1000] {
            let paths: Vec<super::Path> = paths.iter().cycle().skip(first).take(2).cloned().collect();
            let [firsts, seconds] = [0, 1].map(|at| {
                let mut keys = std::collections::BTreeSet::new();
                paths[at].for_each_key(document, |key| _ = keys.insert(key));
                keys
            });
            let found = filter.key_ranges(&paths, |at| [&firsts, &seconds][at].len() > 1, ranges_max);
            let mut keys = firsts.iter().flat_map(|first| seconds.iter().map(|second| [&first[..], second].concat()));
            let is_found = keys.any(|key| found.ranges.iter().any(|range| range.contains(&key)));
            assert!(is_found, "{filter} of {document} by {paths:?}: {found:?}");
            assert!(found.ranges.windows(2).all(|pair| pair[0].to <= pair[1].from), "{found:?}");
            assert!(found.missing || paths[0].exists(document));
        }
    }
}

/// Fuzz target. The input is a query and one or two documents, separated by NUL.
///
/// # Panics
/// If an invariant is violated.
pub fn fuzzed(input: &[u8]) {
    LeanValue::parse(input); // any bytes, without a panic
    let text = String::from_utf8_lossy(input);
    let mut parts = text.split('\0').map(|part| serde_json::from_str::<Value>(part).ok());
    let (filter, a) = (parts.next().flatten(), parts.next().flatten());
    let b = parts.next().flatten();
    let Some(filter) = filter else { return };
    let a = a.unwrap_or_else(|| filter.clone());
    let b = b.unwrap_or_else(|| a.clone());
    if [&a, &b].into_iter().any(super::too_deep) {
        return; // the store rejects such documents on input
    }
    judge(&filter, &a, &b);
}

/// Fuzz target with a planted bug: an order that compares numbers as floats.
///
/// # Panics
/// On what shows the bug.
pub fn planted_floats(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let values: Vec<Value> = text.split('\0').filter_map(|part| serde_json::from_str(part).ok()).collect();
    for (a, b) in values.iter().zip(values.iter().skip(1)) {
        if let (Some(x), Some(y)) = (a.as_f64(), b.as_f64()) {
            assert_eq!(x.partial_cmp(&y), Some(order(a, b)), "{a} to {b}");
        }
    }
}

/// Fuzz target with a planted bug: keys whose strings have no terminator.
///
/// # Panics
/// On what shows the bug.
pub fn planted_open_strings(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let values: Vec<Value> = text.split('\0').filter_map(|part| serde_json::from_str(part).ok()).collect();
    let open = |value: &Value| match value {
        Value::String(text) => text.clone().into_bytes(),
        value => {
            let mut bytes = Vec::new();
            encode(value, &mut bytes);
            bytes
        }
    };
    for (a, b) in values.iter().zip(values.iter().skip(1)) {
        assert!(open(a) == open(b) || !open(b).starts_with(&open(a)), "{a} begins {b}; at most {DEPTH_MAX} deep");
    }
}
