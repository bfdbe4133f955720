//! Decodes a stored value, unless the type would drop a field or a variant without reading it.
//!
//! The stored value (`sent`) is decoded, and encoded again (`kept`). A part that `kept` lacks may only have been renamed. To find
//! out, the type gets the stored bytes with nonsense in that place: if it does not notice, it does not read the part. Watching
//! the decoder is not enough, because serde reads everything into a buffer for `flatten`, `tag` and `untagged`.
//!
//! A part may also come back as another value. Without a [`seal`], the writer's own type may have done that, and the value must
//! still open. With a seal, a part that comes back empty gets the same trial. Any other change is the work of the user's code,
//! and is only [logged](super::changes).
//!
//! Two searches run, because the first can be misled:
//!
//! 1. [`PairedSearch`] compares each part of `sent` with the part of `kept` that it has probably become.
//! 2. [`NameSearch`] pairs nothing, so a wrong pair cannot hide a loss. A name that is rarer in `kept` was dropped, renamed or
//!    pruned somewhere. It was dropped where the decoder has [skipped](super::skipped) its value. For the parts that serde
//!    buffers, each *site* with that name gets a trial. A site is the whole path to a field, as far as the bytes show it.

use super::cbor::{END, Item, LIST, MAP, NO_LENGTH, TAG, TEXT, is_empty, is_sealed, seal, with_entries};
use super::changes::{changed_fields, warn_once};
use super::described::{DescribedWriter, from_described, to_described};
use super::hash::join;
use super::names::Names;
use super::partners::{partners, survivors};
use super::skipped::{SkippedValues, skipped_values};
use super::trials::{Edit, NO_NAME, NONSENSE, OTHER_NAME, Outcome, Path, TRIALS_MAX, TUPLE_MAX, Trials};
use super::walk::{AnyValue, walk_any};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of differently shaped pruned parts that are examined. Each costs a decoding.
const PRUNED_KINDS_MAX: usize = 32;

/// Decodes a stored value. The error names the part that the type does not read.
pub(crate) fn from_whole<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    decode(bytes, is_sealed(bytes))
}

/// As [`from_whole`] for a value without a seal.
pub(crate) fn from_unsealed<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    decode(bytes, false)
}

/// Encodes the `value` that `bytes` have given. The result mostly equals `bytes`, if the type has changed nothing.
pub(crate) fn encode_again<T: Serialize>(value: &T, bytes: &[u8]) -> Result<Vec<u8>, String> {
    let mut again = to_described(value)?;
    if is_sealed(bytes) {
        seal(&mut again);
    }
    Ok(again)
}

fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8], is_sealed: bool) -> Result<T, String> {
    let value: T = from_described(bytes)?;
    let again = encode_again(&value, bytes)?;
    if again != bytes {
        let changed = find_loss(&value, (bytes, &again), is_sealed, &|| Trials::new::<T>(bytes), skipped_values::<T>)?;
        warn_once(std::any::type_name::<T>(), changed);
    }
    Ok(value)
}

/// Fails if `value`, which is encoded as `again`, lacks a part of `bytes`. Returns the fields that it has migrated.
fn find_loss<'a>(
    value: &dyn AnyValue,
    (bytes, again): (&[u8], &[u8]),
    is_sealed: bool,
    trials: &dyn Fn() -> Trials<'a>,
    skipped_values: fn(&[u8]) -> Result<SkippedValues, String>,
) -> Result<BTreeSet<String>, String> {
    let (sent, kept) = Item::root(bytes).zip(Item::root(again)).ok_or("the value has too many levels")?;
    if sent.hash() == kept.hash() {
        return Ok(BTreeSet::new());
    }
    let mut names = walk_any(value, Names::default())?;
    names.count_losses(sent, kept);
    let mut search = PairedSearch { is_sealed, names, trials: trials(), pruned: BTreeSet::new() };
    search.compare(sent, Some(kept), Path::default())?;
    if search.replaces(sent, Some(kept), Path::default())? {
        return Err("this program would replace the value, which it does not read".into());
    }
    check_names((sent, kept), is_sealed, (&search.names, &search.pruned), trials(), skipped_values)?;
    let encode = || walk_any(value, DescribedWriter::new()).ok().map(DescribedWriter::finish);
    Ok(changed_fields((sent, kept), &search.names, trials(), &encode))
}

type Entry<'a> = (Item<'a>, Item<'a>);

/// Looks for an unread part by comparing each stored part with its probable partner.
struct PairedSearch<'a> {
    is_sealed: bool,
    names: Names,
    trials: Trials<'a>,
    /// The positions of the parts that a collection reads and then drops, such as expired ones.
    pruned: BTreeSet<usize>,
}

impl PairedSearch<'_> {
    /// `kept` is what the type has probably made of `sent`. In a set or under a changed key, it may be wrong or unknown.
    fn compare(&mut self, sent: Item<'_>, kept: Option<Item<'_>>, path: Path) -> Result<(), String> {
        if let Some(kept) = kept.filter(|_| self.is_sealed) {
            self.check_empty_variant(sent, kept, path)?;
        }
        match (sent.major(), kept.filter(|kept| kept.major() == sent.major())) {
            (_, Some(kept)) if kept.hash() == sent.hash() => Ok(()),
            (MAP, kept) => self.compare_maps(sent, kept, path),
            (LIST | TAG, kept) => self.compare_lists(sent, kept, path),
            (TEXT, kept) if !self.names.is_kept(sent.hash()) => {
                // Either an alias, or `#[serde(other)]`.
                let is_variant = kept.is_some_and(|kept| self.names.has(kept))
                    || self.is_sealed && self.trials.is_open_enum(path, sent)?;
                if is_variant { self.must_read("variant", sent, path, sent, NO_NAME) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }

    /// Fails if another variant has replaced an unknown one such as `Limit(0)`, which looks like a struct with an empty field.
    fn check_empty_variant(&mut self, sent: Item<'_>, kept: Item<'_>, path: Path) -> Result<(), String> {
        let Some((name, _)) = sent.lone_entry().filter(|(key, value)| key.major() == TEXT && is_empty(value.bytes()))
        else {
            return Ok(());
        };
        let new: Item<'_> = kept.lone_entry().map_or(kept, |(key, _)| key);
        // `sent` may be a struct that was paired wrongly. Unlike a lenient enum, a struct rejects a text in its place.
        if self.names.has_variant(new) && new.hash() != name.hash() && !self.reads(sent, path.then(name.hash()))? {
            self.must_read("variant", name, path, name, NO_NAME)?;
        }
        Ok(())
    }

    fn compare_lists(&mut self, sent: Item<'_>, kept: Option<Item<'_>>, path: Path) -> Result<(), String> {
        let variant = kept.into_iter().flat_map(Item::parts).find(|item| self.names.has(*item));
        let (old, new) = (Vec::from_iter(sent.parts()), Vec::from_iter(kept.into_iter().flat_map(Item::parts)));
        let mut pairs = None;
        if let Some(kept) = kept.filter(|_| sent.major() == LIST && new.len() < old.len()) {
            let one_more = self.one_more_element(sent, path)?;
            // If the type does not read the list at all, do not fail here: an error that names the list's field is
            // clearer.
            if self.is_sealed
                && matches!(one_more, Outcome::Same | Outcome::SameWhereSteady)
                && self.reads(sent, path)?
            {
                return Err("this program would leave out an element of a list that it does not read".into());
            }
            if let Some(dropped) = only_dropped(sent, kept).filter(|it| it[0].major() != TEXT || variant.is_none())
                && one_more == Outcome::Rejected
                && self.trials.empties(path, sent, dropped[0].bytes())?
            {
                // The type reads the elements, and keeps only some.
                self.pruned.extend(dropped.iter().map(|it| it.range().start));
                return Ok(());
            }
            // The same, but the other elements have changed too, for example by a new field.
            if one_more == Outcome::Rejected
                && let Some(found) = survivors(&old, &new, &self.names)
                && let dropped = Vec::from_iter(old.iter().zip(&found).filter(|it| it.1.is_none()).map(|it| it.0))
                && dropped.iter().all(|it| it.major() != TEXT)
                && self.trials.empties(path, sent, dropped[0].bytes())?
            {
                self.pruned.extend(dropped.iter().map(|it| it.range().start));
                pairs = Some(found);
            }
        }
        let partners = pairs.unwrap_or_else(|| partners(&old, &new, &self.names));
        for (index, (item, partner)) in old.into_iter().zip(partners).enumerate() {
            if self.pruned.contains(&item.range().start) {
                continue;
            }
            let path = if self.is_sealed && item.major() == TEXT { path.at(index) } else { path };
            let is_astray = item.major() == TEXT && partner.is_some_and(|partner| partner.major() != TEXT);
            self.compare(item, if is_astray { variant } else { partner }, path)?;
            if !is_empty(item.bytes()) && self.replaces(item, partner, path)? {
                return Err("this program would replace an element of a list that it does not read".into());
            }
        }
        Ok(())
    }

    fn compare_maps(&mut self, map: Item<'_>, kept: Option<Item<'_>>, path: Path) -> Result<(), String> {
        let sent: Vec<_> = map.entries().collect();
        let is_lone = sent.len() == 1;
        let kept = kept.map(|kept| kept.entries().collect::<Vec<_>>());
        let (first, tag) = self.names.sort_of(&sent);
        // An enum in the first field, or as a key, may decide the type of the rest. Mostly it is data with many values.
        let is_data: bool =
            self.trials.is_scarce() && sent.iter().any(|(_, it)| Some(it.hash()) == tag && self.names.has_variant(*it));
        let path = path.then(join(first, tag.filter(|_| !is_data).unwrap_or(0)));
        // The fields of another variant prove nothing.
        let tag = tag.filter(|tag| self.names.is_kept(*tag));
        let kept = kept.filter(|kept| {
            !matches!((self.names.sort_of(kept), tag), ((key, Some(other)), Some(tag)) if key == first && other != tag)
        });
        let mut unclaimed: BTreeMap<_, _> = kept.iter().flatten().map(|entry| (entry.0.hash(), *entry)).collect();
        let partners: Vec<_> = sent.iter().map(|(key, _)| unclaimed.remove(&key.hash()).map(|it| it.1)).collect();
        let has_variant_keys = kept.iter().flatten().any(|(key, _)| self.names.has_variant_key(*key));
        let may_prune = kept.is_some() && unclaimed.is_empty() && !has_variant_keys;
        // Report a replaced value only after the loop. A later entry may be an unknown key that has taken the place of
        // a known one, and that error is clearer.
        let mut replaced = Ok(());
        for ((key, value), mut partner) in sent.into_iter().zip(partners) {
            let mut is_name = self.names.has(key);
            let is_filled = key.is_marked() || !is_empty(value.bytes());
            if partner.is_none() && may_prune && is_filled && self.prunes(map, (key, value), path)? {
                self.pruned.insert(value.range().start);
                continue;
            }
            if partner.is_none() && key.major() == TEXT && (is_filled || has_variant_keys) {
                // A lone name that the type knows is a variant, and the fields of another variant prove nothing.
                if !(is_name && is_lone) {
                    partner = self.successor(map, (key, value), &unclaimed, path)?;
                }
                // A struct ignores one more entry. A collection or an enum reads all values, but may merge keys.
                if !self.trials.one_more_entry(path, map, key)?.is_noticed() {
                    // A struct writes its tag, but does not read it.
                    let is_tag = self.names.has(value) && [key, value].iter().all(|it| self.names.is_kept(it.hash()));
                    if is_filled && !(kept.is_none() && is_tag) {
                        // Two types can share a path. A field that has found its new name says nothing about the other.
                        let likeness = partner.map_or(0, |it| 1 + u64::from(it.hash() == value.hash()));
                        self.must_read("field", key, path.at(likeness as usize), value, NONSENSE)?;
                    }
                    is_name = true;
                } else if kept.is_some() && !self.names.is_kept(key.hash()) {
                    self.must_read_key(map, (key, value), has_variant_keys, path)?;
                } else {
                    self.compare(key, None, path.then(0))?;
                }
            } else if partner.is_none() && key.major() != TEXT {
                self.compare(key, None, path.then(0))?;
                if kept.is_some() {
                    self.must_read_entry((key, value), unclaimed.values().next().map(|it| it.0), path)?;
                }
            }
            let is_data: bool = self.trials.is_scarce() && self.names.has_variant_key(key);
            let path = if is_name && !is_data { path.then(key.hash()) } else { path };
            self.compare(value, partner, path)?;
            let place = || if is_name { format!("the field `{}`", key.shown()) } else { "an entry of a map".into() };
            if is_filled && replaced.is_ok() && self.replaces(value, partner, path)? {
                replaced = Err(format!("this program would replace the value of {}, which it does not read", place()));
            }
        }
        replaced
    }

    /// Returns what has become of an entry whose key is gone: the value of one of the `new` entries, or nothing.
    fn successor<'b>(
        &mut self,
        map: Item<'_>,
        (key, value): Entry<'_>,
        new: &BTreeMap<u64, Entry<'b>>,
        path: Path,
    ) -> Result<Option<Item<'b>>, String> {
        let new = || new.values().take(TRIALS_MAX).copied();
        let has_fields = new().any(|(other, _)| self.names.has(other) && !self.names.has_variant_key(other));
        let reader = has_fields.then(|| self.trials.reader_of(path, map, [key, value])).flatten();
        let is_reader = |name: Item<'_>| reader.is_some() && name.text() == reader.as_deref();
        if let Some((_, renamed)) = new().find(|(other, _)| is_reader(*other)) {
            return Ok(Some(renamed));
        }
        // Without a proof, the new name probably has the most similar value.
        let distance = |other: &Item<'_>| other.bytes().len().abs_diff(value.bytes().len());
        let alike = || new().filter(|(_, other)| other.major() == value.major());
        let guess = alike().map(|it| it.1).min_by_key(|other| (other.hash() != value.hash(), distance(other)));
        // A field can also be written under its alias.
        let mut is_alias = |(other, value): &Entry<'_>| self.trials.reader_of(path, map, [*other, *value]) == reader;
        if let Some((_, renamed)) = reader.is_some().then(|| new().find(&mut is_alias)).flatten() {
            return Ok(Some(renamed));
        }
        // A large state has few spare trials, but its size must not decide whether it opens. So without trials, the field counts
        // as removed. The final comparison still logs it.
        let is_untried: bool = has_fields && !(self.trials.can_find_readers() && self.trials.has_spare());
        // An `untagged` enum hides serde's error. But a field that can stand beside the stored ones is none of them.
        let mut is_new = |(other, value): Entry<'_>| self.trials.ignores_added_entry(path, map, [other, value]);
        if guess.is_some_and(|guess| guess.hash() != value.hash())
            && (reader.is_some() || is_untried || has_fields && alike().all(&mut is_new))
            && matches!(self.trials.without(path, map, [key, value])?, Outcome::Same | Outcome::SameWhereSteady)
        {
            // The field is removed or skipped. But with `#[serde(from)]`, a fallback into another field looks the same.
            return Ok(None);
        }
        Ok(guess)
    }

    /// Returns whether `map` is a collection that reads the `entry` and then drops it, such as an expired one.
    fn prunes(&mut self, map: Item<'_>, (key, value): Entry<'_>, path: Path) -> Result<bool, String> {
        let is_strict = match key.major() {
            TEXT => self.trials.one_more_entry(path, map, key)?,
            _ => self.trials.replace(path.at(1), Edit::Nonsense, value, NONSENSE)?,
        };
        Ok(is_strict == Outcome::Rejected && self.trials.empties(path, map, &[key.bytes(), value.bytes()].concat())?)
    }

    /// Fails if a collection has put a fallback in place of a text `key`.
    fn must_read_key(
        &mut self,
        map: Item<'_>,
        (key, value): Entry<'_>,
        are_variants: bool,
        path: Path,
    ) -> Result<(), String> {
        // A migration of free texts can change more keys than there are trials. It reads them all if it tells two apart.
        if !are_variants {
            match self.trials.compare(path.then(0), Edit::TwoNames, key, [NO_NAME, OTHER_NAME])? {
                Outcome::Other => return Ok(()),
                // Encrypted keys hide their difference.
                Outcome::SameWhereSteady if self.trials.keeps_keys_apart(path.then(0), map, [key, value])? => {
                    return Ok(());
                }
                _ => {}
            }
        }
        // A type of keys that rejects an unknown text has no fallback either. Two maps can share a path, so a trial for
        // each key is the better proof while trials are left.
        if !are_variants
            && !self.trials.has_spare()
            && self.trials.replace(path.then(0), Edit::UnknownKey, key, NO_NAME)? == Outcome::Rejected
        {
            return Ok(());
        }
        self.must_read("field", key, path, key, NO_NAME)
    }

    /// Fails if a collection has left out an entry whose key is no text, or has given it the key `other` as a fallback.
    fn must_read_entry(&mut self, (key, value): Entry<'_>, other: Option<Item<'_>>, path: Path) -> Result<(), String> {
        let is_skipped = self.is_sealed
            && other.is_none()
            && self.trials.replace(path.at(1), Edit::Nonsense, value, NONSENSE)? == Outcome::Same;
        if is_skipped || key.is_integer() && self.replaces(key, other, path.then(0))? {
            return Err("this program would leave out an entry of a map that it does not read".into());
        }
        Ok(())
    }

    /// Returns whether the type has put an empty value in place of `sent` without reading it, as `skip_deserializing` does.
    fn replaces(&mut self, sent: Item<'_>, kept: Option<Item<'_>>, path: Path) -> Result<bool, String> {
        // A part that comes back filled may be one that is only written, such as a time stamp or a nonce. That also differs
        // under the writer's own type.
        let is_emptied = kept.is_some_and(|kept| is_empty(kept.bytes()) && kept.hash() != sent.hash());
        if !self.is_sealed || !is_emptied {
            return Ok(false);
        }
        let outcome = self.trials.replace(path, Edit::Nonsense, sent, NONSENSE)?;
        Ok(matches!(outcome, Outcome::Same | Outcome::SameWhereSteady))
    }

    fn one_more_element(&mut self, list: Item<'_>, path: Path) -> Result<Outcome, String> {
        let elements = list.parts().flat_map(Item::bytes).chain(NONSENSE).copied();
        let longer = Vec::from_iter([LIST | NO_LENGTH].into_iter().chain(elements).chain([END]));
        self.trials.replace(path, Edit::OneMore, list, &longer)
    }

    /// Returns whether the type reads `part` at all.
    fn reads(&mut self, part: Item<'_>, path: Path) -> Result<bool, String> {
        Ok(self.trials.replace(path, Edit::NoList, part, NO_NAME)?.is_noticed())
    }

    /// Fails unless the type notices `new` in place of `old`.
    fn must_read(&mut self, what: &str, name: Item<'_>, path: Path, old: Item<'_>, new: &[u8]) -> Result<(), String> {
        match self.trials.replace(path, Edit::Name(name.hash()), old, new)?.is_noticed() {
            true => Ok(()),
            false => Err(format!("this program does not know the {what} `{}`", name.shown())),
        }
    }
}

/// Returns the elements that the shorter list `kept` lacks, if it has nothing but elements of `sent`.
fn only_dropped<'a>(sent: Item<'a>, kept: Item<'_>) -> Option<Vec<Item<'a>>> {
    let mut unclaimed = BTreeMap::<u64, usize>::new();
    kept.parts().for_each(|item| *unclaimed.entry(item.hash()).or_default() += 1);
    let mut dropped = Vec::new();
    for item in sent.parts() {
        match unclaimed.get_mut(&item.hash()).filter(|count| **count > 0) {
            Some(count) => *count -= 1,
            None => dropped.push(item),
        }
    }
    unclaimed.values().all(|count| *count == 0).then_some(dropped)
}

/// Fails if the type does not read a filled field or a variant of `sent`. The error is the cause.
/// `pruned` has the positions of the parts that their collections drop.
fn check_names(
    (sent, kept): (Item<'_>, Item<'_>),
    is_sealed: bool,
    (names, pruned): (&Names, &BTreeSet<usize>),
    trials: Trials<'_>,
    skipped_values: fn(&[u8]) -> Result<SkippedValues, String>,
) -> Result<(), String> {
    let rarer = rarer_texts(sent, kept);
    if rarer.is_empty() {
        return Ok(());
    }
    let skipped = skipped_values(sent.bytes())?;
    // A struct also skips its tag, and a field that it computes. It writes these again, and skips them again.
    let again =
        if skipped.is_empty() { SkippedValues::new() } else { skipped_values(kept.bytes()).unwrap_or_default() };
    let rewritten =
        BTreeSet::from_iter(kept.texts().filter_map(|key| Some((again.get(&key.range().end)?, key.hash()))));
    for key in sent.texts().filter(|key| rarer.contains(&key.hash())) {
        let Some((owner, value)) = skipped.get(&key.range().end).and_then(|it| Some((it, key.next()?))) else {
            continue;
        };
        let is_tag = !owner.0.is_empty() && value.text() == Some(owner.0);
        if is_filled(key, value) && !is_tag && !rewritten.contains(&(owner, key.hash())) {
            return Err(unknown_field(key));
        }
    }
    let is_watched = |map: Item<'_>| {
        let (at, entry) =
            (map.parts().next().map_or(map.range().end, |it| it.range().start), [NO_NAME, NONSENSE].concat());
        let longer = with_entries(sent.bytes(), map.range().start, at..at, &entry, 1);
        std::panic::catch_unwind(|| skipped_values(&longer)).is_ok_and(|it| it.is_ok_and(|it| it.len() > skipped.len()))
    };
    let pruned = Pruned { starts: pruned, is_inside: false, is_watched: &is_watched, kinds: BTreeMap::new() };
    NameSearch { is_sealed, rarer, skipped: &skipped, names, pruned, trials }.visit(sent, 0)
}

fn is_filled(key: Item<'_>, value: Item<'_>) -> bool {
    key.is_marked() || !is_empty(value.bytes())
}

fn unknown_field(key: Item<'_>) -> String {
    format!("this program does not know the field `{}`", key.shown())
}

fn rarer_texts(sent: Item<'_>, kept: Item<'_>) -> BTreeSet<u64> {
    let [sent, kept] =
        [sent.texts().map(Item::hash).collect(), kept.texts().map(Item::hash).collect()].map(|mut all: Vec<u64>| {
            all.sort_unstable();
            all
        });
    let has_fewer =
        |equal: &&[u64]| kept.get(kept.partition_point(|it| *it < equal[0]) + equal.len() - 1) != equal.first();
    sent.chunk_by(u64::eq).filter(has_fewer).map(|equal| equal[0]).collect()
}

/// The parts that their collections read and then drop, such as expired entries. An edit inside them never changes the result,
/// so a trial would wrongly report a field that accepts any value as unread.
struct Pruned<'a> {
    starts: &'a BTreeSet<usize>,
    /// Whether the present item is such a part, or inside one.
    is_inside: bool,
    /// Whether the decoder would show an unknown field of this map.
    is_watched: &'a dyn Fn(Item<'_>) -> bool,
    /// The results of that, by the hash of the map's keys.
    kinds: BTreeMap<u64, bool>,
}

impl Pruned<'_> {
    /// Returns whether the fields of `map` get no trials, because it is pruned. The pruned part itself is exempt only
    /// if the decoder would show its unknown fields: such a field may be what keeps the part from being pruned.
    fn exempts(&mut self, map: Item<'_>) -> bool {
        if !self.starts.contains(&map.range().start) {
            return self.is_inside;
        }
        // Each index of a short list has its own site, so the keys stand for the type here.
        let kind = map.entries().map(|(key, _)| key.hash()).fold(0, join);
        if self.kinds.len() < PRUNED_KINDS_MAX {
            self.kinds.entry(kind).or_insert_with(|| (self.is_watched)(map));
        }
        self.kinds.get(&kind) == Some(&true)
    }
}

/// Looks for unread fields and variants by the names that have become rarer.
struct NameSearch<'a> {
    is_sealed: bool,
    rarer: BTreeSet<u64>,
    /// The values that the decoder skips. [`check_names`] has dealt with them.
    skipped: &'a SkippedValues,
    names: &'a Names,
    pruned: Pruned<'a>,
    trials: Trials<'a>,
}

impl NameSearch<'_> {
    fn visit(&mut self, item: Item<'_>, site: u64) -> Result<(), String> {
        let outer = self.pruned.is_inside;
        self.pruned.is_inside |= self.pruned.starts.contains(&item.range().start);
        let result = match item.major() {
            // A recursive type has any number of sites.
            _ if !self.trials.has_spare() => Ok(()),
            LIST | TAG => {
                let may_be_tuple = item.parts().nth(TUPLE_MAX).is_none();
                (1..)
                    .zip(item.parts())
                    .try_for_each(|(at, part)| self.visit(part, join(site, if may_be_tuple { at } else { 0 })))
            }
            MAP => self.visit_map(item, site),
            TEXT if self.is_sealed && self.rarer.contains(&item.hash()) => self.visit_text(item, site),
            _ => Ok(()),
        };
        self.pruned.is_inside = outer;
        result
    }

    /// Fails for a variant that `#[serde(other)]` has taken.
    fn visit_text(&mut self, text: Item<'_>, site: u64) -> Result<(), String> {
        let path = Path::default().then(site);
        if self.trials.is_open_enum(path, text)?
            && !self.trials.replace(path, Edit::Name(text.hash()), text, NO_NAME)?.is_noticed()
        {
            return Err(format!("this program does not know the variant `{}`", text.shown()));
        }
        Ok(())
    }

    fn visit_map(&mut self, map: Item<'_>, site: u64) -> Result<(), String> {
        let entries = Vec::from_iter(map.entries());
        // The known fields tell untagged variants apart.
        let known = entries.iter().filter(|(key, _)| self.names.has(*key)).map(|(key, _)| key.hash());
        let site = join(known.fold(site, join), self.names.sort_of(&entries).1.unwrap_or(0));
        let (is_lone, is_exempt) = (entries.len() == 1, self.pruned.exempts(map));
        for (key, value) in entries {
            if self.skipped.contains_key(&value.range().start) {
                continue;
            }
            let is_rarer = key.major() == TEXT && self.rarer.contains(&key.hash());
            let path = Path::default().then(site);
            // A struct ignores one more entry. A collection or an enum does not.
            let is_field = is_rarer
                && !is_exempt
                && is_filled(key, value)
                && !self.trials.one_more_entry(path, map, key)?.is_noticed();
            if is_field && !self.trials.replace(path, Edit::Name(key.hash()), value, NONSENSE)?.is_noticed() {
                return Err(unknown_field(key));
            }
            // The only key of a map may be the alias of a variant.
            let is_name = is_field || self.names.has(key) || is_rarer && is_lone;
            if key.major() != TEXT {
                self.visit(key, join(site, 1))?;
            }
            self.visit(value, join(site, if is_name { key.hash() } else { 0 }))?;
        }
        Ok(())
    }
}
