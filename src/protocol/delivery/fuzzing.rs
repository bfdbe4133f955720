//! The body of the fuzz targets in `tests/lab/fuzz` for the messages of delivery components.

use super::message::{BatchHeader, Message, StoredBatch};
use crate::base::codec::fuzzing::stays_itself;
use crate::base::codec::{Batch, take_head};
use crate::base::id::Incarnation;
use crate::protocol::ordering::dependencies::Dependencies;
use bytes::Bytes;

pub fn messages(input: &[u8]) {
    messages_by(input, StoredBatch::arrived);
}

/// Checks how `arrived` parses batches.
fn messages_by(input: &[u8], arrived: impl Fn(&BatchHeader, Bytes) -> Option<StoredBatch>) {
    stays_itself::<Message>(input);
    if let Some((Message::Data(head) | Message::Relay { head, .. } | Message::Feed { head, .. }, at)) = take_head(input)
        && let Some(held) = arrived(&head, Bytes::copy_from_slice(&input[at..]))
    {
        assert_eq!(held.head(head.seq), head, "passed on as it came");
        assert_eq!(held.body()[..], input[at..], "passed on as it came");
        assert_eq!(held.batch().iter().count(), head.count as usize, "as many messages as it says");
    }
    packed(input);
    let count = input.first().copied().unwrap_or(0).into();
    if let Some(batch) = Batch::checked(Bytes::copy_from_slice(input), count) {
        assert_eq!(batch.iter().count(), batch.count() as usize);
    }
}

/// Checks that parsing dependencies is safe for any input, and that packed dependencies can be read back.
fn packed(input: &[u8]) {
    if let Some(deps) = Dependencies::checked(Bytes::copy_from_slice(input)) {
        let entries: Vec<(Incarnation, u64)> = deps.iter().collect();
        assert!(entries.is_sorted_by(|(one, _), (next, _)| one < next), "each incarnation once");
        assert_eq!(Dependencies::of(entries.iter().copied()).iter().collect::<Vec<_>>(), entries);
    }
    // Use few nodes and incarnations, so that duplicates occur.
    let named = input.as_chunks::<3>().0.iter().map(|[node, incarnation, count]| {
        (Incarnation::new(crate::base::id::NodeId(u64::from(node % 4)), u64::from(incarnation % 8)), u64::from(*count))
    });
    let deps = Dependencies::of(named.clone());
    assert_eq!(Dependencies::checked(deps.packed().clone()).as_ref(), Some(&deps), "others take it");
    assert!(
        named
            .clone()
            .all(|(incarnation, count)| deps.iter().any(|(known, most)| known == incarnation && most >= count))
    );
}

/// Accepts batches without validation. The checks in `messages` must detect this.
pub fn believed(input: &[u8]) {
    messages_by(input, |head, body| {
        let held = StoredBatch::arrived(head, body.clone());
        held.or_else(|| {
            let deps_bytes = (head.deps_bytes as usize).min(body.len());
            let batch = Batch::known(body.slice(deps_bytes..), head.count);
            let held = StoredBatch::new(head.channel, batch, head.stamp());
            Some(held.after(&Dependencies::known(body.slice(..deps_bytes))))
        })
    });
}
