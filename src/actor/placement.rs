//! Which host owns which shard. This is replicated state, so no rule here may ever change.
//!
//! A shard moves in two steps. First it gets another destination. Then its owner releases it, or departs. Each new owner
//! begins an *epoch*, which is the log index of that change.

use nodewright::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies a host for the time of one lease: the number of its fencing token. 0 is nobody.
pub(super) type HostId = u64;

/// Returns the shard of the key with this hash, unless there are no shards yet.
pub(super) fn shard_of(key_hash: u64, shards: usize) -> Option<u16> {
    key_hash.checked_rem(shards as u64).map(|shard| shard as u16)
}

#[derive(Serialize, Deserialize, Clone)]
pub struct Host {
    pub incarnation: Incarnation,
    /// The lock that the host holds while it lives.
    pub lock: String,
    pub is_durable: bool,
    pub is_leaving: bool,
}

#[derive(Serialize, Deserialize, Clone, Copy, Default)]
pub(super) struct Place {
    pub(super) owner: HostId,
    pub(super) destination: HostId,
    pub(super) epoch: u64,
}

#[derive(Serialize, Deserialize, Clone, Default)]
pub(super) struct Placement {
    /// The log index of the last change.
    version: u64,
    hosts: BTreeMap<HostId, Host>,
    /// Empty until the first host joins.
    places: Vec<Place>,
    /// Whether a durable host has ever joined.
    is_durable: bool,
}

impl Placement {
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn hosts(&self) -> &BTreeMap<HostId, Host> {
        &self.hosts
    }

    pub(super) fn places(&self) -> &[Place] {
        &self.places
    }

    pub(super) fn is_durable(&self) -> bool {
        self.is_durable
    }

    pub(super) fn is_unassigned(&self) -> bool {
        self.places.iter().all(|place| place.owner == 0)
    }

    /// Adds a host, in place of the earlier hosts of its node. The first `expected` hosts get their shards together,
    /// because each move loses the actors that are not durable.
    pub(super) fn join(
        &mut self,
        id: HostId,
        host: Host,
        shards: u16,
        expected: u16,
        index: u64,
    ) -> Result<(), String> {
        if self.is_durable && !host.is_durable {
            return Err("the cluster stores these actors, and this node would not: add `.durable()`".into());
        }
        if self.places.is_empty() {
            self.places = vec![Place::default(); shards.into()];
        }
        self.is_durable = host.is_durable;
        let node = host.incarnation.node;
        self.hosts.entry(id).or_insert(host);
        let newest = self.hosts.iter().rev().find(|(_, it)| it.incarnation.node == node).map(|(id, _)| *id);
        self.hosts.retain(|id, it| it.incarnation.node != node || Some(*id) == newest);
        self.hosts.values_mut().for_each(|it| it.is_leaving |= self.is_durable && !it.is_durable);
        self.version = index;
        if !self.is_unassigned() || self.hosts.len() >= expected.into() {
            self.balance(index);
        }
        Ok(())
    }

    /// Asks a host to release its shards. The host is removed after its last shard.
    pub(super) fn leave(&mut self, id: HostId, index: u64) {
        self.hosts.entry(id).and_modify(|host| host.is_leaving = true);
        self.balance(index);
    }

    /// Removes a host whose lease has ended.
    pub(super) fn depart(&mut self, id: HostId, index: u64) {
        self.hosts.remove(&id);
        self.balance(index);
    }

    /// Ends the given epochs of shards.
    pub(super) fn release(&mut self, epochs: &[(u16, u64)], index: u64) {
        for (shard, epoch) in epochs {
            if let Some(place) = self.places.get_mut(usize::from(*shard)).filter(|place| place.epoch == *epoch) {
                (place.owner, place.epoch) = (place.destination, index);
            }
        }
        self.balance(index);
    }

    /// Gives each host an equal share, with as few moves as possible.
    pub(super) fn balance(&mut self, index: u64) {
        let staying = self.hosts.iter().filter(|(_, host)| !host.is_leaving);
        let mut shares: BTreeMap<HostId, Vec<usize>> = staying.map(|(id, _)| (*id, Vec::new())).collect();
        let mut homeless = Vec::new();
        for (shard, place) in self.places.iter().enumerate() {
            shares.get_mut(&place.destination).unwrap_or(&mut homeless).push(shard);
        }
        while let Some((poorest, least)) = shares.iter().map(|(id, it)| (*id, it.len())).min_by_key(|it| it.1) {
            let surplus = || shares.values_mut().max_by_key(|it| it.len()).filter(|it| it.len() > least + 1)?.pop();
            let Some(shard) = homeless.pop().or_else(surplus) else { break };
            self.places[shard].destination = poorest;
            shares.entry(poorest).or_default().push(shard);
        }
        homeless.into_iter().for_each(|shard| self.places[shard].destination = 0);
        for place in &mut self.places {
            if place.owner != place.destination && !self.hosts.contains_key(&place.owner) {
                (place.owner, place.epoch) = (place.destination, index);
            }
        }
        self.hosts.retain(|id, host| !host.is_leaving || self.places.iter().any(|place| place.owner == *id));
        self.version = index;
    }
}
