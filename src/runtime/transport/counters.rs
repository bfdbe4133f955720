//! Peer information and counters of the links, for monitoring.

use super::links::Links;
use super::peer::{PeerLink, lock};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::PeerRole;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Information about a peer, for display.
#[cfg(feature = "lab")]
#[derive(Clone, Debug)]
pub struct PeerInfo {
    /// The peer's incarnation, after the first handshake.
    pub incarnation: Option<Incarnation>,
    /// The peer's name, after the first handshake.
    pub name: Option<Arc<str>>,
    /// The peer's role, as seen by this node.
    pub role: PeerRole,
    /// The peer's address. Before the first handshake, this is the configured address.
    pub address: String,
    /// Whether there is a session now.
    pub connected: bool,
    /// Bytes queued for it and not acknowledged.
    pub queued_bytes: u64,
    /// Sessions so far.
    pub sessions: u64,
    /// Number of retransmitted blocks.
    pub resent: u64,
    /// When a new block was last received from the peer.
    pub last_heard: Option<Time>,
    /// Components that it has.
    pub provides: Vec<(Kind, String)>,
}

/// Counts since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransportCounters {
    /// Handshakes refused, by either side, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Handshakes refused here because the key was not the one pinned to the
    /// name, by name.
    pub impostors: BTreeMap<String, u64>,
    /// Sessions begun; all but the first with each peer are reconnects.
    pub sessions: u64,
    /// Sessions closed because of a malformed frame.
    pub malformed: u64,
    /// Bytes read from peers.
    pub bytes_in: u64,
    /// Bytes written to peers.
    pub bytes_out: u64,
    /// Number of retransmitted blocks.
    pub resent: u64,
    /// Blocks received again and dropped.
    pub duplicates: u64,
}

impl Links {
    /// Returns the known peers ordered by id, followed by the configured peers that have never connected.
    #[cfg(feature = "lab")]
    pub fn peers(&self) -> Vec<PeerInfo> {
        let registry = lock(&self.shared.registry);
        let slot_address = |peer: &Arc<PeerLink>| {
            let slot = registry.slots.iter().find(|slot| Arc::ptr_eq(&slot.peer, peer));
            slot.map_or(String::new(), |slot| slot.configured.to_string())
        };
        let info = |peer: &Arc<PeerLink>| {
            let who = peer.who();
            PeerInfo {
                incarnation: who.as_ref().map(|who| who.incarnation),
                name: who.as_ref().map(|who| who.name.clone()),
                role: who.as_ref().map_or(PeerRole::Voter, |who| who.role),
                address: who.as_ref().map_or_else(|| slot_address(peer), |who| who.address.to_string()),
                connected: peer.linked(),
                queued_bytes: peer.queued_bytes(),
                sessions: peer.sessions(),
                resent: peer.counters().resent,
                last_heard: peer.last_heard(),
                provides: who.map_or(Vec::new(), |who| who.provides.to_vec()),
            }
        };
        registry.peers().iter().map(info).collect()
    }

    /// Returns why a link of this node is missing, while a limit of peers is the cause.
    pub(crate) fn peer_limit_warning(&self) -> Option<String> {
        self.shared.counters.peer_limit(self.shared.limits.redial_after_max)
    }

    /// Describes the handshakes that still end with a refusal.
    pub(crate) fn refusals(&self) -> Vec<String> {
        self.shared.counters.refusals.within(3 * self.shared.limits.redial_after_max)
    }

    /// Describes a voter that only this incarnation admits, because it has met the voter at its configured address.
    pub(crate) fn moved_voter(&self) -> Option<String> {
        lock(&self.shared.registry).moved_voter()
    }

    /// Returns why the node does not follow the file of its secret.
    pub(crate) fn secret_warning(&self) -> Option<String> {
        self.shared.secrets.complaint()
    }

    pub(crate) fn has_two_secrets(&self) -> bool {
        self.shared.secrets.has_two()
    }

    /// Returns the name of each peer other than a client, with the bytes sent to it and received from it.
    #[cfg(feature = "pages")]
    pub(crate) fn traffic(&self) -> Vec<(Arc<str>, u64, u64)> {
        let of = |peer: Arc<PeerLink>| {
            let name = peer.who().filter(|who| who.role != PeerRole::Client)?.name;
            Some((name, peer.bytes_out.load(Ordering::Relaxed), peer.bytes_in.load(Ordering::Relaxed)))
        };
        self.all().into_iter().filter_map(of).collect()
    }

    /// Counts since the start.
    pub fn counters(&self) -> TransportCounters {
        let counts = &self.shared.counters;
        let mut sum = TransportCounters {
            refused: lock(&counts.refused).clone(),
            impostors: lock(&counts.impostors).clone(),
            sessions: counts.sessions.load(Ordering::Relaxed),
            malformed: counts.malformed.load(Ordering::Relaxed),
            ..TransportCounters::default()
        };
        for peer in self.all() {
            let link = peer.counters();
            sum.bytes_in += peer.bytes_in.load(Ordering::Relaxed);
            sum.bytes_out += peer.bytes_out.load(Ordering::Relaxed);
            sum.resent += link.resent;
            sum.duplicates += link.duplicates;
        }
        sum
    }
}
