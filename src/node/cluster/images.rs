//! The copy of the replicated state that a backup is reading.
//!
//! A copy can take as much memory as the state. So a node keeps one at a time, and drops it when its reader is gone.

use super::super::running::Running;
use super::messages::OpenImage;
use crate::base::error::CallError;
use crate::protocol::replicated_log::Visit;
use bytes::Bytes;
use flume::{Receiver, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Bytes in one answer.
const PART_BYTES: usize = 4 << 20;
/// Time without a read after which the copy is dropped.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The number of the last image, and its parts. An empty part is the last.
#[derive(Default)]
pub(super) struct Images(Mutex<(u64, Option<Receiver<Bytes>>)>);

impl Images {
    pub(super) fn open(&self, node: &Running, timeout: Duration) -> Result<OpenImage, CallError> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.1.as_ref().is_some_and(|parts| !parts.is_disconnected()) {
            return Err(CallError::Refused("another backup is reading from this node: try again in a minute".into()));
        }
        let (visit, image) = Visit::image();
        let (head, bytes, parts) = image.take(node.call(visit, timeout))?.encode(PART_BYTES);
        // Without a buffer, the producer lives until the reader has its last part.
        let (sender, receiver) = flume::bounded(0);
        let produce = move || _ = parts.chain([Bytes::new()]).try_for_each(|part| sender.send_timeout(part, IDLE_MAX));
        let thread = std::thread::Builder::new().name("nw-backup".into());
        thread.spawn(produce).map_err(|error| CallError::Refused(error.to_string()))?;
        *last = (last.0 + 1, Some(receiver));
        Ok(OpenImage { number: last.0, head, bytes })
    }

    pub(super) fn read(&self, number: u64, timeout: Duration) -> Result<Bytes, CallError> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let dropped = || CallError::Refused("the node has dropped its copy of the state: repeat the backup".into());
        last.1.filter(|_| last.0 == number).ok_or_else(dropped)?.recv_timeout(timeout).map_err(|error| match error {
            RecvTimeoutError::Timeout => CallError::TimedOut(timeout),
            RecvTimeoutError::Disconnected => dropped(),
        })
    }
}
