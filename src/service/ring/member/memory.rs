//! Divides the memory for blocks between the transfers of all clients.
//!
//! A push or a read holds blocks of 1 MiB. The number of concurrent transfers is limited; further requests wait in a
//! queue. While requests are queued, each transfer that waits for its client is *suspended*. A suspended read drops its
//! blocks, and a suspended push gets no more credit. The transfer resumes when the client makes progress and memory is
//! free. Slow clients can therefore stay connected without blocking other clients. The other transfers take turns with
//! the queue, so that no request waits for the end of a long one.

use super::connections::CLIENTS_MAX;
use super::signal::ClientId;
use crate::service::ring::part_layout::BLOCK_BYTES;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Maximum number of transfers that hold blocks. A transfer of less than one block counts only with its size.
pub(super) const TRANSFERS_MAX: u64 = 6;
/// The longest time for which running transfers hold up a new one, if the holders answer.
const QUEUE_TIME: Duration = Duration::from_secs(3);
/// Bytes that all transfers share. Each block is held several times over: as it was read, encrypted for each replica node,
/// and on its way to sockets and disks.
const SHARED_BYTES: u64 = 10 << 20;
/// A suspended read resumes when its client accepts at least this many bytes, because resuming reads a whole block.
pub(super) const RESUMES_WITH_BYTES: u64 = 64 << 10;
/// Maximum credit of a pushing client, in bytes. A suspended push may still receive this many bytes.
pub(super) const GRANTED_BYTES_MAX: u64 = 512 << 10;
/// Maximum memory use of all clients together, in bytes.
pub(super) const MEMORY_BYTES_MAX: u64 = (80 << 20) + CLIENTS_MAX as u64 * GRANTED_BYTES_MAX;

/// See the module.
#[derive(Default)]
pub(super) struct Memory {
    /// The bytes that each running transfer needs, at most one block.
    running: BTreeMap<ClientId, u64>,
    needed: u64,
    queue: VecDeque<(ClientId, u64)>,
}

impl Memory {
    fn has_room(&self) -> bool {
        self.needed < TRANSFERS_MAX * BLOCK_BYTES
    }

    fn run(&mut self, id: ClientId, bytes: u64) {
        self.running.insert(id, bytes);
        self.needed += bytes;
    }

    /// Returns whether a transfer of so many bytes may hold blocks now. Otherwise it waits in the queue.
    pub(super) fn admit(&mut self, id: ClientId, bytes: u64) -> bool {
        if !self.is_running(id) && !self.queue.iter().any(|(waiting, _)| *waiting == id) {
            match self.has_room() && self.queue.is_empty() {
                true => self.run(id, bytes.min(BLOCK_BYTES)),
                false => self.queue.push_back((id, bytes.min(BLOCK_BYTES))),
            }
        }
        self.is_running(id)
    }

    pub(super) fn is_running(&self, id: ClientId) -> bool {
        self.running.contains_key(&id)
    }

    /// Returns whether transfers wait. Recent progress then saves no transfer from being suspended: a slow but steady
    /// client would block the queue for its whole transfer.
    pub(super) fn is_short(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns how long a transfer may keep its blocks from the queue. The whole queue then moves within [`QUEUE_TIME`].
    pub(super) fn patience(&self) -> Duration {
        QUEUE_TIME / (self.queue.len() as u32).div_ceil(TRANSFERS_MAX as u32).max(1)
    }

    /// Ends or suspends a transfer.
    pub(super) fn release(&mut self, id: ClientId) {
        match self.running.remove(&id) {
            Some(bytes) => self.needed -= bytes,
            None => self.queue.retain(|(waiting, _)| *waiting != id),
        }
    }

    /// Returns the next transfer of the queue that may run now.
    pub(super) fn next_admitted(&mut self) -> Option<ClientId> {
        let (id, bytes) = self.has_room().then(|| self.queue.pop_front())??;
        self.run(id, bytes);
        Some(id)
    }

    /// Returns the bytes that each transfer may hold.
    pub(super) fn bytes_per_transfer(&self) -> u64 {
        SHARED_BYTES / self.needed.div_ceil(BLOCK_BYTES).max(1)
    }
}
