//! Compares values whose `Serialize` shows something else each time, as a field that is encrypted with a fresh nonce.
//!
//! Such a part differs even from itself, so it proves nothing about a copy. All other parts must be equal.

use super::any_value::{AnyValue, Decode, walk_any};
use super::described::from_described;
use super::hash::{HashWalker, Hasher, Sum, join, of_text};
use super::walk::{Group, Leaf, Name, Part, Walker};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// So many more walks make it certain enough that even a single random byte changes.
pub(super) const WALKS: usize = 6;

/// Returns whether two encoded values are equal in all steady parts, or `None` if they cannot be compared.
pub(super) type SteadyProbe = fn(&[u8], &[u8]) -> Option<bool>;

/// Returns whether `value` has unsteady parts, and equals `copy` in all others.
#[cold]
pub(super) fn is_equal_where_steady(value: &dyn AnyValue, copy: &dyn AnyValue) -> bool {
    let Some(unsteady) = unsteady_places(|| sums(value)).filter(|places| !places.is_empty()) else { return false };
    hash_without(value, &unsteady).is_some_and(|ours| Some(ours) == hash_without(copy, &unsteady))
}

/// The [`SteadyProbe`] of a type. A part is also unsteady if each decoding gives another one, as with a random default.
#[cold]
pub(super) fn steady_probe<T: Serialize + DeserializeOwned>(first: &[u8], second: &[u8]) -> Option<bool> {
    let decode = |bytes| move || Some(Box::new(from_described::<T>(bytes).ok()?) as Box<dyn AnyValue>);
    decode_alike(&decode(first), &decode(second))
}

fn decode_alike(first: Decode<'_>, second: Decode<'_>) -> Option<bool> {
    let compare = || {
        let hash = |decode: Decode<'_>, unsteady: &BTreeSet<u64>| hash_without(&*decode()?, unsteady);
        let none = BTreeSet::new();
        // Most types are steady, and a large value takes long to decode.
        let (ours, theirs) = (hash(first, &none)?, hash(second, &none)?);
        if ours == theirs || Some(ours) == hash(first, &none) {
            return Some(ours == theirs);
        }
        let unsteady = &unsteady_places(|| sums(&*first()?))?;
        let (ours, theirs) = (hash(first, unsteady)?, hash(second, unsteady)?);
        (Some(ours) == hash(first, unsteady)).then_some(ours == theirs)
    };
    catch_unwind(AssertUnwindSafe(compare)).ok()?
}

/// Hashes the content of the steady parts. These hashes are stored, so they must never change.
#[cfg(feature = "replicated_log")]
#[cold]
pub(super) fn steady_content(value: &dyn AnyValue) -> Result<u64, String> {
    let ignored = unsteady_places(|| sums(value)).unwrap_or_default();
    Ok(walk_any(value, PlaceHasher::<true> { ignored, ..PlaceHasher::default() })?.hasher.finish().get())
}

fn hash_without(value: &dyn AnyValue, places: &BTreeSet<u64>) -> Option<u64> {
    let walker = PlaceHasher::<false> { ignored: places.clone(), ..PlaceHasher::default() };
    walk_any(value, walker).ok().map(|walker| walker.hasher.finish().get())
}

fn sums(value: &dyn AnyValue) -> Option<BTreeMap<u64, u64>> {
    walk_any(value, PlaceHasher::<false>::default()).ok().map(|walker| walker.sums)
}

fn unsteady_places(sums: impl Fn() -> Option<BTreeMap<u64, u64>>) -> Option<BTreeSet<u64>> {
    let (first, mut places) = (sums()?, BTreeSet::new());
    for _ in 0..WALKS {
        places.extend(sums()?.into_iter().filter(|(place, sum)| first.get(place) != Some(sum)).map(|it| it.0));
    }
    Some(places)
}

/// A *place* is the hash of a path in the type. The elements of a collection share one, since their order may change.
#[derive(Default)]
struct PlaceHasher<const IS_STORED: bool> {
    /// Gets all but the leaves in the `ignored` places.
    hasher: HashWalker<IS_STORED>,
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

impl<const IS_STORED: bool> Walker for PlaceHasher<IS_STORED> {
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

#[cfg(all(test, feature = "replicated_log"))]
mod tests {
    use crate::base::encoding::steady_fingerprint;
    use serde::{Serialize, Serializer};
    use std::cell::Cell;

    /// Shows each nonce twice, as a short one does by chance.
    struct ShortNonce(Cell<u8>);

    impl Serialize for ShortNonce {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_u8(self.0.replace(self.0.get() + 1) / 2)
        }
    }

    #[test]
    fn a_nonce_that_repeats_by_chance_is_no_part_of_a_steady_fingerprint() {
        let of = |cents: u32, first| steady_fingerprint(&(cents, ShortNonce(Cell::new(first)))).expect("a hash");
        assert!((1..10).all(|first| of(5, first) == of(5, 0)));
        assert_ne!(of(6, 0), of(5, 0));
    }
}
