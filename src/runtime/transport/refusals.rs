//! The last refusal for each address, so that the overview can tell a refused node from one that is down.

use super::hello::HandshakeError;
use super::peer::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Stands for the address in a name clash with the refusing node itself.
pub(super) const HERE: &str = "here";
/// How long a name clash must last to prove that a second process runs with this node's id. A clash also occurs after a
/// node has moved, because its peers consider the old process alive for up to 7 s.
const CLASH_TIME: Duration = Duration::from_secs(12);
const REPORTED_MAX: usize = 4;
const TEXT_CHARS_MAX: usize = 400;

/// The key is the dialled address. All accepted connections share the key `None`, so strangers add no rows.
/// Each dialling and accepting thread writes, and the overview reads.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<BTreeMap<Option<String>, (Instant, String)>>);

impl Refusals {
    pub(super) fn note(&self, dialled: Option<String>, refusal: &HandshakeError, text: &str) {
        use HandshakeError::{Ended, Myself, OtherDial, Stopping, Superseded};
        // These refusals are transient and need no operator, so they are not reported.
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

/// The first and the latest of the name clashes that this node has met in a row.
#[derive(Debug, Default)]
pub(super) struct Clashes(Option<(Instant, Instant)>);

impl Clashes {
    /// Notes a clash. Returns whether it has lasted so long that the other process really runs.
    pub(super) fn lasts(&mut self, now: Instant) -> bool {
        let first: Instant = self.0.filter(|(_, latest)| now - *latest < CLASH_TIME / 2).map_or(now, |it| it.0);
        self.0 = Some((first, now));
        now - first >= CLASH_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clashes_without_a_pause_add_up() {
        let (start, mut clashes) = (Instant::now(), Clashes::default());
        let lasting = [0, 4, 8, 20, 24, 28, 32].map(|second| clashes.lasts(start + Duration::from_secs(second)));
        assert_eq!(lasting, [false, false, false, false, false, false, true]);
    }
}
