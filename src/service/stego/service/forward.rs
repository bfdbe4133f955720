//! Assignment requests that a server forwards to the leader for its clients.

use super::assignment::Wanted;
use super::component::{Cx, StegoService, Timer};
use super::dispatch::ReplyRecipient;
use super::message::Message;
use super::request::{TaskRejection, TaskReply};
use super::task::Assignment;
use crate::component::{Lane, To};
use crate::time::Time;
use std::collections::BTreeMap;

/// Maximum number of concurrent forwarded requests. Further clients have to retry.
const FORWARDED_MAX: usize = 4096;

/// The callers that wait for replies from the leader.
#[derive(Default)]
pub(super) struct Forwarded {
    waiting: BTreeMap<u64, ReplyRecipient>,
    last: u64,
}

impl Forwarded {
    /// Returns the token of the forwarded request.
    ///
    /// # Errors
    /// The waiter, if too many requests are open.
    fn add(&mut self, waiter: ReplyRecipient) -> Result<u64, ReplyRecipient> {
        if self.waiting.len() >= FORWARDED_MAX {
            return Err(waiter);
        }
        self.last += 1;
        self.waiting.insert(self.last, waiter);
        Ok(self.last)
    }
}

impl StegoService {
    /// Sends a request to the leader. The leader ignores a request that arrives after its deadline.
    pub(super) fn forward(&mut self, wanted: Wanted, deadline: Time, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        let timeout = deadline.since(cx.now()).min(self.config.leader_timeout);
        let leader = self.leader.as_ref().map(|elected| elected.leader).filter(|leader| *leader != self.me);
        // A leader that has not sent its clock yet sends it within `publish_every`.
        let to = leader.and_then(|leader| Some((leader, self.servers.clock(leader)?)));
        let Some((leader, clock)) = to else { return self.refuse(waiter, TaskRejection::NoLeader, cx) };
        let token = match self.forwarded.add(waiter) {
            Ok(token) => token,
            Err(waiter) => return self.refuse(waiter, TaskRejection::NoLeader, cx),
        };
        let Wanted { task, image, refused, owner } = wanted;
        let deadline = clock.deadline(cx.now(), timeout);
        cx.send(
            To::Incarnation(leader),
            Lane::Control,
            &Message::Assign { token, task, image, refused, owner, deadline },
        );
        cx.set_timer(Timer::Forwarded(token), timeout);
    }

    pub(super) fn leader_answered(&mut self, token: u64, decision: Result<Assignment, TaskRejection>, cx: Cx<'_, '_>) {
        if let Some(waiter) = self.forwarded.waiting.remove(&token) {
            cx.cancel_timer(&Timer::Forwarded(token));
            self.reply(waiter, decision.map_or_else(TaskReply::Refused, TaskReply::Assigned), cx);
        }
    }

    pub(super) fn leader_silent(&mut self, token: u64, cx: Cx<'_, '_>) {
        if let Some(waiter) = self.forwarded.waiting.remove(&token) {
            self.reply(waiter, TaskReply::Unknown, cx);
        }
    }

    /// Ends all forwarded requests after a leader change. The old leader may have assigned the tasks, so the
    /// outcome is unknown and clients retry.
    pub(super) fn give_up_forwarded(&mut self, cx: Cx<'_, '_>) {
        for (token, waiter) in std::mem::take(&mut self.forwarded.waiting) {
            cx.cancel_timer(&Timer::Forwarded(token));
            self.reply(waiter, TaskReply::Unknown, cx);
        }
    }
}
