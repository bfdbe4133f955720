//! Pieces that the tables of the page share.

use crate::web::pages::{Html, html};

/// Returns a table. A column whose title starts with `#` contains numbers.
pub(super) fn table(class: &str, label: &str, columns: &[&str], rows: Html) -> Html {
    let title = |column: &&str| match column.strip_prefix('#') {
        Some(column) => html!(r#"<th scope="col" class="num">{}</th>"#, column),
        None => html!(r#"<th scope="col">{}</th>"#, column),
    };
    let titles: Html = columns.iter().map(title).collect();
    html!(
        r#"<table class="{}" aria-label="{}"><thead><tr>{}</tr></thead><tbody>{}</tbody></table>"#,
        class,
        label,
        titles,
        rows
    )
}

pub(super) fn or_unknown(value: Option<String>) -> String {
    value.unwrap_or_else(|| "?".into())
}

/// Returns the time of day in UTC. The script replaces the text with the browser's local time.
pub(super) fn clock(at_ms: u64) -> Html {
    let seconds = at_ms / 1000;
    let text = format!("{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    html!(r#"<time data-at="{}">{} UTC</time>"#, at_ms, text)
}
