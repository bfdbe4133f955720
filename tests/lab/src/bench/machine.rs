//! A user's state machine that does next to nothing, so that only the cost of hosting it is measured.

use bytes::Bytes;
use nodewright::Running;
use nodewright::machine::{Applied, StateMachine};
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Counts the bytes of its commands.
#[derive(Serialize, Deserialize, Default)]
pub(super) struct Tally {
    bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Count {
    payload: Bytes,
}

impl StateMachine for Tally {
    const NAME: &str = "tally";
    type Command = Count;
    type Output = u64;

    fn apply(&mut self, _: Applied, count: Count) -> u64 {
        self.bytes += count.payload.len() as u64;
        self.bytes
    }
}

/// Handles `clients N MS`, with commands of `size` bytes.
pub(super) fn measure(question: &str, running: &Running, size: usize) -> io::Result<String> {
    super::clients::measure(question, |_| {
        let (tally, payload) = (running.machine::<Tally>(), Bytes::from(vec![0x5a; size]));
        move || tally.propose(Count { payload: payload.clone() }, TIMEOUT).map(drop).map_err(io::Error::other)
    })
}
