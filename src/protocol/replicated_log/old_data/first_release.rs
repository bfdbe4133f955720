//! Replays a log of the first release, 4a6ecef, by the rules of that release.
//!
//! The release c7e58cf decides some of these entries differently, and its users have seen its results. So the right
//! result depends on the program that has continued the log. A replica computes both results, and the first newer
//! entry chooses:
//!
//! | first newer entry | result |
//! |---|---|
//! | [`RuleChange::EndFirstRelease`](super::super::level::RuleChange), which this program proposes first | of 4a6ecef |
//! | any other entry | of c7e58cf, unless that release could not open the log |
//!
//! The choice stands in the log, so all replicas make the same choice, also after a crash. Until then, a replica
//! answers no query and takes no snapshot. It takes a snapshot directly afterwards.

use super::super::entry::{EntryHeader, IdempotencyKey, RequestKey, StoredKey};
use super::super::outcomes::Outcomes;
use super::super::state_machine::{LogId, StateMachine};
use crate::base::id::Kind;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The release forgot the oldest idempotency key above this number of keys, or above these bytes of replies.
const KEYS_MAX: usize = 4096;
const KEY_BYTES_MAX: usize = 4 << 20;

type MachineStates = BTreeMap<Kind, Box<dyn StateMachine>>;

/// The state as the first release has computed it.
pub(in crate::protocol::replicated_log) struct FirstRelease {
    machines: MachineStates,
    /// The remembered outcomes, the oldest first. A snapshot does not name the channel of an outcome.
    outcomes: VecDeque<(IdempotencyKey, Option<Kind>, LogId, Bytes)>,
    keys: BTreeSet<IdempotencyKey>,
    reply_bytes: usize,
}

impl FirstRelease {
    /// `empty` are today's machines, with their limits.
    pub(in crate::protocol::replicated_log) fn new(empty: MachineStates) -> Self {
        let machines = empty.into_iter().map(|(kind, it)| (kind, it.first_release().unwrap_or(it))).collect();
        FirstRelease { machines, outcomes: VecDeque::new(), keys: BTreeSet::new(), reply_bytes: 0 }
    }

    pub(in crate::protocol::replicated_log) fn restore(
        &mut self,
        channel: Kind,
        index: u64,
        section: &[u8],
    ) -> Result<(), String> {
        self.machines.get_mut(&channel).map_or(Ok(()), |machine| machine.restore(index, section))
    }

    pub(in crate::protocol::replicated_log) fn remember(
        &mut self,
        key: IdempotencyKey,
        channel: Option<Kind>,
        at: LogId,
        reply: Bytes,
    ) {
        self.reply_bytes += reply.len();
        self.keys.insert(key);
        self.outcomes.push_back((key, channel, at, reply));
        while (self.outcomes.len() > KEYS_MAX || self.reply_bytes > KEY_BYTES_MAX)
            && let Some((key, .., reply)) = self.outcomes.pop_front()
        {
            self.keys.remove(&key);
            self.reply_bytes -= reply.len();
        }
    }

    /// Applies a command whose turn has come.
    pub(in crate::protocol::replicated_log) fn apply(&mut self, at: LogId, head: &EntryHeader, command: &[u8]) {
        let Some(machine) = self.machines.get_mut(&head.channel) else { return };
        match head.key {
            StoredKey::Key(key) if self.keys.contains(&key) => {}
            StoredKey::Key(key) => {
                let reply = machine.apply(at, command);
                self.remember(key, Some(head.channel), at, reply);
            }
            _ => _ = machine.apply(at, command),
        }
    }

    pub(in crate::protocol::replicated_log) fn refused_for_room(&self) -> u64 {
        self.machines.values().map(|machine| machine.refused_for_room()).sum()
    }

    /// Moves the state at `index` into today's `empty` machines. Returns them with the remembered outcomes.
    pub(in crate::protocol::replicated_log) fn convert(
        self,
        index: u64,
        mut empty: MachineStates,
    ) -> Result<(MachineStates, Outcomes), String> {
        let mut outcomes = Outcomes::default();
        for (key, channel, at, reply) in self.outcomes {
            let authors = self.machines.iter().filter(|(kind, _)| channel.is_none_or(|channel| channel == **kind));
            let reply = authors.fold(reply, |reply, (_, machine)| machine.current_reply(&reply));
            outcomes.insert(&RequestKey { key, request: None }, at, reply);
        }
        for (old, new) in self.machines.into_values().zip(empty.values_mut()) {
            let mut section = Vec::new();
            old.snapshot(&mut section);
            drop(old);
            new.restore(index, &section)?;
        }
        Ok((empty, outcomes))
    }
}
