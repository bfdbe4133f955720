//! Logs the fields whose stored content a type changes while it decodes them.
//!
//! Such a change may be the user's migration, so refusing it could lock a correct state. The stored value (`sent`) is compared
//! with the decoded value after encoding it again (`kept`), and every stored part needs an equal partner of its own. So a wrong
//! pairing can cause a needless warning, but hides no loss. New fields, renamed fields, and the order in a list are no changes.

use super::cbor::{Item, LIST, MAP, POSITIVE, TAG, TEXT, is_empty};
use super::names::Names;
use super::partners::partners;
use super::trials::{Path, TUPLE_MAX, Trials};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

/// The types and fields that were logged already. The program's types bound their number.
static REPORTED: Mutex<BTreeSet<(&'static str, String)>> = Mutex::new(BTreeSet::new());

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
        // A long list of numbers may be a nonce, some of whose bytes are equal by chance. So it counts as one part.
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
    /// Used only to find the field that reads a stored name as its alias.
    trials: Trials<'a>,
    unsteady: BTreeSet<usize>,
    changed: BTreeSet<String>,
}

impl Comparison<'_> {
    /// Notes where `kept` differs from `sent`. `field` is the nearest enclosing field or variant name, for the warning.
    /// It is never the key of a collection, because keys may be private data.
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

/// Logs each of the `places` of the type `owner`, once in a process.
pub(super) fn warn_once(owner: &'static str, places: BTreeSet<String>) {
    for place in places {
        let is_new = REPORTED.lock().unwrap_or_else(PoisonError::into_inner).insert((owner, place.clone()));
        if is_new {
            log::warn!(
                target: "nodewright::encoding",
                "{owner} changes or drops what is stored in {place}. That counts as its migration, and the next write \
                 keeps it. If you do not intend that, stop this program and use the one that wrote the value"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::encoding::{decode_whole, encode_whole};
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Deserializer, Serialize};
    use std::collections::{BTreeMap, HashSet};

    #[derive(Serialize, Deserialize)]
    struct Stored<T> {
        value: T,
    }

    fn reported<T: Serialize + DeserializeOwned>(value: impl Serialize + DeserializeOwned) -> Vec<String> {
        decode_whole::<T>(&encode_whole(&Stored { value }).unwrap()).unwrap();
        let all = REPORTED.lock().unwrap();
        all.iter().filter(|(owner, _)| *owner == std::any::type_name::<T>()).map(|(_, place)| place.clone()).collect()
    }

    /// Defines a type whose field is read as `$change` makes it.
    macro_rules! reader {
        ($name:ident, $type:ty, $change:expr) => {
            #[derive(Serialize)]
            struct $name {
                value: $type,
            }
            impl<'de> Deserialize<'de> for $name {
                fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                    Ok($name { value: Stored::<$type>::deserialize(from).map(|it| it.value).map($change)? })
                }
            }
        };
    }

    #[test]
    fn a_replacement_that_may_be_a_migration_is_named() {
        #[derive(Serialize, Deserialize)]
        struct Unread {
            #[serde(skip_deserializing, default = "large")]
            value: u64,
        }
        fn large() -> u64 {
            1 << 40
        }
        reader!(Version, u32, |_| 3);
        reader!(Limit, u32, |it| it.min(64));
        reader!(Dated, String, |_| "unknown since 2024".into());
        reader!(Scopes, String, |it| it.replace(" admin", ""));
        reader!(Rounded, u32, |it| it / 100 * 100);
        #[derive(Serialize, Deserialize)]
        #[serde(untagged)]
        enum Amount {
            Float(f64),
        }
        let all = [
            reported::<Stored<Amount>>(5),
            reported::<Version>(2),
            reported::<Limit>(70),
            reported::<Dated>("gold".to_string()),
            reported::<Unread>(1_u64 << 30),
            reported::<Scopes>("read admin".to_string()),
            reported::<Rounded>(1234),
        ];
        assert_eq!(all, [["the field `value`"]; 7]);

        reader!(Cents, u64, |it| it.saturating_mul(100));
        assert_eq!(reported::<Cents>(7), ["the field `value`"]);
    }

    #[test]
    fn another_order_a_new_name_a_new_field_and_a_fresh_nonce_are_not_named() {
        fn five() -> u8 {
            5
        }
        #[derive(Serialize, Deserialize)]
        struct Grown {
            #[serde(alias = "value")]
            tags: HashSet<String>,
            #[serde(default = "five")]
            limit: u8,
        }
        #[derive(Deserialize)]
        struct Nonce(std::cell::Cell<u64>);
        impl Serialize for Nonce {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                self.0.set(self.0.get() + 1);
                to.serialize_u64(self.0.get())
            }
        }
        let set = || HashSet::<String>::from_iter((0..40).map(|it| it.to_string()));
        let all =
            [reported::<Stored<HashSet<String>>>(set()), reported::<Grown>(set()), reported::<Stored<Nonce>>(1 << 20)];
        assert_eq!(all, [[""; 0]; 3]);
    }

    #[test]
    fn a_dropped_default_is_named_only_if_a_filled_field_takes_its_place() {
        #[derive(Serialize, Deserialize, Default)]
        struct New {
            extras: std::collections::BTreeMap<String, u8>,
            limit: Option<u8>,
        }
        #[derive(Serialize, Deserialize)]
        struct Old {
            extras: serde_json::Value,
        }
        #[derive(Serialize, Deserialize)]
        struct Renamed {
            #[serde(default = "thirty")]
            most: u8,
        }
        fn thirty() -> u8 {
            30
        }
        assert_eq!(reported::<Stored<Old>>(New { extras: [("extras".into(), 1)].into(), limit: None }), [""; 0]);
        assert_eq!(reported::<Renamed>(None::<u8>), ["the field `most`"]);
    }

    /// No trial can know each rule that a user's code may have.
    #[test]
    fn a_change_that_no_trial_refuses_is_named() {
        fn without<'de, D: Deserializer<'de>, const CODE: u8>(from: D) -> Result<Option<u8>, D::Error> {
            u8::deserialize(from).map(|code| Some(code).filter(|code| *code != CODE))
        }
        #[derive(Serialize, Deserialize)]
        struct Plan {
            #[serde(alias = "value", deserialize_with = "without::<_, 8>", skip_serializing_if = "Option::is_none")]
            tier: Option<u8>,
        }
        #[derive(Serialize, Deserialize)]
        struct Flat {
            #[serde(flatten)]
            plan: Plan,
        }
        type Balances = std::collections::BTreeMap<String, u32>;
        reader!(Halved, Vec<u8>, |it| it.into_iter().rev().map(|code| code / 2).collect());
        reader!(Raised, u8, |it| it.max(1));
        reader!(Cut, Balances, |it| it.into_iter().map(|(name, sum)| (name.replace("-old", ""), sum)).collect());
        reader!(Known, Balances, |it| it.into_iter().filter(|(name, _)| name == "read").collect());
        reader!(Negated, Balances, |it| it.into_iter().map(|(name, sum)| (name, sum ^ 1)).collect());
        reader!(Rows, Vec<Vec<u8>>, |it| it.into_iter().filter(|row| !row.is_empty()).collect());
        #[derive(Serialize, Deserialize)]
        struct Removed {
            #[serde(skip_serializing, rename = "value")]
            _is_paid: bool,
            #[serde(default = "yes")]
            is_active: bool,
        }
        fn yes() -> bool {
            true
        }
        assert_eq!(reported::<Removed>(true), ["the field `value`"]);
        let rights = || Balances::from([("read".into(), 1), ("export".into(), 0)]);
        assert_eq!([reported::<Plan>(8), reported::<Flat>(8)], [["the field `tier`"]; 2]);
        let all = [
            reported::<Known>(rights()),
            reported::<Negated>(rights()),
            reported::<Rows>(vec![vec![1_u8], vec![]]),
            reported::<Halved>(vec![9_u8, 21]),
            reported::<Raised>(0),
            reported::<Cut>(Balances::from([("private-old".into(), 4)])),
        ];
        assert_eq!(all, [["the field `value`"]; 6]);
    }

    #[test]
    fn a_collection_that_loses_elements_is_named() {
        type Balances = BTreeMap<String, u32>;
        reader!(Codes, Vec<u8>, |it| it.into_iter().filter(|code| *code < 2).collect());
        reader!(Rights, Vec<String>, |it| it.into_iter().filter(|right| right == "read").collect());
        reader!(Currencies, Balances, |it| it.into_iter().filter(|(name, _)| name == "EUR").collect());
        reader!(Merged, Balances, |it| it.into_iter().map(|(name, sum)| (name.to_lowercase(), sum)).collect());
        let balances = |first: &str, second: &str| Balances::from([(first.into(), 900), (second.into(), 5)]);
        let all = [
            reported::<Codes>(vec![1_u8, 3]),
            reported::<Rights>(vec!["audit".to_string()]),
            reported::<Currencies>(balances("CHF", "EUR")),
            reported::<Merged>(balances("A", "a")),
            reported::<Stored<HashSet<u8>>>(vec![1_u8, 1]),
        ];
        assert_eq!(all, [["the field `value`"]; 5]);
    }

    #[test]
    fn an_unknown_code_is_named_although_its_field_is_skipped_and_has_an_alias() {
        fn known<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
            u8::deserialize(from).map(|code| if code < 3 { code } else { 0 })
        }
        fn is_zero(code: &u8) -> bool {
            *code == 0
        }
        #[derive(Serialize, Deserialize)]
        struct Plan {
            #[serde(default, alias = "value", deserialize_with = "known", skip_serializing_if = "is_zero")]
            tier: u8,
        }
        assert_eq!(reported::<Plan>(3), ["the field `tier`"]);
    }

    #[test]
    fn a_default_for_an_unknown_value_and_lost_precision_are_named() {
        reader!(Currency, Option<String>, |it| it.filter(|name| name == "EUR"));
        reader!(Plan, String, |it| if it == "gold" { it } else { "other".into() });
        reader!(Code, i64, |it| if it < 3 { it } else { 0 });
        reader!(Flags, u32, |it| it & 3);
        reader!(Keys, std::collections::BTreeMap<u8, u8>, |it| it.into_values().map(|sum| (0, sum)).collect());
        #[derive(Serialize, Deserialize)]
        #[serde(untagged)]
        enum Amount {
            Float(f64),
        }
        let all = [
            reported::<Currency>(Some("CHF".to_string())),
            reported::<Plan>("platinum".to_string()),
            reported::<Code>(201),
            reported::<Flags>(0x10_0001),
            reported::<Keys>(std::collections::BTreeMap::from([(7_u8, 1_u8)])),
            reported::<Stored<f32>>(0.1_f64),
            reported::<Stored<Amount>>((1_u64 << 53) + 1),
            reported::<Stored<serde_json::Value>>(f64::INFINITY),
        ];
        assert_eq!(all, [["the field `value`"]; 8]);
    }

    #[test]
    fn unknown_flags_are_named_although_their_field_is_no_longer_written() {
        fn known<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u8>, D::Error> {
            u8::deserialize(from).map(|bits| Some(bits & 7).filter(|bits| *bits != 0))
        }
        #[derive(Serialize, Deserialize)]
        struct Flags {
            #[serde(deserialize_with = "known", skip_serializing_if = "Option::is_none")]
            value: Option<u8>,
        }
        assert_eq!(reported::<Flags>(8), ["the field `value`"]);
    }
}
