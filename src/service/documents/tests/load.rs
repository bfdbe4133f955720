//! What runs on the log's thread, in a trial, and as a scan.

use super::*;
use crate::protocol::replicated_log::QueryJob;

fn with_numbers(count: u32) -> Machinery {
    let mut it = Machinery::with_people();
    it.load((0..count).map(|n| json!({"_id": format!("{n:05}"), "n": n, "name": "Ada"})));
    it
}

fn counting(value: Value) -> StoreQuery {
    StoreQuery::Count("people".into(), filter(value).into())
}

fn selecting(write: Write) -> StoreQuery {
    by_filter::question(&StoreCommand::Write(vec![step(write)])).expect("a write by filter")
}

fn job(it: &Machinery, query: StoreQuery) -> QueryJob {
    let QueryOutcome::Later(job) = it.store.answer(it.at, query) else { panic!("it has run on the log's thread") };
    job
}

#[test]
fn a_short_search_ends_in_its_trial_and_a_scan_does_not() {
    let it = with_numbers(5000);
    for short in [
        StoreQuery::Find("people".into(), Find::all().limit(1000)),
        counting(json!({"_id": {"$lt": "00500"}})),
        selecting(Write::DeleteWhere(filter(json!({"_id": "00007"})))),
    ] {
        assert!(job(&it, short.clone())(&Allowance::trial()).is_some(), "{short:?}");
    }
    for scan in [
        StoreQuery::Find("people".into(), filter(json!({"n": -1})).into()),
        counting(json!({"n": 7})),
        selecting(Write::DeleteWhere(filter(json!({"n": 7})))),
    ] {
        let (job, cancelled) = (job(&it, scan), Allowance::default());
        cancelled.cancel();
        assert!(job(&Allowance::trial()).is_none() && job(&cancelled).is_none());
        assert!(job(&Allowance::default()).is_some());
    }
}

#[test]
fn a_large_pattern_never_runs_on_the_thread_of_the_log() {
    let (it, query) = (with_numbers(10), counting(json!({"name": {"$regex": r"^\p{L}{1,60}$"}})));
    assert!(job(&it, query.clone())(&Allowance::trial()).is_some());
    assert_eq!(it.ask(query), Some(QueryAnswer::Count(10)));
}

#[test]
fn a_replica_compiles_a_pattern_only_to_test_a_changed_document() {
    let mut it = with_numbers(3);
    let deletion = |pattern: &str| {
        let filter = query::deferred(|| filter(json!({"name": {"$regex": pattern}})));
        StoreCommand::Write(vec![step(Write::First(Box::new(FindAndUpdate::delete(filter))))])
    };
    // Another node has searched: here, with a pattern that selects the same documents.
    let matched = it.resolved(deletion("^Ada$")).matched;
    assert_eq!(matched[0].ids.as_ref().map(Vec::len), Ok(3), "the search is not left to the replicas");
    let only_here = "^Ada$|only in this test";
    let delete = |it: &mut Machinery| match it
        .commit(PreparedCommand { matched: matched.clone(), ..deletion(only_here).into() })
    {
        CommandOutcome::Done(CommandResult::Written(written)) => written[0].id.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(delete(&mut it).as_deref(), Some("00000"));
    assert!(!query::is_compiled(only_here));
    it.load([json!({"_id": "0", "name": "Bo"}), json!({"_id": "00", "name": "Ada"})]);
    assert_eq!(delete(&mut it).as_deref(), Some("00"));
}

#[test]
fn a_search_that_must_test_a_large_collection_skips_its_trial() {
    let (it, all, by_id) = (with_numbers(5000), Filter::default(), Sort::default());
    let search = search::Search::new(&it.store.collections["people"], &all, &by_id, EXAMINED_DEFAULT);
    let visit = |work: &mut work::Work| search.for_each(&[], work, &mut |_, _, _| panic!("a document was tested"));
    assert!(work::Work::within(&Allowance::trial(), visit).is_none());
}
