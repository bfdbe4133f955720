//! The tree of a regular expression, in the form by which the log measures it.
//!
//! The size of this tree decides whether a log entry is valid, and how much work it counts as. So the form must never
//! change. The common beginning of all branches moves in front of the alternation: `a*b|a*c` becomes `a*(?:b|c)`.
//! The library's own rule differs between its versions, so this module simplifies each alternation itself.

use regex_syntax::ast::{self, Ast};
use regex_syntax::hir::translate::Translator;
use regex_syntax::hir::{self, Capture, Hir, HirKind, Repetition};

/// The number of the group around each alternation. No pattern is long enough to have a group with this number.
const MARK: u32 = u32::MAX;

/// Translates the `tree` that was parsed from `source`.
pub(super) fn translate(source: &str, mut tree: Ast) -> Result<Hir, hir::Error> {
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
            // An empty branch has no beginning to share, and a group is never merged into an outer alternation.
            branches.asts.push(Ast::empty(span));
            let inner: Box<Ast> = Box::new(std::mem::replace(tree, Ast::empty(span)));
            *tree = Ast::group(ast::Group { span, kind: ast::GroupKind::CaptureIndex(MARK), ast: inner });
        }
        _ => {}
    }
}

fn without_marks(tree: Hir) -> Hir {
    match tree.into_kind() {
        HirKind::Capture(Capture { index: MARK, sub, .. }) => without_marks(*sub),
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
