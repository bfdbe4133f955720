//! Tells the names in an encoded value from its other texts.

use super::cbor::{Item, MAP, NO_LENGTH};
use super::hash::of_text;
use super::walk::{Group, Leaf, Name, Order, Part, Walker};
use std::collections::{BTreeMap, BTreeSet};

/// Hashes of the texts that name something in a value.
#[derive(Default)]
pub(super) struct Names {
    /// The names of fields and variants.
    of_type: BTreeSet<u64>,
    /// The names of variants alone.
    variants: BTreeSet<u64>,
    /// For each struct, the sum of the hashes of its written field names.
    structs: BTreeSet<u64>,
    has_empty_map: bool,
    /// The fields that `skip_serializing_if` has left out.
    skipped: BTreeSet<u64>,
    /// The keys of collections.
    keys: BTreeSet<u64>,
    /// The variants that are keys of collections.
    variant_keys: BTreeSet<u64>,
    /// For each name or key, by the hash of its item: its occurrences in the stored value, minus those in the value
    /// after decoding and encoding it again.
    losses: BTreeMap<u64, i64>,
    /// Whether some list may have another order after each reading.
    has_sets: bool,
    is_in_key: bool,
}

impl Names {
    pub(super) fn count_losses(&mut self, sent: Item<'_>, kept: Item<'_>) {
        for (text, loss) in sent.texts().map(|text| (text, 1)).chain(kept.texts().map(|text| (text, -1))) {
            if self.has(text) || self.has_key(text) {
                *self.losses.entry(text.hash()).or_default() += loss;
            }
        }
    }

    /// Returns whether the name or key with this hash occurs at least as often as in the stored value. One occurrence
    /// is not enough, because one part of the type may know a name that another part drops.
    pub(super) fn is_kept(&self, hash: u64) -> bool {
        self.losses.get(&hash).is_some_and(|loss| *loss <= 0)
    }

    pub(super) fn has_sets(&self) -> bool {
        self.has_sets
    }

    pub(super) fn has_variant_key(&self, item: Item<'_>) -> bool {
        item.text().is_some_and(|text| self.variant_keys.contains(&of_text(text)))
    }

    pub(super) fn has(&self, item: Item<'_>) -> bool {
        item.text().is_some_and(|text| self.of_type.contains(&of_text(text)))
    }

    /// Returns whether `map` has exactly the fields of a struct in the value, or is a struct with `flatten`.
    pub(super) fn is_struct(&self, map: Item<'_>) -> bool {
        let mut keys = map.entries().map(|(key, _)| key);
        if map.bytes()[0] == MAP | NO_LENGTH {
            return keys.any(|key| self.has(key));
        }
        let sum: Option<u64> = keys.try_fold(0, |sum: u64, key| Some(sum.wrapping_add(of_text(key.text()?))));
        sum.is_some_and(|sum| self.structs.contains(&sum) && (sum != 0 || !self.has_empty_map))
    }

    /// Returns whether `item` is the name of a variant.
    pub(super) fn has_variant(&self, item: Item<'_>) -> bool {
        item.text().is_some_and(|text| self.variants.contains(&of_text(text)))
    }

    pub(super) fn has_skipped(&self, item: Item<'_>) -> bool {
        item.text().is_some_and(|text| self.skipped.contains(&of_text(text)))
    }

    fn has_key(&self, item: Item<'_>) -> bool {
        item.text().is_some_and(|text| self.keys.contains(&of_text(text)))
    }

    /// Tells maps of different types or variants apart: by their first field, and by its value if that is a tag.
    pub(super) fn sort_of(&self, entries: &[(Item<'_>, Item<'_>)]) -> (u64, Option<u64>) {
        let first = entries.iter().find(|(key, _)| self.has(*key));
        first.map_or((0, None), |(key, value)| (key.hash(), self.has(*value).then(|| value.hash())))
    }
}

impl Walker for Names {
    /// In a struct, the sum of the hashes of its field names so far.
    type Open = Option<u64>;

    fn leaf(&mut self, leaf: Leaf<'_>) {
        match leaf {
            Leaf::Text(key) if self.is_in_key => _ = self.keys.insert(of_text(key)),
            Leaf::Label(name) => _ = self.of_type.insert(of_text(name)),
            Leaf::Variant(variant) => {
                self.of_type.insert(of_text(variant.name));
                self.variants.insert(of_text(variant.name));
                self.variant_keys.extend(self.is_in_key.then(|| of_text(variant.name)));
            }
            _ => {}
        }
    }

    fn open(&mut self, group: Group, _: Name) -> Option<u64> {
        self.has_empty_map |= matches!(group, Group::Map(Some(0)));
        self.has_sets |= matches!(group, Group::List(_, Order::Arbitrary | Order::Unknown));
        if let Group::Variant(variant) = group {
            self.of_type.insert(of_text(variant.name));
            self.variants.insert(of_text(variant.name));
        }
        matches!(group, Group::Struct(..)).then_some(0)
    }

    fn close(&mut self, fields: Option<u64>) {
        self.structs.extend(fields);
    }

    fn before(&mut self, fields: &mut Option<u64>, part: Part) {
        self.is_in_key = matches!(part, Part::Key);
        if let Part::Field(name) = part {
            *fields = fields.map(|sum| sum.wrapping_add(of_text(name)));
            self.of_type.insert(of_text(name));
        }
    }

    fn skipped(&mut self, _: &mut Option<u64>, name: Name) {
        self.skipped.insert(of_text(name));
    }
}
