//! The open calls of a lane by their numbers. Most end in the order of their start, which a ring makes cheap.

use std::collections::VecDeque;

/// A ring keeps room for so many values.
const KEPT: usize = 16;

pub(super) struct Window<T> {
    /// By rising numbers. A removed value leaves a hole, but never at the front, and holes are at most half of the ring.
    entries: VecDeque<(u64, Option<T>)>,
    holes: usize,
    next_number: u64,
}

impl<T> Window<T> {
    pub(super) fn new() -> Self {
        Window { entries: VecDeque::new(), holes: 0, next_number: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn next_number(&self) -> u64 {
        self.next_number
    }

    /// Returns the lowest number of a present or a future value.
    pub(super) fn floor(&self) -> u64 {
        self.entries.front().map_or(self.next_number, |(number, _)| *number)
    }

    #[inline]
    pub(super) fn push(&mut self, value: T) {
        self.entries.push_back((self.next_number, Some(value)));
        self.next_number += 1;
    }

    pub(super) fn get(&self, number: u64) -> Option<&T> {
        self.entries[self.position(number)?].1.as_ref()
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.position(number).and_then(|at| self.entries[at].1.as_mut())
    }

    #[inline]
    pub(super) fn remove(&mut self, number: u64) -> Option<T> {
        let value: T = self.position(number).and_then(|at| self.entries[at].1.take())?;
        self.holes += 1;
        while self.entries.front().is_some_and(|(_, value)| value.is_none()) {
            self.entries.pop_front();
            self.holes -= 1;
        }
        if 2 * self.holes > self.entries.len() {
            self.entries.retain(|(_, value)| value.is_some());
            self.holes = 0;
        }
        if self.entries.capacity() > KEPT.max(8 * self.entries.len()) {
            self.entries.shrink_to(KEPT.max(2 * self.entries.len()));
        }
        Some(value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.entries.iter().filter_map(|(number, value)| Some((*number, value.as_ref()?)))
    }

    /// Lists the values from the number `first` on.
    pub(super) fn tail_mut(&mut self, first: u64) -> impl DoubleEndedIterator<Item = (u64, &mut T)> {
        let count: usize = self.entries.iter().rev().take_while(|(number, _)| *number >= first).count();
        let tail = self.entries.range_mut(self.entries.len() - count..);
        tail.filter_map(|(number, value)| Some((*number, value.as_mut()?)))
    }

    fn position(&self, number: u64) -> Option<usize> {
        match self.entries.front()? {
            (first, _) if *first == number => Some(0),
            _ => self.entries.binary_search_by_key(&number, |(number, _)| *number).ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_window_equals_a_set_and_stays_small_behind_one_old_value() {
        for seed in 0..20 {
            let (mut rng, mut window, mut set) = (fastrand::Rng::with_seed(seed), Window::new(), BTreeSet::new());
            for step in 0..2000 {
                let next = window.next_number();
                if rng.u32(..10) < [7, 1][step / 250 % 2] {
                    window.push(next);
                    set.insert(next);
                } else {
                    let number = set.iter().skip(seed as usize % 2).nth(rng.usize(..3)).map_or(next + 1, |it| *it);
                    assert_eq!(window.remove(number), set.take(&number));
                    assert_eq!(window.get_mut(number), None);
                }
                assert_eq!(window.floor(), set.first().map_or(window.next_number(), |it| *it));
                assert!(window.iter().map(|(number, _)| number).eq(set.iter().copied()));
                let first = rng.u64(..=next);
                assert!(window.tail_mut(first).map(|(_, value)| *value).eq(set.range(first..).copied()));
                assert!(window.entries.capacity() <= KEPT.max(16 * set.len()));
            }
        }
    }
}
