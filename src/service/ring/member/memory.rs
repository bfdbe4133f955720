//! Divides the memory for blocks between the transfers of all clients.
//!
//! A push or a read holds blocks of 1 MiB. The number of concurrent transfers is limited; further requests wait in a
//! queue. While requests are queued, each transfer that waits for its client is *suspended*. A suspended read drops its
//! blocks, and a suspended push gets no more credit. The transfer resumes when the client makes progress and memory is
//! free. Slow clients can therefore stay connected without blocking other clients.

use super::component::{Cx, RingMember};
use super::connections::{CLIENTS_MAX, ClientConnection};
use super::{ClientId, MOVER};
use crate::service::ring::part_layout::BLOCK_BYTES;

/// Maximum number of transfers that hold blocks. A push of less than one block counts only with its size.
const TRANSFERS_MAX: u64 = 6;
/// Bytes that all transfers share. Each block is held several times over: as it was read, encrypted for each replica node,
/// and on its way to sockets and disks.
const SHARED_BYTES: u64 = 10 << 20;
/// A suspended read resumes when its client accepts at least this many bytes, because resuming reads a whole block.
const RESUMES_WITH_BYTES: u64 = 64 << 10;
/// Maximum credit of a pushing client, in bytes. A suspended push may still receive this many bytes.
pub(super) const GRANTED_BYTES_MAX: u64 = 512 << 10;
/// Maximum memory use of all clients together, in bytes.
pub(super) const MEMORY_BYTES_MAX: u64 = (80 << 20) + CLIENTS_MAX as u64 * GRANTED_BYTES_MAX;

impl RingMember {
    /// Whether a client's transfer may hold blocks now; otherwise it waits in the queue.
    pub(super) fn admit_or_queue(&mut self, id: ClientId) -> bool {
        let free = self.has_room();
        if !free && !self.queue.contains(&id) {
            self.queue.push_back(id);
        }
        free
    }

    /// Whether a read may continue. A suspended one needs memory again.
    pub(super) fn read_continues(&mut self, id: ClientId) -> bool {
        let takes = |client: &mut ClientConnection| client.room() >= RESUMES_WITH_BYTES;
        !self.is_suspended(id) || self.clients.get(id).is_some_and(takes) && self.resumes(id)
    }

    /// Whether a push may receive more bytes than its client was granted. A suspended one needs memory again.
    pub(super) fn push_continues(&mut self, id: ClientId) -> bool {
        let sent_all = |client: &mut ClientConnection| client.body().1 == 0;
        !self.is_suspended(id) || self.clients.get(id).is_some_and(sent_all) && self.resumes(id)
    }

    fn resumes(&mut self, id: ClientId) -> bool {
        let free = self.admit_or_queue(id);
        if free {
            self.suspend(id, false);
        }
        free
    }

    fn is_suspended(&self, id: ClientId) -> bool {
        self.readings.get(&id).is_some_and(|reading| reading.suspended)
            || self.pushes.get(&id).is_some_and(|push| push.suspended)
    }

    fn suspend(&mut self, id: ClientId, suspended: bool) {
        if let Some(reading) = self.readings.get_mut(&id) {
            reading.suspend(suspended);
        } else if let Some(push) = self.pushes.get_mut(&id) {
            push.suspended = suspended;
        }
    }

    /// Bytes that the transfers need, in whole blocks for large files.
    fn needed(&self) -> u64 {
        let pushes = self.pushes.values().filter(|push| !push.suspended);
        let reads = self.readings.values().filter(|reading| !reading.suspended);
        pushes.map(|push| push.size().min(BLOCK_BYTES)).sum::<u64>() + reads.count() as u64 * BLOCK_BYTES
    }

    fn has_room(&self) -> bool {
        self.needed() < TRANSFERS_MAX * BLOCK_BYTES
    }

    /// Bytes that each transfer may hold.
    pub(super) fn bytes_per_transfer(&self) -> u64 {
        SHARED_BYTES / self.needed().div_ceil(BLOCK_BYTES).max(1)
    }

    /// Lets waiting transfers begin or continue, as far as there is room.
    pub(super) fn admit(&mut self, cx: Cx<'_, '_>) {
        while self.has_room() {
            let Some(id) = self.queue.pop_front() else { return };
            if !self.is_suspended(id) {
                self.verb_admitted(id, cx);
                continue;
            }
            self.suspend(id, false);
            match self.readings.contains_key(&id) {
                true => self.read_on(id, cx),
                false => self.push_grants(id, cx),
            }
        }
    }

    /// Suspends the transfers that wait for their clients, if other transfers wait for memory. Recent progress is
    /// ignored: otherwise a slow but steady client would block the queue for its whole transfer.
    pub(super) fn memory_tick(&mut self, cx: Cx<'_, '_>) {
        if self.queue.is_empty() {
            return;
        }
        let sending = self.pushes.iter().filter(|(_, push)| push.takes_bytes() && push.under_way() == 0);
        let full = |id: &ClientId| self.clients.get(*id).is_some_and(|client| client.room() == 0);
        let slow: Vec<ClientId> = self.readings.keys().copied().filter(full).collect();
        let slow = sending.map(|(id, _)| *id).chain(slow).filter(|id| *id != MOVER).collect::<Vec<_>>();
        slow.into_iter().for_each(|id| self.suspend(id, true));
        self.admit(cx);
    }
}
