//! Decodes bytes at their sender, to find out what a receiver would get.
//!
//! Each value has its own trial, because decoding can depend on any number or text in it.

use super::any_value::{AnyValue, Decode, walk_any};
use super::cbor::{Item, LIST, MAP};
use super::compact::from_compact;
use super::described::{DescribedWriter, from_described};
use super::hash::{Compare, Hasher, Orders, ValueHash, with_orders};
use super::unsteady::{WALKS, is_equal_where_steady};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

/// So many trials make it certain enough that even a hash set of two elements changes its order.
const ORDER_TRIALS: usize = 100;
const SKIPS: &str = "it skips a field, so the receiver would take one field for another";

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

/// Checks the head of a component's message for the faults that its receiver would not report.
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

/// A type may turn its hash map into a `Vec` or a text. Equal bytes then give different orders, which mean nothing.
fn is_only_shuffled(value: &dyn AnyValue, copy: &dyn AnyValue, again: Decode<'_>, in_texts: bool) -> bool {
    let with_orders = |value: &dyn AnyValue| with_orders(value, in_texts);
    let Some(((ours, sent), (theirs, arrived))) = with_orders(value).zip(with_orders(copy)) else { return false };
    let mut reordered: BTreeSet<u64> = lists_with_other_orders(&sent, &arrived).collect();
    ours == theirs
        && (0..ORDER_TRIALS).map_while(|_| with_orders(&*again()?)).any(|(_, other)| {
            let unsteady = lists_with_other_orders(&other, &arrived).chain(lists_with_other_orders(&arrived, &other));
            unsteady.for_each(|list| _ = reordered.remove(&list));
            // Texts such as "12" and "21" may have changed places.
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

/// Serde shows no difference between `untagged` variants with equal content. Rust does, for the outermost enum.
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
