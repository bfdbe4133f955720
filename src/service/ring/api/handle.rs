//! The ring's file store, for the user's threads.

use crate::base::error::{CallError, Effect};
use crate::node::Running;
use crate::service::ring::member::{ConnectionReset, Execute, RingCallError};
use crate::service::ring::name::{FileName, NameError};
use crate::service::ring::text::client_replies::{FileRow, FileStat, ListLine, PushReceipt};
use crate::service::ring::text::reply::{RequestError, RingReply, explanation};
use crate::service::ring::text::{ListRequest, RingRequest};
use bytes::{Bytes, BytesMut};
use std::time::Duration;

/// Rows of a list that are read with one request.
const PAGE: u32 = 1000;

/// The ring's store of a running node: see [`Running::ring`].
///
/// A file name must be 1 to 1024 bytes of UTF-8. Control characters, a leading `/`, and `.` or `..` between slashes
/// are rejected before the request is sent.
#[derive(Clone, Debug)]
pub struct RingHandle {
    node: Running,
    timeout: Duration,
}

/// The reason why a request to the ring's store failed. [`RingError::effect`] returns whether the request took effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RingError {
    /// The file name is invalid. Nothing was done.
    #[error("{0} (nothing was done)")]
    Name(#[from] NameError),
    /// The store refused the request, or could not finish it. The text says whether anything was changed.
    #[error("{0}{why}", why = explanation(&ToString::to_string(.0)))]
    Refused(#[from] RequestError),
    /// The answer is not complete.
    #[error(transparent)]
    Cut(#[from] ConnectionReset),
    /// The request did not reach the store, or timed out.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl RingError {
    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        match self {
            RingError::Name(_) => Effect::NotDone,
            RingError::Refused(error) => error.effect(),
            RingError::Cut(_) => Effect::Unknown,
            RingError::Call(error) => error.effect(),
        }
    }
}

impl From<RingCallError> for RingError {
    fn from(error: RingCallError) -> Self {
        match error {
            RingCallError::Cut(cut) => RingError::Cut(cut),
            RingCallError::NoAnswer(error) => RingError::Call(error),
        }
    }
}

impl Running {
    /// The ring's store, if the node has one ([`Node::has_ring`](crate::node::Node::has_ring)). Otherwise its
    /// requests are refused.
    ///
    /// ```no_run
    /// use nodewright::Node;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::new("alpha", 7000, 5).has_ring("nodes/7000").start()?;
    /// let stored = node.ring().push("notes.txt", "hello")?;
    /// println!("version {} in {} copies", stored.version, stored.copies);
    /// assert_eq!(&node.ring().pull("notes.txt")?[..], b"hello");
    /// node.stop();
    /// # Ok(())
    /// # }
    /// ```
    pub fn ring(&self) -> RingHandle {
        RingHandle { node: self.clone(), timeout: Duration::from_secs(60) }
    }
}

impl RingHandle {
    /// Sets the time after which a request fails. Default: 60 s.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        RingHandle { timeout, ..self.clone() }
    }

    /// Stores a file, in place of an older one with this name. Blocks until it is committed.
    ///
    /// # Errors
    /// [`RingError::effect`] returns whether the file may have been stored.
    pub fn push(&self, name: &str, content: impl Into<Bytes>) -> Result<PushReceipt, RingError> {
        let (name, content) = (checked(name)?, content.into());
        match self.one(RingRequest::Push { size: content.len() as u64, name }, content)? {
            RingReply::Pushed(pushed) => Ok(pushed),
            other => Err(unexpected(&other)),
        }
    }

    /// Reads a file of at most 64 MiB.
    ///
    /// # Errors
    /// There is no such file, it is larger, or too few nodes answer.
    pub fn pull(&self, name: &str) -> Result<Bytes, RingError> {
        let request = RingRequest::Get { offset: 0, length: u64::MAX, name: checked(name)? };
        let mut pieces = self.all(request, Bytes::new())?.into_iter().filter_map(|reply| match reply {
            RingReply::Bytes(bytes) => Some(bytes),
            _ => None, // the range, which is the whole file
        });
        let first = pieces.next().unwrap_or_default();
        let mut whole = BytesMut::from(first);
        pieces.for_each(|piece| whole.extend_from_slice(&piece));
        Ok(whole.freeze())
    }

    /// Reads size, hash and version of a file.
    ///
    /// # Errors
    /// There is no such file, or too few nodes answer.
    pub fn stat(&self, name: &str) -> Result<FileStat, RingError> {
        match self.one(RingRequest::Stat(checked(name)?), Bytes::new())? {
            RingReply::Stat(stat) => Ok(stat),
            other => Err(unexpected(&other)),
        }
    }

    /// Lists all files whose names start with `prefix`, sorted by name.
    ///
    /// # Errors
    /// Too few nodes answer.
    pub fn list(&self, prefix: &str) -> Result<Vec<FileRow>, RingError> {
        self.rows(RingRequest::ListPage, prefix)
    }

    /// Like [`list`](RingHandle::list), for the deleted files that can still be brought back.
    ///
    /// # Errors
    /// Too few nodes answer.
    pub fn list_deleted(&self, prefix: &str) -> Result<Vec<FileRow>, RingError> {
        self.rows(RingRequest::ListDeleted, prefix)
    }

    fn rows(&self, verb: fn(ListRequest) -> RingRequest, prefix: &str) -> Result<Vec<FileRow>, RingError> {
        let (mut rows, mut after) = (Vec::new(), Some(Vec::new()));
        while let Some(last) = after.take() {
            let (page, next) = self.page(verb, prefix, last)?;
            rows.extend(page);
            after = next;
        }
        Ok(rows)
    }

    /// Lists the next files after `after`. Also returns where the list goes on, unless it has ended.
    pub(crate) fn page(
        &self,
        verb: fn(ListRequest) -> RingRequest,
        prefix: &str,
        after: Vec<u8>,
    ) -> Result<(Vec<FileRow>, Option<Vec<u8>>), RingError> {
        let (mut rows, mut next) = (Vec::new(), None);
        let page = ListRequest { prefix: prefix.as_bytes().to_vec(), after, limit: PAGE, by_folder: false };
        for reply in self.all(verb(page), Bytes::new())? {
            let RingReply::Listed(lines) = reply else { return Err(unexpected(&reply)) };
            for line in lines {
                match line {
                    ListLine::Header | ListLine::Folder(_) => {}
                    ListLine::Row(row) => rows.push(row),
                    ListLine::End(end) => next = end,
                }
            }
        }
        Ok((rows, next))
    }

    /// Deletes a file, and returns the version of the deletion. [`undo`](RingHandle::undo) brings the file back.
    ///
    /// # Errors
    /// The file does not exist. For other errors, see [`RingError::effect`].
    pub fn delete(&self, name: &str) -> Result<u64, RingError> {
        self.version(RingRequest::Delete(checked(name)?))
    }

    /// Deletes a file only if it has the `expected` version. The check and the deletion are one step.
    ///
    /// # Errors
    /// The code is `Conflict` if the file has another version or is gone. For other errors, see [`RingError::effect`].
    pub fn delete_if_version(&self, name: &str, expected: u64) -> Result<u64, RingError> {
        self.version(RingRequest::DeleteIf { version: expected, name: checked(name)? })
    }

    /// Brings back a deleted file, and returns its new version. Unlike [`undo`](RingHandle::undo), it never replaces a file.
    ///
    /// # Errors
    /// The code is `Conflict` if the file exists, or if the time for undo is over. For
    /// other errors, see [`RingError::effect`].
    pub fn undelete(&self, name: &str) -> Result<u64, RingError> {
        self.version(RingRequest::Undelete(checked(name)?))
    }

    /// Brings back a deleted file, or else the last different content, and returns its new version. A second undo of a
    /// replacement reverses the first.
    ///
    /// # Errors
    /// There is no content to restore, or the undo time has expired. For other errors, see [`RingError::effect`].
    pub fn undo(&self, name: &str) -> Result<u64, RingError> {
        self.version(RingRequest::Undo(checked(name)?))
    }

    fn version(&self, request: RingRequest) -> Result<u64, RingError> {
        match self.one(request, Bytes::new())? {
            RingReply::Version(version) => Ok(version),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a request that has a single reply.
    fn one(&self, request: RingRequest, body: Bytes) -> Result<RingReply, RingError> {
        let last = self.all(request, body)?.pop();
        last.ok_or_else(|| CallError::Failed("the ring's answer is empty".into()).into())
    }

    /// Sends a request, and returns all its replies.
    pub(crate) fn all(&self, request: RingRequest, body: Bytes) -> Result<Vec<RingReply>, RingError> {
        let replies = self.node.call(Execute { request, body }, self.timeout)?;
        replies
            .into_iter()
            .map(|reply| if let RingReply::Error(error) = reply { Err(error.into()) } else { Ok(reply) })
            .collect()
    }
}

pub(crate) fn checked(name: &str) -> Result<FileName, NameError> {
    FileName::from_bytes(name.as_bytes())
}

fn unexpected(reply: &RingReply) -> RingError {
    CallError::Failed(format!("the ring answers another request: {reply:?}")).into()
}
