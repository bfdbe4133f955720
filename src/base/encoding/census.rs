//! Looks for unread fields and variants without pairing any parts, so that a wrong pair cannot hide one.
//!
//! A name that has become rarer was dropped, renamed or pruned somewhere. It was dropped where the decoder has
//! [skipped](super::ignored) its value. For the parts that serde buffers, each *site* with that name gets a trial.
//! A site is the whole way to a field in the type, as far as the bytes show it.

use super::cbor::{Item, LIST, MAP, TAG, TEXT, is_empty, with_entries};
use super::edits::{Edit, NO_NAME, NONSENSE, Path, TUPLE_MAX, Trials};
use super::hash::join;
use super::ignored::SkippedValues;
use super::names::Names;
use std::collections::{BTreeMap, BTreeSet};

/// So many kinds of pruned parts are looked at. Each costs a decoding.
const PRUNED_KINDS_MAX: usize = 32;

/// Fails if the type does not read a filled field or a variant of `sent`. The error is the cause.
/// `pruned` has the positions of the parts that their collections drop.
pub(super) fn check_names(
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
    Census { is_sealed, rarer, skipped: &skipped, names, pruned, trials }.visit(sent, 0)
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

/// The parts that their collections drop. They ignore any edit, so a trial takes a field that reads anything for unread.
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
    /// Returns whether the fields of `map` get no trials. An unknown field of the part itself may be what keeps it alive.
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

struct Census<'a> {
    is_sealed: bool,
    rarer: BTreeSet<u64>,
    /// These are judged already.
    skipped: &'a SkippedValues,
    names: &'a Names,
    pruned: Pruned<'a>,
    trials: Trials<'a>,
}

impl Census<'_> {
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
