//! Receives a file from a client and stores its parts.
//!
//! ```text
//!   begin     write ring/t/<push> to the map
//!   prepare   every replica node reserves space; if one is full or silent, retry without that node
//!   body      send each chunk to the owner and the backups in parallel; at most
//!             WINDOW bytes may be granted but not yet written on all these nodes
//!   seal      every replica node has complete parts, stored with the configured durability
//!   commit    one transaction decides the push
//!   answered  only now the client receives OK
//! ```
//!
//! A push that fails before the commit is aborted through the map. Each node deletes its parts when it sees
//! the abort in the map ([`reconciler`](super::reconciler)).

use super::component::{Cx, RingMember};
use super::memory::GRANTED_BYTES_MAX;
use super::message::{PartReply, PartRequest, ReplyWithBytes};
use super::metadata_client::{MetadataCaller, MetadataRequest, TIMEOUT};
use super::part_client::ReplyTarget;
use super::topology::TOPOLOGY;
use super::{ClientId, MOVER};
use crate::id::NodeId;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::durability::Durability;
use crate::service::ring::hashing::{FileHasher, Hash};
use crate::service::ring::manifest::{FileManifest, ManifestError, ManifestState, Origin, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::PartLayout;
use crate::service::ring::part_log::{PartId, PartLocation};
use crate::service::ring::part_store::PartStoreError;
use crate::service::ring::placement::choose_nodes;
use crate::service::ring::text::reply::{ErrorCode, error, error_with_code, unreadable};
use crate::service::ring::text::{ExpectedVersion, RingRequest};
use crate::service::ring::transactions::{self, FileState};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum bytes of one push that are granted, buffered, or not yet written on all replica nodes.
pub(super) const WINDOW: u64 = 4 << 20;
/// Timeout of a request to a replica node. A timeout fails the push.
pub(super) const HOLDER_TIMEOUT: Duration = Duration::from_secs(30);

/// A request that a push has sent to a replica node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PushRequest {
    Prepare(PushId),
    /// Writes the chunk with this number.
    Write(PushId, u64),
    Seal(PushId),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PushStage {
    /// Reads the file's map entries to check the expected version of a conditional push.
    Looking,
    Beginning,
    Preparing,
    Body,
    Sealing,
    /// Reads the file's map entries to build the commit.
    Reading,
    Committing,
}

pub(super) struct Push {
    pub(super) intent: FileManifest,
    pub(super) expected: Option<ExpectedVersion>,
    pub(super) size: u64,
    pub(super) stage: PushStage,
    sums: FileHasher,
    /// The version of `ring/t/<push>` in the map.
    pub(super) begun: Option<u64>,
    /// Number of outstanding replies.
    open: usize,
    /// Chunks that are not yet written on all replica nodes: outstanding replies, and length in bytes.
    chunks: BTreeMap<u64, (usize, u64)>,
    next_chunk: u64,
    under_way: u64,
    /// Nodes that could not reserve space for this push.
    avoided: BTreeSet<NodeId>,
    pub(super) tries: u32,
    /// The source content, if this push moves an existing file.
    pub(super) moves: Option<MoveSource>,
    /// The client gets no more credit until memory is free: see [`memory`](super::memory).
    pub(super) suspended: bool,
}

/// The content that a push moves.
pub(super) struct MoveSource {
    pub(super) push: PushId,
    pub(super) root: Hash,
}

impl Push {
    fn new(intent: FileManifest, expected: Option<ExpectedVersion>, avoided: BTreeSet<NodeId>) -> Self {
        let stage = if expected.is_some() { PushStage::Looking } else { PushStage::Beginning };
        Push {
            expected,
            size: intent.cuts.size(),
            stage,
            sums: FileHasher::new(intent.cuts),
            begun: None,
            open: 0,
            chunks: BTreeMap::new(),
            next_chunk: 0,
            under_way: 0,
            avoided,
            tries: 0,
            moves: None,
            suspended: false,
            intent,
        }
    }

    /// Creates a push that moves an existing file to other nodes.
    pub(super) fn moving(intent: FileManifest, moves: MoveSource) -> Self {
        Push { moves: Some(moves), ..Push::new(intent, None, BTreeSet::new()) }
    }

    /// Returns the file size, in bytes.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn takes_bytes(&self) -> bool {
        self.stage == PushStage::Body
    }

    /// Returns the number of bytes that are not yet written on all replica nodes.
    pub(super) fn under_way(&self) -> u64 {
        self.under_way
    }

    /// Returns the nodes that will store the part.
    fn holders(&self, part: u16) -> Vec<NodeId> {
        let all: BTreeSet<NodeId> = self.intent.placement.iter().copied().collect();
        self.intent.replica_nodes(part, &all)
    }
}

impl RingMember {
    /// Returns whether the push is running on this node.
    pub(super) fn has_push(&self, push: PushId) -> bool {
        self.pushes.values().any(|under_way| under_way.intent.push == push)
    }

    pub(super) fn push(
        &mut self,
        id: ClientId,
        name: FileName,
        size: u64,
        expected: Option<ExpectedVersion>,
        cx: Cx<'_, '_>,
    ) {
        if size > self.config.size_max {
            let text = format!("invalid size for FILE PUSH: at most {} bytes are allowed", self.config.size_max);
            return self.answer(id, error(&text), cx);
        }
        if self.topology.is_unreadable() {
            return self.answer(id, unreadable(TOPOLOGY, ManifestError::Damaged), cx);
        }
        if !self.admit_or_queue(id) {
            self.verbs.insert(id, super::commands::PendingCommand::Push(name, size, expected));
            return;
        }
        let Some(push) = self.planned(name, size, expected, BTreeSet::new(), cx) else {
            return self.answer(
                id,
                error_with_code(ErrorCode::Unavailable, "no node that accepts files is known yet"),
                cx,
            );
        };
        let keys = FileState::keys(&push.intent.name).to_vec();
        let looks = push.stage == PushStage::Looking;
        self.pushes.insert(id, push);
        if looks {
            self.send_metadata_request(
                MetadataCaller::Client(id),
                MetadataRequest::Get(keys, Consistency::Linearizable),
                TIMEOUT,
                cx,
            );
        } else {
            self.begin(id, cx);
        }
    }

    /// Chooses the placement and builds the intent of a push. Returns `None` if no node accepts files.
    fn planned(
        &mut self,
        name: FileName,
        size: u64,
        expected: Option<ExpectedVersion>,
        avoided: BTreeSet<NodeId>,
        cx: Cx<'_, '_>,
    ) -> Option<Push> {
        let (me, now) = (cx.me(), cx.now());
        let ring = self.topology.ring();
        let takes = |node: NodeId| self.health.takes(node, me.node, now, cx.members()) && !avoided.contains(&node);
        let there = ring.iter().filter(|node| takes(**node)).count() as u16;
        let copies = self.config.copies;
        let width = PartLayout::part_count(size, there, self.config.min_part).max(u16::from(copies)).min(there.max(1));
        let slots = choose_nodes(&ring, me.node, width, takes);
        if slots.is_empty() {
            return None;
        }
        self.pushed += 1;
        let cuts = PartLayout::new(size, slots.len() as u16, self.config.exact);
        let intent = FileManifest {
            name,
            version: 1,
            push: PushId { incarnation: me, number: self.pushed },
            cuts,
            root: Hash::default(),
            digests: vec![Hash::default(); slots.len()],
            placement: slots,
            replication_factor: copies,
            mtime_ms: self.wall_ms(cx),
            state: ManifestState::Live,
            origin: Origin::default(), // known when the push is committed
        };
        Some(Push::new(intent, expected, avoided))
    }

    /// Registers the push, unless the ring's members have changed since its nodes were chosen.
    /// A leaving node must not get new parts after the drain has counted its parts.
    pub(super) fn begin(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(push) = self.pushes.get_mut(&id) else { return };
        push.stage = PushStage::Beginning;
        let begin = self.topology.unchanged(transactions::begin(&push.intent));
        self.transact(MetadataCaller::Client(id), begin, cx);
    }

    /// The members have changed: nodes are chosen again, once this node knows the change.
    pub(super) fn plan_again(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        if id == MOVER {
            return self.fail_push(id, error("the ring's members have changed: nothing was moved"), cx);
        }
        let Some(push) = self.pushes.remove(&id) else { return };
        let (name, size) = (push.intent.name, push.size);
        self.early.push(match push.expected {
            Some(expected) => (id, RingRequest::PushIf { expected, size, name }),
            None => (id, RingRequest::Push { size, name }),
        });
    }

    pub(super) fn prepare(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(push) = self.pushes.get_mut(&id) else { return };
        push.stage = PushStage::Preparing;
        let begun = push.begun.unwrap_or(0);
        let FileManifest { push: of, name, cuts, .. } = push.intent.clone();
        let mut asks = Vec::new();
        for part in 1..=cuts.parts() {
            for (at, node) in push.holders(part).into_iter().enumerate() {
                let role = if at == 0 { PartLocation::Content } else { PartLocation::Backup };
                let ask = PartRequest::Prepare { id: PartId { push: of, part }, name: name.clone(), cuts, role, begun };
                asks.push((node, ask));
            }
        }
        push.open = asks.len();
        for (node, ask) in asks {
            self.send_part_request(
                node,
                ask,
                Bytes::new(),
                ReplyTarget::Push(id, PushRequest::Prepare(of)),
                HOLDER_TIMEOUT,
                cx,
            );
        }
    }

    // --- the body ---

    /// Hashes the next bytes of the body and sends them to the replica nodes.
    pub(super) fn push_bytes(&mut self, id: ClientId, mut bytes: Bytes, cx: Cx<'_, '_>) {
        let Some(push) = self.pushes.get_mut(&id) else { return };
        let (of, cuts) = (push.intent.push, push.intent.cuts);
        let mut asks = Vec::new();
        while let Some(part) = cuts.part_at(push.sums.taken()).filter(|_| !bytes.is_empty()) {
            let offset = push.sums.taken() - cuts.start(part);
            let take = (cuts.bytes(part) - offset).min(bytes.len() as u64);
            let chunk = bytes.split_to(take as usize);
            push.sums.push(&chunk, |_| {});
            let holders = push.holders(part);
            push.next_chunk += 1;
            push.chunks.insert(push.next_chunk, (holders.len(), take));
            push.under_way += take;
            let step = PushRequest::Write(of, push.next_chunk);
            asks.extend(holders.into_iter().map(|node| {
                (
                    node,
                    PartRequest::Write { id: PartId { push: of, part }, offset },
                    chunk.clone(),
                    ReplyTarget::Push(id, step),
                )
            }));
        }
        for (node, ask, chunk, why) in asks {
            self.send_part_request(node, ask, chunk, why, HOLDER_TIMEOUT, cx);
        }
    }

    /// Grants the client as much credit as the push has room for.
    pub(super) fn push_grants(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        if id == MOVER {
            return self.continue_move(cx);
        }
        if !self.push_continues(id) {
            return;
        }
        let Some(push) = self.pushes.get(&id) else { return };
        let room = WINDOW.min(self.bytes_per_transfer()).saturating_sub(push.under_way).min(GRANTED_BYTES_MAX);
        if let Some(client) = self.clients.get(id) {
            let (left, _) = client.body();
            client.grant_up_to(left.min(room), cx);
        }
    }

    /// Handles the end of the body.
    pub(super) fn push_ends(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        if let Some(client) = self.clients.get(id) {
            client.at = super::connections::ConnectionState::Busy;
        }
        self.seal(id, cx);
    }

    /// Fails the push because the client's input ended in the middle of the body.
    pub(super) fn push_breaks_off(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let size = self.pushes.get(&id).map_or(0, |push| push.size);
        self.fail_push(id, error(&format!("the body ended before its {size} bytes: nothing was stored")), cx);
    }

    /// Seals all parts, once all bytes are written.
    fn seal(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(push) = self.pushes.get_mut(&id).filter(|push| push.sums.taken() == push.size) else { return };
        if push.stage != PushStage::Body || !push.chunks.is_empty() {
            return;
        }
        let sums = std::mem::replace(&mut push.sums, FileHasher::new(push.intent.cuts));
        let Some((root, digests)) = sums.finish() else { return };
        if push.moves.as_ref().is_some_and(|moves| moves.root != root) {
            return self.fail_push(id, error("the data read does not match the file's hash: nothing was moved"), cx);
        }
        push.intent.root = root;
        push.intent.digests = digests;
        push.stage = PushStage::Sealing;
        // A move gives up copies that may be synced, whatever the setting of this node is.
        let durability = if push.moves.is_some() { Durability::Strict } else { self.config.durability };
        let of = push.intent.push;
        let mut asks = Vec::new();
        for (part, digest) in (1..=push.intent.cuts.parts()).zip(push.intent.digests.clone()) {
            asks.extend(push.holders(part).into_iter().map(|node| (node, PartId { push: of, part }, digest)));
        }
        push.open = asks.len();
        for (node, part, digest) in asks {
            let ask = PartRequest::Seal { id: part, digest, durability };
            self.send_part_request(
                node,
                ask,
                Bytes::new(),
                ReplyTarget::Push(id, PushRequest::Seal(of)),
                HOLDER_TIMEOUT,
                cx,
            );
        }
    }

    /// Handles the reply or timeout of a replica node.
    pub(super) fn push_heard(
        &mut self,
        id: ClientId,
        step: PushRequest,
        node: NodeId,
        got: Option<ReplyWithBytes>,
        cx: Cx<'_, '_>,
    ) {
        let Some(push) = self.pushes.get_mut(&id) else { return };
        let (PushRequest::Prepare(of) | PushRequest::Write(of, _) | PushRequest::Seal(of)) = step;
        if of != push.intent.push {
            return;
        }
        match got.map(|got| got.answer) {
            Some(PartReply::Done(Ok(()))) => {}
            Some(PartReply::Done(Err(refusal))) => return self.push_refused(id, step, node, &refusal, cx),
            _ => {
                // A node that has only restarted is not left out, because that could cost the file a copy.
                let is_away = !self.health.takes(node, cx.me().node, cx.now(), cx.members());
                if is_away && matches!(step, PushRequest::Prepare(_)) && self.push_without(id, node, cx) {
                    return;
                }
                let port = self.topology.port(node);
                let text = format!("node {port} has stopped or does not answer: nothing was stored, try again");
                return self.fail_push(id, error_with_code(ErrorCode::Unavailable, &text), cx);
            }
        }
        match step {
            PushRequest::Write(_, chunk) => {
                if let Some((open, bytes)) = push.chunks.get_mut(&chunk) {
                    *open -= 1;
                    if *open == 0 {
                        push.under_way -= *bytes;
                        push.chunks.remove(&chunk);
                    }
                }
                if push.sums.taken() == push.size {
                    self.seal(id, cx);
                } else {
                    self.push_grants(id, cx);
                }
            }
            PushRequest::Prepare(_) | PushRequest::Seal(_) => {
                push.open -= 1;
                if push.open > 0 {
                    return;
                }
                if let PushRequest::Seal(_) = step {
                    return self.read_for_commit(id, cx);
                }
                push.stage = PushStage::Body;
                if let Some(client) = self.clients.get(id) {
                    client.at = super::connections::ConnectionState::Body;
                    return self.process_input(id, cx);
                }
                self.push_grants(id, cx);
            }
        }
    }

    /// Begins a client's push anew, without `node`. Returns whether other nodes were found.
    fn push_without(&mut self, id: ClientId, node: NodeId, cx: Cx<'_, '_>) -> bool {
        let Some(push) = self.pushes.get_mut(&id).filter(|push| push.moves.is_none()) else { return false };
        push.avoided.insert(node);
        if push.avoided.len() > push.intent.placement.len() {
            return false;
        }
        let (name, size, expected, avoided) =
            (push.intent.name.clone(), push.size, push.expected, push.avoided.clone());
        self.abort_push(id, cx);
        let Some(push) = self.planned(name, size, expected, avoided, cx) else { return false };
        self.pushes.insert(id, push);
        self.begin(id, cx);
        true
    }

    fn push_refused(
        &mut self,
        id: ClientId,
        step: PushRequest,
        node: NodeId,
        refusal: &PartStoreError,
        cx: Cx<'_, '_>,
    ) {
        let port = self.topology.port(node);
        if matches!(refusal, PartStoreError::Full | PartStoreError::TooLarge) {
            // A node that rejected only this file as too large still accepts other files.
            if *refusal == PartStoreError::Full {
                self.health.full(node, cx.now());
            }
            if matches!(step, PushRequest::Prepare(_)) && self.push_without(id, node, cx) {
                return;
            }
            let text = match refusal {
                PartStoreError::Full => format!("the disk of node {port} is full: nothing was stored"),
                _ => format!("the file does not fit on the disk of node {port}: nothing was stored"),
            };
            return self.fail_push(id, error_with_code(ErrorCode::Full, &text), cx);
        }
        let code = if *refusal == PartStoreError::Busy { ErrorCode::Busy } else { ErrorCode::Unavailable };
        self.fail_push(id, error_with_code(code, &format!("node {port}: {refusal}: nothing was stored")), cx);
    }
}
