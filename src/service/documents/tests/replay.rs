//! An entry has the same outcome live and after a snapshot, and limits never cost data.

use super::*;
use crate::base::id::NodeId;
use entry::UploadId;
use proptest::prelude::*;
use query::{Projection, TERMS_MAX};

fn snapshot(it: &Machinery) -> Vec<u8> {
    let mut bytes = Vec::new();
    it.store.snapshot(&mut bytes);
    bytes
}

/// Restores a snapshot under the smallest limits, and only then sets the right limits.
fn moved(it: &Machinery) -> Machinery {
    let mut store = DocumentState::default();
    assert!(it.store.limits().into_iter().all(|(name, _)| store.set_limit(name, 1)));
    store.restore(it.at, &snapshot(it)).expect("no limit refuses a snapshot");
    assert!(store.limits().into_iter().all(|(_, value)| value == 1));
    assert!(it.store.limits().into_iter().all(|(name, value)| store.set_limit(name, value)));
    Machinery { store, at: it.at }
}

fn random_write(rng: &mut fastrand::Rng) -> Write {
    let (id, n) = (rng.u8(..8).to_string(), rng.u8(..12));
    let (some, push) = (filter(json!({"a": {"$gte": n}})), patch(json!({"$push": {"b": n}})));
    match rng.u8(..10) {
        0 => Write::Delete(id, None),
        1 => Write::DeleteWhere(some),
        2 => Write::UpsertWhere(some, push),
        3 => Write::First(Box::new(FindAndUpdate::patch(some, push).sorted(sort(json!("-b"))))),
        4 => Write::Many(WriteMany::patch(some, push).limit(2)),
        _ => {
            Write::Upsert(Document::new(&json!({"_id": id, "a": n, "c": "x".repeat(rng.usize(..200))})).expect("valid"))
        }
    }
}

fn random_entries(it: &Machinery, rng: &mut fastrand::Rng) -> Vec<StoreEntry> {
    let (name, field) = ("people".to_string(), ["a", "b", "c"][rng.usize(..3)]);
    let entry = StoreEntry::Command(it.resolved(match rng.u8(..40) {
        0 => StoreCommand::DropCollection(name),
        1..8 => StoreCommand::CreateCollection(name, CollectionOptions { expire_after_ms: Some(1) }),
        8..12 => StoreCommand::CreateIndex(
            name,
            IndexSpec { unique: rng.bool(), sparse: rng.bool(), ..IndexSpec::over([field]) },
        ),
        12..14 => StoreCommand::DropIndex(name, field.into()),
        14..19 => StoreCommand::Pass { clock: it.store.clock, passed: 900 },
        _ => StoreCommand::Write((0..rng.u8(1..4)).map(|_| step(random_write(rng))).collect()),
    }));
    if rng.u8(..5) > 0 {
        return vec![entry];
    }
    let (upload, bytes) = (UploadId { node: NodeId(rng.u64(..2)), random: rng.u64(..) }, entry.encode());
    let assemble = StoreEntry::Assemble { upload, length: bytes.len() as u64 };
    vec![
        StoreEntry::Part { upload, bytes: bytes.slice(..3) },
        StoreEntry::Part { upload, bytes: bytes.slice(3..) },
        assemble,
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// A restored history showed the last version for each write of a batch, and so had another size.
    #[test]
    fn a_snapshot_and_the_rest_of_the_log_equal_the_live_state(seed: u64) {
        let limits = StoreLimits { bytes_max: 2500, history_max: 6, history_bytes_max: 1200, build_step: 2, ..StoreLimits::default() };
        let (mut live, mut restored) = (Machinery::new(limits), Machinery::new(limits));
        let (mut rng, mut proposed) = (fastrand::Rng::with_seed(seed), std::collections::VecDeque::new());
        for _ in 0..150 {
            // Entries wait in a queue, so that their filters were evaluated on an older state.
            while proposed.len() < 4 {
                proposed.extend(random_entries(&live, &mut rng));
            }
            let entry = proposed.pop_front().expect("just filled").encode();
            prop_assert!(live.store.can_decode(&entry));
            let collections = |it: &Machinery| Vec::from_iter(it.store.collections.values().map(|it| (it.hash(), it.stats())));
            let (before, builds) = (collections(&live), live.store.collections.values().any(|it| it.is_building()));
            let outcome = live.apply(&entry);
            prop_assert!(builds || matches!(outcome, CommandOutcome::Done(_)) || collections(&live) == before);
            prop_assert_eq!(outcome, restored.apply(&entry));
            if rng.u8(..4) == 0 {
                restored = moved(&restored);
            }
            prop_assert_eq!((live.store.hash(), live.stats()), (restored.store.hash(), restored.stats()));
            prop_assert!(snapshot(&live) == snapshot(&restored));
        }
        prop_assert_eq!(live.store.undecodable(), 0);
    }
}

#[test]
fn a_store_above_its_lowered_budget_keeps_everything_and_allows_deletes() {
    let mut it = Machinery::with_people();
    it.load(["a", "b", "c"].map(|id| json!({"_id": id})));
    assert!(it.store.set_limit("documents.bytes_max", 1) && !it.store.set_limit("documents.other", 1));
    let full = it.insert(json!({"_id": "d"})).expect_err("no room");
    assert!(full.to_string().contains("`nodewright limits --set documents.bytes_max=SIZE`"));
    it.index(IndexSpec::over(["n"]));
    it.store.restore(it.at, &snapshot(&it)).expect("its own");
    it.write(Write::Delete("a".into(), None)).expect("a delete");
    assert_eq!((ids(&it.find(Find::all()).expect("a page")), it.store.refused_for_room()), (vec!["b", "c"], 2));
}

#[test]
fn an_unknown_entry_counts_as_undecodable_but_an_interrupted_upload_does_not() {
    let (mut it, upload) = (Machinery::with_people(), UploadId { node: NodeId(1), random: 1 });
    let unknown: &[u8] = &[entry::FORMAT, 9, 0];
    for (length, undecodable) in [(4, 0), (3, 1)] {
        it.apply(&StoreEntry::Part { upload, bytes: unknown.into() }.encode());
        it.apply(&StoreEntry::Assemble { upload, length }.encode());
        assert_eq!(it.store.undecodable(), undecodable);
    }
    it.apply(unknown);
    assert_eq!((it.store.can_decode(unknown), it.store.undecodable()), (false, 2));
}

/// An entry that does not decode stops all replicas. So whatever a parser accepts at its limits must decode again.
#[test]
fn each_accepted_part_of_a_command_decodes_again() {
    let mut inputs = vec![json!({"a": {"$eq": {json::RAW_KEY: "x", "z": 1}}}), json!({"a": [f64::MAX, 5e-324, -0.0]})];
    for depth in 28..66 {
        let nested = |wrap: fn(Value) -> Value| (0..depth).fold(json!({}), |inner, _| wrap(inner));
        inputs.extend([nested(|it| json!({"$not": it, "a": 1})), nested(|it| json!({"$or": [it]}))]);
        inputs.extend([json!({"$push": {"a": nested(|it| json!([it]))}}), json!([vec!["a"; depth].join(".")])]);
    }
    for count in [16, 17, TERMS_MAX, TERMS_MAX + 1] {
        let each = |value: Value| (0..count).map(|n| (format!("f{n}"), value.clone())).collect::<Value>();
        inputs.extend([each(json!(1)), each(json!({"$regex": "a"})), json!({"$pull": each(json!({"$regex": "a"}))})]);
        inputs.extend([json!({"$inc": each(json!(1))}), (0..count).map(|n| format!("-f{n}")).collect()]);
    }
    for name in ["--a", "+-a", "++", "a,b", " ", "\"\u{0}", "-_id", &"\\.".repeat(256), &"x".repeat(512)] {
        inputs.extend([json!([name]), json!({name: 1}), json!({"$unset": [name]})]);
    }
    for input in inputs {
        let (filter, patch) = (Filter::parse(&input).unwrap_or_default(), Patch::parse(&input).ok());
        let (sort, projection) =
            (Sort::parse(&input).unwrap_or_default(), Projection::parse(&input).unwrap_or_default());
        let write = FindAndUpdate { patch, sort, projection, ..FindAndUpdate::delete(filter) };
        let command = StoreCommand::Write(vec![step(Write::First(Box::new(write)))]);
        let decoded = StoreEntry::decode(&command.clone().into_entry());
        assert!(matches!(decoded, Some(StoreEntry::Command(it)) if it.command == command), "{input}");
    }
}
