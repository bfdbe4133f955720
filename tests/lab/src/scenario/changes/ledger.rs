//! The property "equal replays", for any state machine.
//!
//! The ledger records what the machines of all replicas apply. The live states, a replay from the first command, and
//! a snapshot with the rest of the commands must give the same replies and hashes, whatever the local settings are.

use super::locked;
use bytes::Bytes;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{LogId, Machines, QueryOutcome, SnapshotWork, StateMachine};
use nodewright::sim::check::Violation;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The judge takes a snapshot after every so many commands.
const SNAPSHOT_EVERY: usize = 7;

type Limits = Vec<(&'static str, u64)>;

/// How the settings of a node differ from the limits of the scenario.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum LocalLimits {
    Same,
    Doubled,
    AllAt(u64),
}

#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    machines: Machines,
    /// The first application of each index.
    commands: BTreeMap<u64, Applied>,
    /// The first index that a replica has applied with another result.
    conflict: Option<u64>,
}

struct Applied {
    channel: Kind,
    at: LogId,
    command: Vec<u8>,
    limits: Limits,
    level: u8,
    /// The reply, and the hash afterwards.
    result: (Bytes, u64),
}

impl Ledger {
    /// Makes the machines report to this ledger.
    pub(super) fn watch(&self, machines: &mut Machines, local: LocalLimits) {
        locked(&self.0).machines = machines.clone();
        for (&channel, make) in machines {
            let (plain, ledger) = (make.clone(), self.clone());
            *make = Arc::new(move || {
                Box::new(Watched { machine: configured(plain(), local), channel, ledger: ledger.clone(), level: 1 })
            });
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        locked(&self.0).commands.is_empty()
    }

    /// Returns the limits of the machine that has applied the last command.
    pub(super) fn limits(&self) -> Limits {
        locked(&self.0).commands.values().next_back().map(|last| last.limits.clone()).unwrap_or_default()
    }

    pub(super) fn judge(&self) -> Result<(), Violation> {
        let records = locked(&self.0);
        let violation = |why: String| Violation::new("equal replays", why);
        if let Some(index) = records.conflict {
            return Err(violation(format!("entry {index} had two results")));
        }
        for (channel, make) in &records.machines {
            let (mut replayed, mut restored) = (make(), make());
            for (count, live) in records.commands.values().filter(|it| it.channel == *channel).enumerate() {
                for (how, machine) in [("from the first entry", &mut replayed), ("from a snapshot", &mut restored)] {
                    machine.set_level(live.level);
                    live.limits.iter().for_each(|(name, value)| _ = machine.set_limit(name, *value));
                    if (machine.apply(live.at, &live.command), machine.hash()) != live.result {
                        return Err(violation(format!("entry {} has another result in a replay {how}", live.at.index)));
                    }
                }
                if count.is_multiple_of(SNAPSHOT_EVERY) {
                    let bytes = snapshot(&*restored);
                    restored = configured(make(), LocalLimits::AllAt(1));
                    restored.restore(live.at.index, &bytes).map_err(violation)?;
                }
            }
            if snapshot(&*replayed) != snapshot(&*restored) {
                return Err(violation("the replays end with different snapshots".into()));
            }
        }
        Ok(())
    }
}

fn configured(mut machine: Box<dyn StateMachine>, local: LocalLimits) -> Box<dyn StateMachine> {
    for (name, value) in machine.limits() {
        let value = match local {
            LocalLimits::Same => value,
            LocalLimits::Doubled => 2 * value,
            LocalLimits::AllAt(value) => value,
        };
        machine.set_limit(name, value);
    }
    machine
}

fn snapshot(machine: &dyn StateMachine) -> Vec<u8> {
    let mut bytes = Vec::new();
    machine.snapshot(&mut bytes);
    bytes
}

struct Watched {
    machine: Box<dyn StateMachine>,
    channel: Kind,
    ledger: Ledger,
    level: u8,
}

impl StateMachine for Watched {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        let result = (self.machine.apply(at, command), self.machine.hash());
        let records = &mut *locked(&self.ledger.0);
        let first = records.commands.entry(at.index).or_insert_with(|| Applied {
            channel: self.channel,
            at,
            command: command.into(),
            limits: self.limits(),
            level: self.level,
            result: result.clone(),
        });
        if first.result != result {
            records.conflict.get_or_insert(at.index);
        }
        result.0
    }

    fn short_reply(&self, reply: &Bytes) -> Bytes {
        self.machine.short_reply(reply)
    }

    fn query(&self, applied: u64, query: &[u8]) -> QueryOutcome {
        self.machine.query(applied, query)
    }

    fn wrapped(&self) -> Option<&dyn StateMachine> {
        Some(&*self.machine)
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        self.machine.snapshot(out);
    }

    fn background_snapshot(&self) -> Option<SnapshotWork> {
        self.machine.background_snapshot()
    }

    fn restore(&mut self, index: u64, snapshot: &[u8]) -> Result<(), String> {
        self.machine.restore(index, snapshot)
    }

    fn check_invariants(&self) {
        self.machine.check_invariants();
    }

    fn hash(&self) -> u64 {
        self.machine.hash()
    }

    fn can_decode(&self, command: &[u8]) -> bool {
        self.machine.can_decode(command)
    }

    fn undecodable(&self) -> u64 {
        self.machine.undecodable()
    }

    fn limits(&self) -> Limits {
        self.machine.limits()
    }

    fn set_level(&mut self, level: u8) {
        self.level = level;
        self.machine.set_level(level);
    }

    fn set_limit(&mut self, name: &str, value: u64) -> bool {
        self.machine.set_limit(name, value)
    }
}
