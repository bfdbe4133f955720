//! A queue that grows and shrinks in chunks.
//!
//! While a peer is unreachable, its queue grows to thousands of entries and later empties quickly. A doubling ring
//! buffer would copy the entries repeatedly, use up to twice the memory and keep it forever. This queue frees
//! empty chunks, and full chunks are never copied.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

/// Number of entries per chunk.
const CHUNK_ENTRIES: usize = 64;

/// A FIFO queue with access by index. All chunks except the first and the last are full.
#[derive(Clone, Debug)]
pub struct ChunkedQueue<T> {
    chunks: VecDeque<VecDeque<T>>,
}

impl<T> Default for ChunkedQueue<T> {
    fn default() -> Self {
        ChunkedQueue { chunks: VecDeque::new() }
    }
}

impl<T> ChunkedQueue<T> {
    /// How many entries there are.
    pub fn len(&self) -> usize {
        let between = self.chunks.len().saturating_sub(2) * CHUNK_ENTRIES;
        let first = self.chunks.front().map_or(0, VecDeque::len);
        let last = if self.chunks.len() > 1 { self.chunks.back().map_or(0, VecDeque::len) } else { 0 };
        first + between + last
    }

    /// Appends an entry.
    pub fn push_back(&mut self, entry: T) {
        match self.chunks.back_mut() {
            Some(last) if last.len() < CHUNK_ENTRIES => last.push_back(entry),
            _ => {
                // Most queues are short, so the first chunk grows on demand.
                let room = if self.chunks.is_empty() { 0 } else { CHUNK_ENTRIES };
                let mut chunk = VecDeque::with_capacity(room);
                chunk.push_back(entry);
                self.chunks.push_back(chunk);
            }
        }
    }

    /// Takes the oldest entry.
    pub fn pop_front(&mut self) -> Option<T> {
        let first = self.chunks.front_mut()?;
        let entry = first.pop_front();
        // Keep the last remaining chunk, so that a short, busy queue does not allocate.
        if first.is_empty() && self.chunks.len() > 1 {
            self.chunks.pop_front();
        }
        entry
    }

    /// Returns the entry at index `at`. The oldest entry has index 0.
    pub fn get(&self, at: usize) -> Option<&T> {
        let (chunk, at) = self.place(at);
        self.chunks.get(chunk)?.get(at)
    }

    /// Returns a mutable reference to the entry at index `at`.
    pub fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        let (chunk, at) = self.place(at);
        self.chunks.get_mut(chunk)?.get_mut(at)
    }

    /// Iterates over the entries, starting at index `at`.
    pub fn iter_from(&self, at: usize) -> impl Iterator<Item = &T> {
        let (chunk, at) = self.place(at);
        let part = self.chunks.get(chunk).into_iter().flat_map(move |chunk| chunk.iter().skip(at));
        part.chain(self.chunks.iter().skip(chunk.saturating_add(1)).flatten())
    }

    /// Takes all entries out.
    pub fn take(&mut self) -> impl Iterator<Item = T> + use<T> {
        std::mem::take(&mut self.chunks).into_iter().flatten()
    }

    /// Converts an index to a chunk number and an offset within the chunk.
    fn place(&self, at: usize) -> (usize, usize) {
        let first = self.chunks.front().map_or(0, VecDeque::len);
        match at.checked_sub(first) {
            None => (0, at),
            Some(behind) => (1 + behind / CHUNK_ENTRIES, behind % CHUNK_ENTRIES),
        }
    }
}

// Queues with the same entries are equal, regardless of their chunk boundaries.
impl<T: PartialEq> PartialEq for ChunkedQueue<T> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter_from(0).eq(other.iter_from(0))
    }
}

impl<T: Eq> Eq for ChunkedQueue<T> {}

impl<T: Hash> Hash for ChunkedQueue<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.iter_from(0).for_each(|entry| entry.hash(state));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn it_is_a_queue(steps in prop::collection::vec((0..200usize, 0..200usize), 1..12), place in 0..600usize) {
            let (mut backlog, mut queue) = (ChunkedQueue::default(), VecDeque::new());
            let mut next = 0;
            for (pushed, popped) in steps {
                for _ in 0..pushed {
                    next += 1;
                    backlog.push_back(next);
                    queue.push_back(next);
                }
                for _ in 0..popped {
                    prop_assert_eq!(backlog.pop_front(), queue.pop_front());
                }
                prop_assert_eq!(backlog.len(), queue.len());
                prop_assert_eq!(backlog.get(place), queue.get(place));
                prop_assert_eq!(backlog.get_mut(place), queue.get_mut(place));
                prop_assert!(backlog.iter_from(place).eq(queue.iter().skip(place)));
                let mut again = ChunkedQueue::default();
                queue.iter().for_each(|entry| again.push_back(*entry));
                prop_assert_eq!(&again, &backlog);
            }
            prop_assert!(backlog.take().eq(queue));
            prop_assert_eq!(backlog.len(), 0);
        }
    }

    #[test]
    fn what_is_empty_is_given_back() {
        let mut backlog = ChunkedQueue::default();
        (0..10_000).for_each(|entry| backlog.push_back(entry));
        assert_eq!(backlog.chunks.len(), 10_000 / CHUNK_ENTRIES + 1);
        (0..10_000).for_each(|entry| assert_eq!(backlog.pop_front(), Some(entry)));
        assert_eq!(backlog.chunks.len(), 1);
    }
}
