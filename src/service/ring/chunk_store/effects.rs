//! The effects that the parts of the store ask for, and the paths of large chunks.

use super::call::StoreError;
use super::call::{Ask, Response};
use crate::component::{DiskOp, Reply};
use crate::service::ring::ids::PartId;
use bytes::Bytes;
use std::io::{self, ErrorKind};

/// Chunks of at least this many bytes have a file of their own.
pub(super) const LARGE_BYTES: u64 = 64 << 10;

/// The number of folders for large chunks.
pub(in crate::service::ring) const FOLDERS: u64 = 16;

pub(in crate::service::ring) const STAGE: &str = "stage";

pub(super) type Outcome = Result<(Response, Bytes), StoreError>;

/// The part of the store that gets the result of a disk operation.
#[derive(Clone, Copy, Debug)]
pub(in crate::service::ring) enum Waiter {
    /// No part needs the result, but a failure restarts the node.
    Required,
    /// Like `Required`, but a missing file is no failure.
    IfPresent,
    /// The result is ignored.
    Nobody,
    Startup,
    Adoption,
    /// The put with this number.
    Write(u64),
    /// The read with this number.
    Read(u64),
    /// The write of a batch of records, and then its sync.
    Batch,
    Compaction,
    /// The write of the list of packs.
    PackList,
    /// The listing of the packs' directory.
    PackCheck,
    /// The read of the last non-zero byte that was written to this pack. A zero shows that the pack was truncated.
    PackEnd(u32),
    FileCheck,
    VisibleNames,
    DiskReserve,
    Quarantine,
}

/// Disk operations and answers, which the component performs in order.
#[derive(Default)]
pub(in crate::service::ring) struct Effects {
    pub(super) operations: Vec<(DiskOp, Waiter)>,
    pub(super) answers: Vec<(Reply<Ask>, Outcome)>,
    /// A write has found the disk full.
    pub(super) lacks_space: bool,
}

impl Effects {
    pub(in crate::service::ring) fn disk(&mut self, op: DiskOp, waiter: Waiter) {
        self.operations.push((op, waiter));
    }

    pub(super) fn answer(&mut self, reply: Reply<Ask>, outcome: Result<Response, StoreError>) {
        self.answers.push((reply, outcome.map(|response| (response, Bytes::new()))));
    }

    /// Converts the error of a write, and notes a full disk.
    pub(super) fn refusal(&mut self, error: &io::Error) -> StoreError {
        let is_full = error.kind() == ErrorKind::StorageFull;
        self.lacks_space |= is_full;
        if is_full { StoreError::Full } else { StoreError::Disk(error.to_string()) }
    }
}

pub(in crate::service::ring) fn folder(number: u64) -> String {
    format!("ring/chunks/{:x}", number % FOLDERS)
}

/// Returns the path of a large chunk in `folder`.
pub(super) fn path_in(folder: &str, id: PartId) -> String {
    format!("{folder}/{}.{}", id.push, id.part)
}

pub(in crate::service::ring) fn chunk_path(id: PartId) -> String {
    path_in(&folder(id.push.number), id)
}

/// Parses the file name of a large chunk.
pub(super) fn chunk_id(name: &str) -> Option<PartId> {
    let (push, part) = name.rsplit_once('.')?;
    Some(PartId { push: push.parse().ok()?, part: part.parse().ok()? })
}
