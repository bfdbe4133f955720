use super::super::lease_table::GrantOutcome;
use super::*;
use proptest::prelude::*;

fn commit(table: &mut MapState, index: u64, transaction: Transaction) -> TxnOutcome {
    let reply = table.apply(LogId { index, term: 1 }, &encoded(&transaction));
    postcard::from_bytes(&reply).expect("a reply")
}

fn put(key: &'static str, value: &'static str) -> Transaction {
    Transaction::default().put(key, value)
}

fn watch(table: &MapState, after: u64, limit: u32) -> Option<MapChanges> {
    table.watch(100, &Bytes::new(), after, limit)
}

#[test]
fn a_transaction_is_done_as_a_whole_or_not_at_all() {
    let mut table = MapState::default();
    assert_eq!(commit(&mut table, 5, put("a", "1").put("b", "2")), TxnOutcome::Done { version: 5 });
    let both = |version| {
        let conditions = Transaction::default().when(Condition::Version("a".into(), version));
        conditions.when(Condition::Absent("c".into())).put("a", "3").put("c", "4").delete("b")
    };
    let found = Some(KeyValue { key: "a".into(), value: "1".into(), version: 5 });
    assert_eq!(commit(&mut table, 6, both(4)), TxnOutcome::Failed { at: 6, condition: 0, found });
    assert_eq!(commit(&mut table, 7, both(5)), TxnOutcome::Done { version: 7 });
    let keys: Vec<_> = table.entries.keys().cloned().collect();
    assert_eq!(keys, ["a", "c"]);
    for (condition, holds) in [
        (Condition::Value("a".into(), "3".into()), true),
        (Condition::Value("a".into(), "1".into()), false),
        (Condition::NoneWithPrefix("b".into()), true),
        (Condition::NoneWithPrefix("c".into()), false),
        (Condition::NoneBetween("a\0".into(), "c".into()), true),
        (Condition::NoneBetween("a".into(), "c".into()), false),
        (Condition::NoneBetween("z".into(), "a".into()), true),
    ] {
        let done = commit(&mut table, 8, Transaction::default().when(condition.clone()));
        assert_eq!(matches!(done, TxnOutcome::Done { .. }), holds, "{condition:?}");
    }
}

#[test]
fn bounds_refuse_and_change_nothing() {
    let mut table = MapState::with_budget(500);
    assert_eq!(commit(&mut table, 1, put("a", "1")), TxnOutcome::Done { version: 1 });
    let long = Transaction::default().put("b", vec![0; VALUE]);
    const VALUE: usize = super::super::VALUE_BYTES_MAX + 1;
    for (refused, why) in [
        (put("", "1"), TxnError::Key),
        (long, TxnError::Value),
        (Transaction::default().put("b", vec![0; 400]), TxnError::Full),
        (
            Transaction { operations: vec![Operation::Delete("a".into()); 200], ..Transaction::default() },
            TxnError::TooMany,
        ),
    ] {
        assert_eq!(commit(&mut table, 2, refused), TxnOutcome::Refused(why));
    }
    let junk = table.apply(LogId { index: 3, term: 1 }, b"\xff\xff junk");
    assert_eq!(postcard::from_bytes(&junk), Ok(TxnOutcome::Refused(TxnError::Unreadable)));
    assert_eq!(table.entries.len(), 1);
    assert_eq!(commit(&mut table, 4, Transaction::default().delete("a")), TxnOutcome::Done { version: 4 });
    assert_eq!((table.bytes, table.hash), (0, 0));
}

#[test]
fn pages_go_on_behind_the_last_key() {
    let mut table = MapState::default();
    for (n, key) in ["x", "p/1", "p/2", "p/3", "q"].into_iter().enumerate() {
        commit(&mut table, n as u64 + 1, put(key, "v"));
    }
    let prefix = Bytes::from("p/");
    let first = table.list(&prefix, None, 2);
    let keys = |page: &KeyPage| page.entries.iter().map(|entry| entry.key.clone()).collect::<Vec<_>>();
    assert_eq!((keys(&first), first.more), (vec!["p/1".into(), "p/2".into()], true));
    let second = table.list(&prefix, Some(&first.entries[1].key), 2);
    assert_eq!((keys(&second), second.more), (vec!["p/3".into()], false));
}

#[test]
fn a_watch_hears_every_change_and_when_some_are_gone() {
    let mut table = MapState::default();
    assert_eq!(watch(&table, 0, 10), None, "it waits");
    commit(&mut table, 5, put("a", "1").put("b", "2"));
    commit(&mut table, 6, put("a", "3"));
    commit(&mut table, 7, Transaction::default().delete("zero"));
    let Some(MapChanges::Changes { changes, through }) = watch(&table, 0, 1) else { panic!("it hears") };
    assert_eq!((changes.len(), through), (2, 5), "one index is never parted");
    let Some(MapChanges::Changes { changes, through }) = watch(&table, through, 10) else { panic!("it hears") };
    assert_eq!((changes.len(), through), (1, 100));
    let mut other = MapState::default();
    let mut snapshot = Vec::new();
    table.snapshot(&mut snapshot);
    other.restore(50, &snapshot).expect("its own");
    assert_eq!(watch(&other, 49, 10), Some(MapChanges::Gone { oldest: 100 }));
    assert_eq!(watch(&other, 50, 10), None);
    for index in 0..HISTORY_MAX as u64 + 10 {
        commit(&mut table, 200 + index, put("a", "again"));
    }
    assert_eq!(watch(&table, 7, 10), Some(MapChanges::Gone { oldest: 100 }));
    assert!(table.history.len() <= HISTORY_MAX);
}

#[test]
fn a_map_above_its_lowered_budget_keeps_everything_and_allows_deletes() {
    let (mut table, mut snapshot) = (MapState::default(), Vec::new());
    commit(&mut table, 1, put("a", "1").put("b", "2"));
    assert!(table.set_limit("map.bytes_max", 1) && !table.set_limit("other", 2) && !table.can_decode(&[1, 9]));
    assert_eq!(commit(&mut table, 2, put("c", "3")), TxnOutcome::Refused(TxnError::Full));
    table.apply(LogId { index: 3, term: 1 }, &[1, 9]);
    table.snapshot(&mut snapshot);
    table.restore(3, &snapshot).expect("its own");
    assert_eq!(commit(&mut table, 4, Transaction::default().delete("a")), TxnOutcome::Done { version: 4 });
    assert_eq!((table.entries.len(), table.refused_for_room(), table.undecodable()), (1, 1, 1));
    assert_eq!(table.limits(), [("map.bytes_max", 1)]);
}

proptest! {
    /// The same commands give the same hash, also over a snapshot, and what is
    /// watched adds up to the state.
    #[test]
    fn hash_snapshot_and_watch_agree(steps in prop::collection::vec((0u8..6, 0u8..4, any::<bool>()), 1..60), cut in 0usize..60) {
        let (mut one, mut two) = (MapState::with_budget(500), MapState::with_budget(500));
        let mut seen: BTreeMap<Bytes, Bytes> = BTreeMap::new();
        let mut after = 0;
        for (n, (key, value, delete)) in steps.iter().enumerate() {
            let key = Bytes::from(vec![b'k', *key]);
            let transaction = match delete {
                true => Transaction::default().delete(key),
                false => Transaction::default().put(key, vec![*value]),
            };
            let index = n as u64 + 1;
            prop_assert_eq!(commit(&mut one, index, transaction.clone()), commit(&mut two, index, transaction));
            if n == cut {
                let mut snapshot = Vec::new();
                two.snapshot(&mut snapshot);
                two = MapState::with_budget(1);
                two.restore(index, &snapshot).expect("its own");
                prop_assert!(one.limits().into_iter().all(|(name, value)| two.set_limit(name, value)));
            }
            prop_assert_eq!(one.hash(), two.hash());
            prop_assert!(one.entries == two.entries && one.bytes == two.bytes);
            if let Some(MapChanges::Changes { changes, through }) = one.watch(index, &Bytes::new(), after, 3) {
                after = through;
                for change in changes {
                    match change.value {
                        Some(value) => drop(seen.insert(change.key, value)),
                        None => drop(seen.remove(&change.key)),
                    }
                }
            }
        }
        let state: BTreeMap<Bytes, Bytes> = one.entries.iter().map(|(key, held)| (key.clone(), held.value.clone())).collect();
        prop_assert_eq!(seen, state);
    }

    #[test]
    fn junk_changes_nothing(junk in prop::collection::vec(any::<u8>(), 0..100)) {
        let mut table = MapState::default();
        let reply = table.apply(LogId { index: 1, term: 1 }, &junk);
        prop_assert!(postcard::from_bytes::<TxnOutcome>(&reply).is_ok());
        let _ = table.query(1, &junk);
        let _ = MapState::default().restore(1, &junk);
    }
}

fn lease_command<T: serde::de::DeserializeOwned>(table: &mut MapState, index: u64, command: &LeaseCommand) -> T {
    postcard::from_bytes(&table.apply(LogId { index, term: 1 }, &command.encode())).expect("a reply")
}

fn grant(table: &mut MapState, index: u64) -> GrantOutcome {
    let holder = crate::base::id::Incarnation::new(crate::base::id::NodeId(1), 1);
    lease_command(table, index, &LeaseCommand::Grant { holder, ttl_ms: 1000, lock: Some("lock".into()), waits: true })
}

fn snapshot_of(table: &MapState) -> Vec<u8> {
    let mut bytes = Vec::new();
    table.snapshot(&mut bytes);
    bytes
}

#[test]
fn leases_survive_a_snapshot_and_leave_no_trace_in_it() {
    let mut table = MapState::default();
    commit(&mut table, 1, put("kept", "1"));
    let before = (snapshot_of(&table), table.hash());
    assert_eq!(grant(&mut table, 2), GrantOutcome::Granted { id: 2, is_queued: false });
    assert_eq!(grant(&mut table, 3), GrantOutcome::Granted { id: 3, is_queued: true });
    let done: Option<TxnOutcome> = lease_command(&mut table, 4, &LeaseCommand::Commit(2, put("leased", "2")));
    assert_eq!(done, Some(TxnOutcome::Done { version: 4 }));
    assert_eq!(lease_command::<Vec<u64>>(&mut table, 5, &LeaseCommand::Renew(vec![2, 9])), [2]);

    let mut copy = MapState::default();
    copy.restore(5, &snapshot_of(&table)).expect("its own snapshot");
    assert_eq!((&copy.leases, copy.hash()), (&table.leases, table.hash()));
    let holders = |table: &MapState| [2, 3].map(|id| table.holds(&FencingToken::new("lock".into(), id)));
    lease_command::<()>(&mut copy, 6, &LeaseCommand::Expire(vec![(2, 2)]));
    assert_eq!(holders(&copy), [true, false], "that renewal is outdated");
    lease_command::<()>(&mut copy, 7, &LeaseCommand::Expire(vec![(2, 5)]));
    assert_eq!(holders(&copy), [false, true]);
    assert!(!copy.holds(&FencingToken::new("other".into(), 3)));
    lease_command::<()>(&mut copy, 8, &LeaseCommand::Release(3));
    assert_eq!((snapshot_of(&copy), copy.hash()), before);
}

#[test]
fn a_lease_command_is_no_transaction() {
    let (table, command) = (MapState::default(), LeaseCommand::Release(1).encode());
    assert!(postcard::from_bytes::<Transaction>(&command).is_err());
    assert!(table.can_decode(&command) && !table.can_decode(&command[..command.len() - 1]));
}

#[test]
fn leases_and_their_keys_are_limited() {
    let mut table = MapState::default();
    table.set_level(2);
    assert!((1..=4096).all(|index| grant(&mut table, index) != GrantOutcome::Full));
    assert_eq!(grant(&mut table, 4097), GrantOutcome::Full);
    let mut write = |batch: u32| {
        let keys = (0..128).fold(Transaction::default(), |all, key| all.put(format!("{batch}/{key}"), ""));
        lease_command::<Option<TxnOutcome>>(&mut table, 5000, &LeaseCommand::Commit(1, keys))
    };
    assert!((0..512).chain([0]).all(|batch| matches!(write(batch), Some(TxnOutcome::Done { .. }))));
    assert_eq!(write(512), Some(TxnOutcome::Refused(TxnError::Full)));
    table.set_level(3);
    assert_eq!((6000..20_000).filter(|index| grant(&mut table, *index) != GrantOutcome::Full).count(), 16_384 - 4096);
}

#[test]
fn the_claim_of_a_leader_needs_no_room() {
    let [claim, other] =
        [crate::protocol::replicated_map::LEADER_KEY, "other"].map(|key| Transaction::default().put(key, "1"));
    let mut map = MapState { bytes_max: 0, level: 2, ..MapState::default() };
    assert_eq!(map.commit(1, claim.clone(), None), TxnOutcome::Refused(TxnError::Full));
    map.set_level(3);
    assert_eq!(map.commit(2, claim.clone(), None), TxnOutcome::Done { version: 2 });
    assert_eq!(map.commit(3, other.clone(), None), TxnOutcome::Refused(TxnError::Full));
    assert_eq!([claim, other].map(|it| map.needs_room(&postcard::to_vec(&it).expect("plain"))), [false, true]);
}
