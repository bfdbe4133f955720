//! Checks that code decides by the type of an error, and not by its text. Otherwise a better sentence could change a status
//! code or a retry. Only `base::error::texts` may compare such texts.
//!
//! The check is a heuristic: it finds comparisons of a value that is *named* like an error with a literal or a constant.
//! Some libraries offer nothing but a text. A comment that begins with [`EXCEPTION`] allows the statement below it.

use super::{SOURCES, code_only, without_tests};

const EXCEPTION: &str = "// Only the text tells:";
const ERROR_NAMES: &[&str] = &["why", "reason", "refusal", "error", "err", "failure", "fault", "problem", "unusable"];
/// Fields and methods that lead from an error to its text.
const TO_TEXT: &[&str] = &["message", "text", "to_string", "as_str", "as_deref", "as_ref", "to_lowercase", "trim"];
const COMPARISONS: &[&str] = &[
    " == ",
    " != ",
    ".contains(",
    ".starts_with(",
    ".ends_with(",
    ".strip_prefix(",
    ".strip_suffix(",
    ".trim_start_matches(",
    ".trim_end_matches(",
    ".split(",
    ".split_once(",
    ".rsplit_once(",
    ".find(",
];

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Returns whether `code` ends with an expression such as `why` or `error.to_string()`.
fn ends_with_error_text(code: &str) -> bool {
    let code = code.replace("()", "");
    let chain = code.rsplit(|c| !is_in_name(c) && c != '.').next().unwrap_or_default();
    chain.ends_with(".message")
        || chain.rsplit('.').find(|name| !TO_TEXT.contains(name)).is_some_and(|name| ERROR_NAMES.contains(&name))
}

/// Returns whether `code` begins with a literal, which [`code_only`] has blanked, with a constant, or with `format!`.
fn begins_with_fixed_text(code: &str) -> bool {
    let code = code.trim_start_matches("Some(").trim_start_matches(['&', '*']);
    let path = code.split(|c| !is_in_name(c) && c != ':').next().unwrap_or_default();
    let name = path.rsplit(':').next().unwrap_or_default();
    let is_constant = name.len() > 1 && name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    code.starts_with("  ") || code.starts_with("format!") || is_constant
}

fn compares_error_text(line: &str) -> bool {
    let compares = COMPARISONS
        .iter()
        .flat_map(|comparison| line.match_indices(comparison))
        .any(|(at, found)| ends_with_error_text(&line[..at]) && begins_with_fixed_text(&line[at + found.len()..]));
    let matched = line.split_once("match ").and_then(|(_, rest)| rest.strip_suffix(" {"));
    compares
        || matched
            .is_some_and(|it| (it.ends_with("as_str()") || it.ends_with("to_string()")) && ends_with_error_text(it))
}

/// Returns the numbers of the lines that compare the text of an error.
fn offending_lines(source: &str) -> Vec<usize> {
    let (code, _) = without_tests(&code_only(source));
    let indent = |line: &str| line.len() - line.trim_start().len();
    let (mut found, mut follows_exception, mut allowed_beyond) = (Vec::new(), false, None);
    for (number, (line, original)) in (1..).zip(code.lines().zip(source.lines())) {
        if original.trim_start().starts_with(EXCEPTION) {
            (follows_exception, allowed_beyond) = (true, Some(indent(original)));
            continue;
        }
        // The allowed statement is the next line, and the lines that are indented further.
        if !std::mem::take(&mut follows_exception) {
            allowed_beyond = allowed_beyond.filter(|depth| indent(original) > *depth);
        }
        // An assertion decides nothing. The fuzzers have some outside of test modules.
        if allowed_beyond.is_none() && !line.contains("assert!") && compares_error_text(line) {
            found.push(number);
        }
    }
    found
}

#[test]
fn no_code_decides_by_the_text_of_an_error() {
    let checked = SOURCES.iter().filter(|(_, module, _)| module != &["base", "error", "texts"]);
    let places: Vec<String> = checked
        .flat_map(|(path, _, source)| offending_lines(source).into_iter().map(move |line| format!("{path}:{line}")))
        .collect();
    assert!(
        places.is_empty(),
        "use the error's type or its `kind()`. If only a text arrives, add a `Cause` to src/base/error/texts.rs: {places:#?}"
    );
}

#[test]
fn planted_comparisons_are_caught() {
    for planted in [
        r#"Err(CallError::Refused(why)) if why.contains(" has no ") => None,"#,
        r#"if error.to_string().starts_with("busy") {"#,
        r#"let is_full = why == log::NO_ROOM;"#,
        r#"let is_other = *reason != "removed";"#,
        r#"problem.message.ends_with(&format!("{name} is full"))"#,
        r#"let rest = failure.why.strip_prefix("TLS: ");"#,
        r#"log.unusable.as_deref() == Some(REMOVED)"#,
        r#"self.message.contains(access_key::UNKNOWN)"#,
        r#"match failure.why.as_str() {"#,
    ] {
        assert_eq!(offending_lines(planted), [1], "{planted}");
    }
}

#[test]
fn other_comparisons_pass() {
    for allowed in [
        r#"error.kind() == ErrorKind::NoSpace"#,
        r#"gap.why == GapReason::TooSlow"#,
        r#"problem.code == "busy""#,
        r#"error.message.contains(&name)"#,
        r#"path.starts_with("/assets/")"#,
        r#"// why.contains("busy")"#,
        "#[cfg(test)]\nmod tests { fn f() { assert!(why.contains(\"busy\")); } }",
    ] {
        assert!(offending_lines(allowed).is_empty(), "{allowed}");
    }
}

#[test]
fn an_exception_covers_one_statement() {
    let source =
        format!("{EXCEPTION} no kinds.\nmatch error.to_string() {{\n    why if why == \"a\" => 1,\n}}\nwhy == \"b\"");
    assert_eq!(offending_lines(&source), [5]);
}
