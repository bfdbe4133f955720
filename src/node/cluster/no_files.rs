//! Replaces `files` in a build without the ring, where no node stores files.

use super::super::running::Running;
use super::messages::{FileRequest, OwnCopies, RingNode};
use crate::base::error::CallError;
use crate::base::id::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(feature = "http")]
pub(crate) fn has_files(_: &Running) -> bool {
    false
}

pub(super) fn nodes(_: &Running) -> Result<BTreeMap<NodeId, RingNode>, CallError> {
    Ok(BTreeMap::new())
}

pub(super) fn mark(_: &Running, _: NodeId, _: bool) -> Result<(), CallError> {
    Ok(())
}

pub(super) fn own_copies(_: &Running, _: Duration) -> Result<OwnCopies, CallError> {
    Ok(OwnCopies { has_all: true, fetched_bytes: 0 })
}

pub(super) fn drain(_: &Running, _: NodeId, _: Duration) -> Result<Option<String>, CallError> {
    Ok(None)
}

pub(super) fn answer(_: &Running, _: FileRequest, _: Duration) -> Result<Vec<u8>, CallError> {
    Err(CallError::Refused("this program was built without the ring".into()))
}
