//! Reads all records again after a connection, in the background.
//!
//! While this peer was away, an older copy of the directory may have been put back, and have passed the mirror's position
//! with other changes. No cursor shows that.

use super::mirror::Mirror;
use crate::service::sharing::wire::FeedCursor;
use crate::time::Time;
use std::time::Duration;

/// So many records have a few megabytes. A larger mirror trusts its position.
const RECORDS_MAX: usize = 10_000;
/// The pause between two readings in one session, so that a link that often breaks carries other work too.
const PAUSE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Rereading {
    session: Option<u64>,
    is_wanted: bool,
    is_running: bool,
    not_before: Time,
}

impl Rereading {
    pub(super) fn connected(&mut self, session: u64, mirror: &mut Mirror) {
        if std::mem::take(&mut self.is_running) {
            mirror.drop_pages();
        }
        if self.session.replace(session) != Some(session) {
            self.not_before = Time::ZERO;
        }
        self.is_wanted = (1..=RECORDS_MAX).contains(&mirror.records().0.len());
    }

    /// Returns the cursor for the next page, if a reading begins with it.
    pub(super) fn cursor(&mut self, mirror: &Mirror, now: Time) -> Option<FeedCursor> {
        if mirror.is_reading() {
            return None;
        }
        self.is_running = self.is_wanted && now >= self.not_before;
        self.is_running.then(|| {
            (self.is_wanted, self.not_before) = (false, now + PAUSE);
            // The directory starts again for a cursor that is ahead.
            FeedCursor { position: u64::MAX, ..mirror.next_cursor() }
        })
    }
}
