//! Marks the empty fields of a stored value that an older program must not drop.
//!
//! A program drops an unknown field that is empty, so that a type can gain fields node by node. But `Some(0)` looks
//! empty too, and so does a zero whose default is 5. Only the writer has the type that can tell. It decodes the value
//! without the field, and marks the field if that makes a difference. A variant such as `Limit(0)` looks like a struct with
//! an empty field, so it always gets the mark.
//!
//! A *case* is a type, a field and an empty value. Each case is tried once, and the result is cached.
//!
//! That is not enough if a type computes a default from other fields, or from which fields are present. So each value is also
//! decoded without all its presumed defaults. An older type may know some of these fields, so each is also left out alone. That
//! takes many decodings, and is done once for each *pattern*: the empty fields that the structs of a value have together.

use super::cbor::{is_empty, mark, seal, with_entries};
use super::described::DescribedWriter;
use super::hash::{Hasher, ValueHash, join, of_bytes, of_text};
use super::round_trip::{Probe, SteadyProbe, probe, steady_probe, try_described};
use super::walk::{Group, Leaf, Name, Part, Walker, walk};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, PoisonError, RwLock};

/// Maximum number of cases in one stored type. Further cases are marked without a trial.
const CASES_MAX: usize = 4096;
/// The trials of a larger value use only a few elements of each collection.
const SAMPLE_BYTES: usize = 256 << 10;
/// A larger snapshot is not decoded as a whole, because that needs the memory of a second state. It relies on the cached cases.
const CONFIRMED_BYTES_MAX: usize = 64 << 20;
const BUFFER_BYTES: usize = 64 << 10;
/// The cases of each stored type, shared by all threads. Names of types are not unique, so the key is the address of
/// the type's probe. No user's code runs under the lock.
static KNOWN_CASES: RwLock<BTreeMap<usize, Cases>> = RwLock::new(BTreeMap::new());
/// Maximum number of patterns in a program, and of the bytes that the trials of one pattern decode. Beyond these, the
/// fields are only left out together.
const PATTERNS_MAX: usize = 16_384;
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The patterns that have passed. No user's code runs under the lock.
static PASSED_PATTERNS: RwLock<BTreeSet<u64>> = RwLock::new(BTreeSet::new());

/// For each case, whether the field has its default.
type Cases = Arc<BTreeMap<u64, bool>>;

/// Encodes a value with marks and a seal. The caller checks that the value is read back.
pub(super) fn to_marked<T: Serialize + DeserializeOwned>(value: &T) -> Result<(Vec<u8>, ValueHash), String> {
    let probe: Probe = probe::<T>;
    let write = |cases| {
        walk(value, (Marker::new(cases, Goal::Bytes), Hasher::default())).map(|(marker, it)| (marker, it.finish()))
    };
    let (mut marker, mut hash) = write(known(probe))?;
    if !marker.untried.is_empty() {
        (marker, hash) = write(learn(value, probe, marker)?)?;
    }
    if let Some(cases) = corrected(value, hash, marker.position(), &marker.cases, &marker.met) {
        (marker, hash) = write(cases)?;
    }
    let mut bytes = marker.writer.finish();
    seal(&mut bytes);
    Ok((bytes, hash))
}

/// As [`to_marked`], without holding all its bytes.
pub(crate) fn write_marked<T: Serialize + DeserializeOwned>(value: &T, out: &mut dyn io::Write) -> io::Result<()> {
    let cases = cases_of_snapshot(value).map_err(io::Error::other)?;
    let mut marker = walk(value, Marker::new(cases, Goal::Stream(out))).map_err(io::Error::other)?;
    marker.flush();
    marker.error.map_or(Ok(()), Err)
}

fn cases_of_snapshot<T: Serialize + DeserializeOwned>(value: &T) -> Result<Cases, String> {
    let (probe, mut nowhere): (Probe, _) = (probe::<T>, io::sink());
    let (mut first, hasher) = walk(value, (Marker::new(known(probe), Goal::Stream(&mut nowhere)), Hasher::default()))?;
    let (bytes, met) = (first.position(), std::mem::take(&mut first.met));
    let cases = learn(value, probe, first)?;
    let own = (bytes <= CONFIRMED_BYTES_MAX).then(|| corrected(value, hasher.finish(), bytes, &cases, &met));
    Ok(own.flatten().unwrap_or(cases))
}

/// The cache may call an empty field a default although this value does not decode correctly without it. Then returns a
/// copy of `cases`, for this value alone, in which such fields are no defaults. Otherwise returns `None`.
fn corrected<T>(value: &T, hash: ValueHash, bytes: usize, cases: &Cases, met: &BTreeSet<u64>) -> Option<Cases>
where
    T: Serialize + DeserializeOwned,
{
    let arrives_without = |left_out: &[u64]| {
        let Ok(marker) = walk(value, Marker::new(cases.clone(), Goal::Without(left_out))) else { return false };
        catch_unwind(AssertUnwindSafe(|| try_described(value, hash, &marker.writer.finish()).is_ok())).unwrap_or(false)
    };
    corrected_by(&arrives_without, probe::<T>, bytes, cases, met)
}

/// The part of [`corrected`] that is compiled once for all types.
fn corrected_by(
    arrives_without: &dyn Fn(&[u64]) -> bool,
    probe: Probe,
    bytes: usize,
    cases: &Cases,
    met: &BTreeSet<u64>,
) -> Option<Cases> {
    let defaults = Vec::from_iter(met.iter().copied().filter(|case| cases.get(case) == Some(&true)));
    let pattern = met.iter().copied().fold(probe as usize as u64, join);
    let needed = needed_defaults(&defaults, pattern, bytes, arrives_without);
    let marked = needed.iter().map(|case| (*case, false));
    (!needed.is_empty()).then(|| Arc::new(BTreeMap::clone(cases).into_iter().chain(marked).collect()))
}

fn known(probe: Probe) -> Cases {
    KNOWN_CASES.read().unwrap_or_else(PoisonError::into_inner).get(&(probe as usize)).cloned().unwrap_or_default()
}

/// Decides the cases that `first` has met in `value`, and returns all cases of the type.
fn learn<T: Serialize + DeserializeOwned>(value: &T, probe: Probe, first: Marker<'_>) -> Result<Cases, String> {
    learn_by(&|marker| walk(value, marker), probe, steady_probe::<T>, first)
}

/// The part of [`learn`] that is compiled once for all types.
fn learn_by(
    walk: &dyn Fn(Marker<'_>) -> Result<Marker<'_>, String>,
    probe: Probe,
    steady_probe: SteadyProbe,
    mut first: Marker<'_>,
) -> Result<Cases, String> {
    if first.untried.is_empty() {
        return Ok(first.cases);
    }
    // A type may reject a thin sample, even with a panic.
    let may_thin = first.position() > SAMPLE_BYTES && cfg!(panic = "unwind");
    for is_thin in [true, false].into_iter().skip(usize::from(!may_thin)) {
        let sample = walk(Marker::new(first.cases.clone(), Goal::Sample { is_thin }))?;
        if let Some(new) = sample.try_cases(probe, steady_probe) {
            let mut known = KNOWN_CASES.write().unwrap_or_else(PoisonError::into_inner);
            let cases = known.entry(probe as usize).or_default();
            Arc::make_mut(cases).extend(new);
            return Ok(cases.clone());
        }
    }
    Ok(first.cases)
}

/// What a [`Marker`] writes.
enum Goal<'o> {
    Bytes,
    Stream(&'o mut dyn io::Write),
    /// Bytes for trials. With `is_thin`, each collection keeps only its first element, and those with a new case.
    Sample {
        is_thin: bool,
    },
    /// Bytes without the fields of these cases, which are sorted.
    Without(&'o [u64]),
}

/// The walker that writes CBOR with marks, and collects the cases that it meets.
pub(super) struct Marker<'o> {
    writer: DescribedWriter,
    goal: Goal<'o>,
    cases: Cases,
    /// The first field of each new case: where its map begins, and its entry. Only a sample has the right positions.
    untried: BTreeMap<u64, (usize, Range<usize>)>,
    /// The value's cases that are tried, or will be; and hashes of the cases that one struct has together.
    met: BTreeSet<u64>,
    /// The hash of the part that has just ended, if that part is a label.
    label: Option<u64>,
    /// Whether the part that has just ended is a `Some`.
    is_some: bool,
    /// The case of the last field that has had its default.
    default: Option<u64>,
    flushed: usize,
    error: Option<io::Error>,
}

/// An open group, and its present entry.
pub(super) struct Place {
    group: Group,
    owner: Name,
    needs_end: bool,
    start: usize,
    entries: usize,
    /// A hash of the earlier fields' names and of the tags. They tell the variants of one type apart. With `flatten`,
    /// only the first name counts, because serde does not report the fields that it skips there.
    variant: u64,
    /// The hash of the entry's name, if the entry is a field.
    field: Option<u64>,
    entry_start: usize,
    value_start: usize,
    untried_before: usize,
    /// A hash of the cases in this group.
    cases: u64,
}

impl<'o> Marker<'o> {
    fn new(cases: Cases, goal: Goal<'o>) -> Self {
        let (writer, untried) = (DescribedWriter::new(), BTreeMap::new());
        Marker {
            writer,
            goal,
            cases,
            untried,
            met: BTreeSet::new(),
            label: None,
            is_some: false,
            default: None,
            flushed: 0,
            error: None,
        }
    }

    /// Returns `None` if the type rejects this sample.
    fn try_cases(self, probe: Probe, steady_probe: SteadyProbe) -> Option<Vec<(u64, bool)>> {
        let sample = self.writer.finish();
        let whole = probe(&sample)?;
        let is_steady = probe(&sample) == Some(whole);
        let is_default = |(map, entry)| {
            let without = with_entries(&sample, map, entry, &[], -1);
            if is_steady { probe(&without) == Some(whole) } else { steady_probe(&sample, &without) == Some(true) }
        };
        Some(self.untried.into_iter().map(|(case, field)| (case, is_default(field))).collect())
    }

    #[inline]
    fn position(&mut self) -> usize {
        self.flushed + self.writer.out().len()
    }

    fn flush(&mut self) {
        if let Goal::Stream(out) = &mut self.goal {
            let bytes = self.writer.out();
            let length = bytes.len();
            if self.flushed == 0 {
                seal(bytes);
            }
            self.error = self.error.take().or_else(|| out.write_all(bytes).err());
            self.flushed += length;
            bytes.clear();
        }
    }

    /// Marks the entry that has just ended, if it is empty and may not be its field's default.
    fn mark_field(&mut self, place: &mut Place, type_name: Name) {
        // An entry that is partly flushed is not empty: the writer flushes only after a part, and an empty value has no parts.
        let Some(entry_start) = place.entry_start.checked_sub(self.flushed) else { return };
        let out = self.writer.out();
        let value = &out[place.value_start - self.flushed..];
        if !is_empty(value) {
            return;
        }
        let case = place.field.map(|field| {
            [of_text(place.owner), of_text(type_name), place.variant, field, of_bytes(value)].into_iter().fold(0, join)
        });
        if let Goal::Without(left_out) = self.goal {
            if case.is_some_and(|case| left_out.binary_search(&case).is_ok()) {
                out.truncate(entry_start);
            }
            return;
        }
        let is_default = case.is_some_and(|case| {
            let is_default = self.cases.get(&case).copied();
            if is_default.is_none() && self.cases.len() + self.untried.len() < CASES_MAX {
                self.untried.entry(case).or_insert((place.start, entry_start..out.len()));
            }
            self.met.extend((is_default.is_some() || self.untried.contains_key(&case)).then_some(case));
            place.cases = join(place.cases, case);
            is_default == Some(true)
        });
        self.default = case.filter(|_| is_default);
        if !is_default && !matches!(self.goal, Goal::Sample { .. }) {
            mark(out, entry_start);
        }
    }

    /// Marks the variant that has just ended, if its content is empty.
    fn mark_variant(&mut self, place: &Place) {
        let Some(start) = place.start.checked_sub(self.flushed) else { return };
        let out: &mut Vec<u8> = self.writer.out();
        // A CBOR tag passes as a variant, but has no name.
        if place.value_start > place.start && is_empty(&out[place.value_start - self.flushed..]) {
            mark(out, start + 1);
        }
    }

    fn thins(&self, group: Group) -> bool {
        matches!(self.goal, Goal::Sample { is_thin: true })
            && matches!(group, Group::List(Some(2..), _) | Group::Map(Some(2..)))
    }
}

/// Lets another walker ask which fields of a value have their default.
#[cfg(feature = "replicated_log")]
impl Marker<'static> {
    pub(super) fn knowing_defaults<T: Serialize + DeserializeOwned>(value: &T) -> Result<Self, String> {
        Ok(Marker::new(cases_of_snapshot(value)?, Goal::Bytes))
    }

    /// Returns a marker for another walk through the same value.
    pub(super) fn restarted(&self) -> Self {
        Marker::new(self.cases.clone(), Goal::Bytes)
    }

    /// Returns the case of the part that has just ended, if it is a field with its default. Call it after each part.
    pub(super) fn take_default(&mut self) -> Option<u64> {
        self.default.take()
    }
}

impl Walker for Marker<'_> {
    type Open = Place;

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn leaf(&mut self, leaf: Leaf<'_>) {
        self.label = if let Leaf::Label(text) = leaf { Some(of_text(text)) } else { None };
        self.is_some = false;
        self.writer.leaf(leaf);
    }

    fn open(&mut self, group: Group, owner: Name) -> Place {
        let written = match group {
            Group::List(_, order) if self.thins(group) => Group::List(None, order),
            Group::Map(_) if self.thins(group) => Group::Map(None),
            Group::Struct(_, 1..) if matches!(self.goal, Goal::Without(_)) => Group::Map(None),
            _ => group,
        };
        let start = self.position();
        Place {
            group,
            owner,
            needs_end: self.writer.open(written, owner),
            start,
            entries: 0,
            variant: 0,
            field: None,
            entry_start: start,
            value_start: self.position(),
            untried_before: 0,
            cases: 0,
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn before(&mut self, place: &mut Place, part: Part) {
        if !matches!(part, Part::Value) {
            (place.entry_start, place.untried_before) = (self.position(), self.untried.len());
        }
        match part {
            Part::Field(name) => place.field = Some(of_text(name)),
            Part::Value => place.field = self.label,
            Part::Item | Part::Key => {}
        }
        self.writer.before(&mut place.needs_end, part);
        place.value_start = self.position();
    }

    fn after(&mut self, place: &mut Place, part: Part) {
        match (part, place.group) {
            (Part::Key, _) => return,
            (_, Group::Struct(name, _)) => self.mark_field(place, name),
            // A type with `flatten` is a map without a length.
            (_, Group::Map(None)) => self.mark_field(place, ""),
            // A user's own `Serialize` may write a struct as a map. Keys may be data too, so they get no trials.
            (_, Group::Map(_)) if self.is_some => self.mark_field(&mut Place { field: None, ..*place }, ""),
            _ => {}
        }
        let counts = matches!(part, Part::Field(_)) || place.entries == 0 || self.label.is_some();
        if let Some(field) = place.field.filter(|_| counts) {
            place.variant = join(place.variant, self.label.map_or(field, |tag| join(field, tag)));
        }
        if self.thins(place.group) && place.entries > 0 && self.untried.len() == place.untried_before {
            self.writer.out().truncate(place.entry_start);
        }
        place.entries += 1;
        if self.writer.out().len() >= BUFFER_BYTES {
            self.flush();
        }
    }

    #[inline]
    fn close(&mut self, place: Place) {
        self.label = None;
        self.is_some = matches!((place.group, self.is_some), (Group::Some, _) | (Group::Newtype(_), true));
        if place.cases != 0 && self.met.len() < CASES_MAX {
            self.met.insert(place.cases);
        }
        self.writer.close(place.needs_end);
        if let (Group::Variant(_), Goal::Bytes | Goal::Stream(_)) = (place.group, &self.goal) {
            self.mark_variant(&place);
        }
    }

    fn skipped(&mut self, place: &mut Place, name: Name) {
        place.variant = join(place.variant, of_text(name));
    }
}

/// Returns whether the value is read back without the fields of these [cases](super::marks), which are sorted.
type ArrivesWithout<'a> = &'a dyn Fn(&[u64]) -> bool;

/// Returns those of the sorted cases `defaults` without which the value is not read back. `bytes` is its encoded length.
fn needed_defaults(defaults: &[u64], pattern: u64, bytes: usize, arrives_without: ArrivesWithout<'_>) -> Vec<u64> {
    let mut needed = Vec::new();
    if defaults.len() > 1 && defaults.len() * bytes <= PATTERN_BYTES_MAX && is_untried_pattern(pattern) {
        needed.extend(defaults.iter().filter(|case| !arrives_without(&[**case])));
        if needed.is_empty() {
            PASSED_PATTERNS.write().unwrap_or_else(PoisonError::into_inner).insert(pattern);
        }
    }
    let others = Vec::from_iter(defaults.iter().copied().filter(|case| !needed.contains(case)));
    bisect(&others, &mut Vec::new(), &mut needed, arrives_without);
    // If the value does not decode correctly even with all its fields, the failed trials say nothing about any field.
    if needed.is_empty() || arrives_without(&[]) { needed } else { Vec::new() }
}

fn is_untried_pattern(pattern: u64) -> bool {
    let passed = PASSED_PATTERNS.read().unwrap_or_else(PoisonError::into_inner);
    passed.len() < PATTERNS_MAX && !passed.contains(&pattern)
}

/// Adds each of the `cases` to one of the two lists. All `harmless` ones can be left out together.
fn bisect(cases: &[u64], harmless: &mut Vec<u64>, needed: &mut Vec<u64>, arrives_without: ArrivesWithout<'_>) {
    harmless.extend(cases);
    if cases.is_empty() || arrives_without(harmless) {
        return;
    }
    harmless.truncate(harmless.len() - cases.len());
    match cases.split_at(cases.len() / 2) {
        ([], one) => needed.extend(one),
        (first, second) => [first, second].into_iter().for_each(|half| bisect(half, harmless, needed, arrives_without)),
    }
}
