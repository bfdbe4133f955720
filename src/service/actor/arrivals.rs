//! Keeps requests from the actors that may have been on their way for longer than an idempotency key lives.
//!
//! A link delivers what it has queued after a cut of any length. Meanwhile, another attempt may have been handled and
//! forgotten. So the owner sends a *probe*, and the sender *echoes* the calls that are still open. A link keeps the
//! order, so all requests behind an echo are younger than its probe. No two clocks are compared.

use super::wire::{OpenCalls, RequestHead, Rider};
use nodewright::component::Time;
use nodewright::id::Incarnation;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long after a probe the requests of its peer pass at once.
const TRUST_TIME: Duration = Duration::from_secs(30);
/// Maximum size of the requests that wait for an echo. Further ones are refused.
pub(super) const ARRIVED_BYTES_MAX: usize = 128 << 20;

pub(super) struct Request {
    pub(super) head: RequestHead,
    pub(super) key: Box<str>,
    pub(super) message: Box<[u8]>,
    pub(super) rider: Rider,
}

#[derive(Default)]
pub(super) struct Arrivals {
    peers: BTreeMap<Incarnation, Peer>,
    bytes: usize,
    probes: Vec<Incarnation>,
}

/// A probe is open exactly while requests wait.
#[derive(Default)]
struct Peer {
    probed_at: Time,
    waiting: Vec<Request>,
}

impl Arrivals {
    /// Returns whether a request must go to [`Arrivals::keep`]. Requests keep their order.
    pub(super) fn must_wait(&self, from: Incarnation, head: &RequestHead, now: Time) -> bool {
        match self.peers.get(&from) {
            Some(peer) if !peer.waiting.is_empty() => true,
            peer => head.may_have_twin() && peer.is_none_or(|peer| now.since(peer.probed_at) > TRUST_TIME),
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

    /// Returns the waiting requests of `from`. Drops a possible duplicate without a response if its call has already ended.
    pub(super) fn echoed(&mut self, from: Incarnation, open: &OpenCalls, now: Time) -> Vec<Request> {
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| !peer.waiting.is_empty()) else { return Vec::new() };
        if now.since(peer.probed_at) > TRUST_TIME {
            // The echo itself may be old.
            peer.probed_at = now;
            self.probes.push(from);
            return Vec::new();
        }
        let mut requests = std::mem::take(&mut peer.waiting);
        self.bytes -= requests.iter().map(Request::bytes).sum::<usize>();
        requests.retain_mut(|Request { head, .. }| {
            let left_ms = open.get(&(head.ticket.shard, head.ticket.number)).copied();
            head.timeout_ms = left_ms.unwrap_or(head.timeout_ms);
            left_ms.is_some() || !head.may_have_twin()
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
        size_of::<Self>() + self.key.len() + self.message.len() + size_of_val(&self.rider.holds[..])
    }
}
