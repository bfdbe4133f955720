//! Divides the memory for blocks between the transfers of all clients.
//!
//! A push or a read holds blocks of 1 MiB. Each kind of transfer has its own [`Share`] of the memory and its own queue, so
//! a cheap request never waits behind costly ones.
//!
//! While requests are queued for a share, each of its transfers that waits for its client is *suspended*. A suspended read
//! drops its blocks, and a suspended push gets no more credit. The transfer resumes when the client makes progress and
//! memory is free. Slow clients can therefore stay connected without blocking other clients. The other transfers take turns
//! with the queue, so that no request waits for the end of a long one.

use super::connections::CLIENTS_MAX;
use super::signal::ClientId;
use crate::service::ring::part_layout::BLOCK_BYTES;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A reply of at most this many bytes fits into the connection's buffer, so it need not wait for its client.
pub(super) const SHORT_BYTES: u64 = 256 << 10;
/// The longest time for which running transfers hold up a new one, if the holders answer.
const QUEUE_TIME: Duration = Duration::from_secs(3);
/// Bytes that the transfers of one share may read or send ahead, together. A pushed block is held several times over: as it
/// was read, encrypted for each replica node, and on its way to sockets and disks.
const AHEAD_BYTES: u64 = 10 << 20;
/// A suspended read resumes when its client accepts at least this many bytes, because resuming reads a whole block.
pub(super) const RESUMES_WITH_BYTES: u64 = 64 << 10;
/// Maximum credit of a pushing client, in bytes. A suspended push may still receive this many bytes.
pub(super) const GRANTED_BYTES_MAX: u64 = 512 << 10;
/// Maximum memory use of all clients together, in bytes.
pub(super) const MEMORY_BYTES_MAX: u64 = (80 << 20) + CLIENTS_MAX as u64 * GRANTED_BYTES_MAX;

/// The transfers that compete with each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Share {
    /// Reads whose blocks have at most [`SHORT_BYTES`].
    SmallReads,
    /// Reads of at most [`SHORT_BYTES`] that need a larger block, because only whole blocks can be verified.
    Ranges,
    Downloads,
    SmallPushes,
    Uploads,
}

impl Share {
    /// Returns the share of a read of `length` bytes, whose largest block has `block_bytes`.
    pub(super) fn of_read(length: u64, block_bytes: u64) -> Self {
        match (length <= SHORT_BYTES, block_bytes <= SHORT_BYTES) {
            (true, true) => Share::SmallReads,
            (true, false) => Share::Ranges,
            (false, _) => Share::Downloads,
        }
    }

    pub(super) fn of_push(size: u64) -> Self {
        if size <= SHORT_BYTES { Share::SmallPushes } else { Share::Uploads }
    }

    /// Returns how many transfers may run at once if each holds a whole block. A smaller transfer counts as its
    /// fraction of a block.
    fn transfers_max(self) -> u64 {
        match self {
            // A download holds its block only once, and mostly waits for its client. Suspending it costs a second read.
            Share::Downloads => 32,
            _ => 6,
        }
    }
}

struct Transfer {
    share: Share,
    /// The bytes that it needs, at most one block.
    bytes: u64,
    is_running: bool,
}

/// The use of one share.
#[derive(Default)]
struct Usage {
    /// The sum of the bytes of its running transfers.
    bytes: u64,
    queue: VecDeque<ClientId>,
}

/// Which transfers may hold blocks, and which wait.
#[derive(Default)]
pub(super) struct Memory {
    transfers: BTreeMap<ClientId, Transfer>,
    shares: [Usage; Share::Uploads as usize + 1],
}

impl Usage {
    fn has_room(&self, share: Share) -> bool {
        self.bytes < share.transfers_max() * BLOCK_BYTES
    }
}

impl Memory {
    /// Returns whether a transfer of `bytes` may hold blocks now. Otherwise it waits in the queue of its share.
    pub(super) fn admit(&mut self, id: ClientId, share: Share, bytes: u64) -> bool {
        let (usage, bytes) = (&mut self.shares[share as usize], bytes.min(BLOCK_BYTES));
        let add = || {
            let is_running = usage.has_room(share) && usage.queue.is_empty();
            match is_running {
                true => usage.bytes += bytes,
                false => usage.queue.push_back(id),
            }
            Transfer { share, bytes, is_running }
        };
        self.transfers.entry(id).or_insert_with(add).is_running
    }

    pub(super) fn is_running(&self, id: ClientId) -> bool {
        self.transfers.get(&id).is_some_and(|it| it.is_running)
    }

    fn usage_of(&self, id: ClientId) -> Option<(Share, &Usage)> {
        self.transfers.get(&id).map(|it| (it.share, &self.shares[it.share as usize]))
    }

    /// Returns whether transfers wait for the share of this one. If so, even a transfer that has made progress recently
    /// may be suspended: a slow but steady client would block the queue for its whole transfer.
    pub(super) fn is_contended(&self, id: ClientId) -> bool {
        self.usage_of(id).is_some_and(|(_, usage)| !usage.queue.is_empty())
    }

    /// Returns how long a running transfer may keep its memory while others wait. The whole queue then moves within
    /// [`QUEUE_TIME`].
    pub(super) fn time_slice(&self, id: ClientId) -> Duration {
        let turns = self.usage_of(id).map_or(0, |(share, it)| (it.queue.len() as u64).div_ceil(share.transfers_max()));
        QUEUE_TIME / turns.max(1) as u32
    }

    /// Ends or suspends a transfer.
    pub(super) fn release(&mut self, id: ClientId) {
        let Some(Transfer { share, bytes, is_running }) = self.transfers.remove(&id) else { return };
        let usage = &mut self.shares[share as usize];
        match is_running {
            true => usage.bytes -= bytes,
            false => usage.queue.retain(|waiting| *waiting != id),
        }
    }

    /// Returns the next transfer of any queue that may run now.
    pub(super) fn next_admitted(&mut self) -> Option<ClientId> {
        self.shares.iter_mut().find_map(|usage| {
            let next = self.transfers.get_mut(usage.queue.front()?).filter(|it| usage.has_room(it.share))?;
            next.is_running = true;
            usage.bytes += next.bytes;
            usage.queue.pop_front()
        })
    }

    /// Returns the bytes that a transfer may hold. One block is always allowed.
    pub(super) fn bytes_for(&self, id: ClientId) -> u64 {
        AHEAD_BYTES / self.usage_of(id).map_or(0, |(_, usage)| usage.bytes.div_ceil(BLOCK_BYTES)).max(1)
    }
}

#[cfg(test)]
#[test]
fn a_full_share_delays_only_its_own_kind() {
    let (mut memory, id) = (Memory::default(), |connection| ClientId { connection, request: 1 });
    let running = (0..40).filter(|number| memory.admit(id(*number), Share::Downloads, 1 << 30)).count();
    assert_eq!(running, 32);
    for (number, share) in (40..).zip([Share::SmallReads, Share::Ranges, Share::SmallPushes, Share::Uploads]) {
        assert!(memory.admit(id(number), share, BLOCK_BYTES) && !memory.is_contended(id(number)));
    }
    assert!(memory.is_contended(id(0)) && memory.next_admitted().is_none());
    [0, 32].into_iter().for_each(|number| memory.release(id(number)));
    assert_eq!([memory.next_admitted(), memory.next_admitted()], [Some(id(33)), None]);
}
