//! Keeps the patterns that were used last, because compiling one can take a fifth of a second.
//!
//! All stores of a process share one cache. It changes only the speed: a pattern's properties depend on its text alone.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of patterns in the cache.
pub(super) const CACHED_MAX: usize = 256;
/// Maximum memory of the compiled patterns in the cache, in bytes.
pub(super) const CACHE_BYTES_MAX: usize = 64 << 20;
/// The memory that a stream of new large patterns takes, in bytes, as measured: the cache, the pattern that is being
/// compiled, the gaps that dropped patterns leave in the heap, and the patterns of running requests.
pub(crate) const PATTERNS_MEMORY: u64 = 160 << 20;

/// A pattern in the cache.
pub(super) trait Cached {
    /// Returns the operands of `$regex` and `$options`.
    fn written(&self) -> (&str, &str);

    /// Returns the memory of the automaton; 0 if it is not compiled.
    fn compiled_bytes(&self) -> usize;
}

/// The lock is never held while a pattern is parsed, compiled or freed.
pub(super) struct PatternCache<S> {
    /// The pattern that was used last comes first.
    sources: Mutex<VecDeque<Arc<S>>>,
    patterns_max: usize,
    bytes_max: usize,
}

impl<S: Cached> PatternCache<S> {
    pub(super) const fn new(patterns_max: usize, bytes_max: usize) -> Self {
        PatternCache { sources: Mutex::new(VecDeque::new()), patterns_max, bytes_max }
    }

    fn sources(&self) -> MutexGuard<'_, VecDeque<Arc<S>>> {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, pattern: &str, options: &str) -> Option<Arc<S>> {
        renew(&mut self.sources(), (pattern, options))
    }

    /// Adds a pattern. If another thread was quicker, returns that thread's copy, so that only one of them compiles.
    pub(super) fn insert(&self, source: S) -> Arc<S> {
        let mut sources = self.sources();
        let source =
            renew(&mut sources, source.written()).unwrap_or_else(|| sources.push_front_mut(Arc::new(source)).clone());
        drop(sources);
        self.trim();
        source
    }

    /// Drops the oldest patterns, until the rest is within the limits.
    pub(super) fn trim(&self) {
        let (mut sources, mut bytes) = (self.sources(), 0);
        let fitting = sources.iter().take(self.patterns_max).take_while(|source| {
            bytes += source.compiled_bytes();
            bytes <= self.bytes_max
        });
        let fitting = fitting.count();
        let _freed_without_the_lock = sources.split_off(fitting);
        drop(sources);
    }
}

/// Finds a pattern, and marks it as the one that was used last.
fn renew<S: Cached>(sources: &mut VecDeque<Arc<S>>, written: (&str, &str)) -> Option<Arc<S>> {
    let source = sources.remove(sources.iter().position(|source| source.written() == written)?)?;
    sources.push_front(source.clone());
    Some(source)
}
