//! Reserves disk space for parts that are about to be written.
//!
//! A part is accepted only if the disk has room for all its bytes. An announced part that is
//! too large must not take room from other parts, not even for a moment:
//!
//! ```text
//!   Allocate all its bytes -> fits     -> keep at most RESERVED_BYTES, accept the part
//!                          -> does not -> Allocate one block -> fits     -> TooLarge, nothing changes
//!                                                            -> does not -> Full
//! ```

use super::super::part_layout::BLOCK_BYTES;
use super::super::part_log::{PartId, PartLocation};
use super::call::{PartCallError, PartStoreError, Prepare};
use super::component::{Cx, PartStore};
use super::operations::{AfterDisk, PartWrite, refuse};
use super::part_index::growing;
use crate::component::{Answers, Call, DiskOp, Reply};
use std::io::{self, ErrorKind};

/// Maximum number of parts that are written concurrently. Further parts are rejected as busy.
const GROWING_MAX: usize = 256;
/// Maximum number of bytes that a part reserves on the disk in advance.
const RESERVED_BYTES: u64 = 256 << 20;

impl Answers<Prepare> for PartStore {
    fn answer(&mut self, Prepare { id, name, cuts, role }: Prepare, reply: Reply<Prepare>, cx: Cx<'_, '_>) {
        let whole = self.shelf.parts.get(&id).is_some_and(|part| part.place != PartLocation::Quarantine);
        if whole || self.growing.contains_key(&id) {
            return refuse(reply, PartStoreError::Twice, cx);
        }
        if self.blocked.contains(&id) {
            let why = "a directory occupies the part's path: move it away, and start the node again";
            return refuse(reply, PartStoreError::Disk(why.into()), cx);
        }
        if self.ballast.is_gone() {
            return refuse(reply, PartStoreError::Full, cx);
        }
        if self.growing.len() >= GROWING_MAX {
            return refuse(reply, PartStoreError::Busy, cx);
        }
        let part = PartWrite::new(name, cuts, id.part, role);
        let bytes = part.bytes();
        self.growing.insert(id, part);
        self.allocate(id, bytes, AfterDisk::Measured(id, reply), cx);
    }
}

impl PartStore {
    fn allocate(&mut self, id: PartId, bytes: u64, then: AfterDisk, cx: Cx<'_, '_>) {
        let token = cx.disk(DiskOp::Allocate { name: growing(id), bytes });
        self.work.insert(token, then);
    }

    /// Handles the result of allocating space for the whole part.
    pub(super) fn measured(&mut self, id: PartId, result: io::Result<()>, reply: Reply<Prepare>, cx: Cx<'_, '_>) {
        // The file of an aborted part is deleted and must not be created again.
        let Some(bytes) = self.growing.get(&id).map(PartWrite::bytes) else {
            return refuse(reply, PartStoreError::Unknown, cx);
        };
        match result {
            Ok(()) if bytes > RESERVED_BYTES => {
                self.allocate(id, RESERVED_BYTES, AfterDisk::Grown(id, reply.cast()), cx)
            }
            Err(error) if is_too_large(&error) && bytes > BLOCK_BYTES => {
                self.allocate(id, BLOCK_BYTES, AfterDisk::Probed(id, reply), cx);
            }
            result => self.grown(id, result, reply, cx),
        }
    }

    /// The part did not fit. The disk is full only if a single block does not fit either.
    pub(super) fn probed(&mut self, id: PartId, result: io::Result<()>, reply: Reply<Prepare>, cx: Cx<'_, '_>) {
        if result.is_err() {
            return self.grown(id, result, reply, cx);
        }
        self.discard_part(id, cx);
        refuse(reply, PartStoreError::TooLarge, cx);
    }

    /// Handles the result of reserving space for a part or of writing to it. An error rejects the part.
    pub(super) fn grown<Q: Call<Reply = (), Error = PartCallError>>(
        &mut self,
        id: PartId,
        result: io::Result<()>,
        reply: Reply<Q>,
        cx: Cx<'_, '_>,
    ) {
        let answer = result.map_err(|error| match error.kind() {
            ErrorKind::StorageFull => PartStoreError::Full,
            _ => PartStoreError::Disk(error.to_string()),
        });
        if answer.is_err() {
            self.discard_part(id, cx);
        }
        if answer == Err(PartStoreError::Full) {
            self.drop_ballast(cx);
        }
        reply.send(answer.map_err(PartCallError::from), cx);
    }
}

fn is_too_large(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::FileTooLarge)
}
