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

use super::config::Config;
use super::entry::{EntryHeader, IdempotencyKey, NO_EFFECT, RequestKey, StoredKey};
use super::level::{Limits, RULES, RuleChange, Rules, take_level};
use super::members::{ConfChange, GroupMember, InitialMembers, VoterEntries};
use super::old_data::first_release::FirstRelease;
use super::outcomes::{KeyRefusal, NumberedKeys, Outcomes};
use super::pieces::Pieces;
use super::state_machine::{LogId, MachineReader, QueryOutcome, SnapshotWork, StateMachine};
use super::wire::{GroupConfig, SnapshotMeta, WireEntry};
use super::{MEMBERS_MAX, fence, mix};
use crate::base::codec::{Batch, Items, put_head, put_item, take_head};
use crate::base::id::{Incarnation, IncarnationNumber, Kind, NodeId};
use crate::component::ClusterClaim;
use crate::protocol::membership::MemberSet;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Tag of the snapshot section with the voter entries. Older snapshots lack this section.
const SEATS: Kind = Kind::of("replicated_log.seats");
/// Tag of the snapshot section with the nodes that take part in broadcasts, from level 2 on.
const LISTED: Kind = Kind::of("replicated_log.listed");
/// Tag of the snapshot section with the groups whose state this group has taken over. Most groups have none.
const PREDECESSORS: Kind = Kind::of("replicated_log.predecessors");
/// Tag of the snapshot section with the outcomes.
pub(super) const OUTCOMES: Kind = Kind::of("replicated_log.outcomes");
/// The reason for refusing data without a state machine. The next snapshot would drop the data.
const LACKS_SERVICE: &str = "the log holds data of a service that this node does not run, or of a newer version \
    (nothing was changed): start the node with the command or program that wrote it, such as `docs serve` or `cloud serve`";
/// A snapshot with more outcomes is encoded on the worker pool.
const OUTCOMES_FEW: usize = 10_000;

/// The result of applying an entry.
#[derive(Debug, PartialEq)]
pub(super) enum ApplyOutcome {
    /// The position and the reply of a command. For a retry with an idempotency key, those of the first request.
    Replied(LogId, Bytes),
    /// A broadcast, to be delivered.
    Deliver(EntryHeader, Batch),
    /// The request was rejected and had no effect.
    Refused(KeyRefusal),
    /// The entry is a duplicate, is out of order, or comes from a superseded incarnation.
    Skipped,
    /// The log's own entry: nobody waits for it.
    Own,
    /// An entry of level 1 that cannot be decoded.
    Junk,
}

/// Everything that the log determines, as of the index `applied`.
pub(super) struct ReplicatedState {
    pub(super) applied: u64,
    pub(super) founders: InitialMembers,
    pub(super) members: BTreeMap<u64, NodeId>,
    pub(super) conf: GroupConfig,
    pub(super) seats: VoterEntries,
    /// The nodes that take part in broadcasts: the voters, and from level 2 on also the learners.
    listed: VoterEntries,
    /// The ids of the groups whose state this group has taken over. See [`super::new_group`].
    predecessors: Vec<u64>,
    sessions: BTreeMap<NodeId, (IncarnationNumber, u64)>,
    outcomes: Outcomes,
    delivered: u64,
    machines: BTreeMap<Kind, Box<dyn StateMachine>>,
    /// The machines that may hold data.
    used: BTreeSet<Kind>,
    config: Config,
    rules: Rules,
    /// The rules of the group's first snapshot, for an initial member that has yet to start.
    first_rules: Rules,
    /// Configured limits for which the rules have no value yet.
    unagreed_limits: Limits,
    /// This node's settings that differ from those in the rules.
    changed_settings: Limits,
    replay: FirstReleaseReplay,
}

/// Which release's rules apply to the entries that the first release has written. See
/// [`super::old_data::first_release`].
enum FirstReleaseReplay {
    /// The current rules apply, and the machines need no conversion.
    Current,
    /// The entries so far may come from the first release or from a later one. Both rule sets run side by side, until
    /// an entry that only a later release writes decides between them.
    Undecided {
        first: Box<FirstRelease>,
        /// Today's machines could not read the snapshot.
        is_only_reader: bool,
    },
    /// The machines have taken over the state of the first release.
    Converted { refused_for_room: u64 },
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

/// Returns the length of the head at the start of a state's bytes; `None` if it is incomplete.
pub(super) fn head_length(bytes: &[u8]) -> Option<usize> {
    take_head::<SnapshotHead>(bytes).map(|(_, length)| length)
}

/// The channel of a long section, with its reader or the reader's error.
pub(super) type SectionReader = (Kind, Result<Box<dyn MachineReader>, String>);

/// The state in a snapshot, as it was read.
pub(super) struct SnapshotContent {
    /// The head, and the sections without a reader.
    pub(super) bytes: Bytes,
    /// The readers of the long sections.
    pub(super) readers: Vec<SectionReader>,
    /// The size of the whole state, in bytes.
    pub(super) length: u64,
}

impl SnapshotContent {
    /// Returns the bytes of the state, if they were all kept.
    pub(super) fn whole(&self) -> Option<Bytes> {
        self.readers.is_empty().then(|| self.bytes.clone())
    }

    /// Restores the machine of one channel from this snapshot, which was taken at `index`. `empty` must be a new
    /// machine of that channel.
    pub(super) fn into_machine(
        self,
        channel: Kind,
        index: u64,
        mut empty: Box<dyn StateMachine>,
    ) -> Result<Box<dyn StateMachine>, String> {
        if let Some((_, reader)) = self.readers.into_iter().find(|(tag, _)| *tag == channel) {
            return Ok(reader.map_err(|why| unreadable(&why))?.finish(index));
        }
        let sections = head_length(&self.bytes).and_then(|at| sections(&self.bytes[at..]));
        if let Some(section) = sections.ok_or_else(|| unreadable("its sections"))?.get(&channel) {
            empty.restore(index, section).map_err(|why| unreadable(&why))?;
        }
        Ok(empty)
    }
}

impl From<Bytes> for SnapshotContent {
    fn from(bytes: Bytes) -> Self {
        SnapshotContent { length: bytes.len() as u64, bytes, readers: Vec::new() }
    }
}

impl ReplicatedState {
    /// Returns the initial state of a group with these members. At level 1, configured limits fill gaps in `rules`.
    pub(super) fn founded(founders: InitialMembers, mut rules: Rules, config: &Config) -> Self {
        let members = founders.members().iter().map(|member| (member.replica, member.node)).collect();
        if rules.level == 1 {
            rules = Rules::new(1, config.limits().into_iter().chain(rules.limits).collect());
        }
        let mut state = ReplicatedState {
            applied: founders.meta().index,
            conf: founders.meta().conf,
            seats: VoterEntries::founded(&founders),
            listed: VoterEntries::founded(&founders),
            predecessors: Vec::new(),
            founders,
            members,
            sessions: BTreeMap::new(),
            outcomes: Outcomes::default(),
            delivered: 0,
            machines: config.machines.iter().map(|(kind, make)| (*kind, make())).collect(),
            used: BTreeSet::new(),
            config: config.clone(),
            first_rules: rules.clone(),
            rules,
            unagreed_limits: Limits::new(),
            changed_settings: Limits::new(),
            replay: FirstReleaseReplay::Current,
        };
        state.enforce_rules();
        state
    }

    fn enforce_rules(&mut self) {
        self.machines.values_mut().for_each(|machine| machine.set_level(self.rules.level));
        self.unagreed_limits = self.rules.without_limit(self.config.limits());
        self.changed_settings = self.rules.changed(self.config.settings());
        for machine in self.machines.values_mut().filter(|_| !planted!(self.config.mutant, LocalLimits)) {
            self.rules.limits.iter().for_each(|(name, value)| _ = machine.set_limit(name, *value));
        }
    }

    fn empty_machines(&self) -> BTreeMap<Kind, Box<dyn StateMachine>> {
        ReplicatedState::founded(self.founders.clone(), self.rules.clone(), &self.config).machines
    }

    pub(super) fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns whether the level is high enough for new writes. See [`super::upgrade`].
    pub(super) fn takes_writes(&self) -> bool {
        self.rules.level >= self.config.level_min()
    }

    pub(super) fn first_rules(&self) -> &Rules {
        &self.first_rules
    }

    pub(super) fn unagreed_limits(&self) -> &Limits {
        &self.unagreed_limits
    }

    pub(super) fn changed_settings(&self) -> &Limits {
        &self.changed_settings
    }

    /// Returns whether the entries so far have two possible results. See [`super::old_data::first_release`].
    pub(super) fn is_undecided(&self) -> bool {
        matches!(self.replay, FirstReleaseReplay::Undecided { .. })
    }

    /// Returns the level that a program must know to reach this state from the log.
    pub(super) fn reader_level(&self) -> u8 {
        if matches!(self.replay, FirstReleaseReplay::Converted { .. }) {
            self.rules.level.max(2)
        } else {
            self.rules.level
        }
    }

    /// See [`StateMachine::refused_for_room`].
    pub(super) fn refused_for_room(&self) -> u64 {
        let before =
            if let FirstReleaseReplay::Converted { refused_for_room } = self.replay { refused_for_room } else { 0 };
        before + self.machines.values().map(|machine| machine.refused_for_room()).sum::<u64>()
    }

    /// See [`StateMachine::may_be_slow`].
    pub(super) fn may_be_slow(&self) -> bool {
        self.machines.values().any(|machine| machine.may_be_slow())
    }

    /// Applies an entry.
    ///
    /// # Errors
    /// This program cannot apply the entry. The state must not be used afterwards.
    pub(super) fn apply(&mut self, at: LogId, entry: &Bytes) -> Result<ApplyOutcome, String> {
        self.applied = at.index;
        let Some((head, body)) = EntryHeader::decode(entry).filter(|_| take_level(entry).0 <= self.rules.level) else {
            return self.undecodable();
        };
        if head.ends_period() {
            self.end_first_release_replay(false)?;
            self.outcomes.end_period();
            return Ok(ApplyOutcome::Own);
        }
        if !self.is_next(head.origin, head.number) {
            return Ok(ApplyOutcome::Skipped);
        }
        if head.messages > 0 {
            let Some(batch) = Batch::checked(body, head.messages) else { return self.undecodable() };
            self.delivered = mix(self.delivered ^ mix(head.origin.node.0 ^ head.number).rotate_left(9));
            return Ok(ApplyOutcome::Deliver(head, batch));
        }
        if let FirstReleaseReplay::Undecided { first, .. } = &mut self.replay {
            let is_old = self.machines.get(&head.channel).is_some_and(|it| it.is_first_release(&body) != Some(false));
            match is_old && !matches!(head.key, StoredKey::Request(..)) {
                true => first.apply(at, &head, &body),
                false => self.end_first_release_replay(head.channel == RULES)?,
            }
        }
        match head.channel {
            NO_EFFECT => Ok(ApplyOutcome::Replied(at, Bytes::new())),
            RULES => self.change_rules(at, &body),
            channel => self.command(at, channel, head.key.into(), &body),
        }
    }

    fn command(
        &mut self,
        at: LogId,
        channel: Kind,
        key: Option<RequestKey>,
        body: &[u8],
    ) -> Result<ApplyOutcome, String> {
        let Some((token, channel, body)) = fence::unwrap(channel, body) else { return self.undecodable() };
        let level = self.rules.level;
        // Check the idempotency key before the fencing token: a retry gets its first outcome, even if the lock has been
        // lost since.
        match key.as_ref().map_or(Ok(None), |key| self.outcomes.repeated(key, level)) {
            Ok(None) => {}
            Ok(Some((at, reply))) => return Ok(ApplyOutcome::Replied(at, reply)),
            Err(why) => return Ok(ApplyOutcome::Refused(why)),
        }
        if token.is_some_and(|token| !self.machines.values().any(|machine| machine.holds(&token))) {
            return Ok(ApplyOutcome::Refused(KeyRefusal::Fenced));
        }
        let is_decided = !self.is_undecided();
        let machine = self.machines.get_mut(&channel).ok_or(LACKS_SERVICE)?;
        self.used.insert(channel);
        let undecodable = machine.undecodable();
        let reply = machine.apply(at, body);
        if let Some(key) = key.as_ref().filter(|_| machine.keeps_key(&reply)) {
            let kept =
                if self.outcomes.has_spare_room(&reply, level) { reply.clone() } else { machine.short_reply(&reply) };
            if NumberedKeys::is_numbered(key.key, level) {
                self.outcomes.forget_earlier(key.key);
            }
            self.outcomes.insert(key, at, kept);
        }
        if is_decided {
            if let Some(why) = machine.failure() {
                return Err(why.into());
            }
            if machine.undecodable() > undecodable {
                self.undecodable()?;
            }
        }
        Ok(ApplyOutcome::Replied(at, reply))
    }

    fn change_rules(&mut self, at: LogId, body: &[u8]) -> Result<ApplyOutcome, String> {
        let Ok(change) = postcard::from_bytes::<RuleChange>(body) else { return self.undecodable() };
        let level = self.rules.level;
        self.rules.change(change, self.members.keys().copied());
        if self.rules.level > level {
            self.update_listed(at.index);
        }
        check_level(self.rules.level, &self.config)?;
        self.enforce_rules();
        Ok(ApplyOutcome::Replied(at, Bytes::new()))
    }

    /// Handles an entry that cannot be decoded. The releases of level 1 skipped such entries, so a replay at that level
    /// must skip them too. At higher levels, the replica stops.
    fn undecodable(&self) -> Result<ApplyOutcome, String> {
        if self.rules.level > 1 {
            return Err(undecodable(self.applied));
        }
        log::warn!(target: "nodewright::replicated_log", "entry {} cannot be decoded, and has no effect", self.applied);
        Ok(ApplyOutcome::Junk)
    }

    /// Ends the replay of the first release, if there is one.
    fn end_first_release_replay(&mut self, keeps_first: bool) -> Result<(), String> {
        if self.is_undecided()
            && let FirstReleaseReplay::Undecided { first, is_only_reader } =
                std::mem::replace(&mut self.replay, FirstReleaseReplay::Current)
            && (keeps_first || is_only_reader || self.machines.values().any(|machine| machine.failure().is_some()))
        {
            self.replay = FirstReleaseReplay::Converted { refused_for_room: first.refused_for_room() };
            self.machines.clear();
            (self.machines, self.outcomes) = first.convert(self.applied - 1, self.empty_machines())?;
        }
        Ok(())
    }

    /// Returns whether `number` is the next proposal of `origin`, and records it in that case.
    fn is_next(&mut self, origin: Incarnation, number: u64) -> bool {
        let (incarnation_number, last) = self.sessions.get(&origin.node).copied().unwrap_or_default();
        let done = if incarnation_number == origin.number { last } else { 0 };
        let turn = origin.number >= incarnation_number && number == done + 1;
        if turn {
            self.sessions.insert(origin.node, (origin.number, number));
        }
        turn || planted!(self.config.mutant, ApplyTwice) && origin.number == incarnation_number && number <= done
    }

    /// Returns the number of applied proposals of `origin`.
    pub(super) fn done(&self, origin: Incarnation) -> u64 {
        self.sessions.get(&origin.node).filter(|(it, _)| *it == origin.number).map_or(0, |(_, last)| *last)
    }

    /// Returns a later incarnation of the same node, if the log has seen one. The proposals of `origin` are then
    /// ignored.
    pub(super) fn above(&self, origin: Incarnation) -> Option<Incarnation> {
        let (number, _) = *self.sessions.get(&origin.node)?;
        (number > origin.number).then_some(Incarnation { number, ..origin })
    }

    /// Returns the part of a replica's claim that follows from the log.
    pub(super) fn claim(&self) -> ClusterClaim {
        let is_alone = self.members.len() == 1 && self.seats.list().previous == 0;
        ClusterClaim {
            cluster: Some(self.founders.group()),
            members: self.members.values().copied().collect(),
            predecessors: self.predecessors.iter().rev().take(MEMBERS_MAX).copied().collect(),
            replaces: self.founders.replaced(&self.predecessors),
            is_alone,
            is_unused: self.sessions.is_empty() || is_alone && self.predecessors.is_empty() && self.is_blank(),
            ..ClusterClaim::default()
        }
    }

    /// Returns whether the state has no data of users.
    fn is_blank(&self) -> bool {
        !self.is_undecided() && self.used_channels().all(|(_, has_data)| !has_data)
    }

    /// See [`ReadChannels`](super::calls::ReadChannels).
    pub(super) fn used_channels(&self) -> impl Iterator<Item = (Kind, bool)> {
        let used = self.machines.iter().filter(|(kind, _)| self.used.contains(kind));
        let broadcasts: Option<(Kind, bool)> = (self.delivered != 0).then_some((Kind::of(super::NAME), true));
        used.map(|(kind, machine)| (*kind, !machine.is_blank())).chain(broadcasts)
    }

    /// Returns a hash of all broadcasts so far; zero before the first.
    pub(super) fn broadcasts_hash(&self) -> u64 {
        self.delivered
    }

    /// The outcome of the request with this key, if it is remembered.
    pub(super) fn outcome(&self, key: IdempotencyKey) -> Option<(LogId, Bytes)> {
        self.outcomes.get(key)
    }

    /// Returns whether any idempotency keys are stored. Only then does the leader append the entries that expire them.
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
        self.update_listed(index);
    }

    fn update_listed(&mut self, index: u64) {
        let nodes = if self.rules.level > 1 { self.members.values().copied().collect() } else { self.voting() };
        match self.seats.version == index {
            true => self.listed.renew(index, &nodes),
            false => self.listed.change(index, &nodes),
        }
    }

    /// Returns the nodes that take part in broadcasts.
    pub(super) fn listed(&self) -> MemberSet {
        self.listed.list_with(&self.seats)
    }

    pub(super) fn listed_version(&self) -> u64 {
        self.listed.version
    }

    /// Returns whether this group has taken over the state of `group`.
    pub(super) fn succeeds(&self, group: u64) -> bool {
        self.predecessors.contains(&group)
    }

    /// Turns this into the first state of the group `founders`, at `index`, with `me` as its only member.
    ///
    /// # Errors
    /// The state of the first release cannot be converted.
    pub(super) fn refound(&mut self, founders: InitialMembers, me: GroupMember, index: u64) -> Result<(), String> {
        // The conversion expects the index of the entry that ends the first release.
        self.applied += 1;
        self.end_first_release_replay(true)?;
        self.predecessors.push(std::mem::replace(&mut self.founders, founders).group());
        self.applied = index;
        self.members = [(me.replica, me.node)].into();
        self.conf = GroupConfig { voters: vec![me.replica], ..GroupConfig::default() };
        self.seats = VoterEntries::alone(me.node, index);
        self.listed = self.seats.clone();
        self.sessions.clear();
        Ok(())
    }

    /// See [`StateMachine::begin_history`].
    pub(super) fn begin_history(&mut self) {
        self.machines.values_mut().for_each(|machine| machine.begin_history(self.applied));
    }

    pub(super) fn voting(&self) -> BTreeSet<NodeId> {
        self.conf.voters.iter().filter_map(|replica| self.members.get(replica)).copied().collect()
    }

    pub(super) fn has_node(&self, node: NodeId) -> bool {
        self.members.values().any(|member| *member == node)
    }

    /// Returns the sum of [`StateMachine::estimated_bytes`].
    pub(super) fn estimated_bytes(&self) -> u64 {
        self.machines.values().map(|machine| machine.estimated_bytes()).sum()
    }

    /// Returns the name of a memory budget of which less than a twentieth is left.
    pub(super) fn tight_budget(&self) -> Option<&'static str> {
        let mut budgets = self.machines.values().filter_map(|machine| machine.budget());
        budgets.find(|(_, used, max)| *used > max - max / 20).map(|(name, ..)| name)
    }

    pub(super) fn machine(&self, channel: Kind) -> Option<&dyn StateMachine> {
        self.machines.get(&channel).map(Box::as_ref)
    }

    pub(super) fn query(&self, channel: Kind, query: &[u8]) -> Option<QueryOutcome> {
        self.machines.get(&channel).map(|machine| machine.query(self.applied, query))
    }

    /// Returns the hash that replicas compare. It covers the applied index, the proposal numbers, the outcomes, the
    /// broadcasts, the machines and the rules, but not the members.
    pub(super) fn hash(&self) -> u64 {
        let sessions = self.sessions.iter().fold(self.applied, |hash, (node, (incarnation_number, last))| {
            mix(hash ^ mix(node.0 ^ mix(incarnation_number.0)) ^ last)
        });
        let present = self.machines.values().filter(|machine| !machine.is_absent());
        let machines = present.fold(self.delivered, |hash, machine| mix(hash ^ machine.hash()));
        mix(sessions ^ self.outcomes.hash().rotate_left(20)) ^ machines ^ self.rules.hash()
    }

    #[cfg(feature = "lab")]
    pub(super) fn check_invariants(&self) {
        if crate::base::invariants::are_watched() {
            self.machines.values().for_each(|machine| machine.check_invariants());
        }
    }

    /// Captures the current state in a closure that can encode it later.
    /// The flag is true if encoding may take long and should run on the worker pool.
    pub(super) fn snapshot(&self) -> (impl FnOnce() -> Pieces + Send + use<>, bool) {
        #[cfg(feature = "lab")]
        self.check_invariants();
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
            Box::new(move |out| out.push(bytes.into()))
        };
        // Omit unused machines: a section would make the directory unusable without that service. All versions start a
        // machine without a section empty.
        let machines = self.machines.iter().filter(|(kind, _)| self.used.contains(kind));
        let parts: Vec<(Kind, SnapshotWork)> =
            machines.map(|(kind, machine)| (*kind, part(machine.as_ref()))).collect();
        let (seats, outcomes) = (self.seats.clone(), self.outcomes.clone());
        let rules = (self.rules.level > 1).then(|| (RULES, self.rules.clone(), self.first_rules.clone()));
        let listed = (self.rules.level > 1 && self.listed != self.seats).then(|| (LISTED, self.listed.clone()));
        let predecessors = (!self.predecessors.is_empty()).then(|| (PREDECESSORS, self.predecessors.clone()));
        let bytes = move || {
            let mut out = Vec::new();
            put_head(&mut out, &frame);
            // The level comes first, because it is the version of all other sections.
            if let Some(rules) = &rules {
                put_item(&mut out, |out| put_head(out, rules));
            }
            put_item(&mut out, |out| {
                put_head(out, &SEATS);
                put_head(out, &seats);
            });
            if let Some(listed) = &listed {
                put_item(&mut out, |out| put_head(out, listed));
            }
            if let Some(predecessors) = &predecessors {
                put_item(&mut out, |out| put_head(out, predecessors));
            }
            put_item(&mut out, |out| {
                put_head(out, &OUTCOMES);
                outcomes.encode(out);
            });
            let mut out = Pieces::from(Bytes::from(out));
            for (kind, part) in parts {
                let mut section = Pieces::default();
                section.put(|out| put_head(out, &kind));
                part(&mut section);
                out.push_item(section);
            }
            out
        };
        (bytes, long)
    }

    /// The state of a snapshot. A snapshot of level 1 holds no limits, and gets `limits`.
    ///
    /// # Errors
    /// The bytes are not a valid snapshot of these state machines.
    pub(super) fn restored(
        meta: &SnapshotMeta,
        SnapshotContent { bytes, readers, .. }: SnapshotContent,
        limits: &Limits,
        config: &Config,
    ) -> Result<Self, String> {
        let (frame, at) = take_head::<SnapshotHead>(&bytes).ok_or_else(|| unreadable("its head"))?;
        let SnapshotHead { founders, members, sessions, keys, delivered } = frame;
        if !founders.is_valid() || members.len() > MEMBERS_MAX {
            return Err(unreadable("its member list"));
        }
        let mut sections = sections(&bytes[at..]).ok_or_else(|| unreadable("its sections"))?;
        let (rules, first_rules) = match sections.remove(&RULES) {
            Some(section) => {
                check_level(section.first().copied().unwrap_or(0), config)?;
                let ((rules, first_rules), _) = take_head(section).ok_or_else(|| unreadable("its limits"))?;
                (rules, Some(first_rules))
            }
            None => (Rules::new(1, limits.clone()), None),
        };
        let (empty, applied, conf) = (ReplicatedState::founded(founders, rules, config), meta.index, meta.conf.clone());
        let first_rules = first_rules.unwrap_or_else(|| empty.rules.clone());
        let mut state = ReplicatedState { members, sessions, delivered, conf, applied, first_rules, ..empty };
        state.seats = match sections.remove(&SEATS) {
            Some(section) => take_head(section).ok_or_else(|| unreadable("its voters"))?.0,
            None => VoterEntries::unknown(state.voting()),
        };
        state.listed = match sections.remove(&LISTED) {
            Some(section) => take_head(section).ok_or_else(|| unreadable("its learners"))?.0,
            None => state.seats.clone(),
        };
        if let Some(section) = sections.remove(&PREDECESSORS) {
            state.predecessors = take_head(section).ok_or_else(|| unreadable("its earlier groups"))?.0;
        }
        if let Some(section) = sections.remove(&OUTCOMES) {
            state.outcomes = Outcomes::decode(section).ok_or_else(|| unreadable("its outcomes"))?;
        } else {
            let mut first = Box::new(FirstRelease::new(state.empty_machines()));
            for (key, (index, term), reply) in keys {
                first.remember(key, None, LogId { index, term }, reply.clone());
                state.outcomes.insert(&RequestKey { key, request: None }, LogId { index, term }, reply);
            }
            state.replay = FirstReleaseReplay::Undecided { first, is_only_reader: false };
        }
        sections.into_iter().try_for_each(|(channel, section)| state.restore_machine(channel, section))?;
        for (channel, reader) in readers {
            state.machines.insert(channel, reader.map_err(|why| unreadable(&why))?.finish(applied));
            state.used.insert(channel);
        }
        state.enforce_rules();
        Ok(state)
    }

    fn restore_machine(&mut self, channel: Kind, section: &[u8]) -> Result<(), String> {
        if self.applied == self.founders.meta().index {
            return Ok(()); // the first snapshot of a group holds no data
        }
        let machine = self.machines.get_mut(&channel).ok_or(LACKS_SERVICE)?;
        self.used.insert(channel);
        let mut result = machine.restore(self.applied, section);
        if let FirstReleaseReplay::Undecided { first, is_only_reader } = &mut self.replay {
            *is_only_reader |= result.is_err();
            result = first.restore(channel, self.applied, section);
        }
        result.map_err(|why| unreadable(&why))
    }
}

fn sections(bytes: &[u8]) -> Option<BTreeMap<Kind, &[u8]>> {
    let mut items = Items::new(bytes);
    let sections: Option<_> =
        items.by_ref().map(|(_, item)| take_head(item).map(|(tag, at)| (tag, &item[at..]))).collect();
    sections.filter(|_| !items.malformed())
}

fn check_level(level: u8, config: &Config) -> Result<(), String> {
    match config.level_max {
        max if level > max => {
            Err(format!("the log has level {level}, this program knows up to {max}: use a newer program"))
        }
        _ => Ok(()),
    }
}

fn unreadable(what: &str) -> String {
    format!(
        "a snapshot is intact, but this program cannot read it ({what}): use the version that wrote it, or a newer one"
    )
}

/// Returns why a replica stops at an entry.
pub(super) fn undecodable(index: u64) -> String {
    format!("this program cannot decode entry {index}, and stops there (nothing is lost): use a newer program")
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_snapshot_head: SnapshotHead);

/// Decodes a change of the members. The engine's own change, which leaves a joint configuration, is empty.
pub(super) fn decode_change(entry: &WireEntry, state: &ReplicatedState) -> Result<Option<ConfChange>, String> {
    let (change, (level, _)) = (read_change(entry), take_level(&entry.payload));
    match change.is_none() && !entry.payload.is_empty() || level > state.rules().level {
        true => Err(undecodable(entry.index)),
        false => Ok(change),
    }
}

/// Returns the change of the members in an entry, whatever its level.
pub(super) fn read_change(entry: &WireEntry) -> Option<ConfChange> {
    postcard::from_bytes(&entry.payload[take_level(&entry.payload).1..]).ok()
}

#[cfg(test)]
mod tests;

#[cfg(test)]
#[cfg(feature = "cloud")]
pub(crate) mod released;
