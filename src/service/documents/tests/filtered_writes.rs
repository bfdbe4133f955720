//! Tests the effects of writes by filter, and their cost for the replicas.

use super::*;

fn step(write: Write) -> BatchWrite {
    BatchWrite { collection: "people".into(), write }
}

fn written(committed: CommandOutcome) -> Vec<Written> {
    match committed {
        CommandOutcome::Done(CommandResult::Written(written)) => written,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_write_by_filter_changes_what_matches_when_it_is_done_and_not_what_matched_before() {
    let mut it = Machinery::with_people();
    for (id, n) in [("changed", 1), ("deleted", 1), ("kept", 1), ("later", 2), ("other", 2)] {
        it.insert(json!({"_id": id, "n": n})).expect("new");
    }
    let patch = patch(json!({"$inc": {"done": 1}}));
    let command = it.resolved(StoreCommand::Write(vec![step(Write::PatchWhere(filter(json!({"n": 1})), patch))]));
    // all of this is done between the evaluation of the filter and the write
    for (id, n) in [("changed", 2), ("later", 1), ("new", 1)] {
        it.write(Write::Upsert(Document::new(&json!({"_id": id, "n": n})).expect("one"))).expect("done");
    }
    it.write(Write::Delete("deleted".into(), None)).expect("there");
    let sum = written(it.commit(command)).pop().expect("one");
    assert_eq!((sum.matched, sum.changed), (3, 3));
    let done = it.find(Find::matching(filter(json!({"done": 1})))).expect("a page");
    assert_eq!(ids(&done), ["kept", "later", "new"]);
}

#[test]
fn a_write_by_filter_sees_the_writes_before_it_in_its_batch() {
    let mut it = Machinery::with_people();
    it.insert(json!({"_id": "a", "n": 1})).expect("new");
    let steps = vec![
        step(Write::Insert(Document::new(&json!({"_id": "b", "n": 1})).expect("one"))),
        step(Write::PatchWhere(filter(json!({"n": 1})), patch(json!({"$set": {"n": 2}})))),
        step(Write::PatchWhere(filter(json!({"n": 1})), patch(json!({"$set": {"n": 3}})))),
        step(Write::DeleteWhere(filter(json!({"n": 2})))),
    ];
    let all = written(it.commit(it.resolved(StoreCommand::Write(steps))));
    assert_eq!(all.iter().map(|it| it.matched).collect::<Vec<_>>(), [0, 2, 0, 2]);
}

#[test]
fn a_write_by_filter_is_refused_if_the_changes_since_are_no_longer_known() {
    let mut it = Machinery::new(StoreLimits { history_max: 4, ..StoreLimits::default() });
    it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
    it.insert(json!({"_id": "a"})).expect("new");
    let command = it.resolved(StoreCommand::Write(vec![step(Write::DeleteWhere(Filter::default()))]));
    for n in 0..5 {
        it.insert(json!({"_id": format!("{n}")})).expect("new");
    }
    match it.commit(command) {
        CommandOutcome::Refused { why: StoreError::Outdated(_), .. } => {}
        other => panic!("{other:?}"),
    }
    assert_eq!(it.stats().collections[0].documents, 6);
}

#[test]
fn a_collection_that_was_made_again_keeps_its_new_documents() {
    let mut it = Machinery::with_people();
    for id in ["a", "b"] {
        it.insert(json!({"_id": id, "old": true})).expect("new");
    }
    let command = it.resolved(StoreCommand::Write(vec![step(Write::DeleteWhere(filter(json!({"old": true}))))]));
    it.commit(StoreCommand::DropCollection("people".into()));
    it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
    it.insert(json!({"_id": "a"})).expect("new");
    assert_eq!(written(it.commit(command))[0].deleted, 0);
}

/// A filter of 1000 tests that read the whole document; the first of them fails.
fn expensive() -> Filter {
    filter((0..1000).map(|n| (format!("f{n}"), json!({"$contains": 1}))).collect())
}

#[test]
fn an_expensive_filter_is_refused_for_reads_and_writes_and_the_replicas_do_not_evaluate_it() {
    let mut it = Machinery::with_people();
    for n in 0..3 {
        it.insert(json!({"_id": format!("{n}"), "text": "x".repeat(400_000)})).expect("new");
    }
    assert_eq!(it.find(Find::matching(expensive())), Err(StoreError::Work { max: 1 << 30 }));
    let count = it.ask(StoreQuery::Count("people".into(), Find::matching(expensive())));
    assert_eq!(count, Some(QueryAnswer::Refused(StoreError::Work { max: 1 << 30 })));
    // The log entry contains the error, so the replicas skip the filter.
    let command = it.resolved(StoreCommand::Write(vec![step(Write::DeleteWhere(expensive()))]));
    match &command {
        StoreCommand::WriteMatched(_, matched) => assert_eq!(matched[0].ids, Err(StoreError::Work { max: 1 << 30 })),
        other => panic!("{other:?}"),
    }
    assert!(matches!(it.commit(command), CommandOutcome::Refused { why: StoreError::Work { .. }, .. }));
}

#[test]
fn a_batch_that_reads_too_much_is_refused_and_changes_nothing() {
    let mut it = Machinery::with_people();
    it.insert(json!({"_id": "a", "n": 0, "text": "x".repeat(500_000)})).expect("new");
    let patch = Write::Patch { id: "a".into(), patch: patch(json!({"$inc": {"n": 1}})), revision: None, upsert: false };
    let steps = vec![step(patch); 1000];
    assert!(matches!(it.commit(StoreCommand::Write(steps[..10].to_vec())), CommandOutcome::Done(_)));
    match it.commit(StoreCommand::Write(steps)) {
        CommandOutcome::Refused { why, .. } => assert!(why.to_string().starts_with("more than 64 MiB"), "{why}"),
        other => panic!("{other:?}"),
    }
    assert_eq!(it.find(Find::default()).expect("a page").documents[0].document.value()["n"], 10);
}
