//! What this node itself knows of its peers and of the health of its services.

use super::report::Contact;
use super::values::Health;
use super::{NODES_MAX, elapsed_ms};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{Context, Finding, NetComponent, PeerRole, Proof};
use std::collections::BTreeMap;
use std::time::Duration;

const LIFETIME: Duration = Duration::from_secs(5);
const SERVICES_MAX: usize = 512;
/// A node's report carries the texts of at most this many failures, and of as many warnings.
const TEXTS_MAX: usize = 8;

/// The local view of the peers. Unlike the table of members, this view remembers peers that have ended.
#[derive(Default)]
pub(super) struct Contacts {
    /// Each peer with the time of its last message.
    peers: BTreeMap<NodeId, (Contact, Time)>,
    pub changed_at: Time,
}

impl Contacts {
    /// Compares the view with the members. Returns the differences as events for the timeline.
    pub fn update(&mut self, cx: &Context<'_, impl NetComponent>) -> Vec<(Health, String)> {
        let mut events = Vec::new();
        if self.peers.len() >= NODES_MAX {
            self.peers.retain(|_, (contact, _)| contact.is_heard || contact.is_configured_voter);
        }
        for peer in cx.members().iter().filter(|peer| peer.connected) {
            if self.peers.len() < NODES_MAX && !self.peers.contains_key(&peer.incarnation.node) {
                let (name, is_configured_voter) = (peer.name.to_string(), peer.role == PeerRole::Voter);
                events.push((Health::Well, format!("{name} is connected")));
                let contact = Contact { name, is_configured_voter, is_heard: true, ..Contact::default() };
                self.peers.insert(peer.incarnation.node, (contact, cx.now()));
            }
        }
        for (node, (contact, heard_at)) in &mut self.peers {
            let peer = cx.members().get(*node);
            *heard_at = peer.and_then(|peer| cx.last_heard(peer.incarnation)).unwrap_or_default().max(*heard_at);
            contact.silent_ms = elapsed_ms(*heard_at, cx.now());
            let is_heard = peer.is_some_and(|peer| peer.connected && !peer.suspected);
            if is_heard != contact.is_heard {
                contact.is_heard = is_heard;
                contact.fell_silent = peer.is_some_and(|peer| peer.connected && peer.suspected);
                contact.round_trip_ms = None;
                let text = match health(contact) {
                    Health::Well => format!("{} is back", contact.name),
                    Health::Look => format!("{} falls silent", contact.name),
                    _ => format!("The connection to {} ends", contact.name),
                };
                events.push((health(contact), text));
            }
        }
        if !events.is_empty() {
            self.changed_at = cx.now();
        }
        events
    }

    pub fn measured(&mut self, node: NodeId, round_trip: std::time::Duration) {
        if let Some((contact, _)) = self.peers.get_mut(&node) {
            contact.round_trip_ms = Some(round_trip.as_micros() as f64 / 1000.0);
        }
    }

    pub fn name(&self, node: NodeId) -> Option<&str> {
        self.peers.get(&node).map(|(contact, _)| contact.name.as_str())
    }

    pub fn heard(&self) -> Vec<NodeId> {
        self.peers.iter().filter(|(_, (contact, _))| contact.is_heard).map(|(node, _)| *node).collect()
    }

    pub fn states(&self) -> impl Iterator<Item = (String, Health)> {
        self.peers.values().map(|(contact, _)| (contact.name.clone(), health(contact)))
    }

    pub fn report(&self) -> BTreeMap<NodeId, Contact> {
        self.peers.iter().map(|(node, (contact, _))| (*node, contact.clone())).collect()
    }
}

fn health(contact: &Contact) -> Health {
    match (contact.is_heard, contact.fell_silent) {
        (true, _) => Health::Well,
        (false, true) => Health::Look,
        (false, false) => Health::Down,
    }
}

/// The last health report ([`Proof`]) of each local service. A report that is not renewed within 5 s becomes unknown.
#[derive(Default)]
pub(super) struct Proofs {
    last: BTreeMap<String, (Proof, Time)>,
    has_overflowed: bool,
}

impl Proofs {
    pub(super) fn add(&mut self, proof: &Proof, now: Time) {
        if self.last.len() < SERVICES_MAX || self.last.contains_key(&proof.service) {
            self.last.insert(proof.service.clone(), (proof.clone(), now));
        } else {
            self.has_overflowed = true;
        }
    }

    pub(super) fn report(&self, now: Time) -> Vec<Proof> {
        let current = |(proof, at): &(Proof, Time)| match now.since(*at) < LIFETIME {
            true => proof.clone(),
            false => Proof::pending(&proof.service),
        };
        let mut proofs: Vec<Proof> = self.last.values().map(current).collect();
        for finding in [Finding::Fails, Finding::Warns] {
            for proof in proofs.iter_mut().filter(|proof| proof.finding == finding).skip(TEXTS_MAX) {
                (proof.cause, proof.next_step) = ("see the node's log".into(), String::new());
            }
        }
        proofs.extend(self.has_overflowed.then(|| Proof::pending(&format!("service after the first {SERVICES_MAX}"))));
        proofs
    }
}
