//! Large documents.

use super::*;
use crate::base::id::NodeId;
use entry::UploadId;

fn of_length(bytes: usize) -> Document {
    let text = |pad: usize| format!(r#"{{"_id":"a","n":1,"text":"{}"}}"#, "x".repeat(pad));
    Document::from_bytes(text(bytes - text(0).len()).as_bytes())
}

/// Returns the entries that insert a document.
fn parts(document: Document, random: u64) -> Vec<bytes::Bytes> {
    let entry = PreparedCommand::from(StoreCommand::Write(vec![step(Write::Insert(document))])).into_entry();
    let (mut queue, mut parts) = (upload::UploadQueue::new(), Vec::new());
    queue.push(UploadId { node: NodeId(1), random }, entry.expect("within the limits"), ());
    while let Some((entry, ())) = queue.next_entry() {
        parts.push(entry.encode());
        if matches!(entry, StoreEntry::Assemble { .. }) {
            queue.finish();
        }
    }
    parts
}

#[test]
fn the_largest_document_arrives_across_a_restart_and_is_patched_and_watched() {
    let mut it = Machinery::with_people();
    it.index(IndexSpec::over(["n"]));
    for (number, part) in parts(of_length(DOCUMENT_BYTES_MAX), 1).iter().enumerate() {
        assert_eq!(it.stats().collections[0].documents, 0);
        assert!(matches!(it.apply(part), CommandOutcome::Done(_)));
        if number == 3 {
            it = it.restarted();
        }
    }
    let set = |n| Write::First(FindAndUpdate::patch(filter(json!({"_id": "a"})), patch(json!({ "n": n }))).into());
    assert_eq!(it.write(set(2)).map(|written| written.document.map(|it| it.len())), Ok(Some(DOCUMENT_BYTES_MAX)));
    assert!(matches!(it.write(set(10)), Err(StoreError::Document(_))), "one byte too long");
    assert_eq!(it.stats().watch_from, 0);
}

#[test]
fn a_write_with_missing_parts_is_refused_and_leaves_nothing() {
    let mut it = Machinery::with_people();
    let (hash, first, second) = (it.store.hash(), parts(of_length(200_000), 1), parts(of_length(200_000), 2));
    for part in [&first[0], &second[0], &first[1]] {
        it.apply(part);
    }
    assert_eq!(it.apply(&first[2]), CommandOutcome::Refused { step: 0, why: StoreError::Interrupted });
    assert_eq!(it.store.hash(), hash);
}

#[test]
fn a_batch_has_one_large_write() {
    let batch = |sizes: &[usize]| {
        let steps = sizes.iter().map(|bytes| step(Write::Upsert(of_length(*bytes)))).collect();
        PreparedCommand::from(StoreCommand::Write(steps)).into_entry().map(drop)
    };
    assert_eq!(batch(&[1_000_000, 3_000_000]), Ok(()));
    assert!(matches!(batch(&[1_100_000, 3_000_000]), Err(StoreError::TooMany { .. })));
}

#[test]
fn fields_are_replaced_in_the_text_whatever_their_names_are() {
    let mut value = json!({"": 1, "\n": "}\",", "\"": [{"b": 1}], "A": -1e-7, "\\": null, "b": true, "é": {}});
    let text = value.to_string();
    let patched = patch(json!({"\"": 1, "b": 2, "#": 3})).apply_to_text(Default::default(), text.as_bytes());
    (value["\""], value["b"], value["#"]) = (json!(1), json!(2), json!(3));
    value.sort_all_objects();
    assert_eq!(patched, Ok(value.to_string().into_bytes()));
}
