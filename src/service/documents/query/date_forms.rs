//! Refuses a filter whose dates would be compared wrongly.
//!
//! The store has no type for dates, so it compares them as strings. That gives the order of time only if all dates begin
//! with their year and have one *form*: the same separators, widths and time zone. For example, `"31.12.2020"` is greater
//! than `"2024-03-15"`, and `"…08:00:00Z"` is greater than `"…08:00:00.000Z"`.
//!
//! The check knows no list of wrong cases. If a field holds dates, a comparison must prove that it is right:
//!
//! | comparison | passes if |
//! |---|---|
//! | a range | all stored dates begin with their year, and have the operand's form |
//! | an equality with a date | some stored date has the operand's form, or neither side is ISO 8601 |
//!
//! A field holds dates if at least half of its different strings are dates. So `"n/a"` among dates changes nothing, and
//! neither does a date among titles.

use super::condition::Test;
use super::lean::{Lean, LeanValue};
use super::text::WantedFields;
use super::{Filter, ID, Path, QueryError};
use memchr::memmem::Finder;
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Longest text that can be a date, in bytes.
const DATE_BYTES_MAX: usize = 48;
/// The longest name of a time zone, such as CEST.
const ZONE_LETTERS_MAX: usize = 4;
/// Maximum number of different fields and forms that one filter has checked.
const OPERANDS_MAX: usize = 16;
/// Number of strings from the start of a collection that decide whether a field holds dates.
const SAMPLE_STRINGS: usize = 32;
const MONTHS: &str = "january february march april may june july august september october november december";
/// The [`form`] of an ISO date without a time.
const DAY: &str = "0000-00-00";
const YEAR: &str = "0000";

/// The strings with which a filter compares fields. One operand stands for all others with the same field and form.
#[derive(Default)]
pub(crate) struct DateOperands(BTreeMap<(Path, Operator, String), String>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Operator {
    Equality,
    /// `$gt` and `$lte`.
    Range,
    /// `$gte` and `$lt`. These are also right for the start of a date, such as `"2024-03"`.
    RangeFromStart,
}

impl DateOperands {
    /// Collects the operands of a query's filter. Programs paginate with `$gt` on the id, whatever their ids look like,
    /// and the operand is then a stored id. So that test is checked like an equality: one stored id must have its form.
    pub(crate) fn of_read(filter: &Filter) -> Self {
        Self::of(filter, Operator::Equality)
    }

    /// Collects the operands of a write's filter. A write continues with `after` and needs no `$gt` on the id for that,
    /// so such a test is checked like any other range.
    pub(crate) fn of_write(filter: &Filter) -> Self {
        Self::of(filter, Operator::Range)
    }

    /// `above_id` says how `$gt` on the id is checked.
    fn of(filter: &Filter, above_id: Operator) -> Self {
        let mut operands = BTreeMap::new();
        filter.condition().for_each_test(None, false, &mut |path, test, _| {
            let operator = match test {
                Test::Compare { order: Ordering::Greater, or_equal: false, .. } if path.root() == ID => above_id,
                Test::Compare { order: Ordering::Greater, or_equal: true, .. }
                | Test::Compare { order: Ordering::Less, or_equal: false, .. } => Operator::RangeFromStart,
                Test::Compare { .. } => Operator::Range,
                _ => Operator::Equality,
            };
            for operand in test.compared_values().iter().map(LeanValue::root) {
                if let Lean::String(text) = operand
                    && operands.len() < OPERANDS_MAX
                    && if operator == Operator::Equality { may_mean_date(text) } else { !text.is_empty() }
                {
                    let text = shortened(text);
                    operands.entry((path.clone(), operator, form(text))).or_insert_with(|| text.to_string());
                }
            }
        });
        DateOperands(operands)
    }

    /// Compares the operands with the compact texts of documents: the `first` ones of the collection, and those that a
    /// write has `selected`.
    pub(crate) fn check<'d, F, S>(&self, first: impl Fn() -> F, selected: impl Fn() -> S) -> Result<(), QueryError>
    where
        F: Iterator<Item = &'d [u8]>,
        S: Iterator<Item = &'d [u8]>,
    {
        for ((path, operator, _), operand) in &self.0 {
            // If the operand is a date, a stored word such as "n/a" can only stand for a missing date, so it is
            // skipped.
            let skips_words = is_date(operand);
            let counts = |text: &String| if skips_words { has_digit(text) } else { !text.is_empty() };
            let stored = strings_at(path, first()).filter(counts).take(SAMPLE_STRINGS);
            let stored = BTreeSet::from_iter(stored.chain(strings_at(path, selected()).filter(counts)));
            // An ISO date in a range shows that the field is meant to hold dates, in whatever language they are written.
            let expects_dates = *operator != Operator::Equality && is_iso(operand);
            let dates = Vec::from_iter(stored.iter().map(String::as_str).filter(|it| expects_dates || is_date(it)));
            if let Some(why) = mistake(*operator, operand, &dates).filter(|_| 2 * dates.len() >= stored.len()) {
                return Err(QueryError::Mistake(format!("'{path}' holds {why}")));
            }
        }
        Ok(())
    }
}

/// Lists the strings that the documents have at `path`.
fn strings_at<'d>(path: &Path, documents: impl Iterator<Item = &'d [u8]>) -> impl Iterator<Item = String> {
    let name = Finder::new(&format!("{}:", Value::from(path.root()))).into_owned();
    let (wanted, mut fields) = (WantedFields::from_iter([path]), LeanValue::default());
    documents.filter(move |document| name.find(document).is_some()).flat_map(move |document| {
        let mut strings = Vec::new();
        fields.read(document, Some(&wanted));
        let _ = path.try_for_each(fields.root(), |value| {
            if let Lean::String(text) = value {
                strings.push(shortened(text).to_string());
            }
            Ok::<_, ()>(())
        });
        strings
    })
}

/// Says why `operand` cannot be compared with the stored `dates`, and what to do.
fn mistake(operator: Operator, operand: &str, dates: &[&str]) -> Option<String> {
    let fits = |stored: &str, form: fn(&str) -> String| {
        let (stored, wanted) = (form(stored), form(operand));
        let is_start = operator == Operator::RangeFromStart && wanted.starts_with(YEAR) && stored.starts_with(&wanted);
        (stored == wanted || is_start) && !has_no_such_month(operand)
    };
    if operator == Operator::Equality {
        let example = dates.iter().find(|date| is_iso(date) || is_iso(operand))?;
        return (!dates.iter().any(|date| fits(date, form_in_any_zone))).then(|| other_form(operand, example));
    }
    if let Some(date) = dates.iter().find(|date| !form(date).starts_with(YEAR)) {
        return Some(format!(
            "values such as {}. Dates are compared as strings, and these do not sort by time, so store them in ISO 8601 \
             first: `docs import` does that with --types",
            Value::from(*date)
        ));
    }
    let Some(fitting) = dates.iter().find(|date| fits(date, form)) else {
        return dates.first().map(|date| other_form(operand, date));
    };
    // Many libraries drop the last zeros of a fraction, so its length may differ from one date to the next.
    let other = dates.iter().find(|date| !fits(date, form_in_seconds))?;
    Some(format!(
        "dates in several forms or time zones, such as {} and {}. Dates are compared as strings, so store them in one \
         form first: `docs import` does that with --types",
        Value::from(*fitting),
        Value::from(*other)
    ))
}

fn other_form(operand: &str, stored: &str) -> String {
    let advice = match respelled(operand, stored) {
        Some(date) if form(operand) == DAY && date != operand => {
            format!("write \"{date}\" for that moment; for whole days, use $gte and $lt")
        }
        Some(date) => format!("write \"{date}\""),
        None => "write it in the stored form".into(),
    };
    let (stored, operand) = (Value::from(stored), Value::from(operand));
    format!("dates such as {stored}, and {operand} has another form. Dates are compared as strings, so {advice}")
}

/// A longer text is no date, and a message needs only its start.
fn shortened(text: &str) -> &str {
    &text[..text.ceil_char_boundary(DATE_BYTES_MAX + 1)]
}

fn has_digit(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit())
}

/// Returns whether a text such as `2024-31-01` only looks like an ISO date.
fn has_no_such_month(text: &str) -> bool {
    is_iso(text) && text.get(5..7).is_some_and(|month| month > "12")
}

/// Returns whether an operand is a date, or could be one without its separators.
pub(crate) fn may_mean_date(text: &str) -> bool {
    is_date(text) || text.len() == 8 && text.bytes().all(|it| it.is_ascii_digit())
}

/// Returns whether a text is a date in numbers or with the English name of a month, perhaps with a weekday and a time.
fn is_date(text: &str) -> bool {
    let words = || text.split(|c: char| !c.is_alphabetic());
    let is_month = |word: &str| word.len() >= 3 && MONTHS.split(' ').any(|it| it.starts_with(&word.to_lowercase()));
    // A key that only begins with a date, such as `2024-03-15#order-17`, is none.
    let is_only_a_date = text.len() <= DATE_BYTES_MAX
        && has_digit(text)
        && text.chars().all(|c| c.is_ascii_alphanumeric() || " ,./-:+".contains(c))
        && words().all(|word| word.len() <= ZONE_LETTERS_MAX || word.ends_with("day") || is_month(word));
    if !is_only_a_date {
        return false;
    }
    let start = text.split([' ', ',', 'T']).next().unwrap_or_default();
    let numbers: Option<Vec<(usize, u32)>> =
        start.split(['.', '/', '-']).map(|part| Some((part.len(), part.parse().ok()?))).collect();
    match numbers.as_deref() {
        Some([(4, _), (2, 1..=12)] | [(4, _), (1 | 2, _), (1 | 2, _)]) => true,
        Some([(1 | 2, one @ 1..=31), (1 | 2, other @ 1..=31), (2 | 4, _)]) => *one.min(other) <= 12,
        _ => words().any(is_month),
    }
}

/// Returns whether a text is a date such as `2024-02-29`, with or without a time.
fn is_iso(text: &str) -> bool {
    let form = form_in_any_zone(text);
    let time = form.strip_prefix("0000-00-00T00:00").or(form.strip_prefix("0000-00-00 00:00"));
    form == DAY || time.is_some_and(|rest| rest.chars().all(|c| "0:.Z+".contains(c)))
}

/// Replaces each digit with 0, except in the offset of a time. Fractions with more than three digits count as one form.
fn form(text: &str) -> String {
    let (time, offset) = split_offset(text);
    let mut form = String::with_capacity(text.len());
    for c in time.chars() {
        match c {
            '0'..='9' if form.ends_with(":00.0000") => {}
            '0'..='9' => form.push('0'),
            other => form.push(other),
        }
    }
    form + offset
}

fn form_in_any_zone(text: &str) -> String {
    let (time, offset) = split_offset(text);
    form(time) + if offset.is_empty() { "" } else { "+" }
}

/// Returns the form without the fraction of a second.
fn form_in_seconds(text: &str) -> String {
    let form = form(text);
    match form.split_once(":00.") {
        Some((time, rest)) => format!("{time}:00{}", rest.trim_start_matches('0')),
        None => form,
    }
}

/// Splits a text before the sign of its time's offset from UTC, if it has one.
fn split_offset(text: &str) -> (&str, &str) {
    let sign = text.find(':').and_then(|time| Some(time + text[time..].find(['+', '-'])?));
    text.split_at(sign.unwrap_or(text.len()))
}

/// Writes the ISO date `operand` in the form of `stored`. Returns `None` if that needs a time zone or loses a digit.
fn respelled(operand: &str, stored: &str) -> Option<String> {
    if has_no_such_month(operand) || [operand, stored].iter().any(|it| !is_iso(it) || !split_offset(it).1.is_empty()) {
        return None;
    }
    let mut digits = operand.chars().filter(char::is_ascii_digit);
    let date: String =
        stored.chars().map(|c| if c.is_ascii_digit() { digits.next().unwrap_or('0') } else { c }).collect();
    digits.all(|digit| digit == '0').then_some(date)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn checked(stored: &[&str], test: &Value) -> Result<(), String> {
        let documents = Vec::from_iter(stored.iter().map(|date| json!({ "at": date }).to_string()));
        let operands = DateOperands::of_read(&Filter::parse(&json!({ "at": test })).expect("a filter"));
        operands.check(|| documents.iter().map(String::as_bytes), std::iter::empty).map_err(|why| why.to_string())
    }

    #[test]
    fn another_form_is_refused_with_the_stored_spelling() {
        for (stored, test, advice) in [
            ("2024-03-15", json!({"$lt": "31.12.2020"}), r#"such as "2024-03-15""#),
            ("2024-03-15", json!("15 March 2024"), "in the stored form"),
            ("2024-03-15", json!({"$nin": ["2024-03-15", "3/16/24"]}), r#""3/16/24" has"#),
            ("2024-03-15", json!({"$lt": "20240301"}), "in the stored form"),
            ("2024-03-15", json!({"$ne": "20240315"}), "in the stored form"),
            ("2024-03-15", json!({"$lt": "2024-03-15T00:00:00.000Z"}), r#"write "2024-03-15""#),
            ("2024-03-15", json!({"$lt": "2024-03-15T12:00:00"}), "in the stored form"),
            ("2024-03-01T08:00:00", json!({"$gt": "2024-03-01 12:00:00"}), r#"write "2024-03-01T12:00:00""#),
            ("2024-03-01T08:00:00", json!({"$lte": "2024-03-01"}), "for whole days, use $gte and $lt"),
            ("2024-03-01T08:00:00", json!({"$lt": "Thu Dec 31 00:00:00 UTC 2020"}), "in the stored form"),
            ("2024-03-01T08:00:00", json!({"$lt": "yesterday"}), "in the stored form"),
            ("2024-03-01T08:00:00", json!({"$gt": "1893456000"}), "in the stored form"),
            ("2024-03-15", json!({"$lt": "2024-31-01"}), "in the stored form"),
            ("15.03.2024", json!({"$lt": "2020-01-01"}), "do not sort by time"),
            ("01/02/2024 08:00", json!({"$gt": "31/12/2020"}), "do not sort by time"),
            ("2024-03-01T00:00:00.000Z", json!({"$lt": "2024-03-01T00:00:00Z"}), r#"write "2024-03-01T00:00:00.000Z""#),
            ("2024-03-01T00:00:00Z", json!({"$not": {"$gte": "2024-03-01T00:00:00+02:00"}}), "in the stored form"),
        ] {
            let found = checked(&["", stored], &test);
            assert!(found.as_ref().is_err_and(|why| why.contains(advice)), "{test}: {found:?}");
        }
    }

    #[test]
    fn a_word_for_a_missing_date_does_not_switch_the_check_off() {
        for stored in [["15.03.2019", "01.12.2026"], ["2019-03-15 08:00", "2026-12-01 08:00"]] {
            for test in [json!({"$lte": "2020-01-01"}), json!({"$lt": "yesterday"}), json!({"$ne": "2019-03-15"})] {
                assert!(checked(&["n/a", stored[0], "n/a", "n/a", stored[1]], &test).is_err(), "{stored:?} {test}");
            }
        }
    }

    #[test]
    fn a_range_passes_only_over_dates_of_one_form_that_begins_with_the_year() {
        for stored in [
            &["15.03.24"][..],
            &["15-Mar-2019"],
            &["3/15/2019, 8:00:00 AM"],
            &["Fri, 15 Mar 2019 08:00:00 GMT"],
            &["2024/03/15"],
            &["2024-03-15 20:00:00 UTC"],
            &["2019-03"],
            &["2024-03-01T08:00:00+01:00", "2024-03-01T03:00:00-08:00"],
            &["2024-03-01T08:00:00+01:00", "01.03.2024"],
        ] {
            for operand in ["2024-03-01T07:30:00+01:00", "31.12.2020", "31.12.20", "yesterday", "31"] {
                assert!(checked(stored, &json!({ "$lt": operand })).is_err(), "{stored:?} {operand}");
            }
        }
        assert!(checked(&["15. März 2019"], &json!({"$lt": "2020-01-01"})).is_err());
    }

    #[test]
    fn the_next_page_begins_at_an_id_in_the_stored_form() {
        let operands = DateOperands::of_read(&Filter::parse(&json!({"_id": {"$gt": "15.03.2024"}})).expect("a filter"));
        assert_eq!(operands.check(|| [&br#"{"_id":"16.03.2024"}"#[..]].into_iter(), std::iter::empty), Ok(()));
        assert!(operands.check(|| [&br#"{"_id":"2024-03-16"}"#[..]].into_iter(), std::iter::empty).is_err());
    }

    #[test]
    fn comparisons_with_the_right_result_pass() {
        for (stored, test) in [
            (&["2024-03-15"][..], json!({"$gt": "2020-12-31", "$ne": "never"})),
            (&["2024-03-01T08:00:00.000Z"], json!({"$gte": "2024-03", "$lt": "2024-04-01"})),
            (&["2024-03-01T08:00:00.123456789Z"], json!({"$lte": "2024-03-01T09:00:00.12345678Z"})),
            (&["2024-03-01T08:00:00+01:00"], json!("2024-03-01T08:00:00-05:00")),
            (&["2024-03-15"], json!({"$prefix": "15.03."})),
            (&["2024-03-15", "15.03.2024"], json!("31.12.2020")),
            (&["2024-03-15", "2024-03-15T08:00:00"], json!("2024-03-01T09:00:00")),
            (&[], json!("31.12.2020")),
            (&["2024-03-15"], json!({"$gt": ""})),
            (&["15.03.2024"], json!("31.12.2020")),
            (&["ada", "bo", "2024-03-15"], json!({"$lt": "m"})),
            (&["2024/03/15"], json!({"$lte": "2024/12/31"})),
            (&["2024-03-01T08:00:00.5Z", "2024-03-01T08:00:00.123456Z"], json!({"$gt": "2024-03-01T09:00:00.12345Z"})),
            (&["2024-03-15#order-7", "2024-03-16#order-17"], json!({"$gt": "2024-03-15#order-7"})),
            (&["invoice-may-2024.pdf"], json!({"$lt": "j"})),
            (&["08:00", "17:30"], json!({"$lt": "12:00"})),
            (&["2024-0001", "A-17", "10115"], json!({"$gte": "2024-0100"})),
            (&["1.10.2"], json!({"$lt": "1.2.0"})),
        ] {
            assert_eq!(checked(stored, &test), Ok(()), "{test}");
        }
    }
}
