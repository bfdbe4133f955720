//! Log entries of the first format.

use super::*;
use encoding::encoded;

/// Applies writes in the first format to a store with a unique index, and returns whether the replica continues.
fn continues(writes: impl IntoIterator<Item = Write>) -> bool {
    let mut it = Machinery::with_people();
    it.apply(&encoded(&StoreCommand::CreateIndex("people".into(), IndexSpec::over(["mail"]).unique())));
    writes.into_iter().for_each(|write| _ = it.apply(&encoded(&StoreCommand::Write(vec![step(write)]))));
    assert_eq!(it.stats().collections[0].documents, 1);
    it.store.failure().is_none()
}

#[test]
fn a_replica_stops_where_an_old_entry_would_have_another_effect() {
    let insert = |id, mail| Write::Insert(Document::new(&json!({"_id": id, "mail": mail})).expect("a document"));
    let change = |value| Write::Patch { id: "a".into(), patch: patch(value), revision: None, upsert: false };
    assert!(continues([insert("a", json!("x")), insert("b", json!("x")), change(json!({"$inc": {"n": 1}}))]));
    assert!(!continues([insert("a", json!(["x"])), insert("b", json!("x"))]));
    assert!(!continues([insert("a", json!("x")), insert("b", json!(["x"]))]));
    assert!(!continues([insert("a", json!(["x"])), change(json!({"$unset": {"mail.0": null}}))]));
}

#[test]
fn an_old_write_by_filter_changes_only_its_listed_documents() {
    let mut it = Machinery::with_people();
    it.load([json!({"_id": "a", "tag": "x"}), json!({"_id": "b", "tag": ["x"]})]);
    let steps = vec![step(Write::DeleteWhere(filter(json!({"tag": "x"}))))];
    let entry = encoded(&(6u8, steps, vec![(it.at, Ok::<_, StoreError>(vec!["a"]))]));
    it.apply(&entry);
    assert_eq!((ids(&it.find(Find::all()).expect("a page")), it.store.failure()), (vec!["b"], None));
    it.apply(&entry);
    assert!(it.store.failure().is_some(), "the filter would be evaluated again");
}

#[test]
fn a_replica_takes_a_name_whose_letter_only_another_compiler_knows() {
    let create = |name: &str| StoreCommand::CreateCollection(name.into(), CollectionOptions::default());
    let (mut it, mut first) = (Machinery::with_people(), FirstRelease::new());
    // Letters from Unicode 17.0 and 18.0, a code point without a meaning so far, and signs.
    for (name, is_taken) in [("\u{88f}", true), ("x\u{a7dd}", true), ("\u{378}", true), ("a€", false), ("a/", false)]
    {
        let index =
            StoreCommand::CreateIndex("people".into(), IndexSpec { name: name.into(), ..IndexSpec::over([name]) });
        for command in [create(name), index] {
            let entry = command.into_entry();
            assert_eq!(matches!(it.apply(&entry), CommandOutcome::Done(_)), is_taken, "{name:?}");
        }
        assert_eq!(first.apply(&create(name)), is_taken, "{name:?}");
    }
    assert!(create("\u{378}").check().is_err(), "a request needs real letters");
}

/// The machine of the first release, with the collection `people`.
struct FirstRelease(Box<dyn StateMachine>, u64);

impl FirstRelease {
    fn new() -> Self {
        let mut it = FirstRelease(DocumentState::default().first_release().expect("the rules have changed"), 0);
        it.apply(&StoreCommand::CreateCollection("people".into(), CollectionOptions { expire_after_ms: Some(5000) }));
        it
    }

    /// Returns whether the command was done.
    fn apply(&mut self, command: &impl serde::Serialize) -> bool {
        self.1 += 1;
        assert_eq!(self.0.is_first_release(&encoded(command)), Some(true));
        let reply = self.0.apply(LogId { index: self.1, term: 1 }, &encoded(command));
        matches!(postcard::from_bytes(&self.0.current_reply(&reply)).expect("a reply"), CommandOutcome::Done(_))
    }

    fn write(&mut self, write: Write) -> bool {
        self.apply(&StoreCommand::Write(vec![step(write)]))
    }

    fn insert(&mut self, value: Value) -> bool {
        self.write(Write::Insert(Document::new(&value).expect("a document")))
    }

    fn unique(&mut self, name: &str, field: &str) {
        assert!(self.apply(&StoreCommand::CreateIndex("people".into(), IndexSpec::over([field]).named(name).unique())));
    }

    fn upgraded(&self) -> Machinery {
        let (mut snapshot, mut store) = (Vec::new(), DocumentState::default());
        self.0.snapshot(&mut snapshot);
        store.restore(self.1, &snapshot).expect("today's format");
        Machinery { store, at: self.1 }.restarted()
    }
}

fn content(it: &Machinery) -> Value {
    it.find(Find::all()).expect("a page").documents.iter().map(|found| found.document.value()).collect()
}

/// Today's rules accept the second insert, which then took the place of the acknowledged third.
#[test]
fn a_write_that_the_first_release_refused_stays_refused() {
    let mut old = FirstRelease::new();
    old.unique("u", "l.k");
    assert!(old.insert(json!({"_id": "a", "l": [{"k": 1}]})));
    assert!(!old.insert(json!({"_id": "b", "l": [{"k": 2}]})));
    assert!(old.insert(json!({"_id": "b", "l": {"k": 3}})));
    assert_eq!(content(&old.upgraded())[1], json!({"_id": "b", "l": {"k": 3}}));
}

#[test]
fn filters_patches_and_lifetimes_of_the_first_release_keep_their_meaning() {
    let mut old = FirstRelease::new();
    old.insert(json!({"_id": "a", "tag": "x"}));
    old.insert(json!({"_id": "b", "tag": ["x", "y"], "n": 1}));
    old.write(Write::DeleteWhere(filter(json!({"$or": [{"tag": {"$eq": "x"}}, {"other": {"$eq": null}}]}))));
    old.write(Write::PatchWhere(Filter::default(), patch(json!({"$unset": {"tag.0": null}, "$min": {"n": true}}))));
    old.apply(&(5u8, 4999u64));
    assert_eq!(content(&old.upgraded()), json!([{"_id": "b", "tag": ["y"], "n": true}]));
    old.apply(&(5u8, 1u64));
    assert_eq!(content(&old.upgraded()), json!([]));
}

#[test]
fn an_old_unique_index_reports_its_duplicates_and_refuses_new_ones() {
    let mut old = FirstRelease::new();
    old.unique("k", "k");
    for document in [
        json!({"_id": "a", "k": null}),
        json!({"_id": "b"}),
        json!({"_id": "c", "k": [1, 2]}),
        json!({"_id": "d", "k": [2]}),
    ] {
        assert!(old.insert(document));
    }
    let mut it = old.upgraded();
    assert_eq!(ids(&it.find(filter(json!({"k": 2})).into()).expect("a page")), ["c", "d"]);
    assert!(matches!(it.insert(json!({"_id": "e", "k": 1})), Err(StoreError::Unique { .. })));
    it.write(Write::PatchWhere(filter(json!({"_id": "d"})), patch(json!({"$push": {"k": 3}})))).expect("3 is new");
    assert_eq!(it.ask(StoreQuery::Built("people".into(), "k".into())), Some(QueryAnswer::Built(IndexState::Ready)));
    for (first, second, values) in [("a", "b", "[null]"), ("c", "d", "[[2,3]]")] {
        let reported = IndexState::Failed { holders: (first.into(), second.into()), values: values.into() };
        assert_eq!(it.stats().collections[0].indexes[0].state, reported);
        assert_eq!(it.restarted().stats(), it.stats());
        it.write(Write::Delete(second.into(), None)).expect("a delete");
    }
    assert_eq!(it.stats().collections[0].indexes[0].state, IndexState::Ready);
}

#[test]
fn old_indexes_that_are_invalid_today_are_reported_and_cost_no_document() {
    let mut old = FirstRelease::new();
    [("a", "$price"), ("b", "long"), ("c", "-n")].into_iter().for_each(|(name, field)| old.unique(name, field));
    assert!(old.insert(json!({"_id": "a", "$price": 1, "-n": 1, "long": vec![0; 100_001]})));
    let mut it = old.upgraded();
    let states: Vec<_> = it.stats().collections[0].indexes.iter().map(|index| index.state.clone()).collect();
    assert!(matches!(states[..], [IndexState::Refused(_), IndexState::Refused(_), IndexState::Ready]), "{states:?}");
    assert!(
        it.insert(json!({"_id": "b", "-n": 1, "n": 5})).is_err() && it.insert(json!({"_id": "b", "-n": 2})).is_ok()
    );
    assert_eq!(ids(&it.find(Find::all()).expect("a page")), ["a", "b"]);
}
