//! Drops stale duplicates of requests before they reach an actor.
//!
//! After a partition of any length, a link still delivers what it has queued. Meanwhile, another attempt of the same
//! call may have been handled, and its idempotency key may have expired. The old request would then run a second time.
//!
//! So the owner holds back a request that may be a duplicate, and sends a *probe*. The sender replies with an *echo*
//! that lists its open calls. A link keeps the order, so each request that follows the echo was sent after the probe.
//! The owner thus learns the age of requests without comparing two clocks.

use super::wire::{OpenCalls, RequestExtension, RequestHead};
use nodewright::component::Time;
use nodewright::id::Incarnation;
use std::collections::BTreeMap;
use std::time::Duration;

/// For this time after a probe, the requests of its peer count as fresh, and need no further probe.
const TRUST_TIME: Duration = Duration::from_secs(30);
/// Maximum size of the requests that wait for an echo. Further ones are refused.
pub(super) const ARRIVED_BYTES_MAX: usize = 128 << 20;

pub(super) struct Request {
    pub(super) head: RequestHead,
    pub(super) key: Box<str>,
    pub(super) message: Box<[u8]>,
    pub(super) extension: RequestExtension,
}

#[derive(Default)]
pub(super) struct Arrivals {
    peers: BTreeMap<Incarnation, Peer>,
    bytes: usize,
    probes: Vec<Incarnation>,
}

/// The held-back requests of one sender. Its probe is unanswered exactly while `waiting` is not empty.
#[derive(Default)]
struct Peer {
    probed_at: Time,
    waiting: Vec<Request>,
}

impl Arrivals {
    /// Returns whether a request must wait in [`Arrivals::keep`]. Once one request of a peer waits, all its later ones
    /// do, so that they keep their order.
    pub(super) fn must_wait(&self, from: Incarnation, head: &RequestHead, now: Time) -> bool {
        match self.peers.get(&from) {
            Some(peer) if !peer.waiting.is_empty() => true,
            peer => head.may_be_duplicate() && peer.is_none_or(|peer| now.since(peer.probed_at) > TRUST_TIME),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= ARRIVED_BYTES_MAX
    }

    pub(super) fn keep(&mut self, from: Incarnation, request: Request, now: Time) {
        let peer = self.peers.entry(from).or_default();
        if peer.waiting.is_empty() {
            peer.probed_at = now;
            self.probes.push(from);
        }
        self.bytes += request.bytes();
        peer.waiting.push(request);
    }

    /// Returns the peers that need a probe. Their answers go to [`Arrivals::echoed`].
    pub(super) fn take_probes(&mut self) -> Vec<Incarnation> {
        std::mem::take(&mut self.probes)
    }

    /// Handles an echo from `from`, and returns its waiting requests. A possible duplicate whose call has already ended
    /// is dropped without a response.
    pub(super) fn echoed(&mut self, from: Incarnation, open: &OpenCalls, now: Time) -> Vec<Request> {
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| !peer.waiting.is_empty()) else { return Vec::new() };
        if now.since(peer.probed_at) > TRUST_TIME {
            // The echo itself may have been stuck in the link, so it proves nothing.
            peer.probed_at = now;
            self.probes.push(from);
            return Vec::new();
        }
        let mut requests = std::mem::take(&mut peer.waiting);
        self.bytes -= requests.iter().map(Request::bytes).sum::<usize>();
        requests.retain_mut(|Request { head, .. }| {
            let left_ms = open.get(&(head.ticket.shard, head.ticket.number)).copied();
            head.timeout_ms = left_ms.unwrap_or(head.timeout_ms);
            left_ms.is_some() || !head.may_be_duplicate()
        });
        requests
    }

    /// Drops the requests of an incarnation that has ended.
    pub(super) fn forget(&mut self, peer: Incarnation) {
        self.bytes -= self.peers.remove(&peer).map_or(0, |peer| peer.waiting.iter().map(Request::bytes).sum());
    }
}

impl Request {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.message.len() + size_of_val(&self.extension.holds[..])
    }
}
