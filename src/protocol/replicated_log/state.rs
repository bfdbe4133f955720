//! The replicated state: state machines, proposal numbers, outcomes by key, and members.
//! The log determines this state, so it is equal on all replicas.
//!
//! **Once.** Each incarnation numbers its proposals, and they are applied in that order. Duplicates are
//! skipped. A proposal that overtakes its predecessor is skipped too, and the proposer resends both. Once an
//! entry of a newer incarnation is applied, entries of older incarnations are skipped. So one number per node
//! is enough. Source: Lee et al., *Implementing Linearizability at Large Scale and Low Latency* (RIFL),
//! SOSP 2015, with an ordered window.
//!
//! **Keys.** A request that is repeated with its idempotency key is answered with its
//! first outcome: see [`super::outcomes`].

use super::entry::{EntryHeader, IdempotencyKey, RequestKey};
use super::members::{ConfChange, GroupMember, InitialMembers, VoterEntries};
use super::mix::mix;
use super::outcomes::{KeyRefusal, Outcomes};
use super::snapshot::GroupConfig;
use super::state_machine::{LogId, QueryOutcome, SnapshotWork, StateMachine};
use super::{MEMBERS_MAX, Machines};
use crate::codec::{Batch, Items, put_head, put_item, take_head};
use crate::id::{Incarnation, IncarnationNumber, Kind, NodeId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Tag of the snapshot section with the voter entries. Older snapshots lack this section.
const SEATS: Kind = Kind::of("replicated_log.seats");
/// Tag of the snapshot section with the outcomes.
const OUTCOMES: Kind = Kind::of("replicated_log.outcomes");
/// A snapshot with more outcomes is encoded on the worker pool.
const OUTCOMES_FEW: usize = 10_000;

/// The result of applying an entry.
#[derive(Debug, PartialEq)]
pub(super) enum ApplyOutcome {
    /// A command's reply: of this entry, or the first with its key.
    Replied(LogId, Bytes),
    /// A broadcast, to be delivered.
    Deliver(EntryHeader, Batch),
    /// The request was rejected and had no effect.
    Refused(KeyRefusal),
    /// The entry is a duplicate, is out of order, or comes from a superseded incarnation.
    Skipped,
    /// The log's own entry: nobody waits for it.
    Own,
    /// The entry cannot be decoded.
    Junk,
}

/// See the module.
pub(super) struct ReplicatedState {
    pub(super) applied: u64,
    pub(super) founders: InitialMembers,
    pub(super) members: BTreeMap<u64, NodeId>,
    pub(super) conf: GroupConfig,
    pub(super) seats: VoterEntries,
    sessions: BTreeMap<NodeId, (IncarnationNumber, u64)>,
    outcomes: Outcomes,
    delivered: u64,
    machines: BTreeMap<Kind, Box<dyn StateMachine>>,
    /// Planted: what comes twice is done twice.
    #[cfg(feature = "lab")]
    twice: bool,
}

/// The first part of a snapshot, before the sections of the state machines.
#[derive(Serialize, Deserialize)]
struct SnapshotHead {
    founders: InitialMembers,
    members: BTreeMap<u64, NodeId>,
    sessions: BTreeMap<NodeId, (IncarnationNumber, u64)>,
    /// Outcomes as earlier versions of the program wrote them; empty now.
    keys: VecDeque<(IdempotencyKey, (u64, u64), Bytes)>,
    delivered: u64,
}

impl ReplicatedState {
    /// Switches the mutant that applies duplicates.
    #[cfg(feature = "lab")]
    pub(super) fn apply_twice(self, twice: bool) -> Self {
        ReplicatedState { twice, ..self }
    }

    /// Returns the initial state of a group with these members.
    pub(super) fn founded(founders: InitialMembers, machines: &Machines) -> Self {
        let members = founders.members().iter().map(|member| (member.replica, member.node)).collect();
        ReplicatedState {
            applied: founders.meta().index,
            conf: founders.meta().conf,
            seats: VoterEntries::founded(&founders),
            founders,
            members,
            sessions: BTreeMap::new(),
            outcomes: Outcomes::default(),
            delivered: 0,
            machines: machines.iter().map(|(kind, make)| (*kind, make())).collect(),
            #[cfg(feature = "lab")]
            twice: false,
        }
    }

    /// Applies an entry.
    pub(super) fn apply(&mut self, at: LogId, entry: &Bytes) -> ApplyOutcome {
        self.applied = at.index;
        let Some((head, body)) = EntryHeader::decode(entry) else { return ApplyOutcome::Junk };
        if head.ends_period() {
            self.outcomes.end_period();
            return ApplyOutcome::Own;
        }
        if !self.is_next(head.origin, head.number) {
            return ApplyOutcome::Skipped;
        }
        let key: Option<RequestKey> = head.key.into();
        if let Some(key) = &key {
            match self.outcomes.repeated(key) {
                Ok(None) => {}
                Ok(Some((at, reply))) => return ApplyOutcome::Replied(at, reply),
                Err(why) => return ApplyOutcome::Refused(why),
            }
        }
        if head.messages > 0 {
            let Some(batch) = Batch::checked(body, head.messages) else { return ApplyOutcome::Junk };
            self.delivered = mix(self.delivered ^ mix(head.origin.node.0 ^ head.number).rotate_left(9));
            return ApplyOutcome::Deliver(head, batch);
        }
        let reply = match self.machines.get_mut(&head.channel) {
            Some(machine) => machine.apply(at, &body),
            None => Bytes::new(), // the plan says which machines there are; all replicas agree on that
        };
        if let Some(key) = &key {
            let machine = self.machines.get(&head.channel).filter(|_| !self.outcomes.has_spare_room(&reply));
            self.outcomes.insert(key, at, machine.map_or_else(|| reply.clone(), |machine| machine.short_reply(&reply)));
        }
        ApplyOutcome::Replied(at, reply)
    }

    /// See [`StateMachine::failure`].
    pub(super) fn failure(&self) -> Option<&'static str> {
        self.machines.values().find_map(|machine| machine.failure())
    }

    /// Returns whether `number` is the next proposal of `origin`, and records it in that case.
    fn is_next(&mut self, origin: Incarnation, number: u64) -> bool {
        let (incarnation_number, last) = self.sessions.get(&origin.node).copied().unwrap_or_default();
        let done = if incarnation_number == origin.number { last } else { 0 };
        let turn = origin.number >= incarnation_number && number == done + 1;
        if turn {
            self.sessions.insert(origin.node, (origin.number, number));
        }
        turn || planted!(self.twice) && origin.number == incarnation_number && number <= done
    }

    /// Returns the number of applied proposals of `origin`.
    pub(super) fn done(&self, origin: Incarnation) -> u64 {
        self.sessions.get(&origin.node).filter(|(it, _)| *it == origin.number).map_or(0, |(_, last)| *last)
    }

    /// The outcome of the request with this key, if it is remembered.
    pub(super) fn outcome(&self, key: IdempotencyKey) -> Option<(LogId, Bytes)> {
        self.outcomes.get(key)
    }

    /// Whether keys are remembered that are to be forgotten some day.
    pub(super) fn has_outcomes(&self) -> bool {
        self.outcomes.len() > 0
    }

    /// Applies a membership change that results in the configuration `conf`.
    pub(super) fn change(&mut self, index: u64, change: Option<&ConfChange>, conf: GroupConfig) {
        self.applied = index;
        for GroupMember { replica, node } in change.into_iter().flat_map(|it| it.voters.iter().chain(&it.learners)) {
            self.members.insert(*replica, *node);
        }
        self.members.retain(|replica, _| conf.has(*replica));
        self.conf = conf;
        self.seats.change(index, &self.voting());
    }

    fn voting(&self) -> BTreeSet<NodeId> {
        self.conf.voters.iter().filter_map(|replica| self.members.get(replica)).copied().collect()
    }

    pub(super) fn query(&self, channel: Kind, query: &[u8]) -> Option<QueryOutcome> {
        self.machines.get(&channel).map(|machine| machine.query(self.applied, query))
    }

    /// A hash of everything that the log determines.
    pub(super) fn hash(&self) -> u64 {
        let sessions = self.sessions.iter().fold(self.applied, |hash, (node, (incarnation_number, last))| {
            mix(hash ^ mix(node.0 ^ mix(incarnation_number.0)) ^ last)
        });
        let machines = self.machines.values().fold(self.delivered, |hash, machine| mix(hash ^ machine.hash()));
        mix(sessions ^ self.outcomes.hash().rotate_left(20)) ^ machines
    }

    /// Captures the current state in a closure that can encode it later.
    /// The flag is true if encoding may take long and should run on the worker pool.
    pub(super) fn snapshot(&self) -> (impl FnOnce() -> Vec<u8> + Send + use<>, bool) {
        let frame = SnapshotHead {
            founders: self.founders.clone(),
            members: self.members.clone(),
            sessions: self.sessions.clone(),
            keys: VecDeque::new(),
            delivered: self.delivered,
        };
        let mut long = self.outcomes.len() > OUTCOMES_FEW;
        let mut part = |machine: &dyn StateMachine| -> SnapshotWork {
            if let Some(work) = machine.background_snapshot() {
                long = true;
                return work;
            }
            let mut bytes = Vec::new();
            machine.snapshot(&mut bytes);
            Box::new(move |out| out.extend_from_slice(&bytes))
        };
        let parts: Vec<(Kind, SnapshotWork)> =
            self.machines.iter().map(|(kind, machine)| (*kind, part(machine.as_ref()))).collect();
        let (seats, outcomes) = (self.seats.clone(), self.outcomes.clone());
        let bytes = move || {
            let mut out = Vec::new();
            put_head(&mut out, &frame);
            put_item(&mut out, |out| {
                put_head(out, &SEATS);
                put_head(out, &seats);
            });
            put_item(&mut out, |out| {
                put_head(out, &OUTCOMES);
                outcomes.encode(out);
            });
            for (kind, part) in parts {
                let mut bytes = Vec::new();
                part(&mut bytes);
                put_item(&mut out, |out| {
                    put_head(out, &kind);
                    out.extend_from_slice(&bytes);
                });
            }
            out
        };
        (bytes, long)
    }

    /// The state of a snapshot.
    ///
    /// # Errors
    /// The bytes are not a valid snapshot of these state machines.
    pub(super) fn restored(index: u64, conf: GroupConfig, bytes: &[u8], machines: &Machines) -> Result<Self, String> {
        let (frame, at) = take_head::<SnapshotHead>(bytes).ok_or("a snapshot's frame does not decode")?;
        let SnapshotHead { founders, members, sessions, keys, delivered } = frame;
        if !founders.is_sound() || members.len() > MEMBERS_MAX {
            return Err("a snapshot's member list is invalid".into());
        }
        let mut state = ReplicatedState {
            members,
            sessions,
            delivered,
            conf,
            applied: index,
            ..ReplicatedState::founded(founders, machines)
        };
        state.seats = VoterEntries::unknown(state.voting()); // default for older snapshots
        for (key, (index, term), reply) in keys {
            state.outcomes.insert(&RequestKey { key, request: None }, LogId { index, term }, reply);
        }
        let mut items = Items::new(&bytes[at..]);
        for (_, item) in items.by_ref() {
            let (kind, body) = take_head::<Kind>(item).ok_or("a snapshot's machine has no name")?;
            if kind == SEATS {
                (state.seats, _) = take_head(&item[body..]).ok_or("a snapshot's voter entries do not decode")?;
            } else if kind == OUTCOMES {
                state.outcomes = Outcomes::decode(&item[body..]).ok_or("a snapshot's outcomes do not decode")?;
            } else if let Some(machine) = state.machines.get_mut(&kind) {
                machine.restore(index, &item[body..])?;
            }
        }
        if items.malformed() { Err("a snapshot ends too early".into()) } else { Ok(state) }
    }
}

#[cfg(test)]
mod tests;
