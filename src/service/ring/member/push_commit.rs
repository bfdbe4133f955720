//! Commits or aborts a push.
//!
//! The file's map entries are read, and the commit transaction requires that they are unchanged. After a concurrent
//! change the transaction fails and is rebuilt from the new entries. A push that fails before its commit is aborted
//! through the map.

use super::component::{Cx, RingMember};
use super::message::PartRequest;
use super::metadata_client::{MetadataCaller, MetadataReply, MetadataRequest, TIMEOUT};
use super::part_client::ReplyTarget;
use super::push::{HOLDER_TIMEOUT, PushStage};
use super::{ClientId, MOVER};
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::TxnOutcome;
use crate::service::ring::manifest::Origin;
use crate::service::ring::text::client_replies::PushReceipt;
use crate::service::ring::text::reply::{ErrorCode, RequestError, RingReply, error, error_with_code};
use crate::service::ring::transactions::FileState;
use bytes::Bytes;

/// Maximum number of commit retries after concurrent changes to the same file.
const TRIES_MAX: u32 = 32;

impl RingMember {
    pub(super) fn read_for_commit(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(push) = self.pushes.get_mut(&id) else { return };
        push.stage = PushStage::Reading;
        // A stale read is safe: a commit based on outdated entries fails and reads them again.
        let level =
            if push.tries == 0 && push.expected.is_none() { Consistency::Stale } else { Consistency::Linearizable };
        let keys = FileState::keys(&push.intent.name).to_vec();
        self.send_metadata_request(MetadataCaller::Client(id), MetadataRequest::Get(keys, level), TIMEOUT, cx);
    }

    /// Handles the map's reply for a push.
    pub(super) fn push_told(&mut self, id: ClientId, told: MetadataReply, cx: Cx<'_, '_>) {
        let Some(push) = self.pushes.get_mut(&id) else { return };
        match (push.stage, told) {
            (PushStage::Looking | PushStage::Reading, MetadataReply::Entries(entries)) => {
                match FileState::read(&entries) {
                    Ok(file) => self.push_sees(id, &file, cx),
                    Err(wrong) => self.fail_push(id, error(&wrong.to_string()), cx),
                }
            }
            (PushStage::Beginning, MetadataReply::Committed(Some(TxnOutcome::Done { version }))) => {
                push.begun = Some(version);
                self.prepare(id, cx);
            }
            (PushStage::Beginning, MetadataReply::Committed(Some(TxnOutcome::Failed { .. }))) => {
                self.plan_again(id, cx)
            }
            (PushStage::Committing, MetadataReply::Committed(Some(TxnOutcome::Done { version }))) => {
                push.intent.version = push.intent.version.max(version);
                let copies = usize::from(push.intent.replication_factor).min(push.intent.placement.len()) as u8;
                let pushed = PushReceipt::of(&push.intent, copies, self.config.durability);
                self.pushes.remove(&id);
                self.push_over(id, Ok(pushed), cx);
            }
            (PushStage::Committing, MetadataReply::Committed(Some(TxnOutcome::Failed { condition: 0, .. }))) => {
                let text = "the push took too long and was aborted: nothing was stored";
                self.fail_push(id, error_with_code(ErrorCode::Unavailable, text), cx);
            }
            (PushStage::Committing, MetadataReply::Committed(Some(TxnOutcome::Failed { .. }))) => {
                push.tries += 1;
                if push.tries > TRIES_MAX {
                    let text = "too many concurrent changes to this file: nothing was stored";
                    return self.fail_push(id, error_with_code(ErrorCode::Conflict, text), cx);
                }
                self.read_for_commit(id, cx);
            }
            (_, MetadataReply::Committed(Some(TxnOutcome::Refused(why)))) => {
                let text = format!("the map rejected the write ({why:?}): nothing was stored");
                self.fail_push(id, error_with_code(ErrorCode::Full, &text), cx);
            }
            (PushStage::Committing, MetadataReply::Committed(None)) => {
                let text = "no quorum: it is not known whether the file was stored; ask FILE STAT";
                self.fail_push(id, error_with_code(ErrorCode::Unavailable, text), cx);
            }
            _ => self.fail_push(id, error_with_code(ErrorCode::Unavailable, "no quorum: nothing was stored"), cx),
        }
    }

    /// Continues the push after the file's map entries were read.
    fn push_sees(&mut self, id: ClientId, file: &FileState, cx: Cx<'_, '_>) {
        let wall = self.wall_ms(cx);
        let moves = self.pushes.get(&id).and_then(|push| push.moves.as_ref());
        if let Some(why) = moves.and_then(|moves| self.forbids_move(moves, file)) {
            return self.fail_push(id, why, cx);
        }
        let undo = if moves.is_some() { self.kept_after_move(file) } else { self.config.undo };
        let until = wall + undo.as_millis() as u64;
        let Some(push) = self.pushes.get_mut(&id) else { return };
        let version = match file.next_version(push.expected) {
            Ok(version) => version,
            Err(conflict) => {
                return self.fail_push(id, error_with_code(ErrorCode::Conflict, &conflict.to_string()), cx);
            }
        };
        if push.stage == PushStage::Looking {
            return self.begin(id, cx);
        }
        let Some(begun) = push.begun else { return };
        if self.unknown.log() == 0 {
            let text = "this node's log is not ready: nothing was stored, try again";
            return self.fail_push(id, error_with_code(ErrorCode::Unavailable, text), cx);
        }
        push.intent.version = version;
        push.intent.origin = Origin { log: self.unknown.log(), restored: false };
        push.stage = PushStage::Committing;
        let commit = match push.moves {
            Some(_) => file.relocate(&push.intent, begun, until),
            None => file.commit(&push.intent, begun, until),
        };
        self.transact(MetadataCaller::Client(id), commit, cx);
    }

    /// Aborts the push and sends the error to the client.
    pub(super) fn fail_push(&mut self, id: ClientId, why: RequestError, cx: Cx<'_, '_>) {
        self.abort_push(id, cx);
        self.push_over(id, Err(why), cx);
    }

    /// Reports the result of a finished push to its client or file move.
    fn push_over(&mut self, id: ClientId, end: Result<PushReceipt, RequestError>, cx: Cx<'_, '_>) {
        match end {
            _ if id == MOVER => self.move_over(end.is_ok(), cx),
            Ok(pushed) => self.answer(id, RingReply::Pushed(pushed), cx),
            Err(error) => self.answer(id, error, cx),
        }
        self.admit(cx);
    }

    /// Aborts the push of a client that has disconnected.
    pub(super) fn give_up_push(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        self.abort_push(id, cx);
    }

    pub(super) fn abort_push(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(push) = self.pushes.remove(&id) else { return };
        self.asking.drop_client(id);
        let Some(begun) = push.begun else { return };
        if planted!(self.config.mutant, AbortWithoutMap) {
            for node in push.intent.placement.clone() {
                let abort = PartRequest::Abort(push.intent.push);
                self.send_part_request(node, abort, Bytes::new(), ReplyTarget::Nothing, HOLDER_TIMEOUT, cx);
            }
        }
        self.abort(push.intent.push, begun, cx);
    }
}
