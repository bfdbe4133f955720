//! Runs random commands and compares the store with a plain map as its model.

use super::*;
use std::collections::BTreeMap;

type Model = BTreeMap<String, Value>;

const FILTERS: usize = 13;

fn some_filter(rng: &mut fastrand::Rng) -> Value {
    let n = rng.u32(0..6);
    match rng.usize(0..FILTERS) {
        0 => json!({ "n": n }),
        1 => json!({"n": {"$gte": n}, "tag": "t1"}),
        2 => json!({"$or": [{"n": n}, {"tag": {"$exists": false}}]}),
        3 => json!({"tag": {"$in": ["t0", "t2"]}, "n": {"$lt": n}}),
        4 => json!({"_id": {"$gte": format!("d{n}")}}),
        5 => json!({"n": {"$ne": n}}),
        6 => json!({"tag": null}),
        7 => json!({"tag": {"$gt": "t0", "$lt": "t2"}}),
        8 => json!({"tag": {"$elemMatch": {"$gt": "t0", "$lt": "t2"}}}),
        9 => json!({"tag": {"$exists": true}, "n": {"$in": [1, 3, n]}}),
        10 => json!({"tag": {"$regex": "^t[12]"}}),
        11 => json!({"_id": {"$in": ["d1", "d17", "d2", "d30", "d4"]}}),
        _ => json!({}),
    }
}

fn some_document(rng: &mut fastrand::Rng) -> Value {
    let mut document = json!({"_id": format!("d{}", rng.u32(0..60)), "n": rng.u32(0..6)});
    match rng.u32(0..5) {
        0 => {}
        4 => document["tag"] = (0..rng.u32(0..4)).map(|_| format!("t{}", rng.u32(0..3))).collect(),
        1 => document["tag"] = json!(rng.u32(0..3)),
        _ => document["tag"] = json!(format!("t{}", rng.u32(0..3))),
    }
    document
}

/// Applies a write to the model; returns `None` if the write is rejected.
fn modelled(model: &mut Model, write: &Write) -> Option<()> {
    match write {
        Write::Insert(document) => match model.insert(document.id()?, document.value()) {
            None => Some(()),
            Some(_) => None,
        },
        Write::Upsert(document) => {
            model.insert(document.id()?, document.value());
            Some(())
        }
        Write::PatchWhere(filter, patch) => {
            for value in model.values_mut().filter(|value| filter.matches(value)) {
                *value = patch.apply(value).ok()?;
            }
            Some(())
        }
        Write::DeleteWhere(filter) => {
            model.retain(|_, value| !filter.matches(value));
            Some(())
        }
        Write::Delete(id, _) => {
            model.remove(id);
            Some(())
        }
        Write::First(write) => {
            let matching = model.values_mut().filter(|value| write.filter.matches(value));
            if let Some(first) = matching.min_by(|a, b| write.sort.compare(a, b)) {
                *first = write.patch.as_ref()?.apply(first).ok()?;
            }
            Some(())
        }
        _ => None,
    }
}

fn some_sort(rng: &mut fastrand::Rng) -> Sort {
    let fields = rng.usize(0..4);
    sort((0..fields).map(|_| ["n", "-n", "tag", "-tag", "-_id"][rng.usize(0..5)]).collect())
}

fn some(rng: &mut fastrand::Rng) -> Document {
    Document::new(&some_document(rng)).expect("one")
}

fn some_write(rng: &mut fastrand::Rng) -> Write {
    let document = some(rng);
    match rng.u32(0..14) {
        0..=4 => Write::Upsert(document),
        5..=6 => Write::Insert(document),
        7..=8 => Write::Delete(document.id().expect("its id"), None),
        9 => Write::DeleteWhere(filter(json!({"n": rng.u32(0..6), "tag": "t1"}))),
        _ => {
            let change = match rng.u32(0..3) {
                0 => json!({"$set": {"tag": format!("t{}", rng.u32(0..3))}}),
                1 => json!({"$inc": {"n": 1}}),
                _ => json!({"$push": {"tag": 1}}), // does not fit strings
            };
            let (filter, patch) = (filter(some_filter(rng)), patch(change));
            match rng.bool() {
                true => Write::PatchWhere(filter, patch),
                false => Write::First(FindAndUpdate::patch(filter, patch).sorted(some_sort(rng)).into()),
            }
        }
    }
}

/// All pages of a query.
fn all(it: &Machinery, find: Find) -> Vec<Value> {
    let (mut all, mut next) = (Vec::new(), find.clone());
    loop {
        let page = it.find(next).expect("a page");
        all.extend(page.documents.iter().map(|found| found.document.value()));
        match page.cursor {
            Some(cursor) => next = find.clone().resume_at(cursor),
            None => return all,
        }
    }
}

fn compare(it: &Machinery, model: &Model, rng: &mut fastrand::Rng) {
    let (wanted, order, skip) = (some_filter(rng), some_sort(rng), rng.usize(0..3));
    let matching = filter(wanted.clone());
    let mut expected: Vec<Value> = model.values().filter(|value| matching.matches(value)).cloned().collect();
    expected.sort_by_cached_key(|value| order.key(query::lean::LeanValue::from(value).root()));
    let find = Find::matching(filter(wanted.clone())).sorted(order).skip(skip as u32).limit(rng.u32(1..20));
    let found = all(it, find.clone());
    assert_eq!(found, expected[skip.min(expected.len())..], "{find:?} {:?}", it.plan(find.clone()));
    let count = it.ask(StoreQuery::Count("people".into(), Find::matching(filter(wanted))));
    assert_eq!(count, Some(QueryAnswer::Count(expected.len() as u64)));
}

#[test]
fn it_holds_and_finds_what_the_model_does() {
    for seed in 0..16 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let limits = StoreLimits { build_step: 7, examined_in_place: 5, history_max: 64, ..StoreLimits::default() };
        let mut it = Machinery::new(limits);
        it.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
        let mut twin = Machinery::new(limits);
        twin.commit(StoreCommand::CreateCollection("people".into(), CollectionOptions::default()));
        let mut model = Model::new();
        let specs = [
            IndexSpec::over(["n"]),
            IndexSpec::over(["tag", "n"]).sparse(),
            IndexSpec::over(["n", "tag"]),
            IndexSpec::over(["tag"]),
        ];
        for step in 0..160 {
            let command = match rng.u32(0..20) {
                0 => StoreCommand::CreateIndex("people".into(), specs[rng.usize(0..specs.len())].clone()).into(),
                1 => StoreCommand::DropIndex("people".into(), specs[rng.usize(0..specs.len())].name.clone()).into(),
                _ => {
                    let writes: Vec<Write> = (0..rng.usize(1..4)).map(|_| some_write(&mut rng)).collect();
                    // other writes are done between the evaluation of the filters and the command
                    let between: Vec<Write> = (0..rng.usize(0..3)).map(|_| Write::Upsert(some(&mut rng))).collect();
                    for write in &between {
                        modelled(&mut model, write).expect("done");
                    }
                    let mut after = model.clone();
                    if writes.iter().all(|write| modelled(&mut after, write).is_some()) {
                        model = after;
                    }
                    let step = |write| BatchWrite { collection: "people".into(), write };
                    let command = it.resolved(StoreCommand::Write(writes.into_iter().map(step).collect()));
                    for write in between {
                        it.write(write.clone()).expect("done");
                        twin.write(write).expect("done");
                    }
                    command
                }
            };
            it.commit(command.clone());
            twin.commit(command);
            if step % 23 == 0 {
                twin = twin.restarted();
            }
            assert_eq!(it.store.hash(), twin.store.hash(), "seed {seed}, step {step}");
            assert_eq!(it.stats().bytes, twin.stats().bytes, "seed {seed}, step {step}");
            compare(&it, &model, &mut rng);
        }
    }
}
