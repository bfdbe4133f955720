//! Formats numbers, lists and sentences for messages and web pages, and escapes text for HTML and URLs.

/// Formats a number with commas: `1,284`.
pub fn number(value: u64) -> String {
    match value {
        0..1000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1000), value % 1000),
    }
}

/// Formats a number with a noun: `1 file`, `1,284 files`.
pub fn counted(value: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(value), if value == 1 { "" } else { "s" })
}

/// Formats milliseconds: `12 s`, `3 min`, `5 h 41 min`, `6 d 4 h`.
pub fn duration(ms: u64) -> String {
    match ms / 1000 {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..3600 => format!("{} min", seconds / 60),
        seconds @ 3600..86_400 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{} d {} h", seconds / 86_400, seconds / 3600 % 24),
    }
}

/// Formats an age in milliseconds: `now`, `12 s ago`.
pub fn ago(ms: u64) -> String {
    if ms < 1000 { "now".into() } else { format!("{} ago", duration(ms)) }
}

/// Formats bytes: `512 B`, `4.2 MB`, `41 GB`.
pub fn size(bytes: u64) -> String {
    let power = bytes.max(1).ilog10() / 3;
    let value = bytes as f64 / 1000_u64.pow(power) as f64;
    let decimals = usize::from(power > 0 && value < 10.0);
    format!("{value:.decimals$} {}B", ["", "k", "M", "G", "T", "P", "E"][power as usize])
}

/// Joins names: `alpha, beta and gamma`. `last` is the word before the last name.
pub fn list(names: &[String], last: &str) -> String {
    match names {
        [] => String::new(),
        [only] => only.clone(),
        [others @ .., name] => format!("{} {last} {name}", others.join(", ")),
    }
}

/// Writes numbers below ten as words.
pub fn spelled(value: usize) -> String {
    let words = ["none", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"];
    words.get(value).map_or_else(|| value.to_string(), ToString::to_string)
}

/// Selects the singular or the plural.
pub fn form(count: usize, one: &'static str, many: &'static str) -> &'static str {
    if count == 1 { one } else { many }
}

/// Joins the sentences that are not empty.
pub fn sentences(parts: &[&str]) -> String {
    parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Escapes text for HTML content and for quoted attributes.
pub fn escape(text: &str) -> String {
    let mut markup = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => markup.push_str("&amp;"),
            '<' => markup.push_str("&lt;"),
            '>' => markup.push_str("&gt;"),
            '"' => markup.push_str("&quot;"),
            '\'' => markup.push_str("&#39;"),
            other => markup.push(other),
        }
    }
    markup
}

/// Percent-encodes `text` as a part of a URL. Only ASCII letters, digits and `-_.~` stay unchanged.
#[cfg(feature = "pages")]
pub fn percent_encoded(text: &str) -> String {
    use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}
