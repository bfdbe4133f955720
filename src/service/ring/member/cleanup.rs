//! Cleanup: aborts pushes whose entry node is gone, and deletes contents whose undo period has expired.
//! The log leader does this work, and each node also aborts its own abandoned pushes.
//! In both cases, a transaction on the map decides the outcome.

use super::PushId;
use super::component::{Cx, RingMember};
use super::metadata_client::{MetadataCaller, MetadataReply, MetadataRequest, TIMEOUT};
use super::reconciler::ContentState;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::manifest::{FILES, FileManifest, OLD, PUSHES};
use crate::service::ring::netmap::NodeStatus;
use crate::service::ring::transactions::{self, FileState};
use crate::time::Time;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

/// Interval between cleanup checks.
const EVERY: Duration = Duration::from_secs(1);
/// A push is aborted when its entry node has been missing for this time.
const ORPHANED_AFTER: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Expiry {
    pub(super) leads: bool,
    next_at: Time,
    /// Pushes that are being aborted, with their keys' versions.
    aborting: BTreeMap<PushId, u64>,
    /// A cleanup request is in progress: keys are being read or deleted.
    busy: bool,
    /// For each push, the time since which its entry node has been missing.
    missing: BTreeMap<PushId, Time>,
}

impl RingMember {
    /// Aborts the push. The transaction is repeated until the map replies.
    pub(super) fn abort(&mut self, push: PushId, begun: u64, cx: Cx<'_, '_>) {
        self.expiry.aborting.insert(push, begun);
        self.transact(MetadataCaller::Abort(push), transactions::abort(push, begun), cx);
    }

    pub(super) fn abort_told(&mut self, push: PushId, told: &MetadataReply, cx: Cx<'_, '_>) {
        let Some(begun) = self.expiry.aborting.get(&push).copied() else { return };
        match told {
            // The push is aborted now or was decided earlier. The map determines whether its data is kept.
            MetadataReply::Committed(Some(_)) => _ = self.expiry.aborting.remove(&push),
            _ => self.transact(MetadataCaller::Abort(push), transactions::abort(push, begun), cx),
        }
    }

    pub(super) fn expiry_tick(&mut self, cx: Cx<'_, '_>) {
        let now = cx.now();
        if !self.following.caught_up() || now < self.expiry.next_at {
            return;
        }
        self.expiry.next_at = now + EVERY;
        let wall = self.wall_ms(cx);
        let (mut orphans, mut over) = (Vec::new(), None);
        for (key, (push, standing)) in &self.following.keys {
            match standing {
                ContentState::Pending(_) => orphans.push((key.clone(), *push)),
                ContentState::Was(until) if *until <= wall && self.expiry.leads => over = Some(key.clone()),
                _ => {}
            }
        }
        self.expiry.missing.retain(|push, _| orphans.iter().any(|(_, orphan)| orphan == push));
        let due: Vec<Bytes> =
            orphans.into_iter().filter(|(_, push)| self.is_orphan(*push, cx)).map(|(key, _)| key).take(32).collect();
        if self.expiry.busy {
            return;
        }
        let keys = if due.is_empty() {
            let Some(key) = over else { return };
            let prefix = if key.starts_with(FILES) { FILES } else { OLD };
            [FILES, OLD].map(|other| Bytes::from([other, &key[prefix.len()..]].concat())).to_vec()
        } else {
            due
        };
        self.expiry.busy = true;
        self.send_metadata_request(MetadataCaller::Expire, MetadataRequest::Get(keys, Consistency::Stale), TIMEOUT, cx);
    }

    /// Returns whether the push is abandoned. An own push is abandoned if this node has stopped working on it.
    /// Any other push is abandoned if its entry node has restarted or has been missing for a long time.
    fn is_orphan(&mut self, push: PushId, cx: Cx<'_, '_>) -> bool {
        let (me, now) = (cx.me(), cx.now());
        if push.incarnation == me {
            // The intent may have been written without this node's knowledge. Skip pushes that are being aborted.
            return !self.has_push(push) && !self.expiry.aborting.contains_key(&push);
        }
        if !self.expiry.leads {
            return false;
        }
        let incarnation = if push.incarnation.node == me.node {
            Some(me)
        } else {
            cx.members().get(push.incarnation.node).map(|peer| peer.incarnation)
        };
        if incarnation.is_some_and(|incarnation| incarnation.number > push.incarnation.number) {
            return true;
        }
        let status = self.health.status(push.incarnation.node, me.node, now, cx.members());
        if incarnation == Some(push.incarnation) && status != NodeStatus::Dead {
            self.expiry.missing.remove(&push);
            return false;
        }
        now.since(*self.expiry.missing.entry(push).or_insert(now)) >= ORPHANED_AFTER
    }

    pub(super) fn expire_told(&mut self, told: &MetadataReply, cx: Cx<'_, '_>) {
        self.expiry.busy = false;
        let MetadataReply::Entries(entries) = told else {
            // The request has finished: look for more work at once.
            self.expiry.next_at = cx.now();
            return;
        };
        let mut found = entries.iter().flatten().peekable();
        if found.peek().is_some_and(|entry| entry.key.starts_with(PUSHES)) {
            for entry in found {
                if let Ok(intent) = FileManifest::decode_whole(&entry.value) {
                    self.abort(intent.push, entry.version, cx);
                }
            }
            return;
        }
        let wall = self.wall_ms(cx);
        let expire = FileState::read(entries).ok().and_then(|file| file.expire(wall));
        if let Some((_, transaction)) = expire {
            self.expiry.busy = true;
            self.transact(MetadataCaller::Expire, transaction, cx);
        }
    }
}
