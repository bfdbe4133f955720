//! Tests of the state machine alone: against a model, and with bad input.

mod bad_input;
mod filtered_writes;
mod large;
mod large_conditions;
mod load;
mod measure;
mod misread_names;
mod model;
mod older_stores;
mod plain_json;
mod queries;
mod replay;

use super::entry::{PreparedCommand, StoreEntry};
use super::query::{Filter, Patch, Sort};
use super::*;
use crate::protocol::replicated_log::{Allowance, LogId, QueryOutcome, StateMachine};
use serde_json::{Value, json};

/// A store, and its last applied log index.
pub(super) struct Machinery {
    pub(super) store: DocumentState,
    pub(super) at: u64,
}

impl Machinery {
    pub(super) fn new(limits: StoreLimits) -> Self {
        Machinery { store: DocumentState::new(limits), at: 0 }
    }

    pub(super) fn with_people() -> Self {
        let mut it = Machinery::new(StoreLimits::default());
        it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
        it
    }

    pub(super) fn commit(&mut self, command: impl Into<PreparedCommand>) -> CommandOutcome {
        self.apply(&StoreEntry::from(command.into()).encode())
    }

    pub(super) fn apply(&mut self, entry: &[u8]) -> CommandOutcome {
        self.at += 1;
        let reply = self.store.apply(LogId { index: self.at, term: 1 }, entry);
        postcard::from_bytes(&reply).expect("a reply")
    }

    /// Evaluates the filters of a command, as the receiving node does before the proposal.
    pub(super) fn resolved(&self, command: StoreCommand) -> PreparedCommand {
        let Some(question) = by_filter::match_query(&command) else { return command.into() };
        let Some(QueryAnswer::Matched(matched)) = self.ask(question) else { panic!("another answer") };
        PreparedCommand { matched, new_ids: vec![format!("new{}", self.at)], ..command.into() }
    }

    /// Inserts up to 10,000 documents with one entry.
    pub(super) fn load(&mut self, documents: impl IntoIterator<Item = Value>) {
        let steps = documents.into_iter().map(|value| step(Write::Insert(Document::new(&value).expect("a document"))));
        assert!(matches!(self.commit(StoreCommand::Write(steps.collect())), CommandOutcome::Done(_)));
    }

    /// Lets time pass for the store's clock.
    pub(super) fn pass(&mut self, mut milliseconds: u64) {
        loop {
            let (clock, passed) = (self.store.clock, milliseconds.min(1000));
            self.commit(StoreCommand::Pass { clock, passed });
            milliseconds -= passed;
            if milliseconds == 0 {
                return;
            }
        }
    }

    pub(super) fn write(&mut self, write: Write) -> Result<Written, StoreError> {
        let step = BatchWrite { collection: "people".into(), write };
        match self.commit(self.resolved(StoreCommand::Write(vec![step]))) {
            CommandOutcome::Done(CommandResult::Written(mut written)) => Ok(written.pop().expect("one")),
            CommandOutcome::Refused { why, .. } => Err(why),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn insert(&mut self, value: Value) -> Result<Written, StoreError> {
        self.write(Write::Insert(Document::new(&value)?))
    }

    pub(super) fn index(&mut self, spec: IndexSpec) -> CommandOutcome {
        self.commit(StoreCommand::CreateIndex("people".into(), spec))
    }

    pub(super) fn ask(&self, question: StoreQuery) -> Option<QueryAnswer> {
        let bytes = postcard::to_vec(&question).expect("plain values");
        let answer = match self.store.query(self.at, &bytes) {
            QueryOutcome::Now(answer) => answer,
            QueryOutcome::Later(job) => job(&Allowance::trial()).or_else(|| job(&Allowance::default()))?,
            QueryOutcome::NotYet => return None,
        };
        Some(postcard::from_bytes(&answer).expect("an answer"))
    }

    pub(super) fn find(&self, find: Find) -> Result<DocumentPage, StoreError> {
        match self.ask(StoreQuery::Find("people".into(), find)) {
            Some(QueryAnswer::Page(page)) => Ok(page),
            Some(QueryAnswer::Refused(why)) => Err(why),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn plan(&self, find: Find) -> QueryPlan {
        match self.ask(StoreQuery::Explain("people".into(), find)) {
            Some(QueryAnswer::Plan(plan)) => plan,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn stats(&self) -> StoreStats {
        match self.ask(StoreQuery::Collections) {
            Some(QueryAnswer::Collections(stats)) => stats,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn restarted(&self) -> Self {
        let mut bytes = Vec::new();
        self.store.snapshot(&mut bytes);
        let mut store = DocumentState::new(self.store.limits);
        store.restore(self.at, &bytes).unwrap_or_else(|why| panic!("{why}"));
        assert_eq!(store.hash(), self.store.hash(), "a snapshot preserves the state hash");
        Machinery { store, at: self.at }
    }
}

pub(super) fn filter(value: Value) -> Filter {
    Filter::parse(&value).expect("a filter")
}

pub(super) fn patch(value: Value) -> Patch {
    Patch::parse(&value).expect("a patch")
}

pub(super) fn sort(value: Value) -> Sort {
    Sort::parse(&value).expect("a sort")
}

fn step(write: Write) -> BatchWrite {
    BatchWrite { collection: "people".into(), write }
}

fn ids(page: &DocumentPage) -> Vec<&str> {
    page.documents.iter().map(|found| found.id.as_str()).collect()
}

#[test]
fn what_is_written_is_read_with_its_revision() {
    let mut it = Machinery::with_people();
    let ada = it.insert(json!({"_id": "ada", "born": 1815})).expect("new");
    assert_eq!((ada.revision, ada.inserted), (2, 1));
    assert_eq!(it.insert(json!({"_id": "ada"})), Err(StoreError::Exists { id: "ada".into(), revision: 2 }));
    let patched = it.write(Write::Patch {
        id: "ada".into(),
        patch: patch(json!({"$inc": {"born": 1}})),
        revision: Some(2),
        upsert: false,
    });
    assert_eq!(patched.map(|it| (it.revision, it.changed)), Ok((4, 1)));
    let same = it.write(Write::Upsert(Document::new(&json!({"born": 1816, "_id": "ada"})).expect("one")));
    assert_eq!(same.map(|it| (it.revision, it.matched, it.changed)), Ok((4, 1, 0)), "nothing changed");
    let stale = it.write(Write::Delete("ada".into(), Some(2)));
    assert_eq!(stale, Err(StoreError::Revision { id: "ada".into(), wanted: 2, found: 4 }));
    assert_eq!(it.write(Write::Delete("ada".into(), Some(4))).map(|it| it.deleted), Ok(1));
    assert_eq!(it.write(Write::Delete("ada".into(), None)).map(|it| it.deleted), Ok(0));
    assert_eq!(it.stats().bytes, 0, "all of it is given back");
}

#[test]
fn a_float_is_not_added_to_an_integer_that_it_would_round() {
    for (level, old, by, is_done) in [
        (3, 1_i64 << 53, json!(1.0), false),
        (3, i64::MIN, json!(0.5), false),
        (3, 1 << 53, json!(1), true),
        (3, 7, json!(1.0), true),
        (2, 1 << 53, json!(1.0), true),
    ] {
        let mut it = Machinery::with_people();
        it.store.set_level(level);
        it.load([json!({"_id": "a", "n": old})]);
        let patch = patch(json!({"$inc": {"n": by}}));
        let written = it.write(Write::Patch { id: "a".into(), patch, revision: None, upsert: false });
        assert_eq!(written.is_ok(), is_done, "{old} and {by} at level {level}");
    }
}

#[test]
fn a_batch_is_done_as_a_whole_or_not_at_all() {
    let mut it = Machinery::with_people();
    it.index(IndexSpec::over(["mail"]).unique().sparse());
    it.insert(json!({"_id": "a", "mail": "x"})).expect("new");
    let (hash, bytes) = (it.store.hash(), it.stats().bytes);
    let step = |value: Value| BatchWrite {
        collection: "people".into(),
        write: Write::Upsert(Document::new(&value).expect("one")),
    };
    let steps = vec![
        step(json!({"_id": "a", "mail": "y"})),
        step(json!({"_id": "b", "mail": "x"})),
        step(json!({"_id": "c", "mail": "y"})),
    ];
    match it.commit(StoreCommand::Write(steps.clone())) {
        CommandOutcome::Refused { step: 2, why: StoreError::Unique { holder, values, .. } } => {
            assert_eq!((holder.as_str(), values.as_str()), ("a", "[\"y\"]"));
        }
        other => panic!("{other:?}"),
    }
    assert_eq!((it.store.hash(), it.stats().bytes), (hash, bytes), "nothing changed");
    let watch = WatchQuery { collection: None, after: it.at - 1, limit: 9 };
    assert_eq!(it.ask(StoreQuery::Watch(watch)), None, "a watch sees no change");
    assert!(
        matches!(it.commit(StoreCommand::Write(steps[..2].to_vec())), CommandOutcome::Done(_)),
        "each write sees the earlier writes"
    );
    assert_eq!(it.find(Find::matching(filter(json!({"mail": "x"})))).map(|page| ids(&page).join(",")), Ok("b".into()));
}

#[test]
fn an_index_is_built_over_later_entries_and_keeps_up() {
    let limits = StoreLimits { build_step: 10, ..StoreLimits::default() };
    let mut it = Machinery::new(limits);
    it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
    for n in 0..35 {
        it.insert(json!({"_id": format!("{n:02}"), "n": n % 7})).expect("new");
    }
    it.index(IndexSpec::over(["n"]));
    let by_n = || Find::matching(filter(json!({"n": 3})));
    assert_eq!(it.plan(by_n()).access, Access::Scan);
    assert_eq!(it.plan(by_n()).passed_over[0].1, "it is being built");
    // Write before and after the last indexed document.
    it.write(Write::Delete("03".into(), None)).expect("there");
    it = it.restarted();
    it.insert(json!({"_id": "031", "n": 3})).expect("new");
    it.write(Write::Delete("31".into(), None)).expect("there");
    while it.stats().collections[0].indexes[0].state != IndexState::Ready {
        it.pass(0);
    }
    let plan = it.plan(by_n());
    assert_eq!(plan.access, Access::Index { name: "n".into(), fields: 1, ranges: 1 });
    assert_eq!((plan.examined, plan.sorts), (4, false), "one value: in the order of ids already");
    assert_eq!(ids(&it.find(by_n()).expect("a page")), ["031", "10", "17", "24"]);
    assert_eq!(it.stats().collections[0].indexes[0].entries, 34);
    let before = it.stats().bytes;
    assert_eq!(it.restarted().stats().bytes, before);
}

#[test]
fn a_unique_index_that_failed_enforces_nothing_and_can_be_created_again() {
    let mut it = Machinery::with_people();
    for id in ["a", "b"] {
        it.insert(json!({"_id": id, "n": 1})).expect("new");
    }
    let built = || StoreQuery::Built("people".into(), "n".into());
    assert!(matches!(it.ask(built()), Some(QueryAnswer::Refused(StoreError::NoIndex { .. }))));
    it.index(IndexSpec::over(["n"]).unique());
    let failed = IndexState::Failed { holders: ("a".into(), "b".into()), values: "[1]".into() };
    assert_eq!(it.ask(built()), Some(QueryAnswer::Built(failed.clone())));
    it.insert(json!({"_id": "c", "n": 1})).expect("nothing is enforced");
    assert_eq!(it.restarted().stats(), it.stats());
    // Retry while two duplicates remain.
    it.write(Write::Delete("a".into(), None)).expect("there");
    assert_eq!(it.index(IndexSpec::over(["n"]).unique()), CommandOutcome::Done(CommandResult::Changed(true)));
    let failed = IndexState::Failed { holders: ("b".into(), "c".into()), values: "[1]".into() };
    assert_eq!(it.ask(built()), Some(QueryAnswer::Built(failed)));
    it.write(Write::Delete("b".into(), None)).expect("there");
    it.index(IndexSpec::over(["n"]).unique());
    assert_eq!(it.ask(built()), Some(QueryAnswer::Built(IndexState::Ready)));
    assert!(matches!(it.insert(json!({"_id": "d", "n": 1})), Err(StoreError::Unique { .. })));
    assert_eq!(it.restarted().stats(), it.stats());
}

#[test]
fn whoever_creates_a_unique_index_waits_until_it_is_built() {
    let mut it = Machinery::new(StoreLimits { build_step: 2, ..StoreLimits::default() });
    it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
    for n in 0..5 {
        it.insert(json!({"_id": format!("{n}"), "n": n})).expect("new");
    }
    it.index(IndexSpec::over(["n"]).unique());
    let built = || StoreQuery::Built("people".into(), "n".into());
    assert_eq!(it.ask(built()), None, "two of five documents are in it");
    it.pass(0);
    assert_eq!(it.ask(built()), None);
    it.pass(0);
    assert_eq!(it.ask(built()), Some(QueryAnswer::Built(IndexState::Ready)));
}

#[test]
fn the_plan_takes_what_narrows_most_and_guards_against_scans() {
    let mut it = Machinery::with_people();
    for n in 0..200 {
        it.insert(json!({"_id": format!("{n:03}"), "a": n % 5, "b": n % 20, "c": n})).expect("new");
    }
    it.index(IndexSpec::over(["a"]));
    it.index(IndexSpec::over(["a", "b"]));
    it.index(IndexSpec::over(["c"]).unique());
    let plan = |value, order| it.plan(Find::matching(filter(value)).sorted(sort(order)).limit(1000));
    let both = plan(json!({"a": 2, "b": 7}), json!([]));
    assert_eq!(both.access, Access::Index { name: "a_b".into(), fields: 2, ranges: 1 });
    assert_eq!((both.examined, both.matched, both.sorts), (10, 10, false));
    let sorted = plan(json!({"a": 2}), json!(["b"]));
    assert_eq!((sorted.access, sorted.sorts), (Access::Index { name: "a_b".into(), fields: 1, ranges: 1 }, false));
    let all = plan(json!({}), json!(["c"]));
    assert_eq!((all.access, all.sorts), (Access::Index { name: "c".into(), fields: 0, ranges: 1 }, false));
    let one = plan(json!({"c": 7}), json!([]));
    assert_eq!((one.examined, one.access), (1, Access::Index { name: "c".into(), fields: 1, ranges: 1 }));
    let ids = plan(json!({"_id": {"$in": ["007", "009"]}}), json!([]));
    assert_eq!((ids.access, ids.examined), (Access::Ids(2), 2));
    let range = plan(json!({"_id": {"$gte": "190"}, "a": 1}), json!([]));
    assert_eq!(range.matched, 2);
    // guards
    let scan = Find::matching(filter(json!({"d": 1})));
    assert!(matches!(it.find(scan.clone().require_index()), Err(StoreError::Scan { .. })));
    match it.find(scan.clone().max_examined(50)) {
        Err(why) => assert!(why.to_string().contains("make an index"), "{why}"),
        other => panic!("{other:?}"),
    }
    assert_eq!(it.find(scan.max_examined(200)).map(|page| page.examined), Ok(200));
}

#[test]
fn pages_show_the_state_of_the_first_one_and_say_so_when_it_is_gone() {
    let limits = StoreLimits { pins_max: 2, ..StoreLimits::default() };
    let mut it = Machinery::new(limits);
    it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
    for n in 0..10 {
        it.insert(json!({"_id": format!("{n}"), "n": 9 - n})).expect("new");
    }
    for order in [json!([]), json!(["n"])] {
        let find = || Find::default().sorted(sort(order.clone())).limit(4);
        let first = it.find(find()).expect("a page");
        let then = it.find(Find { limit: 1000, ..find() }).expect("all");
        it.write(Write::DeleteWhere(filter(json!({"n": {"$lt": 3}})))).expect("done");
        for n in 0..3 {
            it.write(Write::Upsert(Document::new(&json!({"_id": format!("x{n}")})).expect("one"))).expect("done");
        }
        let (mut all, mut next) = (first.documents.clone(), first.cursor.clone());
        while let Some(cursor) = next {
            let page = it.find(find().resume_at(cursor)).expect("a page");
            assert_eq!(page.at, first.at);
            all.extend(page.documents);
            next = page.cursor;
        }
        assert_eq!(all, then.documents);
        // Cursors that belong to another query, are malformed, or have expired.
        let cursor = first.cursor.clone().expect("more follow");
        let other = Find::matching(filter(json!({"n": 1}))).resume_at(cursor.clone());
        assert!(matches!(it.find(other), Err(StoreError::CursorForeign(_))));
        assert!(matches!(it.find(find().resume_at("nwc2-00")), Err(StoreError::CursorForeign(_))));
        assert!(matches!(it.find(find().resume_at("é")), Err(StoreError::CursorForeign(_))));
        for n in 0..3 {
            it.insert(json!({"_id": format!("{n}y{}", it.at)})).expect("new");
            it.find(Find::default().limit(1)).expect("a page that pins");
        }
        it.insert(json!({"_id": format!("z{}", it.at)})).expect("new");
        assert_eq!(it.find(find().resume_at(cursor)), Err(StoreError::CursorExpired { at: first.at }));
    }
    assert_eq!(it.stats().pins, 2);
    // a node that did not answer the first page serves it while nothing changed
    let first = it.find(Find::default().limit(4)).expect("a page");
    let second = Find::default().limit(4).resume_at(first.cursor.expect("more follow"));
    assert_eq!(it.restarted().find(second.clone()), it.find(second));
}

#[test]
fn a_watch_tells_every_change_also_after_a_restart_and_says_what_it_cannot() {
    let limits = StoreLimits { history_max: 6, ..StoreLimits::default() };
    let mut it = Machinery::new(limits);
    for name in ["people", "others"] {
        it.commit(StoreCommand::CreateCollection(name.into(), CollectionOptions::default()));
    }
    for n in 0..4 {
        it.insert(json!({"_id": format!("{n}")})).expect("new");
    }
    it.write(Write::DeleteWhere(filter(json!({"_id": {"$gte": "2"}})))).expect("done");
    it = it.restarted();
    let watch = |after, limit| StoreQuery::Watch(WatchQuery { collection: Some("people".into()), after, limit });
    let Some(QueryAnswer::Watched(DocumentChanges::Changes { changes, through })) = it.ask(watch(5, 1)) else {
        panic!("changes")
    };
    assert_eq!((changes[0].index, through), (6, 6));
    let Some(QueryAnswer::Watched(DocumentChanges::Changes { changes, through })) = it.ask(watch(6, 1)) else {
        panic!("changes")
    };
    assert_eq!(changes.iter().map(|it| it.index).collect::<Vec<_>>(), [7, 7], "changes of one index stay together");
    assert_eq!(through, 7);
    assert_eq!(it.ask(watch(7, 1)), None, "nothing yet");
    it.insert(json!({"_id": "9"})).expect("new");
    assert_eq!(it.ask(watch(2, 1)), Some(QueryAnswer::Watched(DocumentChanges::Gone { oldest: 8 })));
    assert!(matches!(it.ask(watch(3, 9)), Some(QueryAnswer::Watched(DocumentChanges::Changes { .. }))));
    it.commit(StoreCommand::DropCollection("people".into()));
    let Some(QueryAnswer::Watched(DocumentChanges::Changes { changes, .. })) = it.ask(watch(8, 9)) else {
        panic!("changes")
    };
    assert_eq!(changes[0].what, ChangeKind::Dropped);
}

#[test]
fn a_document_expires_after_its_last_write_and_never_early() {
    let mut it = Machinery::new(StoreLimits::default());
    let options = CollectionOptions { expire_after_ms: Some(5000) };
    it.commit(StoreCommand::CreateCollection("people".into(), options));
    it.insert(json!({"_id": "a"})).expect("new");
    it.insert(json!({"_id": "same"})).expect("new");
    it.pass(3000);
    it.insert(json!({"_id": "b"})).expect("new");
    it.write(Write::Upsert(Document::new(&json!({"_id": "a", "n": 1})).expect("one"))).expect("done");
    let same = it.write(Write::Upsert(Document::new(&json!({"_id": "same"})).expect("one"))).expect("done");
    assert_eq!((same.revision, same.changed), (3, 0));
    it.insert(json!({"_id": "c"})).expect("new");
    it.write(Write::Delete("c".into(), None)).expect("there");
    it = it.restarted();
    it.pass(5000 + 1999);
    assert_eq!(it.stats().collections[0].documents, 3, "each was written again, also the one that is the same");
    it = it.restarted();
    it.pass(1);
    assert_eq!(it.stats().collections[0].documents, 0);
    assert_eq!(it.stats().bytes, 0);
}
