//! Short forms of the nodes' names, for drawings and for the heads of columns.

use crate::base::address;
use std::collections::BTreeSet;

const CHARACTERS_MAX: usize = 9;

/// Returns a different label for each name. Labels omit the common part of addresses: `10.0.0.1:7400` and `10.0.0.2:7400`
/// become `10.0.0.1` and `10.0.0.2`.
pub(super) fn of<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    let names: Vec<&str> = names.map(String::as_str).collect();
    let fits = |text: &str| text.chars().count() <= CHARACTERS_MAX;
    let host = |name: &str| address::split(name).0.to_owned();
    let port = |name: &str| name[name.rfind(':').unwrap_or(0)..].to_owned();
    let end = |text: String| match fits(&text) {
        true => text,
        false => std::iter::once('…').chain(text.chars().skip(text.chars().count() + 1 - CHARACTERS_MAX)).collect(),
    };
    let start = |name: &str| name.chars().take(CHARACTERS_MAX - 1).chain(['…']).collect();
    let forms: [&dyn Fn(&str) -> String; 4] =
        [&|name| end(host(name)), &|name| end(port(name)), &|name| end(name.into()), &start];
    let labels = |form: &dyn Fn(&str) -> String| -> Vec<String> {
        names.iter().map(|name| if fits(name) { (*name).into() } else { form(name) }).collect()
    };
    let distinct = forms.into_iter().map(labels).find(|labels| BTreeSet::from_iter(labels).len() == names.len());
    distinct.unwrap_or_else(|| (1..=names.len()).map(|row| format!("row {row}")).collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn labels_are_short_and_differ() {
        for (names, labels) in [
            ("alpha epsilon", "alpha epsilon"),
            ("127.0.0.1:22400 127.0.0.2:22400", "127.0.0.1 127.0.0.2"),
            ("127.0.0.1:22400 127.0.0.1:22401", ":22400 :22401"),
            ("192.168.1.10:7400 192.168.1.11:7400", "…168.1.10 …168.1.11"),
            ("db1.example.org:7400 db2.example.org:7400", "db1.exam… db2.exam…"),
            ("database-1.example.org database-2.example.org", "row 1 row 2"),
        ] {
            let names: Vec<String> = names.split(' ').map(String::from).collect();
            assert_eq!(super::of(names.iter()).join(" "), labels);
        }
    }
}
