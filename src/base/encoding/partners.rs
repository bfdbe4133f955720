//! Pairs each element of a stored list (`sent`) with the element that it has become after decoding and encoding again
//! (`kept`). Positions are not enough, because a hash set has another order each time it is read.
//!
//! A *trait* of an element is a number or text in it, with the names that lead there. A trait that only one of the two
//! lists has, such as that of a new field, says nothing.

use super::cbor::{Item, LIST, MAP, TAG};
use super::hash::join;
use super::names::Names;
use std::collections::{BTreeMap, VecDeque};

/// Returns the partner in `kept` for each element of `sent`. Equal traits decide first, then a unique trait such as an
/// id, and last the order.
pub(super) fn partners<'a>(sent: &[Item<'_>], kept: &[Item<'a>], names: &Names) -> Vec<Option<Item<'a>>> {
    if kept.len() < 2 || !names.has_sets() {
        return (0..sent.len()).map(|at| kept.get(at).or(kept.last()).copied()).collect();
    }
    let mut pairs = by_traits(sent, kept, names);
    pairs.add(&[sent.len(), kept.len()].map(|count| vec![Some(0); count]));
    pairs.partners.into_iter().map(|at| at.map(|at| kept[at]).or(kept.last().copied())).collect()
}

/// As [`partners`], if the traits alone show where each element of `kept` comes from. Dropped elements have no partner.
pub(super) fn survivors<'a>(sent: &[Item<'_>], kept: &[Item<'a>], names: &Names) -> Option<Vec<Option<Item<'a>>>> {
    let Pairs { partners, is_taken } = by_traits(sent, kept, names);
    is_taken.iter().all(|it| *it).then(|| partners.into_iter().map(|at| at.map(|at| kept[at])).collect())
}

fn by_traits(sent: &[Item<'_>], kept: &[Item<'_>], names: &Names) -> Pairs {
    let (ours, theirs) = (Traits::of(sent, names), Traits::of(kept, names));
    let shared = |traits: &Vec<u64>| {
        traits.iter().filter(|it| ours.count(**it) > 0 && theirs.count(**it) > 0).copied().reduce(u64::wrapping_add)
    };
    let id =
        |traits: &Vec<u64>| traits.iter().filter(|it| ours.count(**it) == 1 && theirs.count(**it) == 1).min().copied();
    let keys =
        |key: &dyn Fn(&Vec<u64>) -> Option<u64>| [&ours, &theirs].map(|it| Vec::from_iter(it.each.iter().map(key)));

    let mut pairs = Pairs { partners: vec![None; sent.len()], is_taken: vec![false; kept.len()] };
    let alike = keys(&shared);
    // Pair elements at the same index first: the list may be a tuple, whose equal elements can have different types.
    for (at, _) in alike[0].iter().zip(&alike[1]).enumerate().filter(|(_, (a, b))| a.is_some() && a == b) {
        (pairs.partners[at], pairs.is_taken[at]) = (Some(at), true);
    }
    pairs.add(&alike);
    pairs.add(&keys(&id));
    pairs
}

/// The traits of a list.
struct Traits {
    each: Vec<Vec<u64>>,
    sorted: Vec<u64>,
}

impl Traits {
    fn of(elements: &[Item<'_>], names: &Names) -> Self {
        let mut each = vec![Vec::new(); elements.len()];
        elements.iter().zip(&mut each).for_each(|(element, traits)| add_traits(*element, 0, names, traits));
        let mut sorted = each.concat();
        sorted.sort_unstable();
        Traits { each, sorted }
    }

    /// Returns how often the trait `wanted` occurs in the list, but at most 2.
    fn count(&self, wanted: u64) -> usize {
        let first = self.sorted.partition_point(|it| *it < wanted);
        self.sorted[first..].iter().take(2).filter(|it| **it == wanted).count()
    }
}

fn add_traits(item: Item<'_>, path: u64, names: &Names, traits: &mut Vec<u64>) {
    match item.major() {
        LIST | TAG => item.parts().for_each(|part| add_traits(part, join(path, 1), names, traits)),
        MAP => {
            let entries = Vec::from_iter(item.entries());
            let path = names.sort_of(&entries).1.filter(|tag| names.is_kept(*tag)).map_or(path, |tag| join(path, tag));
            entries.iter().for_each(|(key, value)| add_traits(*value, join(path, key.hash()), names, traits));
        }
        _ => traits.push(join(path, item.hash())),
    }
}

struct Pairs {
    partners: Vec<Option<usize>>,
    is_taken: Vec<bool>,
}

impl Pairs {
    /// Pairs the remaining elements that have equal keys, in their order.
    fn add(&mut self, [sent, kept]: &[Vec<Option<u64>>; 2]) {
        let mut free = BTreeMap::<u64, VecDeque<usize>>::new();
        for (at, key) in kept.iter().enumerate().filter(|(at, _)| !self.is_taken[*at]) {
            key.iter().for_each(|key| free.entry(*key).or_default().push_back(at));
        }
        for (partner, key) in self.partners.iter_mut().zip(sent).filter(|(partner, _)| partner.is_none()) {
            *partner = key.and_then(|key| free.get_mut(&key)?.pop_front());
            partner.iter().for_each(|at| self.is_taken[*at] = true);
        }
    }
}
