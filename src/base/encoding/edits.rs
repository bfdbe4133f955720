//! Gives a type edited bytes, to see which parts of a value it reads.

use super::cbor::{Item, with_entries};
use super::described::{from_described, to_described};
use super::hash::join;
use super::trial::{Probe, probe};
use super::unsteady::{SteadyProbe, steady_probe};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};

/// A text that names no field and no variant, and that text in three lists.
pub(super) const NO_NAME: &[u8] = b"\x63\0?\0";
pub(super) const NONSENSE: &[u8] = b"\x81\x81\x81\x63\0?\0";
pub(super) const OTHER_NAME: &[u8] = b"\x64\0?!\0";
/// Each trial decodes the whole value. A type needs about two for each field that it has renamed.
pub(super) const TRIALS_MAX: usize = 1024;
/// Further trials, which only refine a result, end when they have decoded so many bytes; their number stays in this range.
const SPARE_TRIALS: (usize, usize) = (32, 256);
const SPARE_BYTES: usize = 64 << 20;
/// The elements of a list from this index on share a place. The earlier ones may be those of a tuple.
pub(super) const TUPLE_MAX: usize = 8;

/// Stands for a place in the type, so that one trial decides for all elements of a collection. It has only the last
/// steps, because a recursive type has any number of paths.
#[derive(Copy, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path {
    steps: [u64; 4],
    index: usize,
}

impl Path {
    pub(super) fn then(self, step: u64) -> Path {
        let [_, a, b, c] = self.steps;
        Path { steps: [a, b, c, step], index: 0 }
    }

    pub(super) fn at(self, index: usize) -> Path {
        Path { index: index.min(TUPLE_MAX), ..self }
    }
}

/// The purpose of a trial. The first value of a place decides for the others.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edit {
    Nonsense,
    /// Another text, or the number with this rank among the trials.
    Other(u8),
    /// An unusual encoding of a name, by its number. Enums and strings accept different encodings.
    Odd(u8),
    /// Zero, and the set of bits with this rank among the trials.
    Bits(u8),
    /// The number without this bit.
    Without(u8),
    /// No flags, and all low ones, to see whether the field is written then.
    Rewritten,
    OneMore,
    NoList,
    Emptied,
    TwoNames,
    TwoKeys,
    Rounded,
    /// The two floats next to the middle between two `f32`; and one of them beside its `f32`. Each exponent has
    /// its own trials, because a conversion may be exact only for small numbers.
    Midway(u8),
    Halfway(u8),
    /// The entry whose key has this hash is left out.
    Removed(u64),
    /// An entry with this key is added.
    Added(u64),
    /// The field or variant with this hash.
    Name(u64),
}

/// The result of decoding edited bytes.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Rejected,
    /// Another value than that of the stored bytes.
    Other,
    Same,
    /// The same, apart from parts that differ each time, such as a random default.
    SameWhereSteady,
    /// The stored bytes themselves give values that cannot be compared.
    Unknown,
}

impl Outcome {
    pub(super) fn is_noticed(self) -> bool {
        matches!(self, Outcome::Rejected | Outcome::Other)
    }
}

/// The trials on one stored value.
pub(super) struct Trials<'a> {
    bytes: &'a [u8],
    probe: Probe,
    steady_probe: SteadyProbe,
    rejection: fn(&[u8]) -> Option<String>,
    rewrite: fn(&[u8]) -> Option<Vec<u8>>,
    /// The last probe of `bytes`.
    unedited: Option<u64>,
    outcomes: BTreeMap<(Path, Edit), Outcome>,
    /// See [`Trials::place_of`].
    results: BTreeSet<Path>,
    /// See [`Trials::reader_of`].
    readers: BTreeMap<(Path, u64), Option<String>>,
}

impl<'a> Trials<'a> {
    pub(super) fn new<T: Serialize + DeserializeOwned>(bytes: &'a [u8]) -> Self {
        let (unedited, outcomes, results, readers) = Default::default();
        let rejection = |edited: &[u8]| std::panic::catch_unwind(|| from_described::<T>(edited).err()).ok()?;
        let rewrite =
            |edited: &[u8]| std::panic::catch_unwind(|| to_described(&from_described::<T>(edited).ok()?).ok()).ok()?;
        Trials {
            bytes,
            probe: probe::<T>,
            steady_probe: steady_probe::<T>,
            rejection,
            rewrite,
            unedited,
            outcomes,
            results,
            readers,
        }
    }

    pub(super) fn has_spare(&self) -> bool {
        self.outcomes.len() < self.spare()
    }

    /// Returns whether [`Trials::reader_of`] can try another field.
    pub(super) fn can_find_readers(&self) -> bool {
        self.readers.len() < self.spare()
    }

    /// Returns whether a quarter of all trials is used.
    pub(super) fn is_scarce(&self) -> bool {
        self.outcomes.len() >= TRIALS_MAX / 4
    }

    fn spare(&self) -> usize {
        (SPARE_BYTES / self.bytes.len()).clamp(SPARE_TRIALS.0, SPARE_TRIALS.1)
    }

    /// Tries `map` with an unknown entry in front of the key `before`.
    pub(super) fn one_more_entry(&mut self, path: Path, map: Item<'_>, before: Item<'_>) -> Result<Outcome, String> {
        let (at, entry) = (before.range().start, [NO_NAME, NONSENSE].concat());
        self.run(path, Edit::OneMore, |bytes| with_entries(bytes, map.range().start, at..at, &entry, 1))
    }

    /// Adds an entry to `map`, and returns the name of the field that then comes twice. Serde names a field, not its
    /// alias. `None` proves nothing.
    pub(super) fn reader_of(&mut self, path: Path, map: Item<'_>, [key, value]: [Item<'_>; 2]) -> Option<String> {
        if self.can_find_readers() {
            self.readers.entry((path, key.hash())).or_insert_with(|| {
                let (at, entry) = (map.parts().next()?.range().start, [key.bytes(), value.bytes()].concat());
                let why = (self.rejection)(&with_entries(self.bytes, map.range().start, at..at, &entry, 1))?;
                // Only the text tells: serde's errors have no kinds.
                Some(why.strip_prefix("duplicate field `")?.strip_suffix('`')?.into())
            });
        }
        self.readers.get(&(path, key.hash())).cloned()?
    }

    /// Returns whether spare trials show that one more entry in `map` changes nothing.
    pub(super) fn takes_beside(&mut self, path: Path, map: Item<'_>, [key, value]: [Item<'_>; 2]) -> bool {
        let edit = Edit::Added(key.hash());
        let may_try = self.has_spare() || self.outcomes.contains_key(&(path, edit));
        let Some(at) = map.parts().next().map(|first| first.range().start).filter(|_| may_try) else { return false };
        let entry = [key.bytes(), value.bytes()].concat();
        let outcome = self.run(path, edit, |bytes| with_entries(bytes, map.range().start, at..at, &entry, 1));
        matches!(outcome, Ok(Outcome::Same | Outcome::SameWhereSteady))
    }

    /// Tries `map` without an entry.
    pub(super) fn without(
        &mut self,
        path: Path,
        map: Item<'_>,
        [key, value]: [Item<'_>; 2],
    ) -> Result<Outcome, String> {
        let entry = key.range().start..value.range().end;
        self.run(path, Edit::Removed(key.hash()), |bytes| {
            with_entries(bytes, map.range().start, entry.clone(), &[], -1)
        })
    }

    /// Returns whether `map` keeps two unknown keys apart. The number of its entries shows that even if no key can be compared.
    pub(super) fn parts_keys(
        &mut self,
        path: Path,
        map: Item<'_>,
        [key, value]: [Item<'_>; 2],
    ) -> Result<bool, String> {
        let outcome = self.once(path, Edit::TwoKeys, |trials| {
            let [equal, different] = [NO_NAME, OTHER_NAME].map(|second| {
                let entries = [NO_NAME, value.bytes(), second].concat();
                with_entries(trials.bytes, map.range().start, key.range(), &entries, 1)
            });
            trials.judge_where_steady(&equal, &different)
        });
        Ok(outcome? == Outcome::Other)
    }

    /// Returns the place for the parts at `path` that come back as `result`. One type can both convert and fall back.
    pub(super) fn place_of(&mut self, path: Path, result: Item<'_>) -> Path {
        let own = path.then(join(result.hash(), path.index as u64));
        self.results.extend(self.has_spare().then_some(own));
        if self.results.contains(&own) { own } else { path }
    }

    /// Tries `new` in place of `old`.
    pub(super) fn replace(&mut self, path: Path, edit: Edit, old: Item<'_>, new: &[u8]) -> Result<Outcome, String> {
        self.run(path, edit, |bytes| replaced(bytes, old, new))
    }

    /// Returns whether the type writes the field `key` if it has no flags, or all low ones.
    pub(super) fn writes_again(&mut self, path: Path, map: Item<'_>, [key, value]: [Item<'_>; 2]) -> bool {
        let outcome = self.once(path, Edit::Rewritten, |trials| {
            let reader = trials.reader_of(path, map, [key, value]);
            let is_name = |it: &Item<'_>| it.text() == key.text() || it.text() == reader.as_deref();
            let count = |bytes: &[u8]| Some(Item::root(&(trials.rewrite)(bytes)?)?.texts().filter(is_name).count());
            let before = count(trials.bytes);
            let is_more =
                [&b"\x18\x7f"[..], b"\0"].iter().any(|new| count(&replaced(trials.bytes, value, new)) > before);
            if is_more { Outcome::Other } else { Outcome::Same }
        });
        outcome != Ok(Outcome::Same)
    }

    fn run(&mut self, path: Path, edit: Edit, of: impl Fn(&[u8]) -> Vec<u8>) -> Result<Outcome, String> {
        self.once(path, edit, |trials| trials.judge(&of(trials.bytes)))
    }

    /// Returns whether the type reads `collection` as empty if that has only the `part`, an element or an entry.
    pub(super) fn empties(&mut self, path: Path, collection: Item<'_>, part: &[u8]) -> Result<bool, String> {
        let (none, alone) = ([collection.major()], [&[collection.major() | 1], part].concat());
        Ok(self.compare(path, Edit::Emptied, collection, [&none, &alone])? == Outcome::SameWhereSteady)
    }

    /// Compares the results of two edits with each other.
    pub(super) fn compare(
        &mut self,
        path: Path,
        edit: Edit,
        old: Item<'_>,
        new: [&[u8]; 2],
    ) -> Result<Outcome, String> {
        self.once(path, edit, |trials| {
            let [first, second] = new.map(|new| replaced(trials.bytes, old, new));
            trials.judge_where_steady(&first, &second)
        })
    }

    fn once(&mut self, path: Path, edit: Edit, trial: impl FnOnce(&mut Self) -> Outcome) -> Result<Outcome, String> {
        if let Some(outcome) = self.outcomes.get(&(path, edit)) {
            return Ok(*outcome);
        }
        if self.outcomes.len() == TRIALS_MAX {
            return Err(format!("this program would drop or change the names in more than {TRIALS_MAX} places"));
        }
        let outcome = trial(self);
        self.outcomes.insert((path, edit), outcome);
        Ok(outcome)
    }

    fn judge(&mut self, edited: &[u8]) -> Outcome {
        let before = self.unedited.or_else(|| (self.probe)(self.bytes));
        self.unedited = before;
        match (self.probe)(edited) {
            None => return Outcome::Rejected,
            result if result == before => return Outcome::Same,
            Some(_) => {}
        }
        // A default may be random, or come from a clock that has just ticked.
        self.unedited = (self.probe)(self.bytes);
        if self.unedited == before {
            return Outcome::Other;
        }
        self.judge_where_steady(self.bytes, edited)
    }

    fn judge_where_steady(&self, first: &[u8], second: &[u8]) -> Outcome {
        match (self.steady_probe)(first, second) {
            Some(true) => Outcome::SameWhereSteady,
            Some(false) => Outcome::Other,
            None => Outcome::Unknown,
        }
    }
}

fn replaced(bytes: &[u8], old: Item<'_>, new: &[u8]) -> Vec<u8> {
    [&bytes[..old.range().start], new, &bytes[old.range().end..]].concat()
}
