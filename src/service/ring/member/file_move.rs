//! Moves a file to other nodes. The file is pulled, verified and pushed as a new content.
//! One transaction then replaces the old content with the new one.
//!
//! ```text
//!   pull, verified -> push to the new nodes -> sealed -> {the file is still the copied content}
//!                                                        ring/f/<name> = new placement, next version
//!                                                        ring/o/<name> = old placement, for a while,
//!                                                                        unless undo needs the entry
//! ```
//!
//! **Guarantee.** A move never changes the file's bytes. The root hash must match before any part is sealed, and the
//! transaction succeeds only if the file is still the copied content. Readers can use the old copies until the commit,
//! and for [`KEPT_FOR`] afterwards. A slower reader continues with the new copies
//! ([`pull_session`](super::pull_session)).

use super::MOVER;
use super::component::{Cx, RingMember};
use super::message::{PartRequest, ReplyWithBytes};
use super::part_client::ReplyTarget;
use super::pull_session::{PartReadRequest, hear};
use super::push::{MoveSource, Push, WINDOW};
use crate::id::NodeId;
use crate::service::ring::hashing::Hash;
use crate::service::ring::manifest::{FileManifest, PushId};
use crate::service::ring::part_layout::PartLayout;
use crate::service::ring::part_log::PartId;
use crate::service::ring::placement::choose_nodes;
use crate::service::ring::pull::{AHEAD_MAX, Pull, PullOutput};
use crate::service::ring::text::reply::{ErrorCode, RequestError, error, error_with_code};
use crate::service::ring::transactions::FileState;
use bytes::Bytes;
use std::time::Duration;

/// How long the old copies of a moved file are kept for running reads.
const KEPT_FOR: Duration = Duration::from_secs(30);
/// The same for a file that moves because its nodes have left: a drain waits until the old copies are given up.
const LEAVING_KEPT_FOR: Duration = Duration::from_secs(1);
/// Timeout of a request to a replica node. After a timeout, the move stops using that node.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(10);

/// A file move in progress.
pub(super) struct FileMove {
    pull: Pull,
    from: PushId,
    bytes: u64,
}

impl RingMember {
    /// Returns the placement that this file would get in the current ring, starting at the file's first node.
    fn slots_today(&self, manifest: &FileManifest, cx: Cx<'_, '_>) -> Vec<NodeId> {
        let (me, now, ring) = (cx.me().node, cx.now(), self.topology.ring());
        let takes = |node: NodeId| self.health.takes(node, me, now, cx.members());
        let there = ring.iter().filter(|node| takes(**node)).count() as u16;
        let width = PartLayout::part_count(manifest.cuts.size(), there, self.config.min_part);
        let width = width.max(manifest.replication_factor.into()).min(there.max(1));
        let first = manifest.placement.iter().copied().find(|node| ring.contains(node)).unwrap_or(me);
        choose_nodes(&ring, first, width, takes)
    }

    /// Returns how many copies of each part the file can have in the current ring.
    fn copies_wanted(&self, manifest: &FileManifest) -> usize {
        self.topology.members().len().min(manifest.replication_factor.into())
    }

    /// Returns whether too few nodes of the file's placement remain for all copies.
    pub(super) fn is_short_of_nodes(&self, manifest: &FileManifest) -> bool {
        let members = self.topology.members();
        manifest.placement.iter().filter(|slot| members.contains(slot)).count() < self.copies_wanted(manifest)
    }

    /// Returns how long the old copies of `file` stay after its move.
    pub(super) fn kept_after_move(&self, file: &FileState) -> Duration {
        let is_leaving = file.current().is_some_and(|old| self.is_short_of_nodes(old));
        self.config.undo.min(if is_leaving { LEAVING_KEPT_FOR } else { KEPT_FOR })
    }

    pub(super) fn is_placed_well(&self, manifest: &FileManifest, cx: Cx<'_, '_>) -> bool {
        let today = self.slots_today(manifest, cx);
        today.is_empty() || today == manifest.placement
    }

    pub(super) fn move_file(&mut self, manifest: FileManifest, cx: Cx<'_, '_>) {
        let slots = self.slots_today(&manifest, cx);
        let mut members = self.holding(&manifest);
        if slots.len() < self.copies_wanted(&manifest) {
            // The move would end with fewer copies than the file was stored with.
            return self.moved(None, cx);
        }
        self.pushed += 1;
        let cuts = PartLayout::new(manifest.cuts.size(), slots.len() as u16, manifest.cuts.is_exact());
        let intent = FileManifest {
            push: PushId { incarnation: cx.me(), number: self.pushed },
            cuts,
            digests: vec![Hash::default(); slots.len()],
            placement: slots,
            ..manifest.clone()
        };
        let moves = MoveSource { push: manifest.push, root: manifest.root };
        self.pushes.insert(MOVER, Push::moving(intent, moves));
        let (from, bytes) = (manifest.push, manifest.cuts.size());
        let mut source = manifest;
        if !source.placement.iter().any(|node| members.contains(node)) {
            // All nodes of the file are being drained. Any of them may have a part.
            members = source.placement.iter().copied().collect();
            source.replication_factor = u8::MAX;
        }
        let pull = Pull::new(source, &members, 0, bytes);
        let asks: Vec<(u16, NodeId)> = pull.part_queries().collect();
        self.rebalance.moving = Some(FileMove { pull, from, bytes });
        for (part, node) in asks {
            let why = ReplyTarget::Move(PartReadRequest::Has(from, part));
            self.send_part_request(
                node,
                PartRequest::Has(PartId { push: from, part }),
                Bytes::new(),
                why,
                HOLDER_TIMEOUT,
                cx,
            );
        }
        self.begin(MOVER, cx);
    }

    /// Handles the reply or timeout of a replica node.
    pub(super) fn move_heard(
        &mut self,
        asked: PartReadRequest,
        node: NodeId,
        got: Option<ReplyWithBytes>,
        cx: Cx<'_, '_>,
    ) {
        let Some(moving) = self.rebalance.moving.as_mut().filter(|moving| moving.from == asked.push()) else { return };
        hear(&mut moving.pull, asked, node, got);
        let (from, reports) = (moving.from, moving.pull.reports());
        for report in reports {
            self.reported(from, report, cx);
        }
        self.continue_move(cx);
    }

    /// Continues the move as far as the available data and the rate limit allow.
    pub(super) fn continue_move(&mut self, cx: Cx<'_, '_>) {
        loop {
            let Some(push) = self.pushes.get(&MOVER) else { return };
            let takes = push.takes_bytes() && push.under_way() < WINDOW;
            let Some(moving) = self.rebalance.moving.as_mut() else { return };
            let from = moving.from;
            match moving.pull.plan() {
                None => return,
                Some(Ok(())) => {}
                Some(Err(lost)) => return self.fail_push(MOVER, error(&lost.to_string()), cx),
            }
            let mut fetches = Vec::new();
            while let Some(fetch) = moving.pull.next_fetch(AHEAD_MAX) {
                fetches.push(fetch);
            }
            let taken = if takes && self.rebalance.budget > 0 { moving.pull.take() } else { PullOutput::Later };
            for fetch in fetches {
                let id = PartId { push: from, part: fetch.part };
                let ask = PartRequest::Read { id, offset: fetch.offset, bytes: fetch.bytes };
                let why = ReplyTarget::Move(PartReadRequest::Block(from, fetch));
                self.send_part_request(fetch.node, ask, Bytes::new(), why, HOLDER_TIMEOUT, cx);
            }
            match taken {
                PullOutput::Bytes(bytes) => {
                    self.rebalance.budget -= bytes.len() as i64;
                    self.push_bytes(MOVER, bytes, cx);
                }
                PullOutput::Later => return,
                PullOutput::Done => return self.push_ends(MOVER, cx),
                PullOutput::Lost(lost) => return self.fail_push(MOVER, error(&lost.to_string()), cx),
            }
        }
    }

    /// Ends the move. `stored` is true if the new content was committed.
    pub(super) fn move_over(&mut self, stored: bool, cx: Cx<'_, '_>) {
        let bytes = self.rebalance.moving.as_ref().map(|moving| moving.bytes);
        self.moved(bytes.filter(|_| stored), cx);
    }

    /// Returns an error if the file has changed since it was copied, so that the move must not replace it.
    pub(super) fn forbids_move(&self, moves: &MoveSource, file: &FileState) -> Option<RequestError> {
        let same = file.current().is_some_and(|live| live.push == moves.push);
        if planted!(self.config.mutant, MovesBlindly) || same {
            return None;
        }
        Some(error_with_code(ErrorCode::Conflict, "the file has changed while it was moved: it stays as it is"))
    }
}
