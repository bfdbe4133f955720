//! Walks through a value of any type, for the checks that seldom run.
//!
//! A program compiles a type's `Serialize` once for each [`Walker`]. All walkers that come here share one copy, and the
//! checks around them are compiled only in this crate.

use super::walk::{Group, Leaf, Name, Part, Walker, walk};
use serde::Serialize;

/// A user's value, without its type.
pub(super) trait AnyValue {
    fn lead(&self, walker: &mut dyn AnyWalker) -> Result<(), String>;
}

impl<T: Serialize> AnyValue for T {
    fn lead(&self, walker: &mut dyn AnyWalker) -> Result<(), String> {
        walk(self, walker).map(drop)
    }
}

/// Gives a new copy of a value, or `None` if its type rejects the bytes.
pub(super) type Decode<'a> = &'a dyn Fn() -> Option<Box<dyn AnyValue + 'a>>;

/// As [`walk`], with one dynamic call for each piece.
pub(super) fn walk_any<W: Walker>(value: &dyn AnyValue, walker: W) -> Result<W, String> {
    const { assert!(!W::IS_HUMAN_READABLE, "the value sees only the shared walker") };
    let mut stacked = Stacked { walker, open: Vec::new() };
    value.lead(&mut stacked)?;
    Ok(stacked.walker)
}

/// A [`Walker`] that names its open groups by their depth.
pub(super) trait AnyWalker {
    fn leaf(&mut self, leaf: Leaf<'_>);
    fn open(&mut self, group: Group, owner: Name) -> usize;
    fn step(&mut self, depth: usize, step: Step);
}

/// What happens in an open group.
pub(super) enum Step {
    Before(Part),
    After(Part),
    Skipped(Name),
    Close,
}

struct Stacked<W: Walker> {
    walker: W,
    open: Vec<W::Open>,
}

impl<W: Walker> AnyWalker for Stacked<W> {
    fn leaf(&mut self, leaf: Leaf<'_>) {
        self.walker.leaf(leaf);
    }

    fn open(&mut self, group: Group, owner: Name) -> usize {
        self.open.push(self.walker.open(group, owner));
        self.open.len() - 1
    }

    fn step(&mut self, depth: usize, step: Step) {
        // A `Serialize` may go on after the failure of a part, which leaves that part's groups open.
        self.open.truncate(depth + 1);
        match step {
            Step::Before(part) => self.walker.before(&mut self.open[depth], part),
            Step::After(part) => self.walker.after(&mut self.open[depth], part),
            Step::Skipped(name) => self.walker.skipped(&mut self.open[depth], name),
            Step::Close => self.walker.close(self.open.remove(depth)),
        }
    }
}

impl Walker for &mut dyn AnyWalker {
    type Open = usize;

    fn leaf(&mut self, leaf: Leaf<'_>) {
        AnyWalker::leaf(*self, leaf);
    }

    fn open(&mut self, group: Group, owner: Name) -> usize {
        AnyWalker::open(*self, group, owner)
    }

    fn before(&mut self, depth: &mut usize, part: Part) {
        self.step(*depth, Step::Before(part));
    }

    fn after(&mut self, depth: &mut usize, part: Part) {
        self.step(*depth, Step::After(part));
    }

    fn close(&mut self, depth: usize) {
        self.step(depth, Step::Close);
    }

    fn skipped(&mut self, depth: &mut usize, name: Name) {
        self.step(*depth, Step::Skipped(name));
    }
}
