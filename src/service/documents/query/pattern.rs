//! Regular expressions. Matching takes time in proportion to the text, so no pattern can block a node.

use super::{QueryError, pattern_dialect, pattern_tree};
use regex_automata::meta::{BuildError, Regex};
use regex_syntax::ast::{self, Ast, ClassSet, ClassSetItem, Flag};
use regex_syntax::hir::{Hir, HirKind, Look};

/// Maximum number of regular expressions in a filter, a patch or a batch. The log's thread compiles them.
pub(crate) const PATTERNS_MAX: u64 = 16;
/// Longest pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 1024;
/// Memory limit of a compiled pattern, and of its cache, in bytes.
const COMPILED_BYTES_MAX: usize = 2 << 20;
/// A pattern beyond that limit may take the memory of this many patterns, and then counts as so many. `\p{L}{1,255}`
/// needs that.
const LARGE_PATTERN_SHARES: u64 = 8;

/// A compiled operand of `$regex`.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    /// The operands of `$regex` and `$options`.
    written: (String, String),
    regex: Regex,
    prefix: String,
    states: u64,
    is_large: bool,
}

impl Pattern {
    /// Compiles a pattern with the letters of `$options`, and adds the pattern to the request's `count`.
    pub(super) fn new(pattern: &str, options: &str, count: &mut u64) -> Result<Self, QueryError> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(QueryError::Pattern(format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes")));
        }
        if options.len() > 4 || !options.chars().all(|option| "imsx".contains(option)) {
            return Err(QueryError::Operand {
                operator: "$options".into(),
                wants: "some of the letters i, m, s and x",
            });
        }
        let flags = if options.is_empty() { String::new() } else { format!("(?{options})") };
        let source = flags + &with_ascii_classes(pattern);
        // The first lines of a message repeat the rewritten pattern, which the user has never seen.
        let invalid = |message: String| {
            QueryError::Pattern(message.lines().last().unwrap_or_default().trim_start_matches("error: ").into())
        };
        let tree = ast::parse::Parser::new().parse(&source).map_err(|error| invalid(error.to_string()))?;
        let Ok(slow_classes) = ast::visit(&tree, CaseFolding::default());
        *count += 1 + slow_classes;
        if *count > PATTERNS_MAX {
            let why = "with the option 'i', each large class of characters counts as a pattern";
            return Err(QueryError::Pattern(format!("at most {PATTERNS_MAX} patterns are allowed; {why}")));
        }
        let syntax = pattern_tree::translate(&source, tree).map_err(|error| invalid(error.to_string()))?;
        let mut regex = compile(&syntax, COMPILED_BYTES_MAX);
        let is_large = regex.as_ref().is_err_and(|error| error.size_limit().is_some());
        if is_large {
            *count += LARGE_PATTERN_SHARES - 1;
            if *count > PATTERNS_MAX {
                let why = format!("one with long repetitions of large classes counts as {LARGE_PATTERN_SHARES}");
                return Err(QueryError::Pattern(format!("at most {PATTERNS_MAX} patterns are allowed; {why}")));
            }
            regex = compile(&syntax, LARGE_PATTERN_SHARES as usize * COMPILED_BYTES_MAX);
        }
        let regex = regex.map_err(|error| match error.size_limit() {
            Some(max) => QueryError::Pattern(format!(
                "compiled, it exceeds the size limit of {max} bytes: write + or * for long repetitions"
            )),
            None => invalid(error.to_string()),
        })?;
        let (written, prefix) = ((pattern.into(), options.into()), prefix(&syntax).unwrap_or_default());
        Ok(Pattern { written, regex, prefix, states: states(&syntax), is_large })
    }

    /// Refuses a pattern that matches other texts here than in PCRE.
    pub(super) fn check_meaning(&self) -> Result<(), QueryError> {
        pattern_dialect::check(&self.written.0, &self.written.1).map_err(|why| QueryError::Pattern(format!("it {why}")))
    }

    /// Returns whether the pattern exceeds the memory limit of cluster level 1.
    pub(super) fn is_large(&self) -> bool {
        self.is_large
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// Returns a text with which all matching strings start.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the work of a match, as a number of passes over the text. In the worst case, all states are active.
    pub(super) fn passes(&self) -> u64 {
        1 + self.states / 8
    }
}

fn compile(syntax: &Hir, bytes_max: usize) -> Result<Regex, Box<BuildError>> {
    let limits = Regex::config().nfa_size_limit(Some(bytes_max)).hybrid_cache_capacity(COMPILED_BYTES_MAX);
    Regex::builder().configure(limits).build_from_hir(syntax).map_err(Box::new)
}

/// Limits `\d`, `\s`, `\w` and `\b` to ASCII, as in MongoDB. A few Unicode classes would exceed the memory limit.
fn with_ascii_classes(pattern: &str) -> String {
    let (mut out, mut chars) = (String::new(), pattern.chars());
    while let Some(c) = chars.next() {
        match if c == '\\' { chars.next() } else { None } {
            Some('d') => out += "[[:digit:]]",
            Some('D') => out += "[[:^digit:]]",
            Some('s') => out += "[[:space:]]",
            Some('S') => out += "[[:^space:]]",
            Some('w') => out += "[[:word:]]",
            Some('W') => out += "[[:^word:]]",
            Some('b') => out += r"(?-u:\b)",
            Some('B') => out += r"(?-u:\B)",
            // The library would read these escapes as word boundaries.
            Some(plain @ ('<' | '>')) => out.push(plain),
            escaped => out.extend(std::iter::once(c).chain(escaped)),
        }
    }
    out
}

/// Counts the large classes in a pattern that ignores case. The library visits each character of such a class, which
/// takes milliseconds and does not count against the memory limit.
#[derive(Default)]
struct CaseFolding {
    ignores_case: bool,
    large_classes: u64,
}

impl ast::Visitor for CaseFolding {
    type Output = u64;
    type Err = std::convert::Infallible;

    fn visit_pre(&mut self, tree: &Ast) -> Result<(), Self::Err> {
        let ignores_case = |flags: &ast::Flags| flags.flag_state(Flag::CaseInsensitive) == Some(true);
        match tree {
            Ast::Flags(set) => self.ignores_case |= ignores_case(&set.flags),
            Ast::Group(group) => self.ignores_case |= group.flags().is_some_and(ignores_case),
            Ast::ClassUnicode(_) => self.large_classes += 1,
            Ast::ClassBracketed(class) => self.large_classes += large_classes(&class.kind, 1),
            _ => {}
        }
        Ok(())
    }

    fn finish(self) -> Result<u64, Self::Err> {
        Ok(if self.ignores_case { self.large_classes } else { 0 })
    }
}

/// Counts the large classes inside brackets. Each of the `depth` brackets around a class may visit the class again.
fn large_classes(set: &ClassSet, depth: u64) -> u64 {
    let items = match set {
        ClassSet::BinaryOp(both) => return large_classes(&both.lhs, depth + 1) + large_classes(&both.rhs, depth + 1),
        ClassSet::Item(ClassSetItem::Union(union)) => &union.items,
        ClassSet::Item(item) => std::slice::from_ref(item),
    };
    let count = |item: &ClassSetItem| match item {
        ClassSetItem::Unicode(_) => depth,
        ClassSetItem::Ascii(class) if class.negated => depth,
        ClassSetItem::Range(range) if u32::from(range.end.c).abs_diff(range.start.c.into()) > 1000 => depth,
        ClassSetItem::Bracketed(class) => u64::from(class.negated) * depth + large_classes(&class.kind, depth + 1),
        _ => 0,
    };
    items.iter().map(count).sum()
}

fn prefix(syntax: &Hir) -> Option<String> {
    let HirKind::Concat(parts) = syntax.kind() else { return None };
    match (parts.first()?.kind(), parts.get(1)?.kind()) {
        (HirKind::Look(Look::Start), HirKind::Literal(text)) => String::from_utf8(text.0.to_vec()).ok(),
        _ => None,
    }
}

/// Estimates the number of states in the pattern's automaton.
fn states(syntax: &Hir) -> u64 {
    match syntax.kind() {
        HirKind::Literal(text) => text.0.len() as u64,
        HirKind::Repetition(part) => states(&part.sub).saturating_mul(part.max.unwrap_or(part.min).max(1).into()),
        kind => kind.subs().iter().map(states).fold(1, u64::saturating_add),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compiled(pattern: &str) -> Pattern {
        Pattern::new(pattern, "", &mut 0).expect("a valid pattern")
    }

    /// These results decide old log entries. If a library changes one, keep the result, not the library's rule.
    #[test]
    fn patterns_have_the_sizes_and_letters_of_the_released_versions() {
        for (form, first_large) in [
            (r"\p{L}{N}", 49),
            (r"\p{L}{1,N}a|\p{L}{1,N}b", 49),
            (r"(?:\p{L}{N}a|\p{L}{N}b)|c", 49),
            (r"(?:.{100}){N}", 21),
            (r"(?:(?:abc|abd|xy){100}){N}", 46),
        ] {
            let is_large = |times: u32| compiled(&form.replace('N', &times.to_string())).is_large();
            assert_eq!((is_large(first_large - 1), is_large(first_large)), (false, true), "{form}");
        }
        assert_eq!(compiled("a{80}b|a{80}c").passes(), compiled("a{80}[bc]").passes());
        // The first is a letter from Unicode 16.0 on, the second from 17.0 on.
        assert_eq!(["\u{1c89}", "\u{88f}"].map(|text| compiled(r"\p{L}").matches(text)), [true, false]);
    }

    #[test]
    fn a_flag_lasts_to_the_end_of_its_group() {
        let pattern = compiled("^(?:a(?i)b|c)d$");
        assert_eq!(
            ["aBd", "Cd", "Abd", "cD", "d"].map(|text| pattern.matches(text)),
            [true, true, false, false, false]
        );
    }
}
