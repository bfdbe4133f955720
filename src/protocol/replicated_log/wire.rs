//! The engine's messages, entries and snapshot metadata in our own encoding.
//!
//! Each field is checked before the engine sees it. So the bytes of peers never reach a protobuf parser
//! (RUSTSEC-2024-0437), and a message that would make the engine panic is dropped.

use super::INDEX_MAX;
use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType, Snapshot};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Whether an entry changes the membership.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EntryKind {
    Normal,
    /// The payload is a [`super::members::ConfChange`] in our encoding. The engine's
    /// own encoding stays on the leader that proposed the change.
    Change,
}

/// A log entry as it travels and as it is written.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct WireEntry {
    pub(super) kind: EntryKind,
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) payload: Bytes,
}

impl WireEntry {
    pub(super) fn of(entry: &Entry) -> Self {
        let kind = match entry.get_entry_type() {
            EntryType::EntryNormal => EntryKind::Normal,
            _ => EntryKind::Change,
        };
        let payload = if kind == EntryKind::Normal { &entry.data } else { &entry.context };
        WireEntry { kind, term: entry.term, index: entry.index, payload: Bytes::copy_from_slice(payload) }
    }

    /// Returns the bytes that the entry counts towards the next snapshot.
    pub(super) fn memory(&self) -> u64 {
        self.payload.len() as u64 + 64
    }

    pub(super) fn to_raft(&self) -> Entry {
        let mut entry = Entry { term: self.term, index: self.index, ..Entry::default() };
        match self.kind {
            EntryKind::Normal => entry.data = self.payload.to_vec().into(),
            EntryKind::Change => {
                entry.set_entry_type(EntryType::EntryConfChangeV2);
                entry.context = self.payload.to_vec().into();
            }
        }
        entry
    }
}

/// What a replica still knows about one entry.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq)]
pub(super) struct Fingerprint {
    pub(super) term: Option<u64>,
    pub(super) checksum: Option<u32>,
}

impl Fingerprint {
    /// Returns whether the two entries are known to be different.
    pub(super) fn differs(self, other: Self) -> bool {
        self.term.zip(other.term).is_some_and(|(one, other)| one != other)
            || self.checksum.zip(other.checksum).is_some_and(|(one, other)| one != other)
    }
}

/// A message between two engines.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct WireMessage {
    kind: u8,
    pub(super) from: u64,
    pub(super) to: u64,
    term: u64,
    log_term: u64,
    index: u64,
    commit: u64,
    commit_term: u64,
    reject: bool,
    reject_hint: u64,
    context: Bytes,
    entries: Vec<WireEntry>,
    snapshot: Option<SnapshotMeta>,
}

const KINDS: [MessageType; 12] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
    MessageType::MsgSnapshot,
];

/// What a replica must still know after a crash, once it has told another replica.
#[cfg(feature = "lab")]
#[derive(Clone, Copy)]
pub(super) enum Promise {
    Vote {
        term: u64,
        vote: u64,
    },
    /// The replica has got this entry from the leader of `term`.
    Stored {
        term: u64,
        index: u64,
    },
}

/// The receiver's id and log position, used to validate a message.
pub(super) struct LocalPosition {
    pub(super) id: u64,
    pub(super) last: u64,
    pub(super) commit: u64,
}

impl WireMessage {
    /// Converts an engine message. Returns `None` for kinds that are only used locally.
    pub(super) fn of(message: &Message) -> Option<Self> {
        let kind = KINDS.iter().position(|kind| *kind == message.get_msg_type())? as u8;
        Some(WireMessage {
            kind,
            from: message.from,
            to: message.to,
            term: message.term,
            log_term: message.log_term,
            index: message.index,
            commit: message.commit,
            commit_term: message.commit_term,
            reject: message.reject,
            reject_hint: message.reject_hint,
            context: Bytes::copy_from_slice(&message.context),
            entries: message.entries.iter().map(WireEntry::of).collect(),
            snapshot: message.has_snapshot().then(|| SnapshotMeta::of(message.get_snapshot())),
        })
    }

    /// Returns whether this is an append, which travels on the data lane. That includes an empty one: if it overtook
    /// earlier entries, it would be rejected.
    pub(super) fn is_append(&self) -> bool {
        self.kind() == Some(MessageType::MsgAppend)
    }

    pub(super) fn carries_entries(&self) -> bool {
        self.is_append() && !self.entries.is_empty()
    }

    /// Returns whether `later` makes this message redundant. That is the case if this message carries only
    /// a commit index, and `later` carries entries and at least that index to the same replica.
    pub(super) fn is_covered_by(&self, later: &WireMessage) -> bool {
        let empty = self.kind() == Some(MessageType::MsgAppend) && self.entries.is_empty() && !self.reject;
        empty
            && later.carries_entries()
            && (later.to, later.term) == (self.to, self.term)
            && later.index >= self.index
            && later.commit >= self.commit
    }

    /// Returns whether this answers a heartbeat. Such an answer promises nothing about the log on the disk.
    pub(super) fn answers_heartbeat(&self) -> bool {
        self.kind() == Some(MessageType::MsgHeartbeatResponse)
    }

    #[cfg(feature = "lab")]
    pub(super) fn makes(&self, promise: Promise) -> bool {
        use MessageType::{MsgAppendResponse, MsgRequestVote, MsgRequestVoteResponse};
        match (self.kind().filter(|_| !self.reject), promise) {
            (Some(MsgRequestVote), Promise::Vote { term, vote }) => (self.term, self.from) == (term, vote),
            (Some(MsgRequestVoteResponse), Promise::Vote { term, vote }) => (self.term, self.to) == (term, vote),
            (Some(MsgAppendResponse), Promise::Stored { term, index }) => self.term >= term && self.index >= index,
            _ => false,
        }
    }

    /// Returns the term of a message that only a leader sends.
    #[cfg(feature = "lab")]
    pub(super) fn leader_term(&self) -> Option<u64> {
        use MessageType::{MsgAppend, MsgHeartbeat, MsgReadIndexResp, MsgSnapshot, MsgTimeoutNow};
        matches!(self.kind()?, MsgAppend | MsgHeartbeat | MsgReadIndexResp | MsgSnapshot | MsgTimeoutNow)
            .then_some(self.term)
    }

    /// Returns the metadata of the announced snapshot.
    pub(super) fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    /// Returns the read context, if this message is a read index response.
    pub(super) fn answers_read(&self) -> Option<&[u8]> {
        let answers = self.kind() == Some(MessageType::MsgReadIndexResp);
        self.entries.first().filter(|_| answers).map(|entry| &entry.payload[..])
    }

    fn kind(&self) -> Option<MessageType> {
        KINDS.get(usize::from(self.kind)).copied()
    }

    /// Converts to an engine message. Returns `None` if validation fails.
    pub(super) fn to_raft(&self, here: &LocalPosition) -> Option<Message> {
        self.is_valid(here).then_some(())?;
        let mut message = Message::default();
        message.set_msg_type(self.kind()?);
        (message.from, message.to, message.term) = (self.from, self.to, self.term);
        (message.log_term, message.index) = (self.log_term, self.index);
        (message.commit, message.commit_term) = (self.commit, self.commit_term);
        (message.reject, message.reject_hint) = (self.reject, self.reject_hint);
        message.context = self.context.to_vec().into();
        message.set_entries(self.entries.iter().map(WireEntry::to_raft).collect());
        if let Some(meta) = &self.snapshot {
            message.set_snapshot(meta.to_raft());
        }
        Some(message)
    }

    fn is_valid(&self, here: &LocalPosition) -> bool {
        let Some(kind) = self.kind() else { return false };
        let asks_read = kind == MessageType::MsgReadIndex;
        let is_read = asks_read || kind == MessageType::MsgReadIndexResp;
        let numbers = [self.term, self.log_term, self.index, self.commit, self.commit_term, self.reject_hint];
        // Term zero marks a local message in the engine. Only read index requests are sent without a term.
        self.to == here.id
            && self.from != 0
            && self.from != here.id
            && (self.term > 0) != asks_read
            && numbers.iter().all(|number| *number < INDEX_MAX)
            && self.context.len() <= 64
            && (kind == MessageType::MsgSnapshot) == self.snapshot.is_some()
            && self.snapshot.as_ref().is_none_or(SnapshotMeta::is_valid)
            && (!is_read || self.entries.len() == 1 && self.entries[0].payload.len() <= 64)
            && (is_read || kind == MessageType::MsgAppend || self.entries.is_empty())
            && match kind {
                MessageType::MsgAppend => self.follows(here),
                // The engine would panic on a commit index beyond its log, for example after data loss.
                MessageType::MsgHeartbeat => self.commit <= here.last,
                MessageType::MsgAppendResponse => self.reject || self.index <= here.last,
                _ => true,
            }
    }

    /// Returns whether the entries are consecutive, follow their predecessor, and have plausible terms and indexes.
    fn follows(&self, here: &LocalPosition) -> bool {
        let (mut index, mut term) = (self.index, self.log_term);
        let in_row = self.entries.iter().all(|entry| {
            let follows = entry.index == index + 1 && entry.term >= term && entry.term <= self.term && entry.term > 0;
            (index, term) = (entry.index, entry.term);
            follows
        });
        in_row && (self.index == 0) == (self.log_term == 0) && (self.index <= here.last || here.commit <= here.last)
    }
}

/// The voters and learners of a group, by replica id.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct GroupConfig {
    pub(super) voters: Vec<u64>,
    pub(super) learners: Vec<u64>,
    pub(super) voters_outgoing: Vec<u64>,
    pub(super) learners_next: Vec<u64>,
    pub(super) auto_leave: bool,
}

impl GroupConfig {
    pub(super) fn of(conf: &ConfState) -> Self {
        GroupConfig {
            voters: conf.voters.clone(),
            learners: conf.learners.clone(),
            voters_outgoing: conf.voters_outgoing.clone(),
            learners_next: conf.learners_next.clone(),
            auto_leave: conf.auto_leave,
        }
    }

    pub(super) fn to_raft(&self) -> ConfState {
        ConfState {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            voters_outgoing: self.voters_outgoing.clone(),
            learners_next: self.learners_next.clone(),
            auto_leave: self.auto_leave,
            ..ConfState::default()
        }
    }

    /// Returns whether the configuration is valid. The engine panics on an invalid configuration.
    pub(super) fn is_valid(&self) -> bool {
        let lists = [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next];
        let distinct = |list: &Vec<u64>| list.iter().collect::<BTreeSet<_>>().len() == list.len();
        let voters = |id: &u64| self.voters.contains(id) || self.voters_outgoing.contains(id);
        let joint = !self.voters_outgoing.is_empty();
        !self.voters.is_empty()
            && lists.iter().all(|list| distinct(list) && !list.contains(&0) && list.len() <= super::MEMBERS_MAX)
            && !self.learners.iter().any(voters)
            && self.learners_next.iter().all(|id| self.voters_outgoing.contains(id) && !self.voters.contains(id))
            && (joint || (self.learners_next.is_empty() && !self.auto_leave))
    }

    /// Returns whether the replica `id` is a member, in any role.
    pub(super) fn has(&self, id: u64) -> bool {
        [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next].iter().any(|it| it.contains(&id))
    }

    pub(super) fn votes(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.voters_outgoing.contains(&id)
    }
}

/// The log position and the group configuration of a snapshot.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct SnapshotMeta {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) conf: GroupConfig,
}

impl SnapshotMeta {
    pub(super) fn to_raft(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.index;
        metadata.term = self.term;
        metadata.set_conf_state(self.conf.to_raft());
        snapshot
    }

    pub(super) fn of(snapshot: &Snapshot) -> Self {
        let metadata = snapshot.get_metadata();
        SnapshotMeta { index: metadata.index, term: metadata.term, conf: GroupConfig::of(metadata.get_conf_state()) }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.index > 0 && self.term > 0 && self.index < super::INDEX_MAX && self.conf.is_valid()
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_snapshot_meta: SnapshotMeta);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HERE: LocalPosition = LocalPosition { id: 2, last: 10, commit: 5 };

    fn sound(kind: MessageType) -> WireMessage {
        let mut message = Message { from: 1, to: 2, term: 4, ..Message::default() };
        message.set_msg_type(kind);
        if kind == MessageType::MsgReadIndex {
            message.term = 0;
        }
        let mut wire = WireMessage::of(&message).expect("travels");
        if matches!(kind, MessageType::MsgReadIndex | MessageType::MsgReadIndexResp) {
            wire.entries =
                vec![WireEntry { kind: EntryKind::Normal, term: 0, index: 0, payload: Bytes::from_static(b"context") }];
        }
        if kind == MessageType::MsgSnapshot {
            let conf = super::GroupConfig { voters: vec![1, 2], ..Default::default() };
            wire.snapshot = Some(SnapshotMeta { index: 9, term: 2, conf });
        }
        wire
    }

    #[test]
    fn what_travels_comes_back_and_what_does_not_is_refused() {
        for kind in KINDS {
            let raft = sound(kind).to_raft(&HERE).unwrap_or_else(|| panic!("{kind:?}"));
            assert_eq!(WireMessage::of(&raft).as_ref(), Some(&sound(kind)), "{kind:?}");
        }
        let mut local = Message { to: 2, from: 1, term: 1, ..Message::default() };
        for kind in [MessageType::MsgHup, MessageType::MsgPropose, MessageType::MsgBeat, MessageType::MsgUnreachable] {
            local.set_msg_type(kind);
            assert_eq!(WireMessage::of(&local), None, "{kind:?}");
        }
    }

    /// Trap 6: the engine would panic on these messages, or mistake them for local messages.
    #[test]
    fn trap_6_a_malformed_field_never_reaches_the_engine() {
        let entry = |term, index| WireEntry { kind: EntryKind::Normal, term, index, payload: Bytes::new() };
        let append =
            |index, log_term, entries| WireMessage { index, log_term, entries, ..sound(MessageType::MsgAppend) };
        let heartbeat = sound(MessageType::MsgHeartbeat);
        for junk in [
            WireMessage { kind: 12, ..heartbeat.clone() },
            WireMessage { term: 0, ..heartbeat.clone() },
            WireMessage { from: 0, ..heartbeat.clone() },
            WireMessage { from: 2, ..heartbeat.clone() },
            WireMessage { to: 3, ..heartbeat.clone() },
            WireMessage { term: u64::MAX, ..heartbeat.clone() },
            WireMessage { commit: 11, ..heartbeat },
            WireMessage { index: 11, ..sound(MessageType::MsgAppendResponse) },
            WireMessage { snapshot: None, ..sound(MessageType::MsgSnapshot) },
            WireMessage { entries: vec![], ..sound(MessageType::MsgReadIndex) },
            WireMessage { entries: vec![], ..sound(MessageType::MsgReadIndexResp) },
            append(3, 1, vec![entry(1, 5)]),
            append(3, 2, vec![entry(1, 4)]),
            append(3, 1, vec![entry(5, 4)]),
            append(3, 1, vec![entry(2, 4), entry(2, 4)]),
            append(3, 0, vec![]),
        ] {
            assert_eq!(junk.to_raft(&HERE), None, "{junk:?}");
        }
        assert!(append(3, 1, vec![entry(1, 4), entry(4, 5)]).to_raft(&HERE).is_some());
    }

    proptest! {
        /// Trap 8: whatever a peer sends, no protobuf is parsed and nothing panics.
        #[test]
        fn trap_8_junk_is_no_message(junk in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(message) = postcard::from_bytes::<WireMessage>(&junk) {
                let _ = message.to_raft(&HERE);
            }
        }
    }
}
