//! The cost of an index on an array field. The state machine runs alone, because the log would hide the difference.

use super::Bench;
use super::figure::Measurement;
use super::rounds::{Measure, TimedSample};
use nodewright::protocol::replicated_log::{LogId, StateMachine};
use nodewright::service::documents::{
    BatchWrite, CommandOutcome, Document, DocumentState, IndexSpec, StoreCommand, Write,
};
use serde_json::json;
use std::io;
use std::time::Instant;

const DOCUMENTS: usize = 50_000;
const ELEMENTS: usize = 10;
const COLLECTION: &str = "bench";

impl Bench<'_> {
    /// Measures the time that an index adds to inserts, for each entry. Both indexes get the same documents with random
    /// values, so the index on the array grows ten times as large.
    pub(super) fn array_index(&self) -> io::Result<Measurement> {
        let [mut array, mut plain] = [("array", ELEMENTS), ("plain", 1)].map(|(field, entries)| {
            Measure(move |_| {
                let seconds = insert_seconds(Some(field))? - insert_seconds(None)?;
                Ok(TimedSample { value: seconds * 1e6 / (DOCUMENTS * entries) as f64, p99_us: None })
            })
        });
        let figure = "docs array index";
        let paired = self.pair(figure, &mut array, &mut plain)?;
        Ok(self.figure(figure.into(), "us", 1, &paired))
    }
}

fn insert_seconds(indexed: Option<&str>) -> io::Result<f64> {
    let mut entries = vec![StoreCommand::CreateCollection(COLLECTION.into(), Default::default()).into_entry()];
    entries.extend(
        indexed.map(|field| StoreCommand::CreateIndex(COLLECTION.into(), IndexSpec::over([field])).into_entry()),
    );
    let mut rng = fastrand::Rng::with_seed(1);
    for id in 0..DOCUMENTS {
        let array: [u32; ELEMENTS] = std::array::from_fn(|_| rng.u32(..));
        let document = Document::new(&json!({"_id": format!("d{id:010}"), "array": array, "plain": rng.u32(..)}));
        let write = Write::Insert(document.map_err(io::Error::other)?);
        entries.push(StoreCommand::Write(vec![BatchWrite { collection: COLLECTION.into(), write }]).into_entry());
    }
    let (mut state, begin) = (DocumentState::default(), Instant::now());
    for (index, entry) in (1..).zip(&entries) {
        match postcard::from_bytes(&state.apply(LogId { index, term: 1 }, entry)) {
            Ok(CommandOutcome::Done(_)) => {}
            outcome => return Err(io::Error::other(format!("an insert has failed: {outcome:?}"))),
        }
    }
    Ok(begin.elapsed().as_secs_f64())
}
