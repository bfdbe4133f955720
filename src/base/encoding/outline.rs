//! Tells versions of a type apart by what a value shows of it.

use super::hash::of_text;
use super::walk::{Group, Leaf, Name, Part, Walker, walk};
use serde::Serialize;

/// Hashes the names of all fields in a value, and counts its newtypes. Results are stored, so they must never change.
pub(crate) fn outline<T: Serialize + ?Sized>(value: &T) -> Result<u64, String> {
    Ok(walk(value, Outline(0))?.0)
}

struct Outline(u64);

impl Walker for Outline {
    type Open = ();

    #[inline]
    fn leaf(&mut self, _: Leaf<'_>) {}

    #[inline]
    fn open(&mut self, group: Group, _: Name) {
        self.0 = self.0.wrapping_add(matches!(group, Group::Newtype(_)).into());
    }

    #[inline]
    fn before(&mut self, _: &mut (), part: Part) {
        if let Part::Field(name) = part {
            self.0 = self.0.wrapping_add(of_text(name));
        }
    }

    fn skipped(&mut self, open: &mut (), name: Name) {
        self.before(open, Part::Field(name));
    }
}
