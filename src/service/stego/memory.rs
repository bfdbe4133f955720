//! One memory budget for all pictures that are processed at the same time.
//!
//! A compressed picture of 2 MB can take 400 MB when it is decoded. The size is known from the
//! picture's header, so memory is reserved before the decoder runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Memory that several decoders share. Clones refer to the same budget.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Counters>);

#[derive(Debug)]
struct Counters {
    limit: u64,
    reserved: AtomicU64,
}

/// Why no memory was reserved.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum NoMemory {
    /// The memory is in use: try again when another picture is finished.
    Now,
    /// The picture needs more than the whole budget. The value is the budget in bytes.
    Ever(u64),
}

/// Reserved memory; dropping it returns the memory to the budget.
#[derive(Debug)]
pub struct Reservation {
    budget: MemoryBudget,
    bytes: u64,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: u64) -> Self {
        MemoryBudget(Arc::new(Counters { limit, reserved: AtomicU64::new(0) }))
    }

    /// Reserves memory without waiting.
    ///
    /// # Errors
    /// [`NoMemory`]; nothing was reserved.
    pub fn reserve(&self, bytes: u64) -> Result<Reservation, NoMemory> {
        let Counters { limit, reserved } = &*self.0;
        if bytes > *limit {
            return Err(NoMemory::Ever(*limit));
        }
        let add = |reserved: u64| reserved.checked_add(bytes).filter(|sum| sum <= limit);
        match reserved.try_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            Ok(_) => Ok(Reservation { budget: self.clone(), bytes }),
            Err(_) => Err(NoMemory::Now),
        }
    }

    /// Bytes that are reserved now.
    #[cfg(feature = "lab")]
    pub fn reserved(&self) -> u64 {
        self.0.reserved.load(Ordering::Relaxed)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.0.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoders_never_reserve_more_than_the_budget() {
        let budget = MemoryBudget::new(100);
        let first = budget.reserve(60).expect("is free");
        assert_eq!(budget.reserve(41).map(drop), Err(NoMemory::Now));
        let second = budget.clone().reserve(40).expect("is free");
        assert_eq!((budget.reserved(), budget.reserve(1).map(drop)), (100, Err(NoMemory::Now)));
        drop(first);
        assert_eq!(budget.reserve(101).map(drop), Err(NoMemory::Ever(100)));
        assert_eq!(budget.reserved(), 40);
        drop(second);
        assert!(budget.reserve(100).is_ok());
    }
}
