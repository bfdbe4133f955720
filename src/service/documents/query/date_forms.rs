//! Refuses a date that is written in another form than the stored dates.
//!
//! The store has no type for dates, so it compares them as strings. That gives the order of time only if both sides have
//! the same form: `"31.12.2020"` is greater than `"2024-03-15"`, and `"…08:00:00Z"` is greater than `"…08:00:00.000Z"`.
//! An import rewrites dates, so a user who copies one from the file would select the wrong documents.
//!
//! A field *has a form* if all its strings in the checked documents are ISO 8601 dates. Other fields are never refused.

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
            for operand in test.compared_values().iter().map(LeanValue::root) {
                if let Lean::String(text) = operand
                    && operands.len() < OPERANDS_MAX
                    && may_be_date(text)
                {
                    let comparison = Comparison { path: path.clone(), form: form(text), accepts_start };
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
                let advice = match respelled(operand, &stored) {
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
    /// Returns a stored date, if the field has a form and the operand does not fit it.
    fn other_form<'d>(&self, documents: impl Iterator<Item = &'d [u8]>) -> Option<String> {
        let name = format!("{}:", Value::from(self.path.root()));
        let (name, wanted) = (Finder::new(&name), WantedFields::from_iter([&self.path]));
        let (mut fields, mut example) = (LeanValue::default(), None);
        for document in documents.filter(|document| name.find(document).is_some()) {
            fields.read(document, Some(&wanted));
            let visited = self.path.try_for_each(fields.root(), |value| match value {
                Lean::String(stored) if !stored.is_empty() && !self.contradicts(stored) => Err(()),
                Lean::String(stored) if !stored.is_empty() && example.is_none() => {
                    example = Some(stored.to_string());
                    Ok(())
                }
                _ => Ok(()),
            });
            visited.ok()?;
        }
        example
    }

    /// Returns whether `stored` is an ISO date that cannot be compared with the operand.
    fn contradicts(&self, stored: &str) -> bool {
        if !is_iso(stored) {
            return false;
        }
        let stored = form(stored);
        stored != self.form && !(self.accepts_start && stored.starts_with(&self.form))
    }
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
    form == "0000-00-00" || time.is_some_and(|rest| rest.chars().all(|c| "0:.Z+".contains(c)))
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
    if !is_iso(operand) || [operand, stored].iter().any(|date| form(date).contains('+')) {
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
            ("2024-03-01T08:00:00", json!({"$lte": "2024-03-01"}), r#"write "2024-03-01T00:00:00""#),
            ("2024-03-01T00:00:00.000Z", json!({"$lt": "2024-03-01T00:00:00Z"}), r#"write "2024-03-01T00:00:00.000Z""#),
            ("2024-03-01T00:00:00Z", json!({"$not": {"$gte": "2024-03-01T00:00:00+02:00"}}), "in the stored form"),
        ] {
            let found = checked(&["", stored], &test);
            assert!(found.as_ref().is_err_and(|why| why.contains(advice)), "{test}: {found:?}");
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
        ] {
            assert_eq!(checked(stored, &test), Ok(()), "{test}");
        }
    }
}
