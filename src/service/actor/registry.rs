//! The replicated state machine of one type of actors. It holds the placement and the ledger, and lets only the current
//! epoch of a shard write to the ledger.

use super::definition::{Actor, FullName};
use super::encoding::split_version;
use super::holds::Round;
use super::ledger::{Found, HeldWrite, Ledger, ShardWrite, Supplement, WholeWrite, widened};
use super::placement::{Ability, Host, HostId, Placement, shard_of};
use super::shipping::ShippingStep;
use super::wire::{hash, mix};
use nodewright::Bytes;
use nodewright::id::Incarnation;
use nodewright::machine::{Applied, StateMachine};
use serde::{Deserialize, Serialize};
use std::marker::PhantomData;
use std::ops::Deref;
use std::time::Duration;

/// The timeout of one attempt with the log.
pub(super) const ATTEMPT: Duration = Duration::from_secs(3);
/// From this cluster level on, the state machine stores the time of its last command.
const TIME_LEVEL: u8 = 3;

/// A command of the registry. Each is idempotent, so a proposal with an unknown outcome can be repeated.
#[derive(Serialize, Deserialize, Clone)]
pub enum Command {
    Join {
        id: HostId,
        host: Host,
        shards: u16,
        expected: u16,
    },
    /// Stops waiting for the expected hosts.
    Balance,
    Leave(HostId),
    Depart(HostId),
    Release(Vec<(u16, u64)>),
    /// Only logs of level 2 have this. A list of [`ShardWrite`] in postcard.
    ///
    /// The list is encoded in advance because the log checks a command field by field, which is fastest for one field.
    Store(Bytes),
    /// As `Store`, with a list of [`HeldWrite`]. Logs may have it, but hosts propose `StoreWhole`.
    StoreHeld(Bytes),
    EndRound(Round),
    /// Drops the receipts below the floors of a sender, given by shard.
    Settle {
        sender: Incarnation,
        floors: Vec<(u16, u64)>,
    },
    Declare(HostId, Ability),
    Ship(ShippingStep),
    /// As `Store`, with a list of [`WholeWrite`].
    StoreWhole(Bytes),
    /// Records whether a host is cut off from its database.
    CutOff(HostId, bool),
}

impl Command {
    /// Returns the command that stores `writes`. It also lets old receipts expire.
    pub(super) fn storing(writes: &[WholeWrite]) -> Self {
        Command::StoreWhole(postcard::to_vec(writes).expect("writes hold only plain values").into())
    }
}

/// The state machine of the actors `A`. Only its name depends on `A`, so programs compile the rest once.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub(super) struct Registry<A> {
    records: Records,
    #[serde(skip)]
    actor: PhantomData<fn(A)>,
}

impl<A> Registry<A> {
    pub(super) fn new() -> Self {
        Registry { records: Records::default(), actor: PhantomData }
    }
}

impl<A> Deref for Registry<A> {
    type Target = Records;

    fn deref(&self) -> &Records {
        &self.records
    }
}

#[derive(Serialize, Deserialize, Default)]
#[serde(rename = "Registry")]
pub(super) struct Records {
    placement: Placement,
    ledger: Ledger,
    /// The time of the last command. It stays zero below cluster level 3, so that the snapshots of those levels do not
    /// change.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    time: Duration,
}

impl Records {
    pub(super) fn placement(&self) -> &Placement {
        &self.placement
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub(super) fn find(&self, key: &str) -> Found {
        let shard = shard_of(hash(key.as_bytes()), self.placement.places().len());
        shard.map_or(Found::InLog(None), |shard| self.ledger.find(shard, key))
    }

    pub(super) fn time(&self) -> Duration {
        self.time
    }

    fn apply(&mut self, at: Applied, command: Command) -> Result<Vec<u16>, String> {
        if at.level >= TIME_LEVEL {
            self.time = at.time;
        }
        match command {
            Command::Join { id, host, shards, expected } => {
                self.placement.join(id, host, shards, expected, at.index)?
            }
            Command::Balance => self.placement.balance(at.index),
            Command::Leave(id) => self.placement.leave(id, at.index),
            Command::Depart(id) => self.placement.depart(id, at.index),
            Command::Release(epochs) => self.placement.release(&epochs, at.index),
            Command::Store(writes) => return self.store(&writes, at.time.as_millis() as u64),
            Command::StoreHeld(writes) => return self.store_held(&writes, at.time.as_millis() as u64),
            Command::StoreWhole(writes) => return self.store_whole(&writes, at.index, at.time.as_millis() as u64),
            Command::EndRound(round) => self.ledger.end_round(&round),
            Command::Settle { sender, floors } => self.ledger.settle(sender, &floors),
            Command::Declare(host, ability) => self.placement.declare(host, ability, at.index),
            Command::CutOff(host, is_cut_off) => self.placement.set_cut_off(host, is_cut_off, at.index),
            Command::Ship(step) => self.ship(step, at.index, at.time.as_millis() as u64),
        }
        Ok(Vec::new())
    }

    fn store(&mut self, writes: &[u8], now_ms: u64) -> Result<Vec<u16>, String> {
        let writes: Vec<ShardWrite> = postcard::from_bytes(writes).map_err(|_| "the writes do not decode")?;
        self.ledger.expire_by_date(now_ms);
        Ok(self.write(writes.into_iter().map(|write| (write, Supplement::default())), now_ms))
    }

    fn store_held(&mut self, writes: &[u8], now_ms: u64) -> Result<Vec<u16>, String> {
        let writes: Vec<HeldWrite> = postcard::from_bytes(writes).map_err(|_| "the writes do not decode")?;
        self.ledger.expire(now_ms);
        Ok(self.write(writes.into_iter().map(widened), now_ms))
    }

    fn store_whole(&mut self, writes: &[u8], index: u64, now_ms: u64) -> Result<Vec<u16>, String> {
        let writes: Vec<WholeWrite> = postcard::from_bytes(writes).map_err(|_| "the writes do not decode")?;
        self.ledger.expire(now_ms);
        for (write, _) in &writes {
            let version = write.states.values().flatten().map(|state| split_version(state).0).max();
            self.placement.demand_version(write.shard, version.unwrap_or(0), index);
        }
        Ok(self.write(writes, now_ms))
    }

    fn ship(&mut self, step: ShippingStep, index: u64, now_ms: u64) {
        let confirmed = self.ledger.shipping().heads().confirmed;
        // Live actors may have states in memory that the adopted database lacks. New epochs make them all reload.
        if matches!(step, ShippingStep::Adopt(former, head) if former == confirmed && head != former) {
            self.placement.restart(index);
        }
        self.ledger.ship(step, self.placement.places().len(), mix(mix(index) ^ now_ms), now_ms);
        self.placement.demand_store(self.ledger.shipping().needs_store(), index);
    }

    /// Stores the writes that carry their shard's current epoch. Returns the other shards, whose writes are *fenced*:
    /// they come from an earlier epoch, and are dropped.
    fn write(&mut self, writes: impl IntoIterator<Item = WholeWrite>, now_ms: u64) -> Vec<u16> {
        let mut fenced = Vec::new();
        for (write, holds) in writes {
            match self.placement.places().get(usize::from(write.shard)) {
                Some(place) if place.epoch == write.epoch => self.ledger.write((write, holds), now_ms),
                _ => fenced.push(write.shard),
            }
        }
        fenced
    }
}

impl<A: Actor> StateMachine for Registry<A> {
    const NAME: &'static str = A::FULL_NAME;
    type Command = Command;
    type Output = Result<Vec<u16>, String>;

    /// Only imports are refused while the disks are full. Other commands mix the reads, deletions and writes of many
    /// actors, so the owner refuses the writes itself.
    fn needs_room(command: &Command) -> bool {
        matches!(command, Command::Ship(ShippingStep::Import(..)))
    }

    fn apply(&mut self, at: Applied, command: Command) -> Self::Output {
        self.records.apply(at, command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nodewright::id::{IncarnationNumber, NodeId};

    #[test]
    fn only_the_present_epoch_stores_and_a_late_copy_changes_nothing() {
        let mut registry = Records::default();
        for (id, name) in [(1, "alpha"), (2, "beta")] {
            let incarnation = Incarnation { node: NodeId::from_name(name), number: IncarnationNumber(1) };
            let host = Host { incarnation, lock: name.into(), is_durable: true, is_leaving: false };
            assert_eq!(registry.placement.join(id, host, 1, 1, 10 * id), Ok(()));
        }
        registry.placement.depart(1, 30);
        let mut store = |epoch, number, state: &'static str| {
            let states = [("key".into(), Some(state.into()))].into();
            let writes = vec![ShardWrite { epoch, number, states, ..ShardWrite::default() }];
            let fenced = registry.store(&postcard::to_vec(&writes).expect("plain values"), 0);
            (fenced, if let Found::InLog(state) = registry.find("key") { state } else { None })
        };
        assert_eq!(store(10, 1, "former owner"), (Ok(vec![0]), None));
        assert_eq!(store(30, 2, "new"), (Ok(vec![]), Some("new".into())));
        assert_eq!(store(30, 1, "late"), (Ok(vec![]), Some("new".into())));
    }

    #[test]
    fn an_outage_ages_keys_only_for_the_command_of_level_2() {
        for (level, last_minute) in [(2, 60), (3, 69)] {
            let mut registry = Records::default();
            let keyed = vec![((1, 1), super::super::ledger::Receipt { about: 0, answer: Bytes::new() })];
            registry.ledger.write((ShardWrite { number: 1, keyed, ..ShardWrite::default() }, Supplement::default()), 0);
            let ends_key = |minute: &u64| {
                let (no_writes, now_ms) = ([0], minute * 60_000);
                let fenced = match level {
                    2 => registry.store(&no_writes, now_ms),
                    _ => registry.store_whole(&no_writes, 0, now_ms),
                };
                fenced.is_ok() && registry.ledger.usage().bytes == 0
            };
            assert_eq!((60..80).find(ends_key), Some(last_minute));
        }
    }
}
