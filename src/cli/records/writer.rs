//! Appends the history of an incarnation to its file.

use super::HistoryRecord;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Interval at which the owner calls [`HistoryWriter::flush`] while records arrive. A killed incarnation loses about
/// this much of its history.
pub const FLUSH_EVERY: Duration = Duration::from_millis(20);

/// Flush interval while idle. The first records after a pause may wait this long.
pub const FLUSH_EVERY_IDLE: Duration = Duration::from_millis(100);

/// Buffer size, in bytes, at which `append` flushes automatically.
const BUFFER_BYTES: usize = 32 * 1024;

/// Writes the records of one incarnation.
///
/// The broadcasting thread and the callback threads write to the same history. The lock keeps the records in the
/// order of their events.
pub struct HistoryWriter {
    state: Mutex<WriterState>,
}

struct WriterState {
    file: File,
    buffer: Vec<u8>,
    failed: Option<io::ErrorKind>,
}

impl HistoryWriter {
    /// Creates the file. Fails if the file exists, because it then belongs to another incarnation.
    pub fn create(path: &Path, header: &HistoryRecord) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).open(path)?;
        let mut state = WriterState { file, buffer: Vec::new(), failed: None };
        state.append(header);
        state.flush();
        match state.failed {
            None => Ok(HistoryWriter { state: Mutex::new(state) }),
            Some(kind) => Err(kind.into()),
        }
    }

    /// Appends a record. Record a broadcast before sending it; otherwise its local delivery could be recorded first.
    pub fn append(&self, record: &HistoryRecord) {
        self.state().append(record);
    }

    /// Passes buffered records to the operating system, so that they survive a kill of this process. Returns whether
    /// any records were buffered.
    ///
    /// # Errors
    /// The first failure to write since the last call.
    pub fn flush(&self) -> io::Result<bool> {
        let mut state = self.state();
        let any = !state.buffer.is_empty();
        state.flush();
        state.failed.take().map_or(Ok(any), |kind| Err(kind.into()))
    }

    fn state(&self) -> MutexGuard<'_, WriterState> {
        // A panic between two appends leaves whole frames in the buffer.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Flushes the remaining records.
impl Drop for HistoryWriter {
    fn drop(&mut self) {
        if let Err(error) = self.flush() {
            log::error!("records are incomplete: {error}");
        }
    }
}

impl WriterState {
    fn append(&mut self, record: &HistoryRecord) {
        frame(&mut self.buffer, record);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if let Err(error) = self.file.write_all(&self.buffer) {
            self.failed.get_or_insert(error.kind());
        }
        self.buffer.clear();
    }
}

/// Appends `record` as one frame.
pub(super) fn frame(out: &mut Vec<u8>, record: &HistoryRecord) {
    let at = out.len();
    out.extend_from_slice(&[0; 8]);
    if let Err(error) = postcard::serialize_with_flavor(record, &mut *out) {
        log::error!("cannot serialize a record: {error}");
        out.truncate(at);
        return;
    }
    let body = at + 8;
    let length = u32::try_from(out.len() - body).expect("a record is far below 4 GiB");
    let crc = crc32c::crc32c(&out[body..]);
    out[at..at + 4].copy_from_slice(&length.to_le_bytes());
    out[at + 4..body].copy_from_slice(&crc.to_le_bytes());
}
