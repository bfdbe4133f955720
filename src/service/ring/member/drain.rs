//! `NODE DRAIN`: a node leaves the ring, and the client learns when it may be switched off.
//!
//! The reply is `OK` only if every part that the node may store has all its copies on other
//! nodes. The replica nodes are queried directly to check this:
//!
//! ```text
//!   membership record = the node has left           new files avoid it, other nodes fetch its parts
//!   each file, older content and push in progress   (a map entry, read with linearizable consistency)
//!     each part -> current replica nodes, without the node -> stored there? no: the part remains
//!   no parts remain: the vote goes, OK          some remain: check again, for at most ANSWERED_WITHIN
//! ```

use super::ClientId;
use super::cluster_commands::ClusterCommand;
use super::component::{Cx, RingMember};
use super::message::{PartRequest, ReplyWithBytes};
use super::metadata_client::{MetadataCaller, MetadataReply, MetadataRequest, TIMEOUT};
use super::part_client::ReplyTarget;
use crate::id::NodeId;
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::KeyValue;
use crate::service::ring::manifest::ManifestState;
use crate::service::ring::part_log::PartId;
use crate::service::ring::text::reply::{self, RequestError};
use crate::service::ring::transactions::Known;
use crate::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// After this time the client learns how many parts are left.
const ANSWERED_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause before parts that are left are checked again.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// Timeout for a node to report whether it stores a part.
const HAS_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of concurrent part queries.
const ASKED_AT_ONCE: usize = 32;
/// Entries of the map that are read at once.
const PAGE: u32 = 200;

/// The state of a drain command, whose client waits until a node may be switched off.
pub(super) struct Drain {
    node: NodeId,
    until: Time,
    /// Parts that remain to be checked, each with a node that should store it.
    todo: VecDeque<(NodeId, PartId)>,
    open: usize,
    /// The last key of the map that was read; `None` if no more follow.
    after: Option<Bytes>,
    /// Parts that lack a copy on another node.
    left: BTreeSet<PartId>,
    /// The parts of deleted and overwritten files that can get no new copy, with the end of their undo time.
    expiring: BTreeMap<PartId, u64>,
    /// When the next check begins; `None` during a check.
    again_at: Option<Time>,
}

impl Drain {
    /// Adds the parts of a map entry to the check, if the leaving node is in the entry's placement.
    fn add(&mut self, entry: &KeyValue, members: &BTreeSet<NodeId>) -> Result<(), RequestError> {
        let (content, under_way) = match Known::read(entry).map_err(|why| reply::unreadable(&entry.key, why))? {
            Some(Known::Content(content)) => (content, false),
            Some(Known::Push(intent)) => (intent, true),
            None => return Ok(()),
        };
        if !content.placement.contains(&self.node) {
            return Ok(());
        }
        let wanted = usize::from(content.replication_factor).min(members.len());
        for part in 1..=content.cuts.parts() {
            let id = PartId { push: content.push, part };
            let holders = content.replica_nodes(part, members);
            if under_way || holders.len() < wanted {
                if let ManifestState::Deleted { until_ms } = content.state {
                    self.expiring.insert(id, until_ms);
                }
                self.left.insert(id);
            } else {
                self.todo.extend(holders.into_iter().map(|holder| (holder, id)));
            }
        }
        Ok(())
    }
}

impl RingMember {
    /// Answers the client once the parts of `node`, which has left the ring, are elsewhere.
    pub(super) fn wait_for_copies(&mut self, id: ClientId, node: NodeId, cx: Cx<'_, '_>) {
        let (until, todo, left) = (cx.now() + ANSWERED_TIMEOUT, VecDeque::new(), BTreeSet::new());
        let drain = Drain { node, until, todo, open: 0, after: None, left, expiring: BTreeMap::new(), again_at: None };
        self.chores.insert(id, ClusterCommand::Drain(drain));
        self.next_of_drain(id, None, cx);
    }

    fn next_of_drain(&mut self, id: ClientId, after: Option<Bytes>, cx: Cx<'_, '_>) {
        let prefix = Bytes::from_static(b"ring/");
        let wish = MetadataRequest::List { prefix, after, limit: PAGE, level: Consistency::Linearizable };
        self.send_metadata_request(MetadataCaller::Client(id), wish, TIMEOUT, cx);
    }

    /// Handles a page of map entries for the drain check.
    pub(super) fn drain_told(&mut self, id: ClientId, told: &MetadataReply, cx: Cx<'_, '_>) {
        let mut members = self.topology.members();
        let Some(ClusterCommand::Drain(drain)) = self.chores.get_mut(&id) else { return };
        let MetadataReply::Page(page) = told else {
            self.chores.remove(&id);
            return self.answer(id, reply::drain_unknown(), cx);
        };
        members.remove(&drain.node);
        if let Err(why) = page.value.entries.iter().try_for_each(|entry| drain.add(entry, &members)) {
            self.chores.remove(&id);
            return self.answer(id, reply::error(&format!("{why}. Keep the node running: it may store that data")), cx);
        }
        drain.after = page.value.entries.last().filter(|_| page.value.more).map(|entry| entry.key.clone());
        self.drain_on(id, cx);
    }

    /// Handles the reply or timeout of a node that should store a copy.
    pub(super) fn drain_heard(&mut self, id: ClientId, part: PartId, got: Option<ReplyWithBytes>, cx: Cx<'_, '_>) {
        let Some(ClusterCommand::Drain(drain)) = self.chores.get_mut(&id) else { return };
        drain.open -= 1;
        if !got.is_some_and(|got| got.has_copy()) {
            drain.left.insert(part);
        }
        self.drain_on(id, cx);
    }

    fn drain_on(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let (now, wall_ms) = (cx.now(), self.wall_ms(cx));
        let Some(ClusterCommand::Drain(drain)) = self.chores.get_mut(&id) else { return };
        let free = ASKED_AT_ONCE.saturating_sub(drain.open).min(drain.todo.len());
        let asks: Vec<(NodeId, PartId)> = drain.todo.drain(..free).collect();
        drain.open += asks.len();
        if drain.open > 0 {
            for (node, part) in asks {
                self.send_part_request(
                    node,
                    PartRequest::Has(part),
                    Bytes::new(),
                    ReplyTarget::Drain(id, part),
                    HAS_TIMEOUT,
                    cx,
                );
            }
            return;
        }
        if let Some(after) = drain.after.take() {
            return self.next_of_drain(id, Some(after), cx);
        }
        let left = drain.left.len();
        if left > 0 && now < drain.until {
            drain.again_at = Some(now + AGAIN_AFTER);
            return;
        }
        if left == 0 {
            let node = drain.node;
            return self.remove_vote(id, node, cx);
        }
        let answer = match drain.expiring.values().max().filter(|_| drain.expiring.len() == left) {
            Some(until_ms) => reply::old_parts_left(left, until_ms.saturating_sub(wall_ms)),
            None => reply::parts_left(left),
        };
        self.chores.remove(&id);
        self.answer(id, answer, cx);
    }

    pub(super) fn drain_tick(&mut self, cx: Cx<'_, '_>) {
        let now = cx.now();
        let mut due = Vec::new();
        for (id, chore) in &mut self.chores {
            if let ClusterCommand::Drain(drain) = chore
                && drain.again_at.take_if(|at| *at <= now).is_some()
            {
                drain.left.clear();
                drain.expiring.clear();
                due.push(*id);
            }
        }
        due.into_iter().for_each(|id| self.next_of_drain(id, None, cx));
    }
}
