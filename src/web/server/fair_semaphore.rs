//! A semaphore that shares its permits fairly among clients, so that none of them can starve the others.
//!
//! A client gets a further permit only while it holds fewer than three times the free ones. So one client takes at most
//! three quarters, and the next one three quarters of the rest. A released permit goes to the waiting client that
//! holds the fewest. The requests of one client keep their order.
//!
//! The queue has no bound of its own: each waiter belongs to a connection, and those are limited.

use crate::base::connection_limit::network;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// The client whose share a request uses.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Owner {
    Network(IpAddr),
    /// The name of a checked access key. It tells clients apart also behind a proxy.
    Key(Arc<str>),
}

impl Owner {
    pub(crate) fn new(address: IpAddr, key: Option<&str>) -> Self {
        key.map_or(Owner::Network(network(address)), |name| Owner::Key(name.into()))
    }
}

/// The semaphore.
pub(crate) struct FairSemaphore(Arc<Mutex<Table>>);

/// A permit, or a position in the queue for one. Dropping it gives up either.
pub(crate) struct Permit {
    table: Arc<Mutex<Table>>,
    owner: Owner,
    ticket: u64,
}

#[derive(Default)]
struct Table {
    free: usize,
    last_ticket: u64,
    shares: BTreeMap<Owner, Share>,
    /// The waiting owners, ordered by their [`Share::rank`]. The first one gets the next permit.
    queue: BTreeSet<((usize, u64), Owner)>,
}

#[derive(Default)]
struct Share {
    held: usize,
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

impl Share {
    /// Returns the number of held permits and the oldest ticket, if the owner waits.
    fn rank(&self) -> Option<(usize, u64)> {
        Some((self.held, *self.waiting.first_key_value()?.0))
    }
}

impl Table {
    fn has_room_beside(&self, held: usize) -> bool {
        held < self.free.saturating_mul(3)
    }

    /// Changes the share of `owner`, and keeps the count of free permits and the queue in step.
    fn change<T>(&mut self, owner: &Owner, change: impl FnOnce(&mut Share) -> T) -> T {
        let share = self.shares.entry(owner.clone()).or_default();
        let (held, rank) = (share.held, share.rank());
        let result = change(share);
        self.free = self.free + held - share.held;
        if let Some(rank) = rank {
            self.queue.remove(&(rank, owner.clone()));
        }
        match share.rank() {
            Some(rank) => _ = self.queue.insert((rank, owner.clone())),
            None if share.held == 0 => _ = self.shares.remove(owner),
            None => {}
        }
        result
    }

    /// Gives the free permits to those that wait.
    fn grant(&mut self) {
        while let Some((_, owner)) = self.queue.first().filter(|((held, _), _)| self.has_room_beside(*held)).cloned() {
            self.change(&owner, |share| {
                if let Some((_, waiter)) = share.waiting.pop_first() {
                    share.held += 1;
                    let _ = waiter.send(()); // if it has just given up, its `Permit` releases the permit
                }
            });
        }
    }
}

impl FairSemaphore {
    pub(crate) fn new(places: usize) -> Self {
        FairSemaphore(Arc::new(Mutex::new(Table { free: places, ..Table::default() })))
    }

    /// Takes a permit, if `owner` need not wait for one.
    pub(crate) fn try_take(&self, owner: &Owner) -> Option<Permit> {
        let mut table = lock(&self.0);
        // Bypassing the queue is fair: if this owner may take a permit, any waiter that holds fewer would have got one
        // already.
        if !table.has_room_beside(table.shares.get(owner).map_or(0, |share| share.held)) {
            return None;
        }
        table.change(owner, |share| share.held += 1);
        Some(self.new_permit(&mut table, owner))
    }

    /// Waits for a permit.
    pub(crate) async fn take(&self, owner: &Owner) -> Permit {
        let (waiter, granted) = oneshot::channel();
        let permit = {
            let mut table = lock(&self.0);
            let permit = self.new_permit(&mut table, owner);
            table.change(owner, |share| share.waiting.insert(permit.ticket, waiter));
            table.grant();
            permit
        };
        let _ = granted.await; // only the drop of `permit` removes the sender without a grant
        permit
    }

    fn new_permit(&self, table: &mut Table, owner: &Owner) -> Permit {
        table.last_ticket += 1;
        Permit { table: self.0.clone(), owner: owner.clone(), ticket: table.last_ticket }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut table = lock(&self.table);
        table.change(&self.owner, |share| share.held -= usize::from(share.waiting.remove(&self.ticket).is_none()));
        table.grant();
    }
}

fn lock(table: &Mutex<Table>) -> MutexGuard<'_, Table> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    fn owners() -> [Owner; 3] {
        ["a", "b", "c"].map(|name| Owner::Key(name.into()))
    }

    fn take_all(semaphore: &FairSemaphore, owner: &Owner) -> Vec<Permit> {
        std::iter::from_fn(|| semaphore.try_take(owner)).collect()
    }

    fn granted(waiter: &mut Pin<Box<impl Future<Output = Permit>>>) -> Option<Permit> {
        match waiter.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => Some(permit),
            Poll::Pending => None,
        }
    }

    #[test]
    fn each_client_leaves_a_quarter_of_what_it_finds() {
        let semaphore = FairSemaphore::new(64);
        assert_eq!(owners().map(|owner| take_all(&semaphore, &owner)).map(|held| held.len()), [48, 12, 3]);
        let table = lock(&semaphore.0);
        assert!(table.free == 64 && table.shares.is_empty());
    }

    #[test]
    fn a_free_place_goes_to_the_client_with_the_fewest_and_never_to_one_that_has_given_up() {
        let (semaphore, [a, b, c]) = (FairSemaphore::new(2), owners());
        let mut held = take_all(&semaphore, &a);
        let mut waiters = [&a, &a, &c, &b].map(|owner| Box::pin(semaphore.take(owner)));
        assert!(held.len() == 2 && waiters.iter_mut().all(|waiter| granted(waiter).is_none()));
        let [mut first_of_a, mut second_of_a, of_c, mut of_b] = waiters;
        drop((of_c, held.pop()));
        assert!(granted(&mut first_of_a).is_none());
        drop(granted(&mut of_b).expect("b holds none"));
        assert!(granted(&mut second_of_a).is_none());
        // This one has its place, and gives up before it learns of it.
        drop(first_of_a);
        drop((granted(&mut second_of_a).expect("it is next"), held));
        let table = lock(&semaphore.0);
        assert!(table.free == 2 && table.shares.is_empty() && table.queue.is_empty());
    }
}
