//! Textbook mode: a node writes each epoch to its local disk before it acts on the epoch.
//!
//! A small file, always replaced as a whole, stores the highest epoch in which this node followed or led.
//! After a restart, the node rejects lower epochs and leads only in higher epochs.

use super::epoch::{Epoch, NUMBER_MAX};
use crate::base::id::{Incarnation, NodeId};
use crate::component::{Context, NetComponent};
use crate::component::{DiskDone, DiskOp, Token};
use std::io;

const FILE: &str = "epoch";
/// Size of the file: number and leader, followed by their bitwise complements to detect corruption.
const FILE_BYTES: usize = 32;

/// Lower than every real epoch.
const NONE: Epoch = Epoch { number: 0, leader: NodeId(0) };

/// State of the epoch file and of its pending reads and writes.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct EpochFile {
    reading: Option<Token>,
    /// `None` until the file is read.
    written: Option<Epoch>,
    writing: Option<Token>,
    /// The highest number whose write has failed.
    used: u64,
    /// Whether the last write has failed.
    has_failed: bool,
    /// The highest number that an earlier incarnation may have used, if its directory is lost.
    used_earlier: u64,
    /// The epoch that is being written. The node follows its leader after the write.
    adopting: Option<(Epoch, Incarnation)>,
    /// A higher epoch that arrived during the write.
    next: Option<(Epoch, Incarnation)>,
}

/// A disk operation of the [`EpochFile`] has ended.
pub(super) enum FileOutcome {
    Read,
    /// The caller should read again later.
    ReadFailed,
    /// The write of `epoch` has ended. `next` arrived meanwhile, and is not written yet.
    Write {
        epoch: Epoch,
        leader: Incarnation,
        succeeded: bool,
        next: Option<(Epoch, Incarnation)>,
    },
}

impl EpochFile {
    pub(super) fn is_ready(&self) -> bool {
        self.written.is_some()
    }

    /// Returns whether this node would probably fail to write an epoch that it wins.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// The number above which this node's own epochs must lie.
    pub(super) fn floor(&self) -> u64 {
        self.highest().max(self.used_earlier)
    }

    /// The highest epoch number that is written, is being written, or has failed to be written.
    pub(super) fn highest(&self) -> u64 {
        self.written.max(self.adopting()).map_or(0, |epoch| epoch.number).max(self.used)
    }

    /// Returns the epoch in the file. Lower epochs are rejected.
    pub(super) fn written(&self) -> Option<Epoch> {
        self.written
    }

    /// The highest epoch that is to be followed once it is written.
    pub(super) fn adopting(&self) -> Option<Epoch> {
        self.next.or(self.adopting).map(|(epoch, _)| epoch)
    }

    /// Starts to read the file.
    pub(super) fn read<C: NetComponent>(&mut self, cx: &mut Context<'_, C>) {
        let read = DiskOp::Read { name: FILE.into(), offset: 0, bytes: FILE_BYTES as u64 };
        self.reading = Some(cx.disk(read));
    }

    /// For a planted bug: treats the file as empty, without reading it.
    pub(super) fn assume_empty(&mut self) {
        self.written = Some(NONE);
    }

    /// Writes `epoch`, or queues it behind the running write. Returns `true` if nothing needs to be written, because
    /// the epoch is already durable and its leader is not this incarnation.
    pub(super) fn write<C: NetComponent>(
        &mut self,
        epoch: Epoch,
        leader: Incarnation,
        cx: &mut Context<'_, C>,
    ) -> bool {
        if self.writing.is_some() {
            self.next = Some((epoch, leader));
            return false;
        }
        if self.written == Some(epoch) && leader != cx.me() {
            return true;
        }
        self.adopting = Some((epoch, leader));
        let bytes = encoded(epoch).into();
        self.writing = Some(cx.disk(DiskOp::Replace { name: FILE.into(), bytes }));
        false
    }

    /// Handles the result of a disk operation. Returns `None` if the token belongs to neither the read nor the write.
    pub(super) fn disk_done(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        me: Incarnation,
    ) -> Option<FileOutcome> {
        if self.reading == Some(token) {
            self.reading = None;
            Some(self.read_done(result, me))
        } else if self.writing == Some(token) {
            self.writing = None;
            self.write_done(result)
        } else {
            None
        }
    }

    fn read_done(&mut self, result: io::Result<DiskDone>, me: Incarnation) -> FileOutcome {
        // Without a usable file, epoch numbers start at the incarnation number, which only increases.
        let incarnation_number = Epoch { number: me.number.0.min(NUMBER_MAX - 1), ..NONE };
        let written = match result {
            Ok(DiskDone::Read(bytes)) if bytes.is_empty() => NONE,
            Ok(DiskDone::Read(bytes)) => decoded(&bytes).unwrap_or_else(|| {
                log::error!(
                    target: "nodewright::election",
                    "the file '{FILE}' is damaged: epochs continue from the incarnation number"
                );
                incarnation_number
            }),
            Ok(_) => NONE,
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound => NONE,
                io::ErrorKind::Unsupported => incarnation_number,
                _ => {
                    log::warn!(
                        target: "nodewright::election",
                        "the file '{FILE}' cannot be read ({error}): this node skips elections until a retry succeeds"
                    );
                    return FileOutcome::ReadFailed;
                }
            },
        };
        // The data directory may have been lost once. This node may follow any leader, but must not repeat an epoch.
        self.used_earlier = incarnation_number.number.saturating_sub(1);
        self.written = Some(written);
        FileOutcome::Read
    }

    fn write_done(&mut self, result: io::Result<DiskDone>) -> Option<FileOutcome> {
        let (adopted, next) = (self.adopting.take(), self.next.take());
        let (epoch, leader) = adopted?;
        match result {
            // `Unsupported` means that the node has no data directory. It follows epochs without storing them.
            Err(error) if error.kind() != io::ErrorKind::Unsupported => {
                log::warn!(target: "nodewright::election", "epoch {epoch} cannot be written ({error}): not followed");
                self.has_failed = true;
                self.used = self.used.max(epoch.number);
            }
            _ => {
                self.has_failed = false;
                self.written = self.written.max(Some(epoch));
            }
        }
        Some(FileOutcome::Write { epoch, leader, succeeded: !self.has_failed, next })
    }
}

fn encoded(epoch: Epoch) -> Vec<u8> {
    let Epoch { number, leader: NodeId(leader) } = epoch;
    [number, leader, !number, !leader].iter().flat_map(|word| word.to_le_bytes()).collect()
}

fn decoded(bytes: &[u8]) -> Option<Epoch> {
    let (words, rest) = bytes.as_chunks::<8>();
    let words: Vec<u64> = words.iter().map(|word| u64::from_le_bytes(*word)).collect();
    match (&words[..], rest) {
        (&[number, leader, no, none], []) if no == !number && none == !leader && number < NUMBER_MAX => {
            Some(Epoch { number, leader: NodeId(leader) })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_reads_as_it_was_written_and_junk_does_not() {
        let epoch = Epoch { number: 7, leader: NodeId(u64::MAX >> 1) };
        let bytes = encoded(epoch);
        assert_eq!((bytes.len(), decoded(&bytes)), (FILE_BYTES, Some(epoch)));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 4;
            assert_eq!(decoded(&flipped), None);
            assert_eq!(decoded(&bytes[..at]), None);
        }
        assert_eq!(decoded(&encoded(Epoch { number: NUMBER_MAX, ..NONE })), None);
    }
}
