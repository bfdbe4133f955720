//! Finds the syntax that means something else here than in PCRE, which MongoDB and most languages follow.
//!
//! Such a pattern would match other texts without an error. Old log entries may contain it, so only new requests are checked.

use regex_syntax::ast::{self, Ast, ClassSetItem, Flag, LiteralKind, RepetitionKind, SpecialLiteralKind};

const SET_OPERATION: &str = r"has '&&', '--' or '~~' inside brackets: write such a character as in '\&' or '\-'";
const NESTED_CLASS: &str = r"has '[' inside brackets: write '\['";
const SPACE_IN_CLASS: &str =
    r"has a space or '#' inside brackets, which the option 'x' would drop: write '\x20' or '\#'";
const POSSESSIVE: &str = "has a possessive repetition such as 'a++', which is not supported: remove the last '+'";
const VERTICAL_SPACE: &str = r"has '\v': write '\x0B' for a vertical tab, or list the line breaks as in '[\n\r]'";
const RECURSION: &str = "has '(?R)', and recursion is not supported";

/// Returns the rest of a sentence about the pattern, with the cause and the fix. `options` are the letters of `$options`.
pub(super) fn check(pattern: &str, options: &str) -> Result<(), &'static str> {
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
    use crate::service::documents::query::{Filter, Patch};
    use serde_json::json;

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
