//! Compares two versions of a document, as compact text.

use crate::service::documents::query::Path;
use crate::service::documents::query::text::{elements, is_object, members};
use std::collections::BTreeSet;

/// Gets the path of a field, its old value, and its new value if it still exists.
type Visitor<'v> = &'v mut dyn FnMut(Path, &[u8], Option<&[u8]>);

/// Visits each value of `old` that has no fields of its own, and that `new` lacks or has changed.
pub(super) fn for_each_difference(old: &[u8], new: &[u8], visit: Visitor<'_>) {
    if old != new {
        compare(&mut Vec::new(), old, new, visit);
    }
}

fn compare(names: &mut Vec<String>, old: &[u8], new: &[u8], visit: Visitor<'_>) {
    // Both objects are sorted by name.
    let mut others = members(new).peekable();
    for (name, before) in members(old) {
        while others.next_if(|(other, _)| *other < name).is_some() {}
        let after = others.next_if(|(other, _)| *other == name).map(|(_, value)| value);
        // 2.0 and 2 are equal in all queries.
        if after == Some(before) || after.is_some() && after == before.strip_suffix(b".0") {
            continue;
        }
        names.push(name.into_owned());
        match has_fields(before) {
            true => compare(names, before, after.unwrap_or_default(), visit),
            false => visit(Path::of_names(&*names), before, after),
        }
        names.pop();
    }
}

/// Returns the names that lead to each innermost field of `value`. The elements of a list share their names.
pub(super) fn inner_fields(value: &[u8]) -> BTreeSet<Vec<String>> {
    if value.starts_with(b"[") {
        return elements(value).flat_map(inner_fields).collect();
    }
    let mut fields = BTreeSet::new();
    for (name, inner) in members(value) {
        let (name, below) = (vec![name.into_owned()], inner_fields(inner));
        fields.extend(below.is_empty().then(|| name.clone()));
        fields.extend(below.into_iter().map(|names| [name.clone(), names].concat()));
    }
    fields
}

pub(super) fn has_fields(value: &[u8]) -> bool {
    is_object(value) && value != b"{}"
}

/// Returns the start of a value, for a message.
pub(super) fn shortened(value: &[u8], bytes_max: usize) -> String {
    let start = value[..value.len().min(bytes_max)].utf8_chunks().next().map_or("", |chunk| chunk.valid());
    format!("{start}{}", if value.len() > bytes_max { ".." } else { "" })
}
