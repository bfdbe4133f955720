//! Options with several values. Commas separate them, and `\,` is a comma inside a value.

use crate::service::documents::query::path::split_list;

/// The values of one use of an option.
pub(super) type List<T = String> = Box<[T]>;

/// Reads a list whose values may start with `-`.
pub(super) fn texts(text: &str) -> Result<List, &'static str> {
    match text.strip_prefix("--").is_some_and(|name| name.starts_with(char::is_lowercase) && !name.ends_with('-')) {
        true => Err("this is an option: write the values first"),
        false => Ok(split_list(text).collect()),
    }
}

/// Returns the values of all uses of an option.
pub(super) fn joined<T: Clone>(lists: &[List<T>]) -> Vec<T> {
    lists.concat()
}
