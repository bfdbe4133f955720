//! Reads all records again after a connection, in the background.
//!
//! While this peer was away, an older copy of the directory may have been put back, and have passed the mirror's position
//! with other changes. No cursor shows that.

use super::mirror::Mirror;
use crate::base::time::Time;
use crate::service::sharing::wire::FeedCursor;
use std::time::Duration;

/// So many records have a few megabytes. A larger mirror trusts its position.
const RECORDS_MAX: usize = 10_000;
/// The pause after a slow or broken reading in one session, so that a thin link carries other work too.
const PAUSE: Duration = Duration::from_secs(600);
const QUICK_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Rereading {
    session: Option<u64>,
    is_wanted: bool,
    /// The start of the running reading.
    begun: Option<Time>,
    not_before: Time,
}

impl Rereading {
    pub(super) fn is_running(&self) -> bool {
        self.begun.is_some()
    }

    pub(super) fn connected(&mut self, session: u64, mirror: &mut Mirror) {
        if self.begun.take().is_some() {
            mirror.drop_pages();
        }
        if self.session.replace(session) != Some(session) {
            self.not_before = Time::ZERO;
        }
        self.is_wanted = (1..=RECORDS_MAX).contains(&mirror.records().0.len());
    }

    /// Returns the cursor for the next page. A reading gives way if an outcome waits for the mirror.
    pub(super) fn next_cursor(&mut self, mirror: &mut Mirror, is_awaited: bool, now: Time) -> FeedCursor {
        match self.begun {
            Some(begun) if !mirror.is_reading() => {
                self.begun = None;
                self.not_before = if now.since(begun) < QUICK_TIME { now } else { self.not_before };
            }
            Some(_) if is_awaited => {
                (self.begun, self.is_wanted, self.not_before) = (None, true, now + QUICK_TIME);
                mirror.drop_pages();
            }
            None if self.is_wanted && now >= self.not_before && !mirror.is_reading() && !is_awaited => {
                (self.begun, self.is_wanted, self.not_before) = (Some(now), false, now + PAUSE);
                // The directory starts again for a cursor that is ahead.
                return FeedCursor { position: u64::MAX, ..mirror.next_cursor() };
            }
            _ => {}
        }
        mirror.next_cursor()
    }
}
