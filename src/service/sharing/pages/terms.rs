//! The fields for saving and for the end of a grant: their markup, and their meaning.

use super::markup::{hidden, span, when};
use crate::service::sharing::peer::{GrantInfo, GrantOptions};
use crate::web::pages::{Fields, Html, html};
use jiff::civil::{Date, date};
use std::time::Duration;

const DAY: i64 = 86_400;

/// Returns the fields for a new grant, or for a change of `grant`. Only screen readers get the `subject`.
pub(super) fn fields(subject: &str, grant: Option<&GrantInfo>, now: u64) -> Html {
    let end = grant.and_then(|grant| grant.until).map(|until| {
        let left = span(until.saturating_sub(now));
        html!(r#"<label><input type="checkbox" name="no_end" value="yes"> No end <small>now it ends in {}</small></label>"#, left)
    });
    // An unticked checkbox sends nothing, and a missing field keeps the default of `GrantOptions`. So a hidden field
    // sends `save=no`, which a ticked box overrides.
    html!(
        r#"{0}<label><input type="checkbox" name="save" value="yes" aria-label="May save a copy{1}"{2}> May save a copy</label>
<label>Last day <input type="date" name="last_day" max="9999-12-31" aria-label="Last day{1}"></label>{3}"#,
        hidden("save", &"no"),
        if subject.is_empty() { String::new() } else { format!(": {subject}") },
        when(grant.is_some_and(|grant| grant.may_save), html!(" checked")),
        end.unwrap_or_default()
    )
}

/// The terms that a form has chosen.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct ChosenTerms {
    may_save: Option<bool>,
    /// Seconds since 1970. `Some(None)` removes the end.
    until: Option<Option<u64>>,
}

impl ChosenTerms {
    /// Returns `None` if a field is malformed. Without the script's `minutes_behind_utc`, the day ends in UTC.
    pub(super) fn parse(form: &Fields) -> Option<Self> {
        let switch = |name| match form.all(name).last() {
            None => Some(None),
            Some(&value) => ["yes", "no"].contains(&value).then_some(Some(value == "yes")),
        };
        let until = match (form.get("last_day").filter(|day| !day.is_empty()), switch("no_end")?) {
            (Some(day), _) => {
                let minutes: i16 = form.get("minutes_behind_utc").unwrap_or("0").parse().ok()?;
                // `Date::from_str` would also take a time of day, and drop it: the grant would last longer than asked.
                let start = Date::strptime("%Y-%m-%d", day).ok()?.duration_since(date(1970, 1, 1)).as_secs();
                Some(Some((start + DAY + i64::from(minutes) * 60).max(0) as u64))
            }
            (None, no_end) => (no_end == Some(true)).then_some(None),
        };
        Some(ChosenTerms { may_save: switch("save")?, until })
    }

    /// Returns `None` if the last day is over.
    pub(super) fn apply(self, mut options: GrantOptions, now: u64) -> Option<GrantOptions> {
        options = self.may_save.into_iter().fold(options, GrantOptions::may_save);
        Some(match self.until {
            None => options,
            Some(None) => options.valid_for(None),
            Some(Some(until)) => options.valid_for(Duration::from_secs(until.checked_sub(now + 1)?)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_ends_with_its_last_day_in_the_zone_of_the_browser() {
        let parse = |form: &str| ChosenTerms::parse(&Fields::parse(form.as_bytes()));
        let terms = |may_save, until| Some(ChosenTerms { may_save, until });
        assert_eq!(parse("views=1"), terms(None, None));
        assert_eq!(parse("save=no&last_day="), terms(Some(false), None));
        assert_eq!(parse("save=no&save=yes&no_end=yes"), terms(Some(true), Some(None)));
        assert_eq!(parse("last_day=2028-02-29&minutes_behind_utc=-60"), terms(None, Some(Some(1_835_478_000))));
        for wrong in ["save=1", "last_day=2100-02-29", "last_day=2030-13-01", "last_day=2030-1", "last_day=1-1-0"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
        assert_eq!(parse("last_day=2030-01-01T10:00"), None);
        assert_eq!(parse("last_day=9999-12-31"), terms(None, Some(Some(253_402_300_800))));
        assert_eq!(parse("last_day=1970-01-01").unwrap().apply(1.into(), DAY as u64), None);
    }
}
