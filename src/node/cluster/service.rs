//! Answers the requests of `nodewright cluster`. Whoever may connect as a node may send them.

use super::super::builder::Node;
use super::super::running::Running;
use super::members::Removal;
use super::messages::{ClusterRequest, LOCAL_TIMEOUT, OpenImage, OwnCopies, SERVICE, UNKNOWN_REQUEST, encoded};
use crate::base::access_key::{AccessKey, KeyRing};
use crate::base::error::{CallError, Effect};
use crate::base::id::NodeId;
use crate::component::Waiter;
use crate::node::overview::health::is_full_member;
use crate::protocol::access_keys::{KeyChange, question};
use crate::protocol::replicated_log::{CompactLog, Consistency, ReadStatus, TransferLeadership, Visit};
use crate::protocol::request::Request;
use bytes::Bytes;
use flume::{Receiver, RecvTimeoutError};
use serde::Serialize;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Timeout of a request that is forwarded to another member. The client's further requests wait meanwhile.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(8);

impl Node {
    /// Adds the service that every node with a log has.
    pub(in crate::node) fn has_cluster_service(&mut self) {
        let images = Images::default();
        let handler = move |node: &Running, request: &Request, _: &Waiter| {
            answer(node, &images, request).map_err(|error| match error {
                CallError::Refused(why) => (Effect::NotDone, why),
                error => (error.effect(), error.to_string()),
            })
        };
        if !self.on_built_in_service(SERVICE, handler) {
            self.add_fault(
                ".has_replicated_log(..)",
                format!("the service '{SERVICE}' exists already"),
                "rename your own",
            );
        }
    }
}

impl Running {
    /// Returns the access keys without their secrets, as a majority confirms them.
    pub(crate) fn access_keys(&self, timeout: Duration) -> Result<Vec<AccessKey>, CallError> {
        let keys = KeyRing::decode(&self.call(question(Consistency::Linearizable), timeout)?.reply);
        keys.map(|keys| keys.listed()).ok_or_else(|| CallError::Failed("the keys cannot be decoded".into()))
    }
}

fn answer(node: &Running, images: &Images, request: &Request) -> Result<Vec<u8>, CallError> {
    let unknown = |_| CallError::Refused(format!("{UNKNOWN_REQUEST}: use the same version"));
    // Each step gets half of the client's timeout, so that the reason for a timeout still reaches the client.
    let (timeout, me) = (request.timeout / 2, node.incarnation().node);
    Ok(match postcard::from_bytes(&request.body).map_err(unknown)? {
        ClusterRequest::Members(false) => encoded(&node.members()?),
        ClusterRequest::Members(true) => encoded(&node.latest_members(timeout)?),
        ClusterRequest::Remove { id, skips_files } => {
            let removal = node.advance_removal(id, skips_files, timeout, &|| true)?;
            if let Removal::Done = removal {
                log::warn!(target: "nodewright::cluster", "a client with the cluster's secret has removed the member {id}");
            }
            encoded(&removal)
        }
        ClusterRequest::Lead(to) => node.call(TransferLeadership { to }, timeout).map(|()| Vec::new())?,
        ClusterRequest::Compact => {
            node.node.shared.parts.iter().try_for_each(|part| part.before_compaction(node, LOCAL_TIMEOUT))?;
            encoded(&node.call(CompactLog, timeout)?)
        }
        ClusterRequest::Keys => encoded(&node.access_keys(timeout)?),
        ClusterRequest::ChangeKey(change) => change_key(node, &change, timeout).map(|()| Vec::new())?,
        ClusterRequest::Admit(id) => node.files().mark(node, id, false).map(|()| Vec::new())?,
        ClusterRequest::OpenImage => encoded(&images.open(node, timeout)?),
        ClusterRequest::ReadImage(number) => encoded(&images.read(number, timeout)?),
        ClusterRequest::Id => encoded(&node.call(ReadStatus, timeout)?.group),
        ClusterRequest::IsSeated(id) if id != me => forward(node, id, request, &false),
        ClusterRequest::IsSeated(_) => encoded(&confirms_full_membership(node, timeout.min(MEMBER_TIMEOUT / 2))?),
        ClusterRequest::HasCopies(id, _) if id != me => forward(node, id, request, &OwnCopies::default()),
        ClusterRequest::HasCopies(_, age) => encoded(&node.files().own_copies(node, age)?),
        ClusterRequest::Files(request) => node.files().answer(node, request, timeout)?,
    })
}

/// Forwards a request to the member that it is about. `silence` is the answer if that member does not respond.
fn forward(node: &Running, to: NodeId, request: &Request, silence: &impl Serialize) -> Vec<u8> {
    let answer = node.call_service(to, SERVICE, Vec::new(), &request.body, MEMBER_TIMEOUT.min(request.timeout / 2));
    answer.map_or_else(|_| encoded(silence), Into::into)
}

fn confirms_full_membership(node: &Running, timeout: Duration) -> Result<bool, CallError> {
    // This read succeeds only when the replica has applied all that is committed.
    if node.latest_members(timeout).is_err() {
        return Ok(false);
    }
    Ok(is_full_member(&node.call(ReadStatus, LOCAL_TIMEOUT)?, node.incarnation().node))
}

fn change_key(node: &Running, change: &KeyChange, timeout: Duration) -> Result<(), CallError> {
    let refusal = node.call(change.proposal(), timeout)?.reply;
    if !refusal.is_empty() {
        return Err(CallError::Refused(format!("{} (nothing was done)", String::from_utf8_lossy(&refusal))));
    }
    match change {
        KeyChange::Add(key) => {
            log::warn!(target: "nodewright::cluster", "the key {} is added, and may {key}", key.name())
        }
        KeyChange::Remove(name) => log::warn!(target: "nodewright::cluster", "the key {name} is removed"),
    }
    Ok(())
}

/// Size of the parts in which a backup reads the replicated state, one part for each request.
const PART_BYTES: usize = 4 << 20;

/// Time without a read after which the copy of the state is dropped.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The copy of the replicated state (*image*) that a backup is reading: its number, and its parts. An empty part is the last.
///
/// A copy can take as much memory as the state. So a node keeps one at a time, and drops it when its reader is gone.
#[derive(Default)]
struct Images(Mutex<(u64, Option<Receiver<Bytes>>)>);

impl Images {
    fn open(&self, node: &Running, timeout: Duration) -> Result<OpenImage, CallError> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.1.as_ref().is_some_and(|parts| !parts.is_disconnected()) {
            return Err(CallError::Refused("another backup is reading from this node: try again in a minute".into()));
        }
        let (visit, image) = Visit::image();
        let (head, bytes, parts) = image.take(node.call(visit, timeout))?.encode(PART_BYTES);
        // The channel has no buffer, so the producer thread lives until the reader has taken the last part. The check
        // above relies on that to detect a backup in progress.
        let (sender, receiver) = flume::bounded(0);
        let produce = move || _ = parts.chain([Bytes::new()]).try_for_each(|part| sender.send_timeout(part, IDLE_MAX));
        let thread = std::thread::Builder::new().name("nw-backup".into());
        thread.spawn(produce).map_err(|error| CallError::Refused(error.to_string()))?;
        *last = (last.0 + 1, Some(receiver));
        Ok(OpenImage { number: last.0, head, bytes })
    }

    fn read(&self, number: u64, timeout: Duration) -> Result<Bytes, CallError> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let dropped = || CallError::Refused("the node has dropped its copy of the state: repeat the backup".into());
        last.1.filter(|_| last.0 == number).ok_or_else(dropped)?.recv_timeout(timeout).map_err(|error| match error {
            RecvTimeoutError::Timeout => CallError::TimedOut(timeout),
            RecvTimeoutError::Disconnected => dropped(),
        })
    }
}
