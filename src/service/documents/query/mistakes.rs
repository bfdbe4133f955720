//! Refuses filters, patches and paths that are valid, but almost certainly not what their author meant.
//!
//! Old log entries may contain them, and keep their meaning. So the parsers accept them, and a node checks new requests.

use super::condition::{Condition, Test};
use super::lean::{Lean, LeanValue};
use super::text::members;
use super::{Filter, ID, Patch, Path, QueryError};
use serde_json::Value;

/// A shell replaces `$set` inside double quotes by nothing.
const REMOVED_BY_SHELL: &str = "has a field with an empty name, so a shell has probably removed an operator such as '$set': \
                     put the JSON in single quotes";

impl Filter {
    /// Refuses a test that compares the id with something that no id can be, an operator that a shell has removed, and a
    /// pattern that means something else in PCRE.
    pub(crate) fn check_meaning(&self) -> Result<(), QueryError> {
        check(self.condition())?;
        check_patterns(self.condition(), None)
    }
}

fn check_patterns(condition: &Condition, outer: Option<&Path>) -> Result<(), QueryError> {
    let mut checked = Ok(());
    condition.for_each_test(outer, false, &mut |_, test, _| {
        if let (Test::Regex(pattern), Ok(())) = (test, &checked) {
            checked = pattern.check_meaning();
        }
    });
    checked
}

fn check(condition: &Condition) -> Result<(), QueryError> {
    let (path, test) = match condition {
        Condition::And(all) | Condition::Or(all) => return all.iter().try_for_each(check),
        Condition::Not(inner) => return check(inner),
        Condition::Field(path, test) => (path, test),
        Condition::Itself(_) => return Ok(()),
    };
    let operands = match test {
        Test::In(values) if values.iter().any(|value| value.root().field("").is_some()) => {
            return Err(QueryError::Mistake(format!(
                "the filter {REMOVED_BY_SHELL}, or use '$exact' for such a field"
            )));
        }
        Test::In(values) => &values[..],
        Test::Compare { operand, .. } | Test::Exact(operand) | Test::Contains(operand) => std::slice::from_ref(operand),
        _ => &[],
    };
    // `{"$ne": null}` is a usual way to say "all".
    match operands
        .iter()
        .map(LeanValue::root)
        .find(|value| !matches!(value, Lean::String(_) | Lean::Null))
        .filter(|_| *path == Path::id())
    {
        Some(value) => {
            let text: String = value.to_string().chars().take(80).collect();
            let quoted = Value::from(text.as_str());
            Err(QueryError::Mistake(format!("each '{ID}' is a string, and never equal to {text}: write {quoted}")))
        }
        None => Ok(()),
    }
}

impl Patch {
    /// Refuses an operator that a shell has removed, and a pattern that means something else in PCRE.
    pub(crate) fn check_meaning(&self) -> Result<(), QueryError> {
        let first = members(self.compact().as_bytes()).next();
        match first.is_some_and(|(name, value)| name.is_empty() && matches!(value, [b'{' | b'[', ..])) {
            true => Err(QueryError::Mistake(format!("the patch {REMOVED_BY_SHELL}"))),
            false => self.pulls().try_for_each(|(path, condition)| check_patterns(condition, Some(path))),
        }
    }
}

/// Refuses a path with a direction in the notation of MongoDB or SQL, such as `age:-1`. A leading `+` or `-` skips
/// this check. Each sort path in the log has such a sign.
pub(crate) fn check_spelling(path: &str) -> Result<(), QueryError> {
    let Some((name, word)) = path.rsplit_once([':', '=', ' ']).filter(|_| !path.starts_with(['+', '-'])) else {
        return Ok(());
    };
    // `Phase 1` is a usual name of a column.
    let (name, is_word_only) = (name.trim_end(), path[name.len()..].starts_with(' ') && !name.ends_with(':'));
    let sign = match word.to_ascii_lowercase().as_str() {
        "1" | "0" if is_word_only => return Ok(()),
        "-1" | "0" | "desc" => "-",
        "1" | "asc" => "",
        _ => return Ok(()),
    };
    let name = name.trim_end_matches(':');
    Err(QueryError::Mistake(format!("write '{sign}{name}' for '{path}', or '+{path}' if a field really has that name")))
}
