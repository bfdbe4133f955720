//! The last refusal for each address, so that the overview can tell a refused node from one that is down.

use super::hello::HandshakeError;
use super::peer::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

const REPORTED_MAX: usize = 4;
const TEXT_CHARS_MAX: usize = 400;

/// The key is the dialled address. All accepted connections share the key `None`, so strangers add no rows.
/// Each dialling and accepting thread writes, and the overview reads.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<BTreeMap<Option<String>, (Instant, String)>>);

impl Refusals {
    pub(super) fn note(&self, dialled: Option<String>, refusal: &HandshakeError, text: &str) {
        use HandshakeError::{Ended, Myself, OtherDial, Stopping, Superseded};
        // These end by themselves.
        if !matches!(refusal, OtherDial | Myself | Stopping | Ended { .. } | Superseded { .. }) {
            lock(&self.0).insert(dialled, (Instant::now(), text.chars().take(TEXT_CHARS_MAX).collect()));
        }
    }

    /// Returns the refusals of the last `time`, those of dialled addresses first.
    pub(super) fn within(&self, time: Duration) -> Vec<String> {
        let all = lock(&self.0);
        all.values()
            .rev()
            .filter(|(at, _)| at.elapsed() < time)
            .take(REPORTED_MAX)
            .map(|(_, text)| text.clone())
            .collect()
    }
}
