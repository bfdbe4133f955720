//! Names the fields whose stored content a type does not give back.
//!
//! Trials can only guess what a user's own code means. This count needs no trial, no pairs and no limit, so it also shows
//! each change that they have let pass. A *place* is the nearest field around a number or text that both values name.
//! So a renamed field keeps its place, and the order in a collection does not matter.

use super::cbor::{Item, LIST, MAP, TAG, TEXT, is_empty};
use super::hash::join;
use super::names::Names;
use std::collections::{BTreeMap, BTreeSet};

/// Describes where `kept` lacks a part of `sent`. `encode` writes the value of `kept` once more. `former_fields` has the
/// hashes of the keys of `sent` that are fields too, although `names` lacks them.
pub(super) fn changed_fields(
    (sent, kept): (Item<'_>, Item<'_>),
    (names, former_fields): (&Names, &BTreeSet<u64>),
    encode: &dyn Fn() -> Option<Vec<u8>>,
) -> BTreeSet<String> {
    let mut shared: BTreeSet<u64> = BTreeSet::new();
    shared.extend(sent.texts().filter(|text| names.has(*text)).map(Item::hash));
    let tally: Tally<'_> = Tally { names, former_fields, shared };
    let (mut suspects, kept_sums): (Sums, Sums) = (tally.sums(sent), tally.sums(kept));
    suspects.retain(|place, sum| kept_sums.get(place) != Some(sum));
    let mut fields: BTreeSet<String> = BTreeSet::new();
    if suspects.is_empty() {
        return fields;
    }
    // A field with a fresh nonce differs even from itself.
    if let Some(again) = encode().as_deref().and_then(Item::root).map(|again| tally.sums(again)) {
        suspects.retain(|place, _| again.get(place) == kept_sums.get(place));
    }
    let mut unclaimed: BTreeMap<u64, u64> = BTreeMap::new();
    tally.visit(kept, Spot::default(), &mut |spot, hash| {
        if suspects.contains_key(&spot.place) {
            *unclaimed.entry(hash).or_default() += 1;
        }
    });
    tally.visit(sent, Spot::default(), &mut |spot, hash| match unclaimed.get_mut(&hash) {
        Some(count @ 1..) => *count -= 1,
        _ if suspects.contains_key(&spot.place) => {
            fields.insert(spot.field.map_or("the value".into(), |key| format!("the field `{}`", key.shown())));
        }
        _ => {}
    });
    fields
}

/// For each place, the sum of the hashes in it.
type Sums = BTreeMap<u64, u64>;

#[derive(Copy, Clone, Default)]
struct Spot<'a> {
    place: u64,
    /// The nearest name of a field. It is never the key of a collection, which may be private.
    field: Option<Item<'a>>,
}

struct Tally<'a> {
    names: &'a Names,
    former_fields: &'a BTreeSet<u64>,
    /// The hashes of the names in both values.
    shared: BTreeSet<u64>,
}

impl Tally<'_> {
    fn sums(&self, value: Item<'_>) -> Sums {
        let mut sums: Sums = Sums::new();
        self.visit(value, Spot::default(), &mut |spot, hash| {
            let sum: &mut u64 = sums.entry(spot.place).or_default();
            *sum = sum.wrapping_add(hash);
        });
        sums
    }

    /// Calls `count` for each number, text and key of a collection, with a hash of it and its place.
    fn visit<'a>(&self, item: Item<'a>, spot: Spot<'a>, count: &mut dyn FnMut(Spot<'a>, u64)) {
        match item.major() {
            LIST | TAG => item.parts().for_each(|part| self.visit(part, spot, count)),
            MAP => item.entries().for_each(|(key, value)| self.visit_entry(key, value, spot, count)),
            _ => count(spot, join(spot.place, item.hash())),
        }
    }

    fn visit_entry<'a>(&self, key: Item<'a>, value: Item<'a>, spot: Spot<'a>, count: &mut dyn FnMut(Spot<'a>, u64)) {
        // Each program may drop or add a field that has its empty default.
        if key.major() == TEXT && !key.is_marked() && is_empty(value.bytes()) && !self.names.is_kept(key.hash()) {
            return;
        }
        if self.shared.contains(&key.hash()) {
            self.visit(value, Spot { place: key.hash(), field: Some(key) }, count);
        } else if self.names.has(key) || self.former_fields.contains(&key.hash()) {
            self.visit(value, Spot { field: Some(key), ..spot }, count);
        } else {
            self.visit(key, spot, count);
            self.visit(value, spot, count);
        }
    }
}
