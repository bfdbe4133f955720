//! A disk without room: the replica writes the same again until there is room.
//!
//! Until then nothing that depends on the write is acknowledged, and reads continue: the
//! replica still has its state. If it leads, it hands the leadership to a voter with room.
//! All other errors of the disk end the node's incarnation, as does a failed sync for
//! lack of room: the content of the file is unknown after it.

use super::signal::Host;
use super::wal::{DIR, DiskSubmit};
use crate::component::{Context, DiskOp, Token};
use std::io::{self, ErrorKind};

/// The last batch that was written to the log.
#[derive(Default)]
pub(super) struct LastWrite {
    /// The operations of the batch. The log waits for the last one.
    operations: Vec<(Token, DiskOp)>,
    /// The token by which the log knows the last operation.
    awaited: Option<Token>,
    /// The disk had no room for one of the operations.
    refused: bool,
    /// All operations have ended without success: the batch is to be written again.
    ended: bool,
    /// The batch was written again before.
    repeated: bool,
}

impl LastWrite {
    /// Hands the disk to `write` and remembers the batch that it writes. Returns whether there is such a batch.
    pub(super) fn perform(&mut self, cx: &mut Context<'_, impl Host>, write: impl FnOnce(DiskSubmit<'_>)) -> bool {
        let mut operations = Vec::new();
        write(&mut |operation| {
            let token = cx.disk(operation.clone());
            operations.push((token, operation));
            token
        });
        let Some((token, _)) = operations.last() else { return false };
        *self = LastWrite { awaited: Some(*token), operations, ..LastWrite::default() };
        true
    }

    /// Ends a new batch with the operation that `confirm` makes from the number of its operations.
    pub(super) fn confirm(&mut self, cx: &mut Context<'_, impl Host>, confirm: impl FnOnce(usize) -> DiskOp) {
        let operation = confirm(self.operations.len());
        self.operations.push((cx.disk(operation.clone()), operation));
    }

    /// An operation has ended. Returns the token by which the log knows it, or `None` if
    /// the batch has to be written again.
    ///
    /// # Errors
    /// The disk failed for another reason than lack of room.
    pub(super) fn finished<T>(&mut self, token: Token, result: io::Result<T>) -> io::Result<Option<Token>> {
        let Some(at) = self.operations.iter().position(|(it, _)| *it == token) else {
            return result.map(|_| Some(token));
        };
        let is_full = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull);
        match (&self.operations[at].1, result) {
            // The file is not allocated in advance: it grows with each write, as long as there is room.
            // A second attempt would take the room that the ballast has made, so a read takes its place in the batch.
            (DiskOp::Allocate { .. }, Err(_)) if is_full => self.operations[at].1 = DiskOp::List { name: DIR.into() },
            (DiskOp::WriteAt { .. } | DiskOp::Replace { .. }, Err(_)) if is_full => self.refused = true,
            // The file could not be created, so it cannot be synced either.
            (_, Err(error)) if self.refused && error.kind() == ErrorKind::NotFound => {}
            (_, other) => _ = other?,
        }
        let is_last = at + 1 == self.operations.len();
        self.ended = is_last && self.refused;
        Ok(if is_last && !self.refused { self.awaited } else { None })
    }

    /// Returns the bytes that the batch has allocated, once it has ended.
    pub(super) fn allocated(&self) -> Option<u64> {
        self.operations.iter().find_map(|(_, operation)| match operation {
            DiskOp::Allocate { bytes, .. } => Some(*bytes),
            _ => None,
        })
    }

    /// Returns whether the batch waits for room.
    pub(super) fn lacks_room(&self) -> bool {
        self.refused
    }

    /// Writes the batch again if the disk had no room for it, and returns whether that is so.
    pub(super) fn write_again(&mut self, cx: &mut Context<'_, impl Host>) -> bool {
        let again = std::mem::take(&mut self.ended);
        if again {
            if !std::mem::replace(&mut self.repeated, true) {
                log::error!(target: "nodewright::replicated_log", "the disk is full: writes wait until there is room");
            }
            self.refused = false;
            for (token, operation) in &mut self.operations {
                *token = cx.disk(operation.clone());
            }
        }
        again
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written() -> LastWrite {
        let name = || "log/1".to_string();
        let operations = vec![
            (Token(1), DiskOp::Allocate { name: name(), bytes: 100 }),
            (Token(2), DiskOp::WriteAt { name: name(), offset: 0, bytes: "abc".into() }),
            (Token(3), DiskOp::Sync { name: name() }),
        ];
        LastWrite { awaited: Some(Token(3)), operations, ..LastWrite::default() }
    }

    fn failed(kind: ErrorKind) -> io::Result<()> {
        Err(kind.into())
    }

    #[test]
    fn a_write_without_room_is_not_durable_although_its_sync_succeeds() {
        let mut write = written();
        assert_eq!(write.finished(Token(1), Ok(())).ok(), Some(None));
        assert_eq!(write.finished(Token(2), failed(ErrorKind::StorageFull)).ok(), Some(None));
        assert!(!write.ended, "its operations have not all ended");
        assert_eq!(write.finished(Token(3), Ok(())).ok(), Some(None));
        assert!(write.ended);
        assert_eq!(write.finished(Token(9), Ok(())).ok(), Some(Some(Token(9))), "not of the log");
    }

    #[test]
    fn the_last_free_bytes_are_used_although_no_segment_can_be_allocated() {
        let mut write = written();
        assert_eq!(write.finished(Token(1), failed(ErrorKind::StorageFull)).ok(), Some(None));
        assert_eq!(write.finished(Token(2), Ok(())).ok(), Some(None));
        assert_eq!(write.finished(Token(3), Ok(())).ok(), Some(Some(Token(3))));
    }

    #[test]
    fn other_errors_are_errors() {
        assert!(written().finished(Token(2), failed(ErrorKind::Other)).is_err());
        assert!(written().finished(Token(3), failed(ErrorKind::StorageFull)).is_err(), "a failed sync");
        assert!(written().finished(Token(3), failed(ErrorKind::NotFound)).is_err());
        assert!(written().finished(Token(9), failed(ErrorKind::StorageFull)).is_err());
        assert_eq!(written().finished(Token(3), Ok(())).ok(), Some(Some(Token(3))));
    }
}
