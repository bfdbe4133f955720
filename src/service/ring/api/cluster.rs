//! What the ring does when an operator changes the cluster's members, takes a backup, or recovers the cluster.

use crate::base::error::CallError;
use crate::base::id::NodeId;
use crate::node::Running;
use crate::node::cluster::messages::{FileAnswer, FileRequest, LOCAL_TIMEOUT, OwnCopies, encoded};
use crate::node::cluster::{FileStore, StorageNode};
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::api::{RingError, checked};
use crate::service::ring::catalog::{self, Answer, Command, Query};
use crate::service::ring::ids::PushId;
use crate::service::ring::member::{self, CheckOwnCopies, MarkNode, MemberStatus, ReadMemberStatus};
use crate::service::ring::text::json::JsonRequest;
use crate::service::ring::text::reply::{ErrorCode, RequestError, RingReply};
use crate::service::ring::text::{RebalanceRate, RingRequest};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Bytes of a file in one answer.
const RANGE_BYTES: u64 = 4 << 20;
/// Polling interval while waiting for the ring's background work, such as a drain.
const PAUSE: Duration = Duration::from_millis(100);

/// The ring's files, for the commands of `nodewright cluster`.
pub(super) struct RingFiles;

impl FileStore for RingFiles {
    fn runs_on(&self, node: &Running) -> bool {
        node.plan().component(member::NAME).is_some()
    }

    fn nodes(&self, node: &Running) -> Result<BTreeMap<NodeId, StorageNode>, CallError> {
        if !self.runs_on(node) {
            return Ok(BTreeMap::new());
        }
        let status = node.call(ReadMemberStatus, LOCAL_TIMEOUT)?;
        let describe = |(id, address)| (id, StorageNode { address, stores_files: status.members.contains(&id) });
        Ok(status.addresses.into_iter().map(describe).collect())
    }

    fn mark(&self, node: &Running, id: NodeId, has_left: bool) -> Result<(), CallError> {
        let until = Instant::now() + LOCAL_TIMEOUT;
        let is_pending = |status: MemberStatus| {
            status.addresses.contains_key(&id) && !if has_left { status.left } else { status.members }.contains(&id)
        };
        while self.runs_on(node) && is_pending(node.call(ReadMemberStatus, LOCAL_TIMEOUT)?) {
            if Instant::now() >= until {
                return Err(CallError::TimedOut(LOCAL_TIMEOUT));
            }
            node.call(MarkNode { node: id, has_left }, LOCAL_TIMEOUT)?;
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn own_copies(&self, node: &Running, age: Duration) -> Result<OwnCopies, CallError> {
        if !self.runs_on(node) {
            return Ok(OwnCopies { has_all: true, fetched_bytes: 0 });
        }
        let (has_all, fetched_bytes) = node.call(CheckOwnCopies(age), LOCAL_TIMEOUT)?;
        Ok(OwnCopies { has_all, fetched_bytes })
    }

    fn drain(&self, node: &Running, id: NodeId, timeout: Duration) -> Result<Option<String>, CallError> {
        if !self.runs_on(node) {
            return check_no_parts(node, id, timeout);
        }
        // Until the catalog is open, nobody knows which files the node has.
        if node.call(ReadMemberStatus, LOCAL_TIMEOUT)?.members.is_empty() {
            std::thread::sleep(PAUSE);
            return Ok(Some("its files cannot be copied until all nodes run this version".into()));
        }
        if !self.nodes(node)?.contains_key(&id) {
            return Ok(None);
        }
        match node.ring().timeout(timeout).all(RingRequest::Drain(id.to_string()), Bytes::new()) {
            Ok(_) => Ok(None),
            // Keep only the text before the colon. The rest tells clients of the text protocol which request to repeat.
            Err(RingError::Refused(RequestError { code: Some(ErrorCode::Busy | ErrorCode::Unavailable), text })) => {
                std::thread::sleep(PAUSE);
                Ok(text.split(':').next().map(String::from))
            }
            Err(RingError::Refused(why)) => Err(CallError::Refused(why.text)),
            Err(RingError::Call(CallError::TimedOut(_)) | RingError::Cut(_)) => {
                Ok(Some("its files are being copied".into()))
            }
            Err(error) => Err(failed(error)),
        }
    }

    fn answer(&self, node: &Running, request: FileRequest, timeout: Duration) -> Result<Vec<u8>, CallError> {
        let ring = node.ring().timeout(timeout);
        let answer = match request {
            _ if !self.runs_on(node) => FileAnswer::NoRing,
            FileRequest::List { after } => {
                let (rows, next) = ring.page(RingRequest::ListPage, "", after).map_err(failed)?;
                FileAnswer::Names { files: rows.into_iter().map(|row| (row.name, row.size)).collect(), next }
            }
            FileRequest::Describe { name } => match ring.stat(&name) {
                Ok(stat) if stat.deleted => FileAnswer::Gone,
                Ok(stat) => {
                    let copies = wanted_copies(node, &name)?.unwrap_or(stat.copies);
                    FileAnswer::File { size: stat.size, root: stat.root, copies }
                }
                Err(error) => unread(error)?,
            },
            FileRequest::Hold { backup, through } => {
                match node.call(catalog::proposal(&Command::Hold { backup, through }), timeout) {
                    Err(CallError::Refused(_)) => FileAnswer::Held(false),
                    answer => FileAnswer::Held(catalog::outcome(&answer?.reply).is_ok()),
                }
            }
            FileRequest::ReadExtent { name, push: (incarnation, number), offset } => {
                let (name, push) = (checked(&name).map_err(|why| failed(why.into()))?, PushId { incarnation, number });
                let request = JsonRequest::ReadExtent { name, push, offset, length: RANGE_BYTES };
                ring.all(RingRequest::Json(request), Bytes::new()).map(range).or_else(unread)?
            }
            FileRequest::Read { name, offset } => {
                let name = checked(&name).map_err(|why| failed(why.into()))?;
                ring.all(RingRequest::Get { offset, length: RANGE_BYTES, name }, Bytes::new())
                    .map(range)
                    .or_else(unread)?
            }
            FileRequest::Spread(runs) => {
                let rate =
                    runs.map_or(
                        RebalanceRate::Status,
                        |runs| if runs { RebalanceRate::Usual } else { RebalanceRate::Stop },
                    );
                let replies = ring.all(RingRequest::Rebalance(rate), Bytes::new()).map_err(failed)?;
                let line: Vec<u8> = replies.into_iter().flat_map(RingReply::into_text).collect();
                let line = String::from_utf8_lossy(&line);
                let field = |key| line.split_whitespace().find_map(|field| field.strip_prefix(key));
                let [moved, left] =
                    ["moved=", "left="].map(|key| field(key).and_then(|it| it.parse().ok()).unwrap_or(0));
                FileAnswer::Spreading { goes_on: field("state=") == Some("running"), moved, left }
            }
        };
        Ok(encoded(&answer))
    }
}

/// [`FileStore::drain`] on a node without a ring, whose log may still have the catalog of one.
fn check_no_parts(node: &Running, id: NodeId, timeout: Duration) -> Result<Option<String>, CallError> {
    let question = catalog::question(&Query::Overview, Consistency::Linearizable);
    match node.call(question, timeout.min(LOCAL_TIMEOUT)).map(|read| catalog::answer(&read.reply)) {
        Ok(Answer::Overview(ring)) if ring.chunks.get(&id).is_some_and(|held| held.count > 0) => {
            Err(CallError::Refused(
                "the member has parts of files, and the asked node runs without the ring, so it cannot copy them: \
             start the nodes with their ring, or ask one that has it"
                    .into(),
            ))
        }
        Ok(_) => Ok(None),
        Err(CallError::TimedOut(_)) => Ok(Some("no majority has confirmed that it has no files".into())),
        Err(error) => Err(error),
    }
}

/// Returns the number of copies that a file should have. A backup records this instead of the current number, so that a
/// file that lacks a copy now is not restored with too few.
fn wanted_copies(node: &Running, name: &str) -> Result<Option<u64>, CallError> {
    let query = Query::File(checked(name).map_err(|why| failed(why.into()))?);
    match catalog::answer(&node.call(catalog::question(&query, Consistency::Stale), LOCAL_TIMEOUT)?.reply) {
        Answer::File(file) => Ok(file.map(|file| file.copies().into())),
        _ => Err(CallError::Failed("the catalog answers another question".into())),
    }
}

fn range(replies: Vec<RingReply>) -> FileAnswer {
    let pieces = replies.into_iter().filter(|reply| matches!(reply, RingReply::Bytes(_)));
    FileAnswer::Range(pieces.map(RingReply::into_text).collect::<Vec<_>>().concat().into())
}

/// Classifies the error of a read. A file that is gone, has shrunk or is unreadable gives an answer; a ring that does
/// not respond gives an error.
fn unread(error: RingError) -> Result<FileAnswer, CallError> {
    match error {
        RingError::Refused(RequestError { code: Some(ErrorCode::NotFound | ErrorCode::Range), .. }) => {
            Ok(FileAnswer::Gone)
        }
        RingError::Refused(_) | RingError::Cut(_) => Ok(FileAnswer::Unreadable(error.to_string())),
        error => Err(failed(error)),
    }
}

fn failed(error: RingError) -> CallError {
    if let RingError::Call(error) = error { error } else { CallError::Refused(error.to_string()) }
}
