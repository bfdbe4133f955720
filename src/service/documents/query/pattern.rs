//! Regular expressions (*patterns*) for `$regex`. Matching takes time in proportion to the text, so no pattern can block a node.
//!
//! Compiling can take a fifth of a second. It happens on the thread that parses the request, and all stores of a process share a
//! cache of the patterns that were used last. The cache changes only the speed: a pattern's properties depend on its text alone.

use super::QueryError;
use memchr::memmem;
use regex_automata::meta::{BuildError, Regex};
use regex_syntax::ast::{self, Ast, ClassSet, ClassSetItem, Flag, LiteralKind, RepetitionKind, SpecialLiteralKind};
use regex_syntax::hir::translate::Translator;
use regex_syntax::hir::{self, Capture, Hir, HirKind, Look, Repetition};
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// Maximum number of regular expressions in a filter, a patch or a batch.
pub(crate) const PATTERNS_MAX: u64 = 16;
/// Longest pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 1024;
/// Memory limit of a compiled pattern, and of its cache, in bytes.
const COMPILED_BYTES_MAX: usize = 2 << 20;
/// A *large* pattern, such as `\p{L}{1,255}`, exceeds `COMPILED_BYTES_MAX`. It may use this many times that limit, and
/// counts as this many patterns against `PATTERNS_MAX`.
const LARGE_PATTERN_SHARES: u64 = 8;
static PATTERNS: PatternCache<Source> = PatternCache::new(CACHED_MAX, CACHE_BYTES_MAX);
/// Maximum number of patterns in the cache.
const CACHED_MAX: usize = 256;
/// Maximum memory of the compiled patterns in the cache, in bytes.
const CACHE_BYTES_MAX: usize = 64 << 20;
/// The memory that a stream of new large patterns takes, in bytes, as measured: the cache, the pattern that is being
/// compiled, the gaps that dropped patterns leave in the heap, and the patterns of running requests.
pub(crate) const PATTERNS_MEMORY: u64 = 160 << 20;
/// The number of the group around each alternation. No pattern is long enough to have a group with this number.
const ALTERNATION_GROUP: u32 = u32::MAX;
const SET_OPERATION: &str = r"has '&&', '--' or '~~' inside brackets: write such a character as in '\&' or '\-'";
const NESTED_CLASS: &str = r"has '[' inside brackets: write '\['";
const SPACE_IN_CLASS: &str =
    r"has a space or '#' inside brackets, which the option 'x' would drop: write '\x20' or '\#'";
const POSSESSIVE: &str = "has a possessive repetition such as 'a++', which is not supported: remove the last '+'";
const VERTICAL_SPACE: &str = r"has '\v': write '\x0B' for a vertical tab, or list the line breaks as in '[\n\r]'";
const RECURSION: &str = "has '(?R)', and recursion is not supported";

thread_local! {
    /// Whether this thread is inside [`deferred`].
    static IS_DEFERRED: Cell<bool> = const { Cell::new(false) };
    #[cfg(test)]
    static COMPILATIONS: Cell<u64> = const { Cell::new(0) };
}

/// Runs `decode`, and compiles the patterns that it parses only when they are first used.
///
/// Only compiling shows whether a pattern is too large, so this is for filters that have passed that check before. The
/// flag belongs to the thread because serde passes no context to the values that it decodes.
pub(crate) fn deferred<T>(decode: impl FnOnce() -> T) -> T {
    struct Reset(bool);
    impl Drop for Reset {
        fn drop(&mut self) {
            IS_DEFERRED.set(self.0);
        }
    }
    let _reset = Reset(IS_DEFERRED.replace(true));
    decode()
}

/// Returns whether bytes may contain the JSON of the operator `$regex`, also with escapes in its name.
pub(crate) fn may_have_patterns(bytes: &[u8]) -> bool {
    [r"$regex", r"\u0024", r"\u006", r"\u007"].iter().any(|sign| memmem::find(bytes, sign.as_bytes()).is_some())
}

/// An operand of `$regex`.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    source: Arc<Source>,
    is_deferred: bool,
    /// A clone shares the automaton, but has its own scratch memory. So that memory ends with the request.
    regex: OnceLock<Option<Regex>>,
}

/// What all requests with the same pattern share.
#[derive(Debug)]
pub(super) struct Source {
    /// The operands of `$regex` and `$options`.
    written: (String, String),
    /// See [`CaseFolding`].
    slow_classes: u64,
    prefix: String,
    states: u64,
    compiled: OnceLock<Result<Compiled, QueryError>>,
}

#[derive(Debug)]
struct Compiled {
    regex: Regex,
    is_large: bool,
    bytes: usize,
}

impl Pattern {
    /// Parses a pattern with the letters of `$options`, and adds it to the request's `count` of patterns. Also compiles
    /// it, except inside `deferred`.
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
        let source = match PATTERNS.get(pattern, options) {
            Some(source) => count_pattern(count, source.slow_classes).map(|()| source)?,
            None => PATTERNS.insert(Source::new(pattern, options, count)?),
        };
        let is_deferred = IS_DEFERRED.get();
        if !is_deferred && source.compiled().map_err(QueryError::clone)?.is_large {
            add_shares(count, LARGE_PATTERN_SHARES - 1)?;
        }
        Ok(Pattern { source, is_deferred, regex: OnceLock::new() })
    }

    /// Refuses a pattern that matches other texts here than in PCRE.
    pub(super) fn check_meaning(&self) -> Result<(), QueryError> {
        let (pattern, options) = self.source.written();
        check_pcre_dialect(pattern, options).map_err(|why| QueryError::Pattern(format!("it {why}")))
    }

    /// Returns whether the pattern exceeds the memory limit of cluster level 1. Compiles a deferred pattern.
    pub(super) fn is_large(&self) -> bool {
        self.source.compiled().is_ok_and(|compiled| compiled.is_large)
    }

    /// Like [`Pattern::is_large`], but false for a deferred pattern, whatever the cache holds.
    pub(super) fn is_known_as_large(&self) -> bool {
        !self.is_deferred && self.is_large()
    }

    /// Returns the automaton. Compiles a deferred pattern.
    pub(super) fn regex(&self) -> Option<&Regex> {
        self.regex.get_or_init(|| self.source.compiled().ok().map(|compiled| compiled.regex.clone())).as_ref()
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        self.regex().is_some_and(|regex| regex.is_match(text))
    }

    /// Returns a text with which all matching strings start.
    pub(super) fn prefix(&self) -> &str {
        &self.source.prefix
    }

    /// Returns the work of a match, as a number of passes over the text. In the worst case, all states are active.
    pub(super) fn passes(&self) -> u64 {
        1 + self.source.states / 8
    }
}

impl Cached for Source {
    fn written(&self) -> (&str, &str) {
        (&self.written.0, &self.written.1)
    }

    fn compiled_bytes(&self) -> usize {
        self.compiled.get().and_then(|compiled| compiled.as_ref().ok()).map_or(0, |compiled| compiled.bytes)
    }
}

impl Source {
    fn new(pattern: &str, options: &str, count: &mut u64) -> Result<Self, QueryError> {
        let (syntax, slow_classes) = translate(pattern, options, count)?;
        let (written, prefix) = ((pattern.into(), options.into()), prefix(&syntax).unwrap_or_default());
        Ok(Source { written, slow_classes, prefix, states: states(&syntax), compiled: OnceLock::new() })
    }

    /// Compiles the pattern at the first call. Other threads wait for that result.
    fn compiled(&self) -> Result<&Compiled, &QueryError> {
        if let Some(compiled) = self.compiled.get() {
            return compiled.as_ref();
        }
        let compiled = self.compiled.get_or_init(|| self.compile());
        PATTERNS.trim();
        compiled.as_ref()
    }

    fn compile(&self) -> Result<Compiled, QueryError> {
        #[cfg(test)]
        COMPILATIONS.set(COMPILATIONS.get() + 1);
        // The tree can take megabytes, so it is built again instead of being kept.
        let (syntax, _) = translate(&self.written.0, &self.written.1, &mut 0)?;
        let mut regex = compile(&syntax, COMPILED_BYTES_MAX);
        let is_large = regex.as_ref().is_err_and(|error| error.size_limit().is_some());
        if is_large {
            regex = compile(&syntax, LARGE_PATTERN_SHARES as usize * COMPILED_BYTES_MAX);
        }
        let regex = regex.map_err(|error| match error.size_limit() {
            Some(max) => QueryError::Pattern(format!(
                "compiled, it exceeds the size limit of {max} bytes: write + or * for long repetitions"
            )),
            None => invalid(&error),
        })?;
        Ok(Compiled { bytes: regex.memory_usage(), regex, is_large })
    }
}

/// Returns the tree of a pattern, and the number of its slow classes. Adds the pattern to `count` before the slow step.
fn translate(pattern: &str, options: &str, count: &mut u64) -> Result<(Hir, u64), QueryError> {
    let flags = if options.is_empty() { String::new() } else { format!("(?{options})") };
    let source = flags + &with_ascii_classes(pattern);
    let tree = ast::parse::Parser::new().parse(&source).map_err(|error| invalid(&error))?;
    let Ok(slow_classes) = ast::visit(&tree, CaseFolding::default());
    count_pattern(count, slow_classes)?;
    Ok((to_stable_hir(&source, tree).map_err(|error| invalid(&error))?, slow_classes))
}

fn count_pattern(count: &mut u64, slow_classes: u64) -> Result<(), QueryError> {
    add_shares(count, 1 + slow_classes)
}

fn add_shares(count: &mut u64, shares: u64) -> Result<(), QueryError> {
    *count += shares;
    if *count > PATTERNS_MAX {
        return Err(QueryError::Pattern(format!(
            "at most {PATTERNS_MAX} patterns are allowed; one with long repetitions of large classes counts as \
             {LARGE_PATTERN_SHARES}, and with the option 'i', each large class of characters counts as a pattern"
        )));
    }
    Ok(())
}

/// Converts an error of the regex library, and keeps only its last line. The other lines repeat the rewritten pattern,
/// which the user has never seen.
fn invalid(error: &impl std::fmt::Display) -> QueryError {
    QueryError::Pattern(error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").into())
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

/// Runs `work`, and returns the number of patterns that it has compiled on this thread.
#[cfg(test)]
pub(crate) fn compilations_in(work: impl FnOnce()) -> u64 {
    let before = COMPILATIONS.get();
    work();
    COMPILATIONS.get() - before
}

/// A pattern in the cache.
pub(super) trait Cached {
    /// Returns the operands of `$regex` and `$options`.
    fn written(&self) -> (&str, &str);

    /// Returns the memory of the automaton; 0 if it is not compiled.
    fn compiled_bytes(&self) -> usize;
}

/// The patterns that were used last. The lock is never held while a pattern is parsed, compiled or freed.
pub(super) struct PatternCache<S> {
    /// The pattern that was used last comes first.
    sources: Mutex<VecDeque<Arc<S>>>,
    patterns_max: usize,
    bytes_max: usize,
}

impl<S: Cached> PatternCache<S> {
    pub(super) const fn new(patterns_max: usize, bytes_max: usize) -> Self {
        PatternCache { sources: Mutex::new(VecDeque::new()), patterns_max, bytes_max }
    }

    fn sources(&self) -> MutexGuard<'_, VecDeque<Arc<S>>> {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, pattern: &str, options: &str) -> Option<Arc<S>> {
        renew(&mut self.sources(), (pattern, options))
    }

    /// Adds a pattern. If another thread was quicker, returns that thread's copy, so that only one of them compiles.
    pub(super) fn insert(&self, source: S) -> Arc<S> {
        let mut sources = self.sources();
        let source =
            renew(&mut sources, source.written()).unwrap_or_else(|| sources.push_front_mut(Arc::new(source)).clone());
        drop(sources);
        self.trim();
        source
    }

    /// Drops the least recently used patterns, until the rest is within the limits.
    pub(super) fn trim(&self) {
        let (mut sources, mut bytes) = (self.sources(), 0);
        let fitting = sources.iter().take(self.patterns_max).take_while(|source| {
            bytes += source.compiled_bytes();
            bytes <= self.bytes_max
        });
        let fitting = fitting.count();
        let _freed_without_the_lock = sources.split_off(fitting);
        drop(sources);
    }
}

/// Finds a pattern, and marks it as the one that was used last.
fn renew<S: Cached>(sources: &mut VecDeque<Arc<S>>, written: (&str, &str)) -> Option<Arc<S>> {
    let source = sources.remove(sources.iter().position(|source| source.written() == written)?)?;
    sources.push_front(source.clone());
    Some(source)
}

/// Translates the `tree` that was parsed from `source` into the form by which the log measures a pattern.
///
/// The size of this form decides whether a log entry is valid, and how much work it counts as. So it must never change. The common
/// beginning of all branches moves in front of an alternation: `a*b|a*c` becomes `a*(?:b|c)`. The library's own rule for that differs
/// between its versions, so each alternation is hidden from it in a marked group, and simplified here.
fn to_stable_hir(source: &str, mut tree: Ast) -> Result<Hir, hir::Error> {
    mark_alternations(&mut tree);
    Translator::new().translate(source, &tree).map(without_marks)
}

fn mark_alternations(tree: &mut Ast) {
    match tree {
        Ast::Repetition(part) => mark_alternations(&mut part.ast),
        Ast::Group(part) => mark_alternations(&mut part.ast),
        Ast::Concat(parts) => parts.asts.iter_mut().for_each(mark_alternations),
        Ast::Alternation(branches) => {
            let span: ast::Span = branches.span;
            branches.asts.iter_mut().for_each(mark_alternations);
            // Keep the library from simplifying: an added empty branch leaves the branches no common prefix, and a
            // capture group is never merged into an outer alternation. `without_marks` removes both.
            branches.asts.push(Ast::empty(span));
            let inner: Box<Ast> = Box::new(std::mem::replace(tree, Ast::empty(span)));
            *tree = Ast::group(ast::Group { span, kind: ast::GroupKind::CaptureIndex(ALTERNATION_GROUP), ast: inner });
        }
        _ => {}
    }
}

fn without_marks(tree: Hir) -> Hir {
    match tree.into_kind() {
        HirKind::Capture(Capture { index: ALTERNATION_GROUP, sub, .. }) => without_marks(*sub),
        HirKind::Alternation(mut branches) => {
            let added: Option<Hir> = branches.pop();
            debug_assert_eq!(added, Some(Hir::empty()), "the library has simplified a marked alternation");
            alternation(branches.into_iter().map(without_marks).collect())
        }
        HirKind::Capture(group) => Hir::capture(Capture { sub: Box::new(without_marks(*group.sub)), ..group }),
        HirKind::Repetition(part) => Hir::repetition(Repetition { sub: Box::new(without_marks(*part.sub)), ..part }),
        HirKind::Concat(parts) => Hir::concat(parts.into_iter().map(without_marks).collect()),
        HirKind::Class(class) => Hir::class(class),
        HirKind::Literal(text) => Hir::literal(text.0),
        HirKind::Look(look) => Hir::look(look),
        HirKind::Empty => Hir::empty(),
    }
}

fn alternation(branches: Vec<Hir>) -> Hir {
    let mut flat: Vec<Hir> = Vec::new();
    for branch in branches {
        match branch.kind() {
            HirKind::Alternation(inner) => flat.extend_from_slice(inner),
            _ => flat.push(branch),
        }
    }
    let sequences: Vec<&[Hir]> = flat.iter().map(sequence).collect();
    let first: &[Hir] = sequences.first().copied().unwrap_or_default();
    let is_shared = |at: &usize| sequences.iter().all(|parts| parts.get(*at) == first.get(*at));
    match (0..first.len()).take_while(is_shared).count() {
        0 => Hir::alternation(flat),
        // The order of matches may change, but a filter asks only whether there is one.
        shared => {
            let ends: Vec<Hir> = sequences.iter().map(|parts| Hir::concat(parts[shared..].to_vec())).collect();
            Hir::concat(first[..shared].iter().cloned().chain([alternation(ends)]).collect())
        }
    }
}

/// Returns the parts of a concatenation, and nothing for any other tree.
fn sequence(tree: &Hir) -> &[Hir] {
    if let HirKind::Concat(parts) = tree.kind() { parts } else { &[] }
}

/// Refuses the syntax that means something else here than in PCRE, which MongoDB and most languages follow. Such a pattern would
/// match other texts without an error. Old log entries may contain it, so only new requests are checked.
///
/// `options` are the letters of `$options`. The error is the rest of a sentence about the pattern, with the cause and the fix.
fn check_pcre_dialect(pattern: &str, options: &str) -> Result<(), &'static str> {
    let ignores_whitespace = options.contains('x');
    // The pattern has compiled, after `\<` and `\>` were rewritten. Only these two can make this parser fail.
    let pattern = pattern.replace(r"\<", r"\=").replace(r"\>", r"\=");
    let tree = ast::parse::ParserBuilder::new().ignore_whitespace(ignores_whitespace).build().parse(&pattern);
    tree.map_or(Ok(()), |tree| ast::visit(&tree, Differences { pattern: &pattern, ignores_whitespace }))
}

struct Differences<'p> {
    pattern: &'p str,
    /// Whether the flag `x` was set anywhere before this place.
    ignores_whitespace: bool,
}

impl Differences<'_> {
    fn follow(&mut self, flags: &ast::Flags) -> Result<(), &'static str> {
        self.ignores_whitespace |= flags.flag_state(Flag::IgnoreWhitespace) == Some(true);
        if flags.flag_state(Flag::CRLF).is_some() { Err(RECURSION) } else { Ok(()) }
    }

    fn check_class(&self, class: &ast::ClassBracketed) -> Result<(), &'static str> {
        let text = &self.pattern[class.span.start.offset..class.span.end.offset];
        // The parser takes leading dashes as plain characters, and PCRE as the start of a range.
        if text[1..].trim_start_matches('^').strip_prefix("--").is_some_and(|rest| rest != "]") {
            return Err(SET_OPERATION);
        }
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            if c == '\\' {
                chars.next();
            } else if self.ignores_whitespace && (c.is_whitespace() || c == '#') {
                return Err(SPACE_IN_CLASS);
            }
        }
        Ok(())
    }
}

fn check_literal(literal: &ast::Literal) -> Result<(), &'static str> {
    if literal.kind == LiteralKind::Special(SpecialLiteralKind::VerticalTab) { Err(VERTICAL_SPACE) } else { Ok(()) }
}

impl ast::Visitor for Differences<'_> {
    type Output = ();
    type Err = &'static str;

    fn visit_pre(&mut self, tree: &Ast) -> Result<(), Self::Err> {
        match tree {
            Ast::Flags(set) => self.follow(&set.flags),
            Ast::Group(group) => group.flags().map_or(Ok(()), |flags| self.follow(flags)),
            Ast::ClassBracketed(class) => self.check_class(class),
            Ast::Literal(literal) => check_literal(literal),
            Ast::Repetition(outer)
                if outer.op.kind == RepetitionKind::OneOrMore && matches!(*outer.ast, Ast::Repetition(_)) =>
            {
                Err(POSSESSIVE)
            }
            _ => Ok(()),
        }
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Self::Err> {
        match item {
            ClassSetItem::Bracketed(_) => Err(NESTED_CLASS),
            ClassSetItem::Literal(literal) => check_literal(literal),
            _ => Ok(()),
        }
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ast::ClassSetBinaryOp) -> Result<(), Self::Err> {
        Err(SET_OPERATION)
    }

    fn finish(self) -> Result<(), Self::Err> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::documents::query::{Filter, Patch};
    use serde_json::json;

    fn compiled(pattern: &str) -> Pattern {
        Pattern::new(pattern, "", &mut 0).expect("a valid pattern")
    }

    #[test]
    fn no_spelling_of_the_operator_is_missed() {
        let escaped = |at: usize| format!(r"{}\u{:04x}{}", &"$regex"[..at], b"$regex"[at], &"$regex"[at + 1..]);
        assert!(may_have_patterns(br#"{"a":{"$regex":"b"}}"#));
        assert!((0..6).all(|at| may_have_patterns(escaped(at).as_bytes())));
        assert!(!may_have_patterns(br#"{"regex":"Zo\u00eb \u0026 $5"}"#));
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
    fn a_deferred_pattern_is_compiled_at_its_first_use_and_has_the_same_properties() {
        let text = r"^deferred\p{L}{1,60}$";
        let pattern = deferred(|| compiled(text));
        assert_eq!((pattern.source.compiled_bytes(), pattern.is_known_as_large()), (0, false));
        assert!(pattern.matches("deferredÜ") && !pattern.matches("deferred1") && pattern.is_large());
        let at_once = compiled(text);
        assert!(at_once.is_known_as_large() && !pattern.is_known_as_large());
        assert_eq!((pattern.prefix(), pattern.passes()), (at_once.prefix(), at_once.passes()));
    }

    #[test]
    fn the_cache_shares_a_pattern_and_drops_the_oldest_beyond_its_limits() {
        let cache = PatternCache::new(3, 100_000);
        let insert = |pattern: &str| cache.insert(Source::new(pattern, "", &mut 0).expect("a valid pattern"));
        let has = |pattern: &str| cache.get(pattern, "").is_some();
        let [first, ..] = ["a", "b", "c"].map(insert);
        assert!(Arc::ptr_eq(&first, &insert("a")) && cache.get("a", "i").is_none());
        insert("d");
        assert_eq!(["b", "c", "d", "a"].map(has), [false, true, true, true]);
        assert!(insert(r"\p{L}{10}").compiled().is_ok_and(|compiled| compiled.bytes > 100_000));
        assert!(has("a"));
        cache.trim();
        assert_eq!([r"\p{L}{10}", "a"].map(has), [false, true]);
    }

    #[test]
    fn a_flag_lasts_to_the_end_of_its_group() {
        let pattern = compiled("^(?:a(?i)b|c)d$");
        assert_eq!(
            ["aBd", "Cd", "Abd", "cD", "d"].map(|text| pattern.matches(text)),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn a_pattern_with_another_meaning_in_pcre_is_refused_but_still_parsed_for_the_log() {
        let different = ["[+--]", "[--/]", "[a&&b]", "[a~~b]", "[a[b]]", "(?x)a[ _]b", "a++a", "a{2}+", r"\v", "(?R)"];
        let with_option = json!({"$regex": "a[ _]b", "$options": "x"});
        for test in different.map(|pattern| json!({ "$regex": pattern })).into_iter().chain([with_option]) {
            for filter in [json!({"t": test}), json!({"$nor": [{"list": {"$elemMatch": {"t": test}}}]})] {
                assert!(Filter::parse(&filter).expect("a filter").check_meaning().is_err(), "{filter}");
            }
            let patch = Patch::parse(&json!({"$pull": {"list": test}})).expect("a patch");
            assert!(patch.check_meaning().is_err(), "{patch}");
        }
    }

    #[test]
    fn patterns_with_one_meaning_pass() {
        for pattern in [
            r"^[\w.+-]+@[\d_]$",
            "[[:alpha:] ]",
            r"[+\--]",
            r"[a\&\&b\[]",
            r"(?x) a [\x20\#] b",
            "(a+)+a+?",
            r"\\<[\<]",
        ] {
            let filter = Filter::parse(&json!({"t": {"$regex": pattern}})).expect("a filter");
            assert_eq!(filter.check_meaning(), Ok(()), "{pattern}");
        }
    }
}
