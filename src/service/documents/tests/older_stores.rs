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
