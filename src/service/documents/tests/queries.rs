//! The work that indexes save, indexes on arrays, and groups.

use super::*;
use crate::service::documents::query::Grouping;

fn posts() -> Machinery {
    let mut it = Machinery::with_people();
    it.load(
        (0..1000)
            .map(|n| json!({"_id": format!("{n:03}"), "user": n % 4, "day": n / 5, "tags": ["all", format!("t{n}")]})),
    );
    for fields in [&["day"][..], &["user", "day"], &["tags"]] {
        it.index(IndexSpec::over(fields.iter().copied()));
    }
    it
}

#[test]
fn one_index_serves_all_directions() {
    let it = posts();
    for (wanted, order, first, examined) in [
        (json!({}), "-day", "995", 10),
        (json!({}), "-day,-_id", "999", 10),
        (json!({}), "-_id", "999", 10),
        (json!({}), "user,-day", "996", 10),
        (json!({}), "-user,day", "003", 10),
        // With a filter, one more document shows that a further page exists.
        (json!({"user": 1}), "-day", "997", 11),
        (json!({"day": {"$lt": 100}}), "-day", "495", 11),
        (json!({"tags": {"$regex": "^t99"}}), "_id", "099", 11),
        // The index serves the first field, so the search ends after three days.
        (json!({}), "-day,user", "996", 15),
    ] {
        let page =
            it.find(Find::matching(filter(wanted.clone())).sorted(sort(order.into())).limit(10)).expect("a page");
        assert_eq!((ids(&page)[0], page.examined), (first, examined), "{wanted} by {order}");
    }
    assert!(matches!(it.find(Find::all().skip(SKIP_MAX + 1)), Err(StoreError::Query(_))));
}

#[test]
fn a_cursor_with_any_position_causes_no_panic() {
    let (it, mut rng) = (posts(), fastrand::Rng::with_seed(1));
    for order in ["-day", "user,-day", "-_id"].repeat(100) {
        let find = Find::all().sorted(sort(order.into())).limit(1);
        let place =
            (0..rng.usize(..30)).map(|_| [0, 0x32, 0x40, 0x50, 0x58, 0xaf, 0xcd, 0xff][rng.usize(..8)]).collect();
        let cursor = cursor::Cursor::new(it.at, "people", &find, place).to_text();
        it.find(find.resume_at(cursor)).expect("a page");
    }
}

#[test]
fn a_unique_index_compares_the_elements_of_different_documents() {
    let mut it = Machinery::with_people();
    it.index(IndexSpec::over(["mails"]).unique());
    it.load([json!({"_id": "a", "mails": ["x", "y", "x"]}), json!({"_id": "b"})]);
    for taken in [json!("y"), json!(["z", "x"]), Value::Null] {
        assert!(matches!(it.insert(json!({"_id": "c", "mails": taken})), Err(StoreError::Unique { .. })));
    }
    assert_eq!(it.stats().collections[0].indexes[0].entries, 3);
}

#[test]
fn an_index_stays_within_its_limits() {
    let mut it = Machinery::new(StoreLimits { bytes_max: 20_000, ..StoreLimits::default() });
    it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
    let wide = json!({"_id": "wide", "a": Vec::from_iter(0..400), "b": Vec::from_iter(0..400)});
    it.insert(wide.clone()).expect("new");
    let bytes = it.stats().bytes;
    for (spec, reason) in [(IndexSpec::over(["a"]), "memory budget"), (IndexSpec::over(["a", "b"]), "100,000 entries")]
    {
        it.index(spec.named("i"));
        let state = &it.restarted().stats().collections[0].indexes[0].state;
        assert!(matches!(state, IndexState::Refused(why) if why.contains(reason)), "{state:?}");
        assert_eq!(it.stats().bytes, bytes);
    }
    it.write(Write::Delete("wide".into(), None)).expect("there");
    it.index(IndexSpec::over(["a", "b"]).named("i"));
    assert!(matches!(it.insert(wide), Err(StoreError::IndexEntries { .. })));
}

fn group(it: &Machinery, grouping: Value) -> Result<Value, StoreError> {
    match it.ask(StoreQuery::Group("people".into(), Find::all(), Grouping::parse(&grouping)?)) {
        Some(QueryAnswer::Rows(rows)) => Ok(serde_json::from_str(&rows).expect("JSON")),
        Some(QueryAnswer::Refused(why)) => Err(why),
        other => panic!("{other:?}"),
    }
}

#[test]
fn groups_have_counts_sums_and_extremes() {
    let it = posts();
    let fields = json!({"n": {"$sum": 1}, "sum": {"$sum": "$day"}, "avg": {"$avg": "day"}, "last": {"$max": "_id"}});
    let all = json!([{"_id": null, "n": 1000, "sum": 99_500, "avg": 99.5, "last": "999"}]);
    assert_eq!(group(&it, json!({ "fields": fields })), Ok(all));
    let top = group(&it, json!({"unwind": "tags", "by": ["tags", "user"], "sort": "-count", "limit": 1}));
    assert_eq!(top, Ok(json!([{"_id": {"tags": "all", "user": 0}, "count": 250}])));
    assert!(matches!(group(&it, json!({"by": "user", "sort": "day"})), Err(StoreError::Query(_))));
}

#[test]
fn groups_have_a_memory_limit() {
    let mut it = Machinery::with_people();
    it.insert(json!({"_id": "a", "n": Vec::from_iter(0..400), "text": "x".repeat(100_000)})).expect("new");
    let copies = group(&it, json!({"unwind": "n", "by": "n", "fields": {"text": {"$min": "text"}}}));
    assert_eq!(copies, Err(StoreError::Memory { max: 32 << 20 }));
}

#[test]
fn a_held_state_outlasts_writes_and_other_cursors_until_its_last_page() {
    let mut it = Machinery::new(StoreLimits { pins_max: 2, pin_bytes_max: 100, ..StoreLimits::default() });
    it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
    it.load((0..6).map(|n| json!({ "_id": n.to_string() })));
    let held = |it: &Machinery, cursor| match it
        .ask(StoreQuery::FindHeld("people".into(), Find { cursor, ..Find::all().limit(2) }))
    {
        Some(QueryAnswer::Page(page)) => Ok(page),
        other => Err(other),
    };
    let (mut page, abandoned) = (held(&it, None).expect("a page"), held(&it, None).expect("a page"));
    let write = |it: &mut Machinery| {
        it.insert(json!({ "_id": format!("2.{}", it.at), "text": "x".repeat(200) })).expect("fits");
    };
    for ids in [["2", "3"], ["4", "5"]] {
        for _ in 0..5 {
            write(&mut it);
            it.find(Find::all().limit(1)).expect("a page");
        }
        page = held(&it, page.cursor).expect("the state is held");
        assert!(page.documents.iter().map(|found| &found.id).eq(ids));
    }
    write(&mut it);
    assert_eq!((page.cursor, it.stats().pins), (None, 1));
    it.ask(StoreQuery::ReleaseHeld);
    assert!(matches!(held(&it, abandoned.cursor), Err(Some(QueryAnswer::Refused(StoreError::CursorExpired { .. })))));
}
