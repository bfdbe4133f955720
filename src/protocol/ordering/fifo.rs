//! First in, first out, for one sender: a counter and a hold-back queue.
//!
//! Guarantee: [`Fifo::offer`] and [`Fifo::next`] return the items 1, 2, 3, ...
//! without gaps or duplicates, even if the items arrive out of order or more
//! than once. Source: Cachin, Guerraoui, Rodrigues, *Reliable
//! and Secure Distributed Programming*, Algorithm 3.12.

use std::collections::BTreeMap;

/// The hold-back queue of one sender.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Fifo<T> {
    next: u64,
    early: BTreeMap<u64, T>,
}

/// The result of offering an item.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FifoOutcome<T> {
    /// The item is next in sequence.
    Next(T),
    /// The item is held back, because earlier items are missing.
    Early,
    /// The item was already received.
    Duplicate,
}

impl<T> Default for Fifo<T> {
    fn default() -> Self {
        Fifo { next: 1, early: BTreeMap::new() }
    }
}

impl<T> Fifo<T> {
    /// Returns the next expected sequence number.
    pub fn next_number(&self) -> u64 {
        self.next
    }

    /// Returns whether `seq` was already delivered or is held back.
    pub fn knows(&self, seq: u64) -> bool {
        seq < self.next || self.early.contains_key(&seq)
    }

    /// Adds an item. After `Next`, call [`Fifo::next`] to get the items that are now unblocked.
    pub fn offer(&mut self, seq: u64, item: T) -> FifoOutcome<T> {
        if self.knows(seq) {
            return FifoOutcome::Duplicate;
        }
        if seq == self.next {
            self.next += 1;
            return FifoOutcome::Next(item);
        }
        self.early.insert(seq, item);
        FifoOutcome::Early
    }

    /// Returns the next item in sequence, if it was held back.
    #[allow(clippy::should_implement_trait, reason = "more may come after a None")]
    pub fn next(&mut self) -> Option<T> {
        let (&seq, _) = self.early.first_key_value()?;
        if seq != self.next {
            return None;
        }
        self.next += 1;
        self.early.remove(&seq)
    }

    /// Skips all numbers up to `seq`. Returns the held-back items in that range, which will not be delivered.
    pub fn skip(&mut self, seq: u64) -> BTreeMap<u64, T> {
        if seq < self.next {
            return BTreeMap::new();
        }
        let later = self.early.split_off(&(seq + 1));
        self.next = seq + 1;
        std::mem::replace(&mut self.early, later)
    }

    /// Returns the number of held-back items.
    pub fn held_back(&self) -> usize {
        self.early.len()
    }

    /// The first number that is held back.
    pub fn first_early(&self) -> Option<u64> {
        self.early.keys().next().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn in_order_without_holes_or_repetitions(arrivals in prop::collection::vec(1u64..40, 0..200)) {
            let mut fifo = Fifo::default();
            let mut out = Vec::new();
            for seq in &arrivals {
                if let FifoOutcome::Next(item) = fifo.offer(*seq, *seq) {
                    out.push(item);
                    while let Some(item) = fifo.next() {
                        out.push(item);
                    }
                }
            }
            let expected: Vec<u64> = (1..).take_while(|seq| arrivals.contains(seq)).collect();
            prop_assert_eq!(out, expected);
        }
    }

    #[test]
    fn a_skip_frees_what_follows() {
        let mut fifo = Fifo::default();
        assert_eq!(fifo.offer(3, 'c'), FifoOutcome::Early);
        assert_eq!(fifo.offer(5, 'e'), FifoOutcome::Early);
        assert_eq!(fifo.skip(4).into_iter().collect::<Vec<_>>(), vec![(3, 'c')]);
        assert_eq!(fifo.next(), Some('e'));
        assert_eq!(fifo.next_number(), 6);
        assert_eq!(fifo.offer(2, 'b'), FifoOutcome::Duplicate);
    }
}
