//! Tests the effects of writes by filter, and their cost for the replicas.

use super::*;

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
    assert_eq!(command.matched[0].ids, Err(StoreError::Work { max: 1 << 30 }));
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

#[test]
fn workers_that_have_read_the_same_state_claim_different_jobs_in_order() {
    // Without the index, the entries list spare documents, and there are more workers than spares.
    for has_index in [false, true] {
        let mut it = Machinery::with_people();
        it.load((0..300).map(|n| json!({"_id": format!("{n}"), "state": "new", "rank": n})));
        if has_index {
            it.index(IndexSpec::over(["state", "-rank"]));
        }
        let claim = FindAndUpdate::patch(filter(json!({"state": "new"})), patch(json!({"state": "taken"})));
        let claim =
            it.resolved(StoreCommand::Write(vec![step(Write::First(claim.sorted(sort(json!("-rank"))).into()))]));
        assert_eq!(claim.matched[0].ids.as_ref().map(Vec::is_empty), Ok(has_index));
        it.insert(json!({"_id": "300", "state": "new", "rank": 300})).expect("new");
        for rank in (160..=300).rev() {
            let job = written(it.commit(claim.clone())).remove(0).document.expect("a job").value();
            assert_eq!(job, json!({"_id": format!("{rank}"), "state": "taken", "rank": rank}));
        }
    }
}

#[test]
fn concurrent_upserts_insert_one_document() {
    let mut it = Machinery::with_people();
    let count = patch(json!({"$inc": {"n": 1}, "$setOnInsert": {"first": true}}));
    let upsert = Write::UpsertWhere(filter(json!({"page.name": "home", "n": {"$gt": 0}})), count);
    let upsert = it.resolved(StoreCommand::Write(vec![step(upsert)]));
    assert_eq!([0, 1].map(|_| written(it.commit(upsert.clone()))[0].inserted), [1, 0]);
    let page = it.find(Find::all()).expect("a page");
    assert_eq!(
        page.documents[0].document.value(),
        json!({"_id": "new1", "page": {"name": "home"}, "n": 2, "first": true})
    );
}

/// Writes all batches, and returns their sizes.
fn batches(it: &mut Machinery, write: WriteMany) -> Vec<u64> {
    let (mut rest, mut sizes) = (Some(write), Vec::new());
    while let Some(write) = rest {
        let batch = it.write(Write::Many(write.clone())).expect("a batch");
        sizes.push(batch.matched);
        rest = write.remainder(batch.matched, batch.next);
    }
    sizes
}

#[test]
fn batches_change_each_document_once_although_it_moves_in_the_index() {
    let mut it = Machinery::with_people();
    it.index(IndexSpec::over(["n"]));
    for part in [0..10_000, 10_000..10_050] {
        it.load(part.map(|n| json!({"_id": format!("{n}"), "n": 0})));
    }
    let (all, count) = (filter(json!({"n": {"$gte": 0}})), patch(json!({"$inc": {"n": 1}})));
    assert_eq!(
        it.write(Write::PatchWhere(all.clone(), count.clone())),
        Err(StoreError::TooManyMatches { max: 10_000 })
    );
    assert_eq!(batches(&mut it, WriteMany::patch(all, count)), [10_000, 50]);
    assert_eq!(batches(&mut it, WriteMany::delete(filter(json!({"n": 1}))).limit(10_049)), [10_000, 49]);
    assert_eq!(it.find(Find::all()).expect("a page").documents[0].document.to_string(), r#"{"_id":"9999","n":1}"#);
}

#[test]
fn a_batch_ends_early_if_its_documents_grow() {
    let mut it = Machinery::with_people();
    it.load((0..30).map(|n| json!({"_id": format!("{n}")})));
    let grow = patch(json!({"text": "x".repeat(500_000)}));
    assert_eq!(batches(&mut it, WriteMany::patch(Filter::default(), grow)), [13, 13, 4]);
}

#[test]
fn a_short_reply_names_the_document_that_it_leaves_out() {
    let mut it = Machinery::with_people();
    it.insert(json!({"_id": "a"})).expect("new");
    let take = StoreCommand::Write(vec![step(Write::First(FindAndUpdate::delete(Filter::default()).into()))]);
    let [first, second] = [0, 1].map(|_| encoding::encoded(&it.commit(it.resolved(take.clone()))));
    assert_eq!(it.store.short_reply(&first), encoding::encoded(&CommandOutcome::DocumentsForgotten(vec!["a".into()])));
    assert_eq!(it.store.short_reply(&second), second);
}

#[test]
fn the_short_reply_of_a_large_batch_is_short_from_level_3_on() {
    let mut it = Machinery::with_people();
    let written = vec![Written { id: Some("x".repeat(200)), ..Written::default() }; 100];
    let reply = encoding::encoded(&CommandOutcome::Done(CommandResult::Written(written)));
    for (level, short) in [(2, reply.clone()), (3, encoding::encoded(&CommandOutcome::DocumentsForgotten(Vec::new())))]
    {
        it.store.set_level(level);
        assert_eq!(it.store.short_reply(&reply), short);
    }
}

#[test]
fn a_large_patch_counts_for_each_document_even_without_an_effect() {
    let mut it = Machinery::with_people();
    it.load((0..200).map(|n| json!({"_id": format!("{n}")})));
    let large = patch(json!({"$push": {"a": {"$each": ["x".repeat(500_000)], "$slice": 0}}}));
    assert!(matches!(it.write(Write::PatchWhere(Filter::default(), large)), Err(StoreError::Work { .. })));
}

#[test]
fn an_upsert_may_name_the_id_of_a_new_document() {
    let (mut it, named) = (Machinery::with_people(), patch(json!({"$setOnInsert": {"_id": "a"}})));
    assert_eq!(it.write(Write::UpsertWhere(Filter::default(), named.clone())).map(|it| it.id), Ok(Some("a".into())));
    let other = it.write(Write::Patch { id: "b".into(), patch: named, revision: None, upsert: true });
    assert!(matches!(other, Err(StoreError::Patch { .. })), "{other:?}");
}

#[test]
fn only_a_read_may_page_over_ids_that_are_dates_out_of_order() {
    let (mut it, above) = (Machinery::with_people(), filter(json!({"_id": {"$gt": "15.03.2024"}})));
    it.load(["01.01.2025", "15.03.2024", "31.12.2020"].map(|id| json!({"_id": id})));
    assert_eq!(ids(&it.find(above.clone().into()).expect("the next page")), ["31.12.2020"]);
    for write in [Write::DeleteWhere(above.clone()), Write::First(Box::new(FindAndUpdate::delete(above)))] {
        assert!(matches!(it.write(write), Err(StoreError::Query(why)) if why.contains("do not sort by time")));
    }
}
