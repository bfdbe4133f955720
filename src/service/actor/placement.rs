//! Which host owns which shard. This is replicated state, and replicas replay old entries, so no rule here may ever
//! change.
//!
//! A shard moves in two steps. First it gets another destination. Then its owner releases it, or departs. Each new owner
//! begins an *epoch*, whose number is the log index of that change.

use nodewright::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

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

/// What a host declares about itself, from level 3 on.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Default)]
pub struct Ability {
    /// The newest version of the actor's state that the host can read.
    pub version: u16,
    pub has_store: bool,
}

/// What the hosts can do, and what the shards need.
#[derive(Serialize, Deserialize, Clone, PartialEq, Default)]
struct Demands {
    abilities: BTreeMap<HostId, Ability>,
    /// The highest version that each shard has stored.
    versions: BTreeMap<u16, u16>,
    needs_store: bool,
    /// The hosts that may refuse calls, because their database fails.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    cut_off: BTreeSet<HostId>,
}

impl Demands {
    fn is_unused(&self) -> bool {
        *self == Demands::default()
    }

    fn ability(&self, host: HostId) -> Ability {
        self.abilities.get(&host).copied().unwrap_or_default()
    }

    fn fits(&self, host: HostId, shard: u16) -> bool {
        let Ability { version, has_store } = self.ability(host);
        (has_store || !self.needs_store) && self.versions.get(&shard).is_none_or(|needed| *needed <= version)
    }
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
    /// Empty and not serialised below cluster level 3, so that the snapshots of those levels do not change.
    #[serde(default, skip_serializing_if = "Demands::is_unused")]
    demands: Demands,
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

    pub(super) fn ability(&self, host: HostId) -> Ability {
        self.demands.ability(host)
    }

    pub(super) fn declare(&mut self, host: HostId, ability: Ability, index: u64) {
        if self.hosts.contains_key(&host) {
            self.demands.abilities.insert(host, ability);
            self.reconsider(index);
        }
    }

    pub(super) fn is_cut_off(&self, host: HostId) -> bool {
        self.demands.cut_off.contains(&host)
    }

    pub(super) fn set_cut_off(&mut self, host: HostId, is_cut_off: bool, index: u64) {
        self.demands.cut_off.retain(|other| *other != host);
        self.demands.cut_off.extend((is_cut_off && self.hosts.contains_key(&host)).then_some(host));
        self.version = index;
    }

    /// Notes that a shard has stored a state of this version.
    pub(super) fn demand_version(&mut self, shard: u16, version: u16, index: u64) {
        if version > self.demands.versions.get(&shard).copied().unwrap_or(0) {
            self.demands.versions.insert(shard, version);
            // A move that has begun must not end at a host that cannot read the state.
            if self.places.get(usize::from(shard)).is_some_and(|it| !self.demands.fits(it.destination, shard)) {
                self.balance(index);
            }
        }
    }

    pub(super) fn demand_store(&mut self, needs_store: bool, index: u64) {
        if std::mem::replace(&mut self.demands.needs_store, needs_store) != needs_store {
            self.reconsider(index);
        }
    }

    /// Rebalances, unless the first hosts are still waiting for the others to join.
    fn reconsider(&mut self, index: u64) {
        self.version = index;
        if !self.is_unassigned() {
            self.balance(index);
        }
    }

    pub(super) fn is_unassigned(&self) -> bool {
        self.places.iter().all(|place| place.owner == 0)
    }

    /// Adds a host, and removes the earlier hosts of the same node. In a new cluster, no shard is assigned until
    /// `expected` hosts have joined, because each later move would lose the states of actors that are not durable.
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

    /// Gives each shard a new epoch, so that its actors are loaded anew.
    pub(super) fn restart(&mut self, index: u64) {
        self.places.iter_mut().for_each(|place| place.epoch = index);
        self.version = index;
    }

    /// Passes each given shard to its destination in a new epoch, unless the given epoch is already over.
    pub(super) fn release(&mut self, epochs: &[(u16, u64)], index: u64) {
        for (shard, epoch) in epochs {
            if let Some(place) = self.places.get_mut(usize::from(*shard)).filter(|place| place.epoch == *epoch) {
                (place.owner, place.epoch) = (place.destination, index);
            }
        }
        self.balance(index);
    }

    /// Gives each host an equal share, with as few moves as possible. A shard avoids the hosts that cannot serve it.
    pub(super) fn balance(&mut self, index: u64) {
        let before = Vec::from_iter(self.places.iter().map(|place| place.destination));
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
        for ((shard, place), former) in (0..).zip(&mut self.places).zip(before) {
            if !self.demands.fits(place.destination, shard) {
                let able = shares.iter_mut().filter(|(id, _)| self.demands.fits(**id, shard));
                if let Some((id, share)) = able.min_by_key(|(id, share)| (**id != former, share.len())) {
                    place.destination = *id;
                    share.push(shard.into());
                }
            }
            if place.owner != place.destination && !self.hosts.contains_key(&place.owner) {
                (place.owner, place.epoch) = (place.destination, index);
            }
        }
        self.hosts.retain(|id, host| !host.is_leaving || self.places.iter().any(|place| place.owner == *id));
        self.demands.abilities.retain(|id, _| self.hosts.contains_key(id));
        self.demands.cut_off.retain(|id| self.hosts.contains_key(id));
        self.version = index;
    }
}
