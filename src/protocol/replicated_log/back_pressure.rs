//! Slows down broadcasts for a node whose components handle them slowly, so that its memory stays bounded.
//!
//! The limits are multiples of [`Config::unhandled_bytes_max`](super::Config):
//!
//! 1. Above the limit, the replica asks all replicas to hold back new broadcasts, until half of it is left.
//!    Commands go on, and the replica keeps applying them.
//! 2. At four times, the replica stops applying. This happens while it catches up, or beside nodes of the release
//!    c7e58cf, which never hold back their broadcasts.
//! 3. Once the unapplied entries reach twice the limit, the replica takes no more entries. Heartbeats and votes go
//!    on, so this causes no election. A follower gets the entries later, or a snapshot if the leader has dropped them.

use super::group::Group;
use super::message::LogMessage;
use super::signal::Host;
use crate::component::Context;
use std::collections::{BTreeMap, VecDeque};

/// The memory of a delivered batch or a waiting entry, besides its bytes.
pub(super) const OVERHEAD_BYTES: u64 = 256;
/// Rounds after which a request ends unless it is repeated, because its sender may have crashed or be cut off.
const REQUEST_ROUNDS: u8 = 6;

/// The delivered batches that their components have not handled yet.
#[derive(Default)]
pub(super) struct Unhandled {
    bytes: u64,
    /// The unhandled bytes of each batch. Components report only a number of handled bytes, which is taken from the
    /// oldest batches.
    batches: VecDeque<u64>,
}

impl Unhandled {
    pub(super) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.batches.push_back(bytes);
    }

    pub(super) fn remove(&mut self, mut bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
        while let Some(batch) = self.batches.pop_front_if(|batch| *batch <= bytes) {
            bytes -= batch;
        }
        if let Some(batch) = self.batches.front_mut() {
            *batch -= bytes;
        }
    }

    /// Returns their memory in bytes.
    pub(super) fn memory(&self) -> u64 {
        self.bytes + OVERHEAD_BYTES * self.batches.len() as u64
    }
}

/// The requests to hold broadcasts: this replica's own, and those of its peers.
#[derive(Default)]
pub(super) struct BackPressure {
    is_behind: bool,
    /// The replicas that are behind, each with the rounds that its request still lasts.
    peers: BTreeMap<u64, u8>,
}

impl BackPressure {
    /// Returns whether this node must hold its new broadcasts.
    pub(super) fn holds(&self) -> bool {
        self.is_behind || !self.peers.is_empty()
    }

    /// Compares the memory of the unhandled batches, `bytes`, with its limit. After a change, tells the peers to hold
    /// or resume their broadcasts.
    pub(super) fn update(&mut self, bytes: u64, max: u64, group: u64, peers: &Group, cx: &mut Context<'_, impl Host>) {
        let is_behind = bytes > if self.is_behind { max / 2 } else { max };
        if std::mem::replace(&mut self.is_behind, is_behind) != is_behind {
            self.tell(group, peers, cx);
        }
    }

    /// Records the request of a peer.
    pub(super) fn record(&mut self, replica: u64, is_behind: bool) {
        match is_behind {
            true => self.peers.insert(replica, REQUEST_ROUNDS),
            false => self.peers.remove(&replica),
        };
    }

    /// Repeats this replica's request, and ends the requests that were not repeated.
    pub(super) fn count_round(&mut self, group: u64, peers: &Group, cx: &mut Context<'_, impl Host>) {
        self.peers.retain(|_, rounds| {
            *rounds -= 1;
            *rounds > 0
        });
        if self.is_behind {
            self.tell(group, peers, cx);
        }
    }

    fn tell(&self, group: u64, peers: &Group, cx: &mut Context<'_, impl Host>) {
        for replica in peers.replicas() {
            peers.tell(replica, LogMessage::Behind(group, self.is_behind), cx);
        }
    }
}
