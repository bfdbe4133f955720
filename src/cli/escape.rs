//! Makes text harmless for terminals and for spreadsheets. Names, documents and messages come from other people.

use std::borrow::Cow;
use std::fmt::Write;

/// A spreadsheet computes a cell that starts with one of these characters.
#[cfg(any(feature = "http", feature = "ring"))]
const FORMULA_STARTS: [char; 6] = ['=', '+', '-', '@', '\t', '\r'];

/// Replaces control characters, and those that reverse the direction of text. Line breaks and tabs stay.
///
/// The replacement has the form `\u001b`, so JSON keeps its meaning.
pub(super) fn for_terminal(text: &str) -> Cow<'_, str> {
    let is_dangerous = |c: char| {
        c.is_control() && !matches!(c, '\n' | '\t') || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.contains(is_dangerous) {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.replace("\r\n", "\n").chars() {
        match is_dangerous(c) {
            true => _ = write!(shown, "\\u{:04x}", u32::from(c)),
            false => shown.push(c),
        }
    }
    shown.into()
}

/// Returns `text` as a CSV cell. A text that a spreadsheet would take for a formula gets a leading apostrophe.
#[cfg(any(feature = "http", feature = "ring"))]
pub(super) fn for_spreadsheet(text: &str) -> String {
    let mark = if is_formula(text) { "'" } else { "" };
    // A spreadsheet may split at semicolons or tabs, and so find a formula in the middle of an unquoted text.
    match text.contains(['"', ',', ';', '|', '\t', '\r', '\n']) || text.trim() != text {
        true => format!("\"{mark}{}\"", text.replace('"', "\"\"")),
        false => format!("{mark}{text}"),
    }
}

/// Removes the apostrophe of [`for_spreadsheet`] from the content of a cell.
#[cfg(feature = "http")]
pub(super) fn from_spreadsheet(cell: &str) -> Option<&str> {
    cell.strip_prefix('\'').filter(|text| is_formula(text))
}

/// Returns whether `text` starts like a formula. Leading apostrophes are skipped: a text such as `'=1` then gets a
/// second one in an export, and keeps its own in an import.
#[cfg(any(feature = "http", feature = "ring"))]
fn is_formula(text: &str) -> bool {
    text.trim_start_matches(['\'', ' ']).starts_with(FORMULA_STARTS)
}

/// A logger that escapes the messages of another logger.
pub(super) struct EscapedLog<L>(pub(super) L);

impl<L: log::Log> log::Log for EscapedLog<L> {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        self.0.enabled(metadata)
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            let (text, metadata) = (record.args().to_string(), record.metadata().clone());
            let text = for_terminal(&text);
            self.0.log(&log::Record::builder().metadata(metadata).args(format_args!("{text}")).build());
        }
    }

    fn flush(&self) {
        self.0.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_codes_become_text_and_json_keeps_its_meaning() {
        assert_eq!(for_terminal("a\x1b]0;title\x07\r\n\tä\rb"), "a\\u001b]0;title\\u0007\n\tä\\u000db");
        let value = serde_json::json!({ "name": "\u{9b}2J \u{7f} \u{202e}gpj.exe" });
        let shown = for_terminal(&value.to_string()).into_owned();
        assert!(shown.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{shown}");
        assert_eq!(shown.parse::<serde_json::Value>().ok(), Some(value));
    }

    #[cfg(feature = "http")]
    #[test]
    fn a_cell_is_never_a_formula_and_reads_back() {
        for (text, cell) in [
            ("lamp", "lamp"),
            ("=1+1", "'=1+1"),
            ("'=1+1", "''=1+1"),
            ("'tis", "'tis"),
            (" @A1", "\"' @A1\""),
            ("a;=1+1", "\"a;=1+1\""),
            ("-\"x\"", "\"'-\"\"x\"\"\""),
        ] {
            assert_eq!(for_spreadsheet(text), cell);
            let content = cell.strip_prefix('"').map_or(cell.into(), |it| it[..it.len() - 1].replace("\"\"", "\""));
            assert_eq!(from_spreadsheet(&content).unwrap_or(&content), text);
        }
    }
}
