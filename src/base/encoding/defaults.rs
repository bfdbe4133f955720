//! Finds the empty fields that one value needs, although they were the default in another value.
//!
//! A migration can compute a default from other fields, or from which fields are there. So each value is decoded without
//! all its presumed defaults. An older type may know some of them, so each is also left out alone. That takes many
//! decodings, and is done once for each *pattern*: the empty fields that the structs of a value have together.

use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLock};

/// Maximum number of patterns in a program, and of the bytes that the trials of one pattern decode. Beyond these, the
/// fields are only left out together.
const PATTERNS_MAX: usize = 16_384;
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// The patterns that have passed. No user's code runs under the lock.
static PASSED: RwLock<BTreeSet<u64>> = RwLock::new(BTreeSet::new());

/// Returns whether the value is read back without the fields of these [cases](super::marks), which are sorted.
pub(super) type ArrivesWithout<'a> = &'a dyn Fn(&[u64]) -> bool;

/// Returns those of the sorted cases `defaults` that a value of so many `bytes` needs.
pub(super) fn needed(defaults: &[u64], pattern: u64, bytes: usize, arrives_without: ArrivesWithout<'_>) -> Vec<u64> {
    let mut needed = Vec::new();
    if defaults.len() > 1 && defaults.len() * bytes <= PATTERN_BYTES_MAX && is_new(pattern) {
        needed.extend(defaults.iter().filter(|case| !arrives_without(&[**case])));
        if needed.is_empty() {
            PASSED.write().unwrap_or_else(PoisonError::into_inner).insert(pattern);
        }
    }
    let others = Vec::from_iter(defaults.iter().copied().filter(|case| !needed.contains(case)));
    bisect(&others, &mut Vec::new(), &mut needed, arrives_without);
    // A value that changes even with all its fields proves nothing about them.
    if needed.is_empty() || arrives_without(&[]) { needed } else { Vec::new() }
}

fn is_new(pattern: u64) -> bool {
    let passed = PASSED.read().unwrap_or_else(PoisonError::into_inner);
    passed.len() < PATTERNS_MAX && !passed.contains(&pattern)
}

/// Adds each of the `cases` to one of the two lists. All `harmless` ones can be left out together.
fn bisect(cases: &[u64], harmless: &mut Vec<u64>, needed: &mut Vec<u64>, arrives_without: ArrivesWithout<'_>) {
    harmless.extend(cases);
    if cases.is_empty() || arrives_without(harmless) {
        return;
    }
    harmless.truncate(harmless.len() - cases.len());
    match cases.split_at(cases.len() / 2) {
        ([], one) => needed.extend(one),
        (first, second) => [first, second].into_iter().for_each(|half| bisect(half, harmless, needed, arrives_without)),
    }
}
