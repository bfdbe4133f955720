//! The names of columns, and the fields that they stand for.

use crate::service::documents::query::Path;
use std::collections::{BTreeMap, BTreeSet};

/// Gives each column a name of its own: `column3` for an empty name, and `phone_2` for the second `phone`.
pub(super) fn numbered(written: &[String]) -> Vec<String> {
    let mut taken = BTreeSet::from_iter(written.iter().cloned());
    let (mut kept, mut last_numbers) = (BTreeSet::new(), BTreeMap::new());
    let names = written.iter().zip(1_usize..).map(|(name, position)| {
        if !name.is_empty() && kept.insert(name) {
            return name.clone();
        }
        let stem = if name.is_empty() { format!("column{position}") } else { name.clone() };
        let (number, mut name) = (last_numbers.entry(stem.clone()).or_insert(1_usize), stem.clone());
        while !taken.insert(name.clone()) {
            *number += 1;
            name = format!("{stem}_{number}");
        }
        name
    });
    names.collect()
}

/// Splits a name such as `address.city`. `No.`, `PM2.5` and `approx. size` are no paths.
pub(in crate::cli::docs) fn steps(name: &str) -> Vec<String> {
    let steps = name.parse::<Path>().map(|path| path.names().map(String::from).collect::<Vec<_>>()).unwrap_or_default();
    let is_name = |step: &String| step.trim() == step && !step.starts_with(|c: char| c.is_ascii_digit());
    // A backslash is plain text, unless it stands before a dot as in an export.
    let is_path = name.contains('.') && !steps.is_empty() && (steps.len() == 1 || steps.iter().all(is_name));
    if is_path { steps } else { vec![name.into()] }
}
