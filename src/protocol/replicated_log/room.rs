//! Whether a majority of the voters has room for new data. Each node stops its own proposals, before they get a number.

use super::event::DisksFull;
use super::group::Group;
use super::message::{LogMessage, Room};
use super::signal::Host;
use super::state::ReplicatedState;
use crate::component::Context;
use std::collections::BTreeMap;

/// See the module.
#[derive(Default)]
pub(super) struct Rooms {
    own: Room,
    /// The peers that lack room, by replica.
    peers: BTreeMap<u64, Room>,
    majority: Room,
}

impl Rooms {
    /// Returns the room that a majority of the voters in reach has.
    pub(super) fn of_majority(&self) -> Room {
        self.majority
    }

    pub(super) fn peer_lacks_room(&self, replica: u64) -> bool {
        self.peers.contains_key(&replica)
    }

    pub(super) fn record(&mut self, replica: u64, room: Room) {
        match room {
            Room::Enough => self.peers.remove(&replica),
            _ => self.peers.insert(replica, room),
        };
    }

    /// Takes the room of this replica, `me`, and judges the voters again.
    pub(super) fn update(
        &mut self,
        (me, own): (u64, Room),
        state: &ReplicatedState,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        if std::mem::replace(&mut self.own, own) != own {
            self.tell(state, peers, cx);
        }
        if (own, self.majority) == (Room::Enough, Room::Enough) && self.peers.is_empty() {
            return;
        }
        let room_of = |voter: &u64| {
            let peer = peers.incarnation(*voter).and_then(|peer| cx.members().current(peer));
            let told = peer.filter(|it| it.connected && !it.suspected).map(|_| self.peers.get(voter).copied());
            if *voter == me { Some(own) } else { told.map(Option::unwrap_or_default) }
        };
        let mut rooms: Vec<Room> = state.conf.voters.iter().filter_map(room_of).collect();
        rooms.sort();
        // Without a majority in reach, writes fail with that cause.
        let majority = rooms.get(state.conf.voters.len() / 2).copied().unwrap_or_default();
        let are_full = majority != Room::Enough;
        if are_full != (std::mem::replace(&mut self.majority, majority) != Room::Enough) {
            cx.publish(DisksFull { are_full });
        }
    }

    /// Tells a lack of room again, for peers that have started since.
    pub(super) fn repeat(&self, state: &ReplicatedState, peers: &Group, cx: &mut Context<'_, impl Host>) {
        if self.own != Room::Enough {
            self.tell(state, peers, cx);
        }
    }

    fn tell(&self, state: &ReplicatedState, peers: &Group, cx: &mut Context<'_, impl Host>) {
        for replica in peers.replicas() {
            peers.tell(replica, LogMessage::Room(state.founders.group(), self.own), cx);
        }
    }
}
