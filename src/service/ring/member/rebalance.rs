//! Rebalancing: moves files to the current ring, one at a time, so that newly joined nodes get their share.
//!
//! ```text
//!   NODE REBALANCE -> ring/rebalance = running, at a rate      any node
//!   the leader of the log:
//!     each file in the map -> placed like a new push? -> unchanged
//!                          -> else moved                        (file_move)
//!     all checked, none left -> ring/rebalance = done
//! ```
//!
//! **Guarantee.** The rebalance request is stored in the map, so it survives node failures. A new log leader continues
//! the work and skips files that are already well placed. Two concurrent leaders are harmless, because each move is
//! one compare-and-set. `stop` ends the rebalance and aborts the current move.
//!
//! **Without a request**, a file moves only if too few nodes of its placement remain in the ring for all copies.
//! The leader looks for such files whenever the ring's members change.
//!
//! A requested rebalance pauses while a ring member is down or full. That node is still a member and keeps its parts.

use super::ClientId;
use super::commands::PendingCommand;
use super::component::{Cx, RingMember};
use super::file_move::FileMove;
use super::metadata_client::{MetadataCaller, MetadataReply, MetadataRequest, TIMEOUT};
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::{Condition, KeyValue, Transaction, TxnOutcome};
use crate::service::ring::manifest::{FILES, FileManifest, ManifestState, whole};
use crate::service::ring::rebalance::{RebalanceState, RebalanceStatus, USUAL_RATE};
use crate::service::ring::text::RebalanceRate;
use crate::service::ring::text::reply::{ErrorCode, error_with_code, rebalanced, unreadable};
use crate::service::ring::transactions::FileState;
use crate::time::Time;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;

/// The map key of the rebalance status.
pub(super) const REBALANCE: &[u8] = b"ring/rebalance";
/// Limits bursts: the budget grows to at most 1/`BURST` of the bytes per second.
const BURST: u64 = 5;
/// Number of map entries that are read per request.
const PAGE: u32 = 100;
/// Pause between two passes, and between checks while members are missing.
const PAUSE: Duration = Duration::from_secs(2);
/// Pause between two passes when no rebalance was requested.
const LONG_PAUSE: Duration = Duration::from_secs(10);
/// Interval at which the progress is saved in the map.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of retries when a rebalance request conflicts with other changes.
const TRIES_MAX: u32 = 16;

/// The pending request to the map.
enum RebalanceStep {
    Page,
    File,
    Save,
}

/// Selects the files to move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Moves {
    /// All files that a new push would place differently.
    Ordered,
    /// Files whose placement has too few remaining nodes for all copies.
    ShortOfNodes,
}

/// This node's copy of the rebalance status, and its progress as log leader.
#[derive(Default)]
pub(super) struct Rebalance {
    order: RebalanceStatus,
    /// The version of the status in the map; 0 if the map has no status.
    version: u64,
    asked: Option<RebalanceStep>,
    todo: VecDeque<FileManifest>,
    /// The map key after which the listing continues; `None` before and after a pass.
    after: Option<Bytes>,
    listed: bool,
    left: u64,
    again_at: Time,
    saved_at: Time,
    /// The last version of the membership record for which all files had enough nodes.
    sufficient: u64,
    /// The version of the membership record when the pass began.
    pass_of: u64,
    pub(super) moving: Option<FileMove>,
    /// Bytes that may be moved now. May be negative after a block was moved.
    pub(super) budget: i64,
    filled_at: Time,
}

impl Rebalance {
    /// Updates the status from the map's entry, if the entry is newer.
    pub(super) fn seen(&mut self, value: Option<&Bytes>, version: u64) {
        if version > self.version {
            self.version = version;
            self.order = value.map(read).unwrap_or_default();
        }
    }
}

fn read(value: &Bytes) -> RebalanceStatus {
    // If the value is damaged or has a newer format, the default status moves no files.
    whole(value)
        .inspect_err(|why| log::error!(target: "nodewright::ring", "{}", unreadable(REBALANCE, *why)))
        .unwrap_or_default()
}

fn write(order: &RebalanceStatus, version: u64) -> Transaction {
    let key = Bytes::from_static(REBALANCE);
    let as_read = match version {
        0 => Condition::Absent(key.clone()),
        version => Condition::Version(key.clone(), version),
    };
    // Encoding plain values into memory cannot fail.
    Transaction::default().when(as_read).put(key, postcard::to_stdvec(order).unwrap_or_default())
}

impl RingMember {
    // --- client requests ---

    pub(super) fn rebalance(&mut self, id: ClientId, rate: RebalanceRate, tries: u32, cx: Cx<'_, '_>) {
        self.verbs.insert(id, PendingCommand::Rebalance(rate, tries, None));
        let keys = vec![Bytes::from_static(REBALANCE)];
        self.send_metadata_request(
            MetadataCaller::Client(id),
            MetadataRequest::Get(keys, Consistency::Linearizable),
            TIMEOUT,
            cx,
        );
    }

    /// Handles the map's reply for a client's rebalance request.
    pub(super) fn rebalance_told(
        &mut self,
        id: ClientId,
        (rate, tries): (RebalanceRate, u32),
        ordered: Option<RebalanceStatus>,
        told: &MetadataReply,
        cx: Cx<'_, '_>,
    ) {
        match (told, ordered) {
            (MetadataReply::Entries(entries), _) => {
                let now: Option<&KeyValue> = entries.first().and_then(Option::as_ref);
                if let Some(Err(why)) = now.map(|entry| whole::<RebalanceStatus>(&entry.value)) {
                    return self.answer(id, unreadable(REBALANCE, why), cx);
                }
                let (before, version) = now.map_or_else(Default::default, |entry| (read(&entry.value), entry.version));
                let Some(order) = before.apply_request(rate) else {
                    return self.answer(id, rebalanced(&before), cx);
                };
                let transaction = write(&order, version);
                self.verbs.insert(id, PendingCommand::Rebalance(rate, tries, Some(order)));
                self.transact(MetadataCaller::Client(id), transaction, cx);
            }
            (MetadataReply::Committed(Some(TxnOutcome::Done { .. })), Some(order)) => {
                self.answer(id, rebalanced(&order), cx)
            }
            (MetadataReply::Committed(Some(TxnOutcome::Failed { .. })), _) if tries < TRIES_MAX => {
                self.rebalance(id, rate, tries + 1, cx);
            }
            _ => self.answer(
                id,
                error_with_code(ErrorCode::Unavailable, "no quorum: it is not known whether the request was stored"),
                cx,
            ),
        }
    }

    // --- the leader's work ---

    /// Returns which files this node must move now. Only the log leader moves files.
    fn moves(&self) -> Option<Moves> {
        if !self.expiry.leads || !self.following.caught_up() {
            return None;
        }
        let ordered = self.rebalance.order.state == RebalanceState::Running;
        let changed = self.rebalance.sufficient != self.topology.version();
        ordered.then_some(Moves::Ordered).or(changed.then_some(Moves::ShortOfNodes))
    }

    /// Whether the file can stay on its nodes.
    fn stays(&self, manifest: &FileManifest, moves: Moves, cx: Cx<'_, '_>) -> bool {
        match moves {
            Moves::Ordered => self.is_placed_well(manifest, cx),
            Moves::ShortOfNodes => !self.is_short_of_nodes(manifest),
        }
    }

    pub(super) fn rebalance_tick(&mut self, cx: Cx<'_, '_>) {
        let Some(moves) = self.moves() else { return self.rebalance_rests(cx) };
        let rate = if moves == Moves::Ordered { self.rebalance.order.rate.max(1) } else { USUAL_RATE };
        let now = cx.now();
        let elapsed = now.since(self.rebalance.filled_at).as_millis().min(1000) as u64;
        self.rebalance.filled_at = now;
        let most = (rate / BURST).max(1) as i64;
        let more = (rate / 1000).saturating_mul(elapsed).max(1) as i64;
        self.rebalance.budget = self.rebalance.budget.saturating_add(more).min(most);
        self.continue_move(cx);
        self.rebalance_on(cx);
    }

    /// Resets the pass after a stop or a loss of leadership. The next pass starts at the first file.
    fn rebalance_rests(&mut self, cx: Cx<'_, '_>) {
        if self.rebalance.moving.take().is_some() {
            self.give_up_push(super::MOVER, cx);
        }
        let rebalance = &mut self.rebalance;
        rebalance.todo.clear();
        (rebalance.after, rebalance.listed, rebalance.left) = (None, false, 0);
    }

    /// Starts the next step, unless a step is already running.
    pub(super) fn rebalance_on(&mut self, cx: Cx<'_, '_>) {
        let (now, me) = (cx.now(), cx.me().node);
        let Some(moves) = self.moves() else { return };
        let rebalance = &self.rebalance;
        if rebalance.asked.is_some() || rebalance.moving.is_some() || now < rebalance.again_at {
            return;
        }
        let ring = self.topology.ring();
        let there = ring.iter().filter(|node| self.health.takes(**node, me, now, cx.members())).count();
        let enough = match moves {
            Moves::Ordered => ring.len(),
            Moves::ShortOfNodes => ring.len().min(self.config.copies.into()),
        };
        if there < enough {
            self.rebalance.again_at = now + PAUSE;
            return;
        }
        if moves == Moves::Ordered && now.since(self.rebalance.saved_at) >= SAVE_EVERY {
            return self.save(cx);
        }
        if self.rebalance.budget <= 0 {
            return; // the next tick refills the budget
        }
        while let Some(manifest) = self.rebalance.todo.pop_front() {
            if self.stays(&manifest, moves, cx) {
                continue;
            }
            self.rebalance.asked = Some(RebalanceStep::File);
            let keys = FileState::keys(&manifest.name).to_vec();
            return self.send_metadata_request(
                MetadataCaller::Rebalance,
                MetadataRequest::Get(keys, Consistency::Linearizable),
                TIMEOUT,
                cx,
            );
        }
        if self.rebalance.listed {
            return self.pass_ends(moves, cx);
        }
        if self.rebalance.after.is_none() {
            self.rebalance.pass_of = self.topology.version();
        }
        self.rebalance.asked = Some(RebalanceStep::Page);
        let (prefix, after) = (Bytes::from_static(FILES), self.rebalance.after.clone());
        self.send_metadata_request(
            MetadataCaller::Rebalance,
            MetadataRequest::List { prefix, after, limit: PAGE, level: Consistency::Stale },
            TIMEOUT,
            cx,
        );
    }

    fn pass_ends(&mut self, moves: Moves, cx: Cx<'_, '_>) {
        let rebalance = &mut self.rebalance;
        let left = std::mem::take(&mut rebalance.left);
        (rebalance.after, rebalance.listed) = (None, false);
        if left == 0 {
            rebalance.sufficient = rebalance.pass_of;
        }
        if moves == Moves::ShortOfNodes {
            rebalance.again_at = cx.now() + if left == 0 { Duration::ZERO } else { LONG_PAUSE };
            return;
        }
        rebalance.order.left = left;
        rebalance.again_at = cx.now() + PAUSE;
        if left == 0 {
            rebalance.order.state = RebalanceState::Done;
        }
        self.save(cx);
    }

    /// Saves the progress in the map, unless a newer request has changed the status.
    fn save(&mut self, cx: Cx<'_, '_>) {
        self.rebalance.saved_at = cx.now();
        self.rebalance.asked = Some(RebalanceStep::Save);
        let transaction = write(&self.rebalance.order, self.rebalance.version);
        self.transact(MetadataCaller::Rebalance, transaction, cx);
    }

    /// Records the end of a move. `bytes` is `None` if the move failed.
    pub(super) fn moved(&mut self, bytes: Option<u64>, cx: Cx<'_, '_>) {
        self.rebalance.moving = None;
        match bytes {
            // The status counts only files of a requested rebalance.
            Some(_) if self.rebalance.order.state != RebalanceState::Running => {}
            Some(bytes) => {
                self.rebalance.order.moved += 1;
                self.rebalance.order.bytes += bytes;
            }
            None => self.rebalance.left += 1,
        }
        self.rebalance_on(cx);
    }

    /// Handles the map's reply to a request of the leader.
    pub(super) fn rebalance_heard(&mut self, told: MetadataReply, cx: Cx<'_, '_>) {
        match (self.rebalance.asked.take(), told) {
            (Some(RebalanceStep::Page), MetadataReply::Page(page)) => {
                for entry in &page.value.entries {
                    match FileManifest::decode(FILES, &entry.key, &entry.value, entry.version) {
                        Ok(manifest) if manifest.state == ManifestState::Live => {
                            self.rebalance.todo.push_back(manifest)
                        }
                        Ok(_) => {}
                        Err(_) => self.rebalance.left += 1,
                    }
                }
                self.rebalance.listed = !page.value.more;
                self.rebalance.after = page.value.entries.last().map(|entry| entry.key.clone());
            }
            (Some(RebalanceStep::File), MetadataReply::Entries(entries)) => {
                let file = FileState::read(&entries).unwrap_or_default();
                match file.current().cloned() {
                    Some(manifest) if self.moves().is_some_and(|moves| !self.stays(&manifest, moves, cx)) => {
                        return self.move_file(manifest, cx);
                    }
                    _ => {}
                }
            }
            (Some(RebalanceStep::Save), MetadataReply::Committed(Some(TxnOutcome::Done { version }))) => {
                self.rebalance.version = self.rebalance.version.max(version);
            }
            // A newer request has changed the status. The watch will deliver it.
            (Some(RebalanceStep::Save), MetadataReply::Committed(Some(TxnOutcome::Failed { .. }))) | (None, _) => {}
            _ => self.rebalance.again_at = cx.now() + PAUSE,
        }
        self.rebalance_on(cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_sight_of_the_order_changes_nothing() {
        let order = |rate| RebalanceStatus { state: RebalanceState::Running, rate, ..RebalanceStatus::default() };
        let value = |rate| Bytes::from(postcard::to_stdvec(&order(rate)).expect("a value"));
        let mut rebalance = Rebalance::default();
        rebalance.seen(Some(&value(1)), 5);
        rebalance.seen(Some(&value(2)), 4);
        assert_eq!((rebalance.order.rate, rebalance.version), (1, 5));
        rebalance.seen(Some(&Bytes::from_static(b"\xff\xff")), 6);
        assert_eq!(rebalance.order, RebalanceStatus::default(), "of a newer program: nothing is moved");
    }
}
