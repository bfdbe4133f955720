//! Decodes a stored value, unless the type would drop a part of it.
//!
//! The value is encoded again. A part that is missing then may only have another name now. So the type gets the bytes
//! with nonsense in that place: if it does not notice, it does not read the part. Watching the decoder would not tell,
//! because serde reads everything into a buffer for `flatten`, `tag` and `untagged`.
//!
//! A part may also come back as another value. Without a [`seal`], the writer's own type may have done that, and the
//! value must still open. With a seal, the same trials tell a migration from a type that does not read the part.

use super::cbor::{
    END, Item, LIST, MAP, NO_LENGTH, POSITIVE, SIMPLE, TAG, TEXT, is_empty, is_sealed, put_head, seal, with_entries,
};
use super::described::{from_described, to_described};
use super::hash::{join, of_text};
use super::trial::{Probe, probe};
use super::walk::{Group, Leaf, Name, Part, Walker, walk};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};

/// A text that names no field and no variant, and that text in three lists.
const NO_NAME: &[u8] = b"\x63\0?\0";
const NONSENSE: &[u8] = b"\x81\x81\x81\x63\0?\0";
/// Each trial decodes the whole value. A type needs about two for each field that it has renamed.
const TRIALS_MAX: usize = 1024;
/// A number below this may be a code for a variant. A larger one may be a time, which a type can move to the present.
const CODES_MAX: u64 = 1 << 16;

/// See the module. The error is the cause.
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
        let (sent, kept) = Item::root(bytes).zip(Item::root(&again)).ok_or("the value has too many levels")?;
        if sent.hash() != kept.hash() {
            let mut names = walk(&value, Names::default())?;
            names.count_losses(sent, kept);
            let (probe, noticed): (Probe, _) = (probe::<T>, BTreeMap::new());
            let mut search = Search { bytes, is_sealed, probe, names, unedited: None, noticed };
            search.compare(sent, Some(kept), Path::default())?;
        }
    }
    Ok(value)
}

/// Hashes of the texts that name something in a value.
#[derive(Default)]
struct Names {
    /// The names of fields and variants.
    of_type: BTreeSet<u64>,
    /// The keys of collections.
    keys: BTreeSet<u64>,
    /// The variants that are keys of collections.
    variant_keys: BTreeSet<u64>,
    /// How much rarer a name or a key has become, by the hash of its item.
    losses: BTreeMap<u64, i64>,
    is_in_key: bool,
}

impl Names {
    fn count_losses(&mut self, sent: Item<'_>, kept: Item<'_>) {
        for (text, loss) in sent.texts().map(|text| (text, 1)).chain(kept.texts().map(|text| (text, -1))) {
            if self.has(text) || self.has_key(text) {
                *self.losses.entry(text.hash()).or_default() += loss;
            }
        }
    }

    /// One part of the type may know a name that another part drops. So only a name without losses is surely known.
    fn is_kept(&self, hash: u64) -> bool {
        self.losses.get(&hash).is_some_and(|loss| *loss <= 0)
    }

    fn has_variant_key(&self, item: Item<'_>) -> bool {
        item.text().is_some_and(|text| self.variant_keys.contains(&of_text(text)))
    }

    fn has(&self, item: Item<'_>) -> bool {
        item.text().is_some_and(|text| self.of_type.contains(&of_text(text)))
    }

    fn has_key(&self, item: Item<'_>) -> bool {
        item.text().is_some_and(|text| self.keys.contains(&of_text(text)))
    }

    /// Tells maps of different types or variants apart: by their first field, and by its value if that is a tag.
    fn sort_of(&self, entries: &[Entry<'_>]) -> (u64, Option<u64>) {
        let first = entries.iter().find(|(key, _)| self.has(*key));
        first.map_or((0, None), |(key, value)| (key.hash(), self.has(*value).then(|| value.hash())))
    }
}

impl Walker for Names {
    type Open = ();

    fn leaf(&mut self, leaf: Leaf<'_>) {
        match leaf {
            Leaf::Text(key) if self.is_in_key => _ = self.keys.insert(of_text(key)),
            Leaf::Label(name) => _ = self.of_type.insert(of_text(name)),
            Leaf::Variant(variant) => {
                self.of_type.insert(of_text(variant.name));
                self.variant_keys.extend(self.is_in_key.then(|| of_text(variant.name)));
            }
            _ => {}
        }
    }

    fn open(&mut self, group: Group, _: Name) {
        if let Group::Variant(variant) = group {
            self.of_type.insert(of_text(variant.name));
        }
    }

    fn before(&mut self, _: &mut (), part: Part) {
        self.is_in_key = matches!(part, Part::Key);
        if let Part::Field(name) = part {
            self.of_type.insert(of_text(name));
        }
    }
}

type Entry<'a> = (Item<'a>, Item<'a>);

/// Stands for a place in the type, so that one trial decides for all elements of a collection. It has only the last
/// steps, because a recursive type has any number of paths.
#[derive(Copy, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Path([u64; 4]);

impl Path {
    fn then(self, step: u64) -> Path {
        let [_, a, b, c] = self.0;
        Path([a, b, c, step])
    }
}

/// The trials on a value that has changed. The first such value of a place decides for the others.
#[derive(Copy, Clone)]
enum Edit {
    Nonsense,
    Neighbour,
    OneMore,
}

fn replaced(bytes: &[u8], old: Item<'_>, new: &[u8]) -> Vec<u8> {
    [&bytes[..old.range().start], new, &bytes[old.range().end..]].concat()
}

/// Looks for a part of `bytes` that the type does not read.
struct Search<'a> {
    bytes: &'a [u8],
    is_sealed: bool,
    probe: Probe,
    names: Names,
    /// Two probes of `bytes`. They differ if a default is random, or comes from a clock.
    unedited: Option<[Option<u64>; 2]>,
    /// The results of the trials, by their place and by the hash of the edited name.
    noticed: BTreeMap<(Path, Option<u64>), bool>,
}

impl Search<'_> {
    /// `kept` is what the type has made of `sent`, if that is known.
    fn compare(&mut self, sent: Item<'_>, kept: Option<Item<'_>>, path: Path) -> Result<(), String> {
        match (sent.major(), kept.filter(|kept| kept.major() == sent.major())) {
            (_, Some(kept)) if kept.hash() == sent.hash() => Ok(()),
            (MAP, kept) => self.compare_maps(sent, kept, path),
            (LIST | TAG, kept) => self.compare_lists(sent, kept, path),
            // Either an alias, or `#[serde(other)]`.
            (TEXT, Some(kept)) if self.names.has(kept) && !self.names.is_kept(sent.hash()) => {
                self.must_read("variant", sent, path, sent, NO_NAME)
            }
            (SIMPLE, Some(kept)) => match (from_described::<f64>(sent.bytes()), from_described::<f64>(kept.bytes())) {
                (Ok(sent), Ok(kept)) if sent != kept && f64::from(sent as f32) == kept => {
                    Err("this program would round an `f64` to an `f32`".into())
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    fn compare_lists(&mut self, sent: Item<'_>, kept: Option<Item<'_>>, path: Path) -> Result<(), String> {
        if self.skips_elements(sent, kept, path)? {
            return Err("this program would leave out an element of a list that it does not read".into());
        }
        let variant = kept.into_iter().flat_map(Item::parts).find(|item| self.names.has(*item));
        // A hash set has another order now. Its wrong pairs cost trials, which show that the type reads those parts.
        let (mut kept, mut partner) = (kept.into_iter().flat_map(Item::parts), None);
        for item in sent.parts() {
            partner = kept.next().or(partner);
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
        let kept = kept.map(|kept| kept.entries().collect::<Vec<_>>());
        let (first, tag) = self.names.sort_of(&sent);
        let path = path.then(join(first, tag.unwrap_or(0)));
        // The fields of another variant prove nothing.
        let tag = tag.filter(|tag| self.names.is_kept(*tag));
        let kept = kept.filter(|kept| {
            !matches!((self.names.sort_of(kept), tag), ((key, Some(other)), Some(tag)) if key == first && other != tag)
        });
        let mut unclaimed: BTreeMap<_, _> = kept.iter().flatten().map(|(key, value)| (key.hash(), *value)).collect();
        let partners: Vec<_> = sent.iter().map(|(key, _)| unclaimed.remove(&key.hash())).collect();
        let has_variant_keys = kept.iter().flatten().any(|(key, _)| self.names.has_variant_key(*key));
        // An unknown key that has taken the place of a known one is the better cause, and may come later.
        let mut replaced = Ok(());
        for ((key, value), mut partner) in sent.into_iter().zip(partners) {
            let mut is_name = self.names.has(key);
            let is_filled = key.is_marked() || !is_empty(value.bytes());
            if partner.is_none() && key.major() == TEXT && (is_filled || has_variant_keys) {
                let at = key.range().start;
                let one_more =
                    |bytes: &[u8]| with_entries(bytes, map.range().start, at..at, &[NO_NAME, NONSENSE].concat(), 1);
                // A struct ignores one more entry. A collection or an enum reads all values, but may merge keys.
                if !self.notices((path, None), one_more)? {
                    if is_filled {
                        self.must_read("field", key, path, value, NONSENSE)?;
                    }
                    is_name = true;
                } else if kept.is_some() && !self.names.is_kept(key.hash()) {
                    self.must_read("field", key, path, key, NO_NAME)?;
                }
                // The new name probably has the most similar value.
                let alike = unclaimed.values().take(TRIALS_MAX).filter(|other| other.major() == value.major());
                let distance = |other: &Item<'_>| other.bytes().len().abs_diff(value.bytes().len());
                partner = alike.copied().min_by_key(|other| (other.hash() != value.hash(), distance(other)));
            }
            if partner.is_none() {
                self.compare(key, None, path.then(0))?;
            }
            let path = if is_name { path.then(key.hash()) } else { path };
            self.compare(value, partner, path)?;
            if is_filled && replaced.is_ok() && self.replaces(value, partner, path)? {
                let place = if is_name { format!("the field `{}`", key.shown()) } else { "an entry of a map".into() };
                replaced = Err(format!("this program would replace the value of {place}, which it does not read"));
            }
        }
        replaced
    }

    /// Returns whether the type has put a fallback in place of `sent`. Other changes are the type's own migration.
    fn replaces(&mut self, sent: Item<'_>, kept: Option<Item<'_>>, path: Path) -> Result<bool, String> {
        let Some(kept) = kept.filter(|kept| kept.hash() != sent.hash()) else { return Ok(false) };
        let mut neighbour = Vec::new();
        match sent.number() {
            _ if sent.major() != kept.major() || self.names.is_kept(sent.hash()) => {}
            Some(code @ ..CODES_MAX) => put_head(&mut neighbour, POSITIVE, code + 1),
            _ if sent.major() == TEXT => neighbour.extend(NO_NAME),
            _ => {}
        }
        if neighbour.is_empty() && !is_empty(kept.bytes()) {
            return Ok(false);
        }
        if self.ignores(Edit::Nonsense, path, sent, NONSENSE)? {
            // A field that is only written, such as the time of writing, differs under the writer's own type, too.
            return Ok(is_empty(kept.bytes()));
        }
        Ok(!neighbour.is_empty() && self.ignores(Edit::Neighbour, path, sent, &neighbour)?)
    }

    /// Returns whether a list has become shorter, and the type passes over elements that it cannot decode.
    fn skips_elements(&mut self, sent: Item<'_>, kept: Option<Item<'_>>, path: Path) -> Result<bool, String> {
        let is_shorter = |kept: Item<'_>| !is_empty(kept.bytes()) && kept.parts().count() < sent.parts().count();
        if sent.major() != LIST || !self.is_sealed || !kept.is_some_and(is_shorter) {
            return Ok(false);
        }
        let elements = sent.parts().flat_map(Item::bytes).chain(NONSENSE).copied();
        let longer = Vec::from_iter([LIST | NO_LENGTH].into_iter().chain(elements).chain([END]));
        self.ignores(Edit::OneMore, path, sent, &longer)
    }

    /// Returns whether it is proven that the type of a sealed value gives the same result with `new` in place of `old`.
    fn ignores(&mut self, edit: Edit, path: Path, old: Item<'_>, new: &[u8]) -> Result<bool, String> {
        if !self.is_sealed {
            return Ok(false);
        }
        let noticed = self.notices((path, Some(edit as u64)), |bytes| replaced(bytes, old, new))?;
        Ok(!noticed && self.unedited.is_some_and(|[first, second]| first == second))
    }

    /// Fails unless the type notices `new` in place of `old`.
    fn must_read(&mut self, what: &str, name: Item<'_>, path: Path, old: Item<'_>, new: &[u8]) -> Result<(), String> {
        match self.notices((path, Some(name.hash())), |bytes| replaced(bytes, old, new))? {
            true => Ok(()),
            false => Err(format!("this program does not know the {what} `{}`", name.shown())),
        }
    }

    fn notices(&mut self, trial: (Path, Option<u64>), edit: impl Fn(&[u8]) -> Vec<u8>) -> Result<bool, String> {
        if let Some(noticed) = self.noticed.get(&trial) {
            return Ok(*noticed);
        }
        if self.noticed.len() == TRIALS_MAX {
            return Err(format!("this program would drop or change the names in more than {TRIALS_MAX} places"));
        }
        let [first, second] = *self.unedited.get_or_insert_with(|| [self.bytes; 2].map(self.probe));
        let edited = (self.probe)(&edit(self.bytes));
        let noticed = edited.is_none() || first == second && edited != first;
        self.noticed.insert(trial, noticed);
        Ok(noticed)
    }
}
