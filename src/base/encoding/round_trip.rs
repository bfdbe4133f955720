//! Decodes bytes at their sender, to find out whether a receiver would get an equal value.
//!
//! Every value is checked, and not just one of each type, because decoding can depend on any number or text in the value.
//!
//! Some `Serialize` implementations write something else each time, such as a field that is encrypted with a fresh nonce.
//! Such a part is *unsteady*: it differs even from itself, so it proves nothing about a copy. All other parts must be equal.

use super::cbor::{Item, LIST, MAP};
use super::compact::from_compact;
use super::described::{DescribedWriter, from_described};
use super::hash::{Compare, HashWalker, Hasher, Orders, Sum, ValueHash, join, of_text, with_orders};
use super::walk::{AnyValue, Decode, Group, Leaf, Name, Part, Walker, walk_any};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Number of decodings after which even a hash set of two elements has almost certainly shown both orders.
const ORDER_TRIALS: usize = 100;
const SKIPS: &str = "it skips a field, so the receiver would take one field for another";
/// Number of further serialisations after which even a single random byte has almost certainly changed.
pub(super) const WALKS: usize = 6;

/// Returns the hash of the value that self-describing bytes give, or `None` if the type rejects them.
pub(super) type Probe = fn(&[u8]) -> Option<u64>;

/// The [`Probe`] of a type. It gets edited bytes, which the user's code need not expect: a panic is a rejection.
pub(super) fn probe<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<u64> {
    std::panic::catch_unwind(|| in_any_order(&from_described::<T>(bytes).ok()?)).ok()?
}

/// Checks that `bytes` decode to `value`, whose hash is `sent`. The error is the reason why they do not.
#[inline]
pub(super) fn try_compact<T>(value: &T, sent: ValueHash, bytes: &[u8]) -> Result<(), String>
where
    T: Serialize + DeserializeOwned,
{
    compare(value, sent, &|| from_compact(bytes)).map_err(|why| if sent.skips_fields() { SKIPS.into() } else { why })
}

/// As [`try_compact`].
#[inline]
pub(super) fn try_described<T>(value: &T, sent: ValueHash, bytes: &[u8]) -> Result<(), String>
where
    T: Serialize + DeserializeOwned,
{
    compare(value, sent, &|| from_described(bytes))
}

/// Checks that `read`, which parses the JSON of `value`, gives `value` again.
pub(crate) fn try_json<T>(value: &T, read: &dyn Fn() -> serde_json::Result<T>) -> Result<(), String>
where
    T: Serialize + DeserializeOwned,
{
    compare(value, ValueHash::of(value)?, &|| read().map_err(|error| error.to_string()))
}

/// Checks the header of a component's message for the encoding faults that its receiver would not notice.
pub(crate) fn check_head<T: Serialize + DeserializeOwned>(head: &T) -> Result<(), String> {
    let mut bytes = Vec::with_capacity(128);
    crate::base::codec::put_head(&mut bytes, head);
    let (sent, take) = (ValueHash::of(head)?, || crate::base::codec::take_head::<T>(&bytes));
    let again = || take().map(|(copy, _)| copy);
    match take() {
        // Unread bytes would become the start of the body.
        Some((copy, length)) if length == bytes.len() && is_equal(head, sent, &copy, &again) => Ok(()),
        _ if sent.skips_fields() => Err(format!("{SKIPS}; remove `skip_serializing_if`")),
        // Missing bytes would be taken from the body, or reported if there is none.
        None if !matches!(postcard::take_from_bytes::<T>(&bytes), Err(crate::base::codec::ENDS_EARLY)) => Ok(()),
        _ => Err("it would arrive as another value; remove serde attributes such as `skip` or `flatten`".into()),
    }
}

#[inline]
fn compare<T>(value: &T, sent: ValueHash, decode: &dyn Fn() -> Result<T, String>) -> Result<(), String>
where
    T: Serialize + DeserializeOwned,
{
    let copy = decode()?;
    if is_equal(value, sent, &copy, &|| decode().ok()) && !is_twin_variant(value, &copy) {
        return Ok(());
    }
    refuse(value, sent, &copy)
}

/// Fails with the reason why `copy` differs from `value`.
#[cold]
fn refuse(value: &dyn AnyValue, sent: ValueHash, copy: &dyn AnyValue) -> Result<(), String> {
    let described = |value| walk_any(value, DescribedWriter::new()).map(DescribedWriter::finish);
    let (ours, theirs) = (described(value)?, described(copy)?);
    let lost_nulls = walk_any(copy, Hasher::default())?.finish().wrapped_nulls() < sent.wrapped_nulls();
    Err(match Item::root(&ours).zip(Item::root(&theirs)) {
        Some((ours, theirs)) if ours.hash() != theirs.hash() => difference(ours, theirs, "the value".into()),
        _ if lost_nulls => "`Some(None)`, `Some(())` or `Some(Value::Null)` would arrive as `None`".into(),
        _ => "an `untagged` variant would arrive as an earlier one, or a list in another order".into(),
    })
}

#[inline]
fn is_equal<T: Serialize>(value: &T, sent: ValueHash, copy: &T, again: &dyn Fn() -> Option<T>) -> bool {
    ValueHash::of(copy).is_ok_and(|arrived| arrived.get() == sent.get())
        || differs_by_chance(value, sent, copy, &|| Some(Box::new(again()?)))
}

#[cold]
fn differs_by_chance(value: &dyn AnyValue, sent: ValueHash, copy: &dyn AnyValue, again: Decode<'_>) -> bool {
    let changes = |_| walk_any(value, Hasher::default()).is_ok_and(|next| next.finish().get() != sent.get());
    [false, true].into_iter().any(|in_texts| is_only_shuffled(value, copy, again, in_texts))
        || (0..WALKS).any(changes) && is_equal_where_steady(value, copy)
}

/// Returns whether `copy` differs from `value` only in orders that change with each decoding. That happens if a type
/// serialises its hash map as a `Vec`, or, with `in_texts`, inside a string.
fn is_only_shuffled(value: &dyn AnyValue, copy: &dyn AnyValue, again: Decode<'_>, in_texts: bool) -> bool {
    let with_orders = |value: &dyn AnyValue| with_orders(value, in_texts);
    let Some(((ours, sent), (theirs, arrived))) = with_orders(value).zip(with_orders(copy)) else { return false };
    let mut reordered: BTreeSet<u64> = lists_with_other_orders(&sent, &arrived).collect();
    ours == theirs
        && (0..ORDER_TRIALS).map_while(|_| with_orders(&*again()?)).any(|(_, other)| {
            let unsteady = lists_with_other_orders(&other, &arrived).chain(lists_with_other_orders(&arrived, &other));
            unsteady.for_each(|list| _ = reordered.remove(&list));
            // Texts such as "12" and "21" have the same bytes, and may have swapped places. So with `in_texts`, some
            // decoding must really show another order.
            reordered.is_empty() && (!in_texts || other != arrived)
        })
}

/// Returns the lists that have an order in `ours` which `theirs` lacks.
fn lists_with_other_orders(ours: &Orders, theirs: &Orders) -> impl Iterator<Item = u64> {
    ours.keys().filter(|order| !theirs.contains_key(order)).map(|(list, _)| *list)
}

fn in_any_order<T: Serialize>(value: &T) -> Option<u64> {
    ValueHash::by(Compare::TypesInAnyOrder, value).ok().map(ValueHash::get)
}

/// Returns whether `copy` is another `untagged` variant with equal content. Serde shows no difference between the two, so only
/// the discriminant tells, and only for the outermost enum.
fn is_twin_variant<T: DeserializeOwned>(value: &T, copy: &T) -> bool {
    // The variants of other enums may be two forms of one value. An untagged enum asks the decoder for "any" value.
    discriminant(value) != discriminant(copy)
        && !std::any::type_name::<T>().starts_with("alloc::borrow::Cow<")
        && postcard::from_bytes::<T>(&[]).is_err_and(|error| crate::base::codec::needs_descriptions(&error))
}

/// Names a place where two items differ. The text has no values, because it may reach a log.
fn difference(sent: Item<'_>, copy: Item<'_>, place: String) -> String {
    match (sent.major(), copy.major()) {
        (MAP, MAP) => {
            let mut copies: BTreeMap<_, _> = copy.entries().map(|entry| (entry.0.hash(), entry)).collect();
            for (key, value) in sent.entries() {
                match copies.remove(&key.hash()) {
                    Some((_, other)) if other.hash() == value.hash() => {}
                    Some((_, other)) => return difference(value, other, format!("`{}`", key.shown())),
                    None => {
                        return format!(
                            "{place} would arrive without `{}`, as after a skipped variant or in an `untagged` enum",
                            key.shown()
                        );
                    }
                }
            }
            if let Some((key, _)) = copies.values().next() {
                return format!("`{}` is left out, and would arrive with another value", key.shown());
            }
        }
        (LIST, LIST) => {
            if let Some((item, other)) = sent.parts().zip(copy.parts()).find(|(a, b)| a.hash() != b.hash()) {
                return difference(item, other, place);
            }
        }
        _ => {}
    }
    format!("{place} is another value after decoding, as with `skip_deserializing`, `untagged` or a skipped variant")
}

/// Returns whether two encoded values are equal in all steady parts, or `None` if they cannot be compared.
pub(super) type SteadyProbe = fn(&[u8], &[u8]) -> Option<bool>;

/// Returns whether `value` has unsteady parts, and equals `copy` in all others.
#[cold]
fn is_equal_where_steady(value: &dyn AnyValue, copy: &dyn AnyValue) -> bool {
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
