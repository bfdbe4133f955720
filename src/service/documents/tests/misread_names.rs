//! A table had the column `PM2.5`. The filter `{"PM2.5": {"$ne": 1}}` missed it, and a delete took all rows.

use super::*;
use crate::service::documents::query::{Grouping, Path, Projection};

fn air(level: u8) -> Machinery {
    let mut it = Machinery::with_people();
    it.store.set_level(level);
    let row =
        |id, n| json!({"_id": id, "PM2.5": n, "Town, land": "x", "$ net": n, "v1.0": [{"a.b": n}], "p": {"q": n}});
    it.load([row("a", 1), row("b", 2), json!({"_id": "c"})]);
    it
}

fn matching(value: Value) -> Filter {
    Filter::parse(&value).expect("a filter")
}

fn change(id: &str, value: Value) -> Write {
    Write::Patch { id: id.into(), patch: Patch::parse(&value).expect("a patch"), revision: None, upsert: false }
}

#[test]
fn each_query_is_refused_with_the_right_spelling() {
    let (name, wrong) = (|| String::from("people"), || matching(json!({"PM2.5": 1})));
    let fields = |text: &str| Projection::parse(&text.into()).expect("paths");
    let sum = |path: &str| Grouping::parse(&json!({"fields": {"n": {"$sum": path}}})).expect("a grouping");
    let mut large = air(2);
    large.load([json!({"_id": "z", "fill": "x".repeat(1 << 20)})]);
    for it in [air(2), air(3).restarted(), large] {
        for (query, spelling) in [
            (StoreQuery::Count(name(), wrong().into()), r"'PM2\.5'"),
            (StoreQuery::FindHeld(name(), wrong().into()), r#""PM2\\.5""#),
            (StoreQuery::CheckNames(name(), wrong()), r"'PM2\.5'"),
            (StoreQuery::Find(name(), Find::all().sorted(Sort::parse(&"-PM2.5".into()).expect("a sort"))), r"'PM2\.5'"),
            (StoreQuery::Find(name(), Find::all().projected(fields("p,Town, land"))), r"'Town\, land'"),
            (StoreQuery::Get { collection: name(), ids: vec![], projection: fields("-PM2.5") }, r"'PM2\.5'"),
            (StoreQuery::Distinct(name(), Find::all(), "v1.0.a.b".into()), r"'v1\.0.a\.b'"),
            (StoreQuery::Count(name(), matching(json!({r"v1\.0": {"$elemMatch": {"a.b": 1}}})).into()), r"a\.b'"),
            (StoreQuery::Group(name(), Find::all(), sum("PM2.5")), r"'PM2\.5'"),
            (StoreQuery::Group(name(), Find::all(), sum("$ net")), r"'\$ net'"),
        ] {
            let answer = it.ask(query.clone());
            assert!(
                matches!(&answer, Some(QueryAnswer::Refused(why)) if why.to_string().contains(spelling)),
                "{query:?}: {answer:?}"
            );
        }
        // `a.b` is a name only in another place.
        let right = Find::matching(matching(json!({r"PM2\.5": 1, r"\$ net": 1, "p.q": 1, "a.b": null})));
        let page = it.find(right.projected(fields(r"Town\, land"))).expect("a page");
        assert_eq!(page.documents[0].document.value(), json!({"_id": "a", "Town, land": "x"}));
    }
}

#[test]
fn a_write_by_filter_never_takes_a_document_by_a_misread_path() {
    for level in [2, 3] {
        let (mut it, wrong) = (air(level), matching(json!({"PM2.5": {"$ne": 1}})));
        for id in ["without the inner field", "beside it"] {
            assert!(it.write(Write::DeleteWhere(wrong.clone())).is_err(), "{id}");
            assert!(it.write(Write::Many(WriteMany::delete(wrong.clone()))).is_err(), "{id}");
            assert!(it.write(Write::First(Box::new(FindAndUpdate::delete(wrong.clone())))).is_err(), "{id}");
            it.insert(json!({"_id": id, "PM2": {"5": 7}})).expect("new");
        }
        for (filter, deleted) in [
            (json!({"PM2.5": 7}), 2),
            (json!({"PM2.5": null, r"PM2\.5": {"$exists": true}}), 2),
            (json!({"PM2.5": null}), 1),
        ] {
            assert_eq!(it.write(Write::DeleteWhere(matching(filter))).map(|it| it.deleted), Ok(deleted));
        }
        assert!(it.store.collections["people"].odd_names().is_empty());
    }
}

#[test]
fn patches_and_indexes_are_refused_from_level_3_on() {
    for level in [2, 3] {
        for write in [
            change("a", json!({"$inc": {"PM2.5": 1}})),
            change("c", json!({"$set": {"PM2.5": 1}})),
            change("a", json!({"$pull": {r"v1\.0": {"a.b": 1}}})),
            change("a", json!({"p.q": 5})),
        ] {
            assert_eq!(air(level).write(write.clone()).is_ok(), level == 2, "{write:?}");
        }
        assert_eq!(matches!(air(level).index(IndexSpec::over(["PM2.5"])), CommandOutcome::Done(_)), level == 2);
        for patch in [json!({"$rename": {r"PM2\.5": "PM2.5"}}), json!({"PM2.5": 9}), json!({"$set": {"p.r": 1}})] {
            assert_eq!(air(level).write(change("a", patch)).map(|it| it.changed), Ok(1));
        }
    }
}

#[test]
fn a_name_with_a_dollar_has_one_spelling_and_an_entry_of_its_own() {
    assert_eq!(r"a.\$ net".parse::<Path>().map(|it| it.to_string()).as_deref(), Ok(r"a.\$ net"));
    assert!([r"\$ref", r"a\$", "$ net"].iter().all(|text| text.parse::<Path>().is_err()));
    assert!(Filter::parse(&json!({"$ net": 1})).is_err_and(|why| why.to_string().contains(r"\\$ net")));
    let first = FindAndUpdate::delete(Filter::default()).sorted(Sort::parse(&r"\$ net".into()).expect("a sort"));
    let writes = [
        change("a", json!({"$inc": {r"\$ net": 1}})),
        Write::DeleteWhere(matching(json!({r"\$ net": 1}))),
        Write::First(Box::new(first)),
    ];
    let index = StoreCommand::CreateIndex("people".into(), IndexSpec::over([r"\$ net"]).named("net").sparse());
    for command in writes.map(|write| StoreCommand::Write(vec![step(write)])).into_iter().chain([index]) {
        let mut it = air(3);
        let prepared = it.resolved(command);
        assert!(StoreEntry::decode(&StoreEntry::Command(prepared.clone()).encode()).is_none());
        let entry = StoreEntry::from(prepared).encode();
        assert!(it.store.can_decode(&entry));
        assert!(matches!(it.apply(&entry), CommandOutcome::Done(_)));
        assert_eq!(it.restarted().store.hash(), it.store.hash());
    }
}
