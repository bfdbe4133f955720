//! Compares values whose `Serialize` shows something else each time, as a field that is encrypted with a fresh nonce.
//!
//! Such a part differs even from itself, so it proves nothing about a copy. All other parts must be equal.

use super::hash::{Hasher, Sum, join, of_text};
use super::walk::{Group, Leaf, Name, Part, Walker, walk};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// So many more walks make it certain enough that even a single random byte changes.
const WALKS: usize = 6;

/// Returns whether `value` has unsteady parts, and equals `copy` in all others.
#[cold]
pub(super) fn is_equal_where_steady<T: Serialize>(value: &T, copy: &T) -> bool {
    let Some(unsteady) = unsteady_places(value).filter(|places| !places.is_empty()) else { return false };
    let hash = |value: &T| {
        let walker = PlaceHasher { ignored: unsteady.clone(), ..PlaceHasher::default() };
        walk(value, walker).ok().map(|walker| walker.hasher.finish().get())
    };
    hash(value).is_some_and(|ours| Some(ours) == hash(copy))
}

fn unsteady_places<T: Serialize>(value: &T) -> Option<BTreeSet<u64>> {
    let sums = || walk(value, PlaceHasher::default()).ok().map(|walker| walker.sums);
    let (first, mut places) = (sums()?, BTreeSet::new());
    for _ in 0..WALKS {
        places.extend(sums()?.into_iter().filter(|(place, sum)| first.get(place) != Some(sum)).map(|it| it.0));
    }
    Some(places)
}

/// A *place* is the hash of a path in the type. The elements of a collection share one, since their order may change.
#[derive(Default)]
struct PlaceHasher {
    /// Gets all but the leaves in the `ignored` places.
    hasher: Hasher,
    ignored: BTreeSet<u64>,
    /// For each place, the sum of its leaves' hashes.
    sums: BTreeMap<u64, u64>,
    place: u64,
    /// The hash of the last leaf, if that was a label. It names the next field of a type with `flatten`.
    label: u64,
}

struct OpenGroup {
    sum: Option<Sum>,
    place: u64,
    /// In a tuple, the index of the next item.
    index: Option<u64>,
}

impl Walker for PlaceHasher {
    type Open = OpenGroup;

    fn leaf(&mut self, leaf: Leaf<'_>) {
        let (mut alone, sum) = (Hasher::default(), self.sums.entry(self.place).or_default());
        alone.leaf(leaf);
        *sum = sum.wrapping_add(alone.finish().get());
        self.label = if let Leaf::Label(name) = leaf { of_text(name) } else { 0 };
        if !self.ignored.contains(&self.place) {
            self.hasher.leaf(leaf);
        }
    }

    fn open(&mut self, group: Group, owner: Name) -> OpenGroup {
        self.place = join(self.place, if let Group::Variant(variant) = group { of_text(variant.name) } else { 0 });
        let index = matches!(group, Group::Tuple(..)).then_some(0);
        OpenGroup { sum: self.hasher.open(group, owner), place: self.place, index }
    }

    fn before(&mut self, open: &mut OpenGroup, part: Part) {
        let step = match part {
            Part::Field(name) => of_text(name),
            Part::Item | Part::Key => open.index.unwrap_or(0),
            Part::Value => !self.label,
        };
        (self.place, open.index) = (join(open.place, step), open.index.map(|index| index + 1));
        self.hasher.before(&mut open.sum, part);
    }

    fn after(&mut self, open: &mut OpenGroup, part: Part) {
        self.hasher.after(&mut open.sum, part);
    }

    fn close(&mut self, open: OpenGroup) {
        self.hasher.close(open.sum);
    }
}
