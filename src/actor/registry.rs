//! The state machine of one type of actors: the placement, and the ledger behind its fence.

use super::definition::{Actor, FullName};
use super::ledger::{Ledger, ShardWrite};
use super::placement::{Host, HostId, Placement};
use nodewright::Bytes;
use nodewright::machine::{Applied, StateMachine};
use serde::{Deserialize, Serialize};
use std::marker::PhantomData;

/// Each command is harmless if it is applied twice.
#[derive(Serialize, Deserialize)]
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
    /// A list of [`ShardWrite`] in postcard. The log checks a command field by field, so one field is the fastest.
    Store(Bytes),
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(super) struct Registry<A> {
    placement: Placement,
    ledger: Ledger,
    #[serde(skip)]
    actor: PhantomData<fn(A)>,
}

impl<A> Registry<A> {
    pub(super) fn new() -> Self {
        Registry { placement: Placement::default(), ledger: Ledger::default(), actor: PhantomData }
    }

    pub(super) fn placement(&self) -> &Placement {
        &self.placement
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the shards whose writes come from a former owner, and are not stored.
    fn store(&mut self, writes: &[u8], now_ms: u64) -> Result<Vec<u16>, String> {
        let writes: Vec<ShardWrite> = postcard::from_bytes(writes).map_err(|error| error.to_string())?;
        let mut fenced = Vec::new();
        self.ledger.expire(now_ms);
        for write in writes {
            match self.placement.places().get(usize::from(write.shard)) {
                Some(place) if place.epoch == write.epoch => self.ledger.write(write, now_ms),
                _ => fenced.push(write.shard),
            }
        }
        Ok(fenced)
    }
}

impl<A: Actor> StateMachine for Registry<A> {
    const NAME: &'static str = A::FULL_NAME;
    type Command = Command;
    type Output = Result<Vec<u16>, String>;

    fn apply(&mut self, at: Applied, command: Command) -> Self::Output {
        match command {
            Command::Join { id, host, shards, expected } => {
                self.placement.join(id, host, shards, expected, at.index)?
            }
            Command::Balance => self.placement.balance(at.index),
            Command::Leave(id) => self.placement.leave(id, at.index),
            Command::Depart(id) => self.placement.depart(id, at.index),
            Command::Release(epochs) => self.placement.release(&epochs, at.index),
            Command::Store(writes) => return self.store(&writes, at.time.as_millis() as u64),
        }
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nodewright::id::{Incarnation, IncarnationNumber, NodeId};

    #[test]
    fn only_the_present_epoch_stores_and_a_late_copy_changes_nothing() {
        let mut registry = Registry::<()>::new();
        for (id, name) in [(1, "alpha"), (2, "beta")] {
            let incarnation = Incarnation { node: NodeId::from_name(name), number: IncarnationNumber(1) };
            let host = Host { incarnation, lock: name.into(), is_durable: true, is_leaving: false };
            assert_eq!(registry.placement.join(id, host, 1, 1, 10 * id), Ok(()));
        }
        registry.placement.depart(1, 30);
        let mut store = |epoch, number, state: &'static str| {
            let states = [("key".into(), Some(state.into()))].into();
            let writes = vec![ShardWrite { epoch, number, states, ..ShardWrite::default() }];
            let fenced = registry.store(&postcard::to_stdvec(&writes).expect("plain values"), 0);
            (fenced, registry.ledger.state(0, "key"))
        };
        assert_eq!(store(10, 1, "former owner"), (Ok(vec![0]), None));
        assert_eq!(store(30, 2, "new"), (Ok(vec![]), Some("new".into())));
        assert_eq!(store(30, 1, "late"), (Ok(vec![]), Some("new".into())));
    }
}
