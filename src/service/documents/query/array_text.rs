//! Changes arrays as text. A list of their elements would need several times the memory of a long array.

use super::lean::{Lean, LeanValue};
use super::order::{append, encoded};
use super::text::{element_at, elements, length};
use memchr::memmem::Finder;
use std::collections::BTreeSet;
use std::ops::Range;

/// Appends the elements of the array `values`. `slice` keeps so many of the first elements, or of the last ones.
pub(super) fn push(array: &[u8], values: &[u8], slice: Option<i64>) -> Vec<u8> {
    let all = joined([content(array), content(values)]);
    let kept = |count: i64| usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    match slice {
        None => all,
        Some(count @ ..0) => part(&all, elements(&all).count().saturating_sub(kept(count))..usize::MAX),
        Some(count) => part(&all, 0..kept(count)),
    }
}

/// Appends the elements of the array `values` that are still missing.
pub(super) fn add_absent(array: &[u8], values: &[u8]) -> Vec<u8> {
    // Equal values have equal encodings. Comparing every pair of values would take minutes for long arrays.
    let (mut absent, mut key, mut parts) = (BTreeSet::new(), Vec::new(), vec![content(array)]);
    LeanValue::for_each_element(values, |value, _| _ = absent.insert(encoded(value)));
    let mut take = |value: Lean<'_>| {
        key.clear();
        append(value, &mut key);
        absent.remove(&key)
    };
    LeanValue::for_each_element(array, |item, _| _ = take(item));
    LeanValue::for_each_element(values, |value, text| parts.extend(take(value).then_some(text)));
    joined(parts)
}

pub(super) fn pop_first(array: &[u8]) -> Vec<u8> {
    part(array, 1..usize::MAX)
}

pub(super) fn pop_last(array: &[u8]) -> Vec<u8> {
    part(array, 0..elements(array).count().saturating_sub(1))
}

/// Removes the elements that `is_pulled` selects. If the text of all these contains `needle`, no others are parsed.
pub(super) fn pull(array: &[u8], needle: Option<&str>, is_pulled: impl Fn(Lean<'_>) -> bool) -> Vec<u8> {
    // Neighbours that stay are copied together. They begin at `kept`.
    let (mut out, mut kept) = (Vec::with_capacity(array.len()), 1);
    out.push(b'[');
    let mut test = |item: Lean<'_>, start: usize, length: usize| {
        if is_pulled(item) {
            out.extend_from_slice(&array[kept..start]);
            kept = start + length + 1;
        }
    };
    let mut next = 1;
    match needle.map(Finder::new) {
        None => LeanValue::for_each_element(array, |item, text| {
            test(item, next, text.len());
            next += text.len() + 1;
        }),
        Some(finder) => {
            let mut item = LeanValue::default();
            while let Some(found) = array.get(next..).and_then(|rest| finder.find(rest)) {
                let start = next + element_at(&array[next..], found);
                let text = &array[start..start + length(&array[start..])];
                if !text.is_empty() {
                    item.read(text, None);
                    test(item.root(), start, text.len());
                }
                next = start + text.len() + 1;
            }
        }
    }
    out.extend_from_slice(array.get(kept..array.len().saturating_sub(1)).unwrap_or_default());
    closed(out)
}

/// Returns the text between the brackets.
fn content(array: &[u8]) -> &[u8] {
    array.get(1..array.len().saturating_sub(1)).unwrap_or_default()
}

/// Returns an array of the elements at these positions.
fn part(array: &[u8], positions: Range<usize>) -> Vec<u8> {
    let all = content(array);
    let offset = |position| match position {
        usize::MAX => all.len(),
        _ => elements(array).take(position).map(|element| element.len() + 1).sum::<usize>().min(all.len()),
    };
    joined([&all[offset(positions.start)..offset(positions.end)]])
}

/// Returns an array of these lists of elements.
fn joined<'t>(lists: impl IntoIterator<Item = &'t [u8]>) -> Vec<u8> {
    let mut out = vec![b'['];
    for list in lists.into_iter().filter(|list| !list.is_empty()) {
        out.reserve(list.len() + 1);
        out.extend_from_slice(list.strip_suffix(b",").unwrap_or(list));
        out.push(b',');
    }
    closed(out)
}

fn closed(mut out: Vec<u8>) -> Vec<u8> {
    out.pop_if(|byte| *byte == b',');
    out.push(b']');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_gives_what_a_list_of_the_elements_gives() {
        const ELEMENTS: [&str; 7] = ["1", "-2.5", r#""],\"""#, "[]", r#"{"a":[1,{}],"b":"ä"}"#, "null", "[[1],2]"];
        let text = |list: &[&str]| format!("[{}]", list.join(",")).into_bytes();
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let mut list = || Vec::from_iter((0..random.usize(..5)).map(|_| ELEMENTS[random.usize(..7)]));
            let (items, values) = (list(), list());
            let (array, all, count) = (text(&items), [&items[..], &values].concat(), random.usize(1..10));
            assert_eq!(push(&array, &text(&values), None), text(&all));
            assert_eq!(push(&array, &text(&values), Some(count as i64 - 1)), text(&all[..all.len().min(count - 1)]));
            assert_eq!(
                push(&array, &text(&values), Some(-(count as i64))),
                text(&all[all.len().saturating_sub(count)..])
            );
            assert_eq!(pop_first(&array), text(&items[items.len().min(1)..]));
            assert_eq!(pop_last(&array), text(&items[..items.len().saturating_sub(1)]));
            let kept = Vec::from_iter(items.iter().copied().filter(|item| !values.contains(item)));
            assert_eq!(pull(&array, None, |item| values.contains(&&*item.to_string())), text(&kept));
            for needle in ["1", "]", ",", "ä", r#""],"#, "x"] {
                let is_pulled = |item: &str| values.contains(&item) && item.contains(needle);
                let kept = Vec::from_iter(items.iter().copied().filter(|item| !is_pulled(item)));
                assert_eq!(pull(&array, Some(needle), |item| is_pulled(&item.to_string())), text(&kept), "{needle}");
            }
            let is_new = |at: &usize| *at < items.len() || !all[..*at].contains(&all[*at]);
            let set = Vec::from_iter((0..all.len()).filter(is_new).map(|at| all[at]));
            assert_eq!(add_absent(&array, &text(&values)), text(&set));
        }
    }
}
