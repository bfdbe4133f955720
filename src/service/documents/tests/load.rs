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
    by_filter::match_query(&StoreCommand::Write(vec![step(write)])).expect("a write by filter")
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

/// Prepares and applies an entry. Returns how many patterns each of the two has compiled.
fn compilations(it: &mut Machinery, entry: &[u8]) -> (u64, u64) {
    let job = it.store.preparation(entry).expect("the entry has patterns");
    let applied = |it: &mut Machinery| assert!(matches!(it.apply(entry), CommandOutcome::Done(_)));
    (query::compilations_in(job), query::compilations_in(|| applied(it)))
}

/// Returns a filter from another node: this process has never compiled its pattern. It selects each Ada.
fn foreign_filter(mark: &str) -> Filter {
    query::deferred(|| filter(json!({"name": {"$regex": format!("^Ada$|only for {mark}")}})))
}

#[test]
fn a_replica_compiles_a_filter_before_the_entry_is_applied_and_only_to_test_a_changed_document() {
    let mut it = with_numbers(4);
    let first = |filter| step(Write::First(Box::new(FindAndUpdate::delete(filter))));
    // The other node has searched with a pattern that selects the same documents.
    let search = |it: &Machinery| {
        it.resolved(StoreCommand::Write(vec![first(filter(json!({"name": {"$regex": "^Ada$"}})))])).matched
    };
    let command = |matched, mut steps: Vec<BatchWrite>, mark| {
        steps.push(first(foreign_filter(mark)));
        PreparedCommand { matched, ..StoreCommand::Write(steps).into() }
    };
    let newer = |matched, steps, mark| StoreEntry::LargeCondition(command(matched, steps, mark)).encode();
    let matched = search(&it);
    assert_eq!(matched[0].ids.as_ref().map(Vec::len), Ok(4), "the search is not left to the replicas");
    assert_eq!(compilations(&mut it, &newer(matched.clone(), vec![], "a quiet collection")), (0, 0));

    it.load([json!({"_id": "0", "name": "Bo"}), json!({"_id": "00", "name": "Ada"})]);
    assert_eq!(compilations(&mut it, &newer(matched, vec![], "a changed collection")), (1, 0));
    assert!(it.store.collections["people"].get("00").is_none());

    let insert = step(Write::Insert(Document::new(&json!({"_id": "1", "name": "Bo"})).expect("a document")));
    let batch = newer(search(&it), vec![insert], "a batch");
    assert_eq!(compilations(&mut it, &batch), (1, 0));

    // Nodes of 0.3.0 leave a short search to the replicas, also one with patterns.
    let unsearched = vec![store_query::Matched { at: it.at, ids: Ok(vec![]), stopped_after: Some(String::new()) }];
    assert_eq!(compilations(&mut it, &newer(unsearched, vec![], "the replicas' search")), (1, 0));

    let old = StoreEntry::Command(command(search(&it), vec![], "the old form")).encode();
    assert_eq!(query::compilations_in(|| assert!(!it.store.needs_room(&old))), 0);
    assert_eq!(compilations(&mut it, &old), (1, 0));
}

#[test]
fn the_pattern_of_a_pull_is_compiled_before_the_entry_is_applied_also_if_an_upload_cuts_its_operator() {
    let mut it = with_numbers(0);
    it.load([json!({"_id": "a", "list": ["x", "y", "z"]})]);
    let pull = |it: &Machinery, pattern: &str| {
        let patch = query::deferred(|| patch(json!({"$pull": {"list": {"$regex": pattern}}})));
        let command = StoreCommand::Write(vec![step(Write::PatchWhere(Filter::default(), patch))]);
        StoreEntry::LargeCondition(it.resolved(command)).encode()
    };
    let entry = pull(&it, "x|only for a pull");
    assert_eq!(compilations(&mut it, &entry), (1, 0));

    let (entry, upload) =
        (pull(&it, "y|only for an upload"), entry::UploadId { node: crate::base::id::NodeId(1), random: 1 });
    let cut = memchr::memmem::find(&entry, b"gex").expect("the operator");
    for bytes in [entry.slice(..cut), entry.slice(cut..)] {
        it.apply(&StoreEntry::Part { upload, bytes }.encode());
    }
    assert_eq!(compilations(&mut it, &StoreEntry::assembling(&entry, upload).encode()), (1, 0));
    assert_eq!(it.ask(counting(json!({"list": ["z"]}))), Some(QueryAnswer::Count(1)));
    assert!(it.store.preparation(&StoreCommand::DropCollection("people".into()).into_entry()).is_none());
}

#[test]
fn a_search_that_must_test_a_large_collection_skips_its_trial() {
    let (it, all, by_id) = (with_numbers(5000), Filter::default(), Sort::default());
    let search = search::Search::new(&it.store.collections["people"], &all, &by_id, EXAMINED_DEFAULT);
    let visit = |work: &mut work::Work| search.for_each(&[], work, &mut |_, _, _| panic!("a document was tested"));
    assert!(work::Work::within(&Allowance::trial(), visit).is_none());
}
