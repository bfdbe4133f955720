//! Numbers, lists and sentences as the pages write them.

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
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;").replace('\'', "&#39;")
}
