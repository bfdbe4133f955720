//! A file of unknown length. It is stored as a series of extents, and becomes visible only with its last frame.
//!
//! ```text
//!   ends within its first extent    Store
//!   longer                          BeginUpload, AddExtent for each extent, CompleteUpload
//! ```
//!
//! The upload follows an open push of this node. So it ends when that push is settled or revoked.

use super::connections::Body;
use super::entry::Entry;
use super::env::Env;
use super::memory::GRANTED_BYTES_MAX;
use super::signal::{Asker, ClientId, Host};
use crate::service::ring::catalog::{Command, Completion, Extent, Labels, NewFile};
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::text::reply::{RequestError, error};
use bytes::{Bytes, BytesMut};

/// Extents are twice as long after each so many, so that the catalog's 10,000 extents are enough for every disk.
const DOUBLES_AFTER: usize = 100;
const DOUBLINGS_MAX: usize = 12;

/// See the module.
#[derive(Default)]
pub(super) struct Stream {
    /// Bytes that no extent has taken yet. Joining the frames keeps tiny ones from costing a put each.
    buffer: BytesMut,
    has_ended: bool,
    all: blake3::Hasher,
    upload: Option<PushId>,
    extents: Vec<PushId>,
}

impl Stream {
    /// Takes what the client has sent, and lets it send until `room` bytes wait.
    ///
    /// # Errors
    /// The stream is broken or too long.
    pub(super) fn fill(
        &mut self,
        id: ClientId,
        room: u64,
        env: &mut Env<'_, '_, impl Host>,
    ) -> Result<(), RequestError> {
        while !self.has_ended && self.waiting() <= GRANTED_BYTES_MAX {
            match env.it.clients.body(id, room.saturating_sub(self.waiting())) {
                Body::Bytes(bytes) => {
                    self.buffer.extend_from_slice(&bytes);
                    self.all.update(&bytes);
                }
                Body::End => self.has_ended = true,
                Body::Broken if planted!(env.it.config.mutant, StoresBrokenStream) => self.has_ended = true,
                Body::Broken => {
                    return Err(error("the stream ended before a frame of the length 0: nothing was stored"));
                }
                Body::Invalid(why) => return Err(error(&why)),
                Body::Later => break,
            }
        }
        match env.it.config.size_max {
            most if self.size() > most => Err(error(&format!("at most {most} bytes are allowed: nothing was stored"))),
            _ => Ok(()),
        }
    }

    /// Returns how many bytes [`Stream::take`] can return now.
    pub(super) fn waiting(&self) -> u64 {
        self.buffer.len() as u64
    }

    pub(super) fn take(&mut self, bytes_max: u64) -> Bytes {
        self.buffer.split_to(self.waiting().min(bytes_max) as usize).freeze()
    }

    /// Returns whether the last frame has arrived.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns whether all bytes of the file were taken.
    pub(super) fn is_exhausted(&self) -> bool {
        self.has_ended && self.buffer.is_empty()
    }

    /// Returns the number of bytes so far.
    pub(super) fn size(&self) -> u64 {
        self.all.count()
    }

    pub(super) fn root(&self) -> Hash {
        self.all.finalize().into()
    }

    /// Returns the longest next extent, if the first ones have `first_bytes`.
    pub(super) fn extent_bytes(&self, first_bytes: u64) -> u64 {
        first_bytes << (self.extents.len() / DOUBLES_AFTER).min(DOUBLINGS_MAX)
    }

    /// Returns the open push that the upload follows. There is none before the first extent is added.
    pub(super) fn upload(&self) -> Option<PushId> {
        self.upload
    }

    /// Returns the command that adds an extent, or `None` if this node's pushes were revoked.
    pub(super) fn add(
        &mut self,
        (name, extent): (&FileName, Extent),
        entry: &mut Entry,
        env: &mut Env<'_, '_, impl Host>,
    ) -> Option<Command> {
        if self.upload.is_none() {
            let id = *self.upload.insert(PushId { number: entry.begin(env)?.0, ..extent.push });
            // The log keeps the order of this node's commands. If this one fails, so does the next.
            let begin = Command::BeginUpload { id, name: name.clone(), labels: Labels::default(), follows_push: true };
            env.propose(&begin, Asker::Nobody);
        }
        self.extents.push(extent.push);
        let (number, settlement) = (self.extents.len() as u16, entry.settlement(extent.push.number));
        Some(Command::AddExtent { upload: self.upload?, number, tag: None, extent, settlement })
    }

    /// Returns the command that makes a file of all extents.
    pub(super) fn complete(&self, file: NewFile) -> Option<Command> {
        Some(Command::CompleteUpload(Completion { upload: self.upload?, pushes: self.extents.clone(), file }))
    }
}
