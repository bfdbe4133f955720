//! The replicated state, entry by entry.

use super::*;

/// Counts what it applies.
struct Counter(u64);

impl StateMachine for Counter {
    fn apply(&mut self, _: LogId, command: &[u8]) -> Bytes {
        self.0 += command.len() as u64;
        Bytes::copy_from_slice(&self.0.to_le_bytes())
    }
    fn query(&self, _: u64, _: &[u8]) -> QueryOutcome {
        QueryOutcome::Now(Bytes::copy_from_slice(&self.0.to_le_bytes()))
    }
    fn snapshot(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }
    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        self.0 = u64::from_le_bytes(snapshot.try_into().map_err(|_| "eight bytes")?);
        Ok(())
    }
    fn hash(&self) -> u64 {
        self.0
    }
}

const CHANNEL: Kind = Kind(7);

fn config() -> Config {
    Config::default().machine(CHANNEL, || Box::new(Counter(0)))
}

fn rules(level: u8) -> Rules {
    Rules::new(level, Limits::new())
}

fn restore(index: u64, conf: GroupConfig, bytes: &[u8]) -> Result<ReplicatedState, String> {
    ReplicatedState::restored(
        &SnapshotMeta { index, term: 1, conf },
        Bytes::copy_from_slice(bytes).into(),
        &Limits::new(),
        &config(),
    )
}

fn state() -> ReplicatedState {
    let founders = InitialMembers::new(vec![GroupMember { replica: 5, node: NodeId(1) }]);
    ReplicatedState::founded(founders, rules(1), &config())
}

fn command(incarnation_number: u64, number: u64, key: Option<IdempotencyKey>) -> Bytes {
    let key = key.map(|key| RequestKey::new(key, b"abc"));
    let origin = Incarnation::new(NodeId(1), incarnation_number);
    EntryHeader { origin, number, key: key.into(), channel: CHANNEL, messages: 0 }.encode(1, b"abc").into()
}

fn applied(state: &mut ReplicatedState, entry: &Bytes) -> Option<u64> {
    let at = LogId { index: state.applied + 1, term: 1 };
    match state.apply(at, entry).unwrap() {
        ApplyOutcome::Replied(_, reply) => Some(u64::from_le_bytes(reply[..].try_into().expect("eight"))),
        ApplyOutcome::Skipped => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn trap_7_a_proposal_that_comes_again_is_done_once_and_in_its_order() {
    let mut state = state();
    assert_eq!(applied(&mut state, &command(1, 1, None)), Some(3));
    assert_eq!(applied(&mut state, &command(1, 1, None)), None, "again");
    assert_eq!(applied(&mut state, &command(1, 3, None)), None, "before its predecessor");
    assert_eq!(applied(&mut state, &command(1, 2, None)), Some(6));
    assert_eq!(applied(&mut state, &command(2, 1, None)), Some(9), "a new incarnation counts from 1");
    assert_eq!(applied(&mut state, &command(1, 3, None)), None, "the old one is over");
}

#[test]
fn trap_7_a_key_that_comes_again_is_answered_with_its_first_outcome() {
    let mut state = state();
    assert_eq!(applied(&mut state, &command(1, 1, Some(42))), Some(3));
    assert_eq!(applied(&mut state, &command(1, 2, None)), Some(6));
    assert_eq!(applied(&mut state, &command(2, 1, Some(42))), Some(3), "by another incarnation");
    assert_eq!(state.outcome(42).map(|(at, _)| at.index), Some(2));
}

#[test]
fn numbered_keys_replace_each_other_only_from_level_2_on() {
    for (level, remembered) in [(1, true), (2, false)] {
        let (mut state, mut keys) =
            (ReplicatedState::founded(state().founders, rules(level), &config()), NumberedKeys::new(7));
        let [first, second] = [keys.next_key(), keys.next_key()];
        assert_eq!(applied(&mut state, &command(1, 1, first)), Some(3));
        assert_eq!(applied(&mut state, &command(1, 2, second)), Some(6));
        assert_eq!(applied(&mut state, &command(1, 3, second)), Some(6));
        let late = state.apply(LogId { index: 9, term: 1 }, &command(1, 4, first));
        assert_eq!(late != Ok(ApplyOutcome::Refused(KeyRefusal::Superseded)), remembered);
        assert_eq!(applied(&mut state, &command(1, 5, None)), Some(9), "the late copy changed nothing");
    }
}

#[test]
fn a_key_that_was_used_for_another_request_is_refused_and_nothing_is_done() {
    let mut state = state();
    assert_eq!(applied(&mut state, &command(1, 1, Some(42))), Some(3));
    let key = Some(RequestKey::new(42, b"another request"));
    let other = EntryHeader {
        origin: Incarnation::new(NodeId(1), 1),
        number: 2,
        key: key.into(),
        channel: CHANNEL,
        messages: 0,
    };
    let at = LogId { index: 3, term: 1 };
    let refused = state.apply(at, &other.encode(1, b"another request").into());
    assert_eq!(refused, Ok(ApplyOutcome::Refused(KeyRefusal::OtherRequest)));
    assert_eq!(applied(&mut state, &command(1, 3, None)), Some(6), "the refused request changed nothing");
}

#[test]
fn keys_in_logs_and_snapshots_of_earlier_versions_are_read() {
    #[derive(Serialize)]
    struct OldHead(Incarnation, u64, Option<IdempotencyKey>, Kind, u32);
    let mut state = state();
    let mut entry = Vec::new();
    put_head(&mut entry, &OldHead(Incarnation::new(NodeId(1), 1), 1, Some(42), CHANNEL, 0));
    entry.extend_from_slice(b"abc");
    assert_eq!(applied(&mut state, &entry.into()), Some(3));
    assert_eq!(applied(&mut state, &command(1, 2, Some(42))), Some(3), "answered with the first outcome");
    let frame = SnapshotHead {
        founders: state.founders.clone(),
        members: state.members.clone(),
        sessions: BTreeMap::new(),
        keys: VecDeque::from([(43, (9, 1), Bytes::from_static(b"done"))]),
        delivered: 0,
    };
    let mut snapshot = Vec::new();
    put_head(&mut snapshot, &frame);
    let restored = restore(9, state.conf.clone(), &snapshot).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(restored.outcome(43), Some((LogId { index: 9, term: 1 }, "done".into())));
}

#[test]
fn a_snapshot_holds_everything_that_the_hash_says() {
    let mut state = state();
    for n in 1..20 {
        applied(&mut state, &command(1, n, (n % 3 == 0).then_some(u128::from(n))));
        if n == 9 {
            let period = EntryHeader::period(Incarnation::new(NodeId(1), 1)).encode(1, b"").into();
            assert_eq!(state.apply(LogId { index: state.applied + 1, term: 1 }, &period), Ok(ApplyOutcome::Own));
        }
    }
    let restored = restore(state.applied, state.conf.clone(), &(state.snapshot().0)().into_vec());
    let mut restored = restored.unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(restored.hash(), state.hash());
    assert_eq!(applied(&mut restored, &command(1, 20, Some(3))), Some(9), "keys are part of it");
    assert_eq!(applied(&mut restored, &command(1, 20, None)), None, "numbers are part of it");
    assert!(restore(1, GroupConfig::default(), b"junk").is_err());
}

#[test]
fn a_snapshot_tells_since_when_each_votes_and_an_older_one_need_not() {
    let mut state = state();
    let joined = GroupMember { replica: 9, node: NodeId(4) };
    let conf = GroupConfig { voters: vec![5, 9], ..GroupConfig::default() };
    state.change(7, Some(&ConfChange { voters: vec![joined], ..ConfChange::default() }), conf.clone());
    let bytes = (state.snapshot().0)().into_vec();
    let restored = |bytes: &[u8]| restore(8, conf.clone(), bytes).map(|state| state.seats);
    assert_eq!(restored(&bytes), Ok(state.seats.clone()));
    assert_eq!(state.seats.list().seat(NodeId(4)).map(|seat| seat.since), Some(7));
    let (_, frame) = take_head::<SnapshotHead>(&bytes).expect("a frame");
    let mut older = bytes[..frame].to_vec();
    for (_, item) in
        Items::new(&bytes[frame..]).filter(|(_, item)| take_head::<Kind>(item).is_some_and(|it| it.0 != SEATS))
    {
        put_item(&mut older, |out| out.extend_from_slice(item));
    }
    assert!(older.len() < bytes.len());
    assert_eq!(restored(&older), Ok(VoterEntries::unknown([NodeId(1), NodeId(4)].into())));
}

/// Applies the next proposal of the only node.
fn propose(state: &mut ReplicatedState, channel: Kind, key: StoredKey, body: &[u8]) {
    let origin = Incarnation::new(NodeId(1), 1);
    let head = EntryHeader { origin, number: state.done(origin) + 1, key, channel, messages: 0 };
    state.apply(LogId { index: state.applied + 1, term: 1 }, &head.encode(1, body).into()).unwrap();
}

fn raise(state: &mut ReplicatedState, confirmed: Vec<u64>) {
    propose(state, RULES, StoredKey::None, &RuleChange::RaiseLevel { rules: rules(2), confirmed }.encode());
}

#[test]
fn the_level_stays_if_a_member_has_not_confirmed() {
    let (mut state, mut older) = (state(), state());
    raise(&mut state, vec![6]);
    propose(&mut older, NO_EFFECT, StoredKey::None, b"");
    assert_eq!((state.rules().level, state.hash()), (1, older.hash()));
    raise(&mut state, vec![5, 6]);
    assert_eq!(state.rules().level, 2);
}

#[test]
fn only_level_1_skips_what_it_cannot_decode() {
    let newer = EntryHeader::period(Incarnation::new(NodeId(1), 1)).encode(3, b"");
    for entry in [Bytes::from_static(b"\xff"), newer.into()] {
        let mut state = state();
        assert_eq!(state.apply(LogId { index: 2, term: 1 }, &entry), Ok(ApplyOutcome::Junk));
        raise(&mut state, vec![5]);
        assert_eq!(state.apply(LogId { index: 4, term: 1 }, &entry), Err(undecodable(4)));
    }
}

#[test]
fn a_snapshot_with_an_unknown_section_is_refused() {
    let mut bytes = (state().snapshot().0)().into_vec();
    put_item(&mut bytes, |out| put_head(out, &Kind(8)));
    assert_eq!(restore(9, state().conf, &bytes).err().as_deref(), Some(LACKS_SERVICE));
}

#[test]
fn the_first_newer_entry_chooses_whether_an_old_key_was_forgotten() {
    for (channel, commands) in [(RULES, 4098), (NO_EFFECT, 4097)] {
        let bytes = (state().snapshot().0)().into_vec();
        let (_, head) = take_head::<SnapshotHead>(&bytes).unwrap();
        let mut state = restore(1, state().conf, &bytes[..head]).unwrap();
        (0..=4096).chain([1, 0]).for_each(|key| propose(&mut state, CHANNEL, StoredKey::Key(key), b"x"));
        assert!(state.is_undecided());
        propose(&mut state, channel, StoredKey::None, &RuleChange::EndFirstRelease.encode());
        assert_eq!((state.is_undecided(), state.machines[&CHANNEL].hash()), (false, commands));
    }
}
