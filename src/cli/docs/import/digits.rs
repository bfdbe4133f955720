//! Compares the digits of a number with those that a double keeps.

use crate::service::documents::compact::numbers;

/// Returns the numbers in JSON text that have more digits than a double.
pub(super) fn rounded_numbers(text: &[u8]) -> impl Iterator<Item = &str> {
    let all = numbers(text).filter_map(|place| str::from_utf8(&text[place]).ok());
    // Doubles keep any 15 digits, and integers have their own check.
    all.filter(|it| (it.len() > 16 && it.contains('.') || it.contains(['e', 'E'])) && is_rounded(it))
}

/// Returns the digits of a number such as `-0.0120e5` from the first to the last that is not zero.
pub(super) fn significant(number: &str) -> String {
    number.split(['e', 'E']).next().unwrap_or_default().replace(['+', '-', '.'], "").trim_matches('0').to_owned()
}

/// Returns whether no double has these digits. Programs write the double 0.1 also as `0.10000000000000001`.
pub(super) fn is_rounded(number: &str) -> bool {
    /// No double has more digits.
    const DIGITS_MAX: usize = 767;
    let (digits, double) = (significant(number), number.parse().unwrap_or(f64::NAN));
    let precision = digits.len().clamp(1, DIGITS_MAX) - 1;
    significant(&format!("{double:e}")) != digits && significant(&format!("{double:.precision$e}")) != digits
}
