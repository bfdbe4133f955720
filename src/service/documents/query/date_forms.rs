//! Refuses a date that is written in another form than the stored dates.
//!
//! The store has no type for dates, so it compares them as strings. That gives the order of time only if both sides have
//! the same form: `"31.12.2020"` is greater than `"2024-03-15"`, and `"…08:00:00Z"` is greater than `"…08:00:00.000Z"`.
//! An import rewrites dates, so a user who copies one from the file would select the wrong documents.
//!
//! A wrong equality selects nothing, but a wrong range can select everything. So a range over ISO 8601 dates takes only
//! the stored form, and a range over dates that end with their year is always refused: their strings do not sort by time.
//! The first stored string that fits the operand ends the check, so fields with other strings are not affected.

use super::condition::Test;
use super::lean::{Lean, LeanValue};
use super::text::WantedFields;
use super::{Filter, Path, QueryError};
use memchr::memmem::Finder;
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Longest text that can be a date, in bytes.
const DATE_BYTES_MAX: usize = 48;
/// Maximum number of different fields and forms that one filter has checked.
const OPERANDS_MAX: usize = 16;
const MONTHS: &str = "january february march april may june july august september october november december";
/// The [`form`] of an ISO date without a time.
const DAY: &str = "0000-00-00";
const TIME_WORDS: [&str; 6] = ["t", "z", "am", "pm", "utc", "gmt"];

/// The dates with which a filter compares fields. One operand stands for all others with the same field and form.
#[derive(Default)]
pub(crate) struct DateOperands(BTreeMap<Comparison, String>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Comparison {
    path: Path,
    /// See [`form`].
    form: String,
    /// Whether the operator is `$gte` or `$lt`. These are also right for the start of a date, such as `"2024-03"`.
    accepts_start: bool,
    /// Whether the operator compares the order.
    is_range: bool,
    /// See [`may_be_date`].
    is_date: bool,
}

/// What a stored string shows about a comparison.
enum Evidence {
    Fits,
    Contradicts,
    /// The string stands for a missing date, as `""` and `"n/a"` do.
    Nothing,
}

impl DateOperands {
    pub(crate) fn of(filter: &Filter) -> Self {
        let mut operands = BTreeMap::new();
        filter.condition().for_each_test(None, false, &mut |path, test, _| {
            let accepts_start = matches!(
                test,
                Test::Compare { order: Ordering::Greater, or_equal: true, .. }
                    | Test::Compare { order: Ordering::Less, or_equal: false, .. }
            );
            let is_range = matches!(test, Test::Compare { .. });
            for operand in test.compared_values().iter().map(LeanValue::root) {
                if let Lean::String(text) = operand
                    && operands.len() < OPERANDS_MAX
                    && let is_date = may_be_date(text)
                    && (is_date || is_range && !text.is_empty())
                {
                    // A longer text is no date, and the message needs only its start.
                    let text = &text[..text.ceil_char_boundary(DATE_BYTES_MAX + 1)];
                    let form = if has_no_such_month(text) { text.into() } else { form(text) };
                    let comparison = Comparison { path: path.clone(), form, accepts_start, is_range, is_date };
                    operands.entry(comparison).or_insert_with(|| text.to_string());
                }
            }
        });
        DateOperands(operands)
    }

    /// Compares the operands with the compact texts of some documents. The first stored value with the right form ends
    /// the search, so a correct filter usually reads one document.
    pub(crate) fn check<'d, I: Iterator<Item = &'d [u8]>>(&self, documents: impl Fn() -> I) -> Result<(), QueryError> {
        for (comparison, operand) in &self.0 {
            if let Some(stored) = comparison.other_form(documents()) {
                if !is_iso(&stored) {
                    return Err(QueryError::Mistake(format!(
                        "'{}' holds dates such as \"{stored}\". Dates are compared as strings, and these do not sort by \
                         time, so store them in ISO 8601 first: `docs import` does that with --types",
                        comparison.path
                    )));
                }
                let advice = match respelled(operand, &stored) {
                    Some(date) if comparison.form == DAY && date != *operand => {
                        format!("write \"{date}\" for that moment; for whole days, use $gte and $lt")
                    }
                    Some(date) => format!("write \"{date}\""),
                    None => "write it in the stored form".into(),
                };
                return Err(QueryError::Mistake(format!(
                    "'{}' holds dates such as \"{stored}\", and {} has another form. Dates are compared as strings, so \
                     {advice}",
                    comparison.path,
                    Value::from(operand.as_str())
                )));
            }
        }
        Ok(())
    }
}

impl Comparison {
    /// Returns a stored date, if the operand cannot be compared with it and fits no other stored string.
    fn other_form<'d>(&self, documents: impl Iterator<Item = &'d [u8]>) -> Option<String> {
        let name = format!("{}:", Value::from(self.path.root()));
        let (name, wanted) = (Finder::new(&name), WantedFields::from_iter([&self.path]));
        let (mut fields, mut example) = (LeanValue::default(), None);
        for document in documents.filter(|document| name.find(document).is_some()) {
            fields.read(document, Some(&wanted));
            let visited = self.path.try_for_each(fields.root(), |value| {
                let Lean::String(stored) = value else { return Ok(()) };
                match self.evidence(stored) {
                    Evidence::Fits => return Err(()),
                    Evidence::Contradicts if example.is_none() => example = Some(stored.to_string()),
                    Evidence::Contradicts | Evidence::Nothing => {}
                }
                Ok(())
            });
            visited.ok()?;
        }
        example
    }

    fn evidence(&self, stored: &str) -> Evidence {
        let is_date_range = self.is_range && self.is_date;
        if is_iso(stored) {
            let stored = form(stored);
            let fits = stored == self.form || self.accepts_start && stored.starts_with(&self.form);
            if fits { Evidence::Fits } else { Evidence::Contradicts }
        } else if is_date_range && ends_with_year(stored) {
            Evidence::Contradicts
        } else if stored.is_empty() || is_date_range && !stored.contains(|c: char| c.is_ascii_digit()) {
            Evidence::Nothing
        } else {
            Evidence::Fits
        }
    }
}

/// Returns whether a text is a date such as `15.03.2024` or `3/15/2024`, with or without a time.
fn ends_with_year(text: &str) -> bool {
    let date = text.split_once(' ').map_or(text, |(date, _)| date);
    let digits = |part: &str| if part.bytes().all(|it| it.is_ascii_digit()) { part.len() } else { 0 };
    matches!(Vec::from_iter(date.splitn(4, ['.', '/', '-']).map(digits))[..], [1 | 2, 1 | 2, 4])
}

/// Returns whether a text such as `2024-31-01` only looks like an ISO date.
fn has_no_such_month(text: &str) -> bool {
    is_iso(text) && text.get(5..7).is_some_and(|month| month > "12")
}

/// Returns whether a text consists of the parts of a date. This only spares other operands the check.
pub(crate) fn may_be_date(text: &str) -> bool {
    if text.len() > DATE_BYTES_MAX {
        return false;
    }
    let numbers = text.split(|c: char| !c.is_ascii_digit()).filter(|number| !number.is_empty());
    let is_date_word = |word: &str| {
        let word = word.to_lowercase();
        TIME_WORDS.contains(&word.as_str()) || word.len() >= 3 && MONTHS.split(' ').any(|it| it.starts_with(&word))
    };
    // A single number may be a year, or a date without separators.
    (numbers.clone().count() > 1 || numbers.map(str::len).any(|digits| matches!(digits, 4 | 8)))
        && text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()).all(is_date_word)
}

/// Returns whether a text is a date such as `2024-02-29`, with or without a time.
fn is_iso(text: &str) -> bool {
    if text.len() > DATE_BYTES_MAX {
        return false;
    }
    let form = form(text);
    let time = form.strip_prefix("0000-00-00T00:00").or(form.strip_prefix("0000-00-00 00:00"));
    form == DAY || time.is_some_and(|rest| rest.chars().all(|c| "0:.Z+".contains(c)))
}

/// Replaces each digit with 0, and the sign of an offset with `+`.
///
/// Many libraries drop the last zeros of microseconds and nanoseconds. So all fractions with more than three digits
/// count as one form, or a program would be refused at random.
fn form(text: &str) -> String {
    let mut form = String::with_capacity(text.len());
    let mut is_time = false;
    for c in text.chars() {
        is_time |= c == ':';
        match c {
            '0'..='9' if is_time && form.ends_with(".0000") => {}
            '0'..='9' => form.push('0'),
            '-' if is_time => form.push('+'),
            other => form.push(other),
        }
    }
    form
}

/// Writes the ISO date `operand` in the form of `stored`. Returns `None` if that needs a time zone or loses a digit.
fn respelled(operand: &str, stored: &str) -> Option<String> {
    if !is_iso(operand) || has_no_such_month(operand) || [operand, stored].iter().any(|date| form(date).contains('+')) {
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
        let operands = DateOperands::of(&Filter::parse(&json!({ "at": test })).expect("a filter"));
        operands.check(|| documents.iter().map(String::as_bytes)).map_err(|why| why.to_string())
    }

    #[test]
    fn another_form_is_refused_with_the_stored_spelling() {
        for (stored, test, advice) in [
            ("2024-03-15", json!({"$lt": "31.12.2020"}), r#"such as "2024-03-15""#),
            ("2024-03-15", json!("15 March 2024"), "in the stored form"),
            ("2024-03-15", json!({"$nin": ["2024-03-15", "3/16/24"]}), r#""3/16/24" has"#),
            ("2024-03-15", json!({"$lt": "20240301"}), "in the stored form"),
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
        for stored in ["15.03.2024", "2024-03-15 08:00"] {
            assert!(checked(&["n/a", stored], &json!({"$lte": "2020-01-01"})).is_err(), "{stored}");
        }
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
            (&["ada", "2024-03-15"], json!({"$lt": "m"})),
            (&["1.10.2"], json!({"$lt": "1.2.0"})),
        ] {
            assert_eq!(checked(stored, &test), Ok(()), "{test}");
        }
    }
}
