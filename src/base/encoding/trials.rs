//! Decodes edited copies of a stored value, to see which parts its type reads.
//!
//! Each trial decodes the whole value, so outcomes are cached by their place in the type, and their number is limited.

use super::cbor::{Item, with_entries};
use super::described::from_described;
use super::round_trip::{Probe, SteadyProbe, probe, steady_probe};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;

/// `NO_NAME` is a CBOR text that names no field and no variant. `NONSENSE` is that text in three nested lists, and
/// `OTHER_NAME` is a second such text.
pub(super) const NO_NAME: &[u8] = b"\x63\0?\0";
pub(super) const NONSENSE: &[u8] = b"\x81\x81\x81\x63\0?\0";
pub(super) const OTHER_NAME: &[u8] = b"\x64\0?!\0";
/// A name that is no UTF-8, as a tag and as a variant. No `String` takes these.
const ODD_NAMES: [&[u8]; 2] = [b"\x41\xff", b"\xa1\x41\xff"];
/// A text as bytes, and behind a CBOR tag. A `String` takes the first from serde's buffer, and the second without it.
const ODD_TEXTS: [&[u8]; 2] = [b"\x41?", b"\xc6\x61?"];
/// Maximum number of trials, because each decodes the whole value. A type needs about two for each renamed field.
pub(super) const TRIALS_MAX: usize = 1024;
/// *Spare* trials only refine a result. They may decode [`SPARE_BYTES`] in all, but their number stays within this range.
const SPARE_TRIALS: (usize, usize) = (32, 256);
const SPARE_BYTES: usize = 64 << 20;
/// CBOR writes tuples as lists. So each index below this one has its own path, and all further elements share one.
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

/// The kind of edit in a trial. With the [`Path`], it is the key of the cached outcome.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edit {
    /// [`NONSENSE`] in place of a value.
    Nonsense,
    /// An unknown text as the key of a collection.
    UnknownKey,
    /// An unusual encoding of a name, by its number. Enums and strings accept different encodings.
    Odd(u8),
    /// A further element or entry, which is nonsense.
    OneMore,
    /// A text in place of a list or a struct.
    NoList,
    /// A collection with one element, compared with an empty one.
    Emptied,
    /// Two unknown texts in turn, compared with each other.
    TwoNames,
    /// Two equal unknown keys, compared with two different ones.
    TwoKeys,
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
    /// The last probe of `bytes`.
    unedited: Option<u64>,
    outcomes: BTreeMap<(Path, Edit), Outcome>,
    /// See [`Trials::reader_of`].
    readers: BTreeMap<(Path, u64), Option<String>>,
}

impl<'a> Trials<'a> {
    pub(super) fn new<T: Serialize + DeserializeOwned>(bytes: &'a [u8]) -> Self {
        let (unedited, outcomes, readers) = Default::default();
        let rejection = |edited: &[u8]| std::panic::catch_unwind(|| from_described::<T>(edited).err()).ok()?;
        Trials { bytes, probe: probe::<T>, steady_probe: steady_probe::<T>, rejection, unedited, outcomes, readers }
    }

    pub(super) fn has_spare(&self) -> bool {
        self.outcomes.len() < self.spare()
    }

    /// Returns whether [`Trials::reader_of`] can try another field.
    pub(super) fn can_find_readers(&self) -> bool {
        self.readers.len() < self.spare()
    }

    /// Returns whether at least a quarter of the `TRIALS_MAX` trials is used up.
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

    /// Returns the name of the field that reads `key`, which may be an alias. The trial adds the entry to `map`, and
    /// takes the name from serde's "duplicate field" error, which names the field and not its alias. `None` proves
    /// nothing.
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
    pub(super) fn ignores_added_entry(&mut self, path: Path, map: Item<'_>, [key, value]: [Item<'_>; 2]) -> bool {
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
    pub(super) fn keeps_keys_apart(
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

    /// Tries `new` in place of `old`.
    pub(super) fn replace(&mut self, path: Path, edit: Edit, old: Item<'_>, new: &[u8]) -> Result<Outcome, String> {
        self.run(path, edit, |bytes| replaced(bytes, old, new))
    }

    /// Returns whether the text `sent` is the variant of an enum with `#[serde(other)]`.
    pub(super) fn is_open_enum(&mut self, path: Path, sent: Item<'_>) -> Result<bool, String> {
        if self.compare(path, Edit::TwoNames, sent, [NO_NAME, OTHER_NAME])? != Outcome::SameWhereSteady {
            return Ok(false);
        }
        let mut takes = |edit, new| Ok::<_, String>(self.replace(path, edit, sent, new)? != Outcome::Rejected);
        // A migration may read a text and then discard it.
        let is_enum = takes(Edit::Odd(0), ODD_NAMES[0])?
            || takes(Edit::Odd(1), ODD_NAMES[1])?
            || !takes(Edit::Odd(2), ODD_TEXTS[0])? && !takes(Edit::Odd(3), ODD_TEXTS[1])?;
        Ok(is_enum && !takes(Edit::Nonsense, NONSENSE)?)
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
