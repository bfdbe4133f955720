//! Names the fields whose stored content a type does not give back.
//!
//! Trials can only guess what a user's own code means. This comparison shows each change that they have let pass: every
//! stored part needs an equal partner of its own. So a wrong pair can cause a needless warning, but hides no loss.
//! New fields, new names of fields, and the order in a list are no changes.

use super::cbor::{Item, LIST, MAP, POSITIVE, TAG, TEXT, is_empty};
use super::edits::{Path, TUPLE_MAX, Trials};
use super::names::Names;
use super::partners::partners;
use std::collections::{BTreeMap, BTreeSet};

/// Describes where `kept` lacks a part of `sent`. `encode` writes the value of `kept` once more.
pub(super) fn changed_fields(
    (sent, kept): (Item<'_>, Item<'_>),
    names: &Names,
    trials: Trials<'_>,
    encode: &dyn Fn() -> Option<Vec<u8>>,
) -> BTreeSet<String> {
    let mut comparison: Comparison<'_> =
        Comparison { names, trials, unsteady: BTreeSet::new(), changed: BTreeSet::new() };
    comparison.compare(sent, kept, None);
    if !comparison.changed.is_empty()
        && let Some(again) = encode().as_deref().and_then(Item::root)
    {
        add_unsteady(kept, again, &mut comparison.unsteady);
    }
    if !comparison.unsteady.is_empty() {
        comparison.changed.clear();
        comparison.compare(sent, kept, None);
    }
    comparison.changed
}

/// Adds the positions of the parts that differ even from themselves, as a text with a fresh nonce does.
fn add_unsteady(kept: Item<'_>, again: Item<'_>, unsteady: &mut BTreeSet<usize>) {
    if kept.hash() == again.hash() {
        return;
    }
    let is_one_part: bool = match kept.major() {
        // Some of the bytes of a nonce are equal by chance.
        LIST => kept.parts().nth(TUPLE_MAX - 1).is_some() && kept.parts().all(|part| part.major() == POSITIVE),
        MAP => kept.entries().zip(again.entries()).any(|(first, second)| first.0.hash() != second.0.hash()),
        major => major != TAG,
    };
    if is_one_part {
        unsteady.insert(kept.range().start);
    } else {
        kept.parts().zip(again.parts()).for_each(|(first, second)| add_unsteady(first, second, unsteady));
    }
}

struct Comparison<'a> {
    names: &'a Names,
    /// They only find the field that reads a stored name.
    trials: Trials<'a>,
    unsteady: BTreeSet<usize>,
    changed: BTreeSet<String>,
}

impl Comparison<'_> {
    /// `field` is the nearest name from the type. It is never the key of a collection, which may be private.
    fn compare(&mut self, sent: Item<'_>, kept: Item<'_>, field: Option<&str>) {
        match (sent.major(), kept.major()) {
            _ if sent.hash() == kept.hash() || self.unsteady.contains(&kept.range().start) => {}
            (MAP, MAP) => self.compare_maps(sent, kept, field),
            (LIST, LIST) | (TAG, TAG) => {
                let (old, new): (Vec<Item<'_>>, Vec<Item<'_>>) = (sent.parts().collect(), kept.parts().collect());
                if old.len() != new.len() {
                    return self.note(field);
                }
                for (part, partner) in old.iter().zip(partners(&old, &new, self.names).into_iter().flatten()) {
                    self.compare(*part, partner, field);
                }
            }
            _ => self.note(field),
        }
    }

    fn compare_maps(&mut self, sent: Item<'_>, kept: Item<'_>, field: Option<&str>) {
        let names: &Names = self.names;
        let mut unclaimed: BTreeMap<u64, (Item<'_>, Item<'_>)> = kept.entries().map(|it| (it.0.hash(), it)).collect();
        let (is_struct, mut lacks_default): (bool, bool) = (names.is_struct(kept), false);
        let mut gone: Vec<(Item<'_>, Item<'_>)> = Vec::new();
        for (key, value) in sent.entries() {
            let is_default: bool = key.major() == TEXT && !key.is_marked() && is_empty(value.bytes());
            match unclaimed.remove(&key.hash()) {
                Some((_, partner)) => self.compare(value, partner, key.text().filter(|_| names.has(key)).or(field)),
                None if is_default && (is_struct || names.has_skipped(key)) => lacks_default |= !names.has_skipped(key),
                None => gone.push((key, value)),
            }
        }
        let mut new_fields: Vec<(Item<'_>, Item<'_>)> =
            unclaimed.into_values().filter(|it| is_struct && names.has(it.0)).collect();
        // Renamed fields mostly keep their order.
        new_fields.sort_unstable_by_key(|(key, _)| key.range().start);
        let path: Path = Path::default().then(sent.parts().next().filter(|key| names.has(*key)).map_or(0, Item::hash));
        for (key, value) in gone {
            // A collection can lose any number of keys, and each trial decodes the whole value.
            let may_be_field: bool = is_struct || field.is_none() && self.changed.is_empty();
            let reader: Option<String> =
                may_be_field.then(|| self.trials.reader_of(path, sent, [key, value])).flatten();
            let at: Option<usize> = match &reader {
                Some(reader) => new_fields.iter().position(|(name, _)| name.text() == Some(reader)),
                None => most_alike(value, &new_fields),
            };
            match at.map(|at| new_fields.remove(at)) {
                Some((name, renamed)) => self.compare(value, renamed, name.text()),
                None => self.note(reader.as_deref().or(field)),
            }
        }
        // An empty field that is gone may have become a filled one, as after a forgotten alias.
        for (name, _) in new_fields.into_iter().filter(|(_, value)| lacks_default && !is_empty(value.bytes())) {
            self.note(name.text());
        }
    }

    fn note(&mut self, field: Option<&str>) {
        self.changed.insert(field.map_or("the value".into(), |name| format!("the field `{name}`")));
    }
}

/// Returns the index of the field that `value` has probably become.
fn most_alike(value: Item<'_>, fields: &[(Item<'_>, Item<'_>)]) -> Option<usize> {
    let values = || fields.iter().map(|(_, new)| *new);
    let is_alike =
        |new: Item<'_>| new.major() == value.major() && matches!(new.major(), LIST | MAP) && !is_empty(new.bytes());
    values().position(|new| new.hash() == value.hash()).or_else(|| values().position(is_alike))
}
