//! Assignment requests that wait for the leader: another server, or this one while it reads the history.

use super::assignment::Wanted;
use super::component::{Cx, StegoService, Timer};
use super::dispatch::ReplyRecipient;
use super::message::Message;
use super::request::{TaskRejection, TaskReply};
use super::task::Assignment;
use crate::base::time::Time;
use crate::component::{Lane, To};
use std::collections::BTreeMap;

/// Maximum number of concurrent forwarded requests. Further clients have to retry.
const FORWARDED_MAX: usize = 4096;

/// The callers that wait for replies from the leader.
#[derive(Default)]
pub(super) struct Forwarded {
    waiting: BTreeMap<u64, ReplyRecipient>,
    /// The requests that wait for this server, with their deadlines. Each has a caller in `waiting`.
    held: BTreeMap<u64, (Wanted, Time)>,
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
        let leader = self.leader.as_ref().map(|elected| elected.leader);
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

    /// Keeps a request until this new leader knows the decisions of earlier leaders. A refusal would close the
    /// connection of a JSON client that has just learned who leads.
    pub(super) fn hold(&mut self, wanted: Wanted, deadline: Time, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        match self.forwarded.add(waiter) {
            Ok(token) => {
                self.forwarded.held.insert(token, (wanted, deadline));
                cx.set_timer(Timer::Forwarded(token), deadline.since(cx.now()).min(self.config.leader_timeout));
            }
            Err(waiter) => self.refuse(waiter, TaskRejection::NoLeader, cx),
        }
    }

    pub(super) fn assign_held(&mut self, cx: Cx<'_, '_>) {
        for (token, (wanted, deadline)) in std::mem::take(&mut self.forwarded.held) {
            let Some(waiter) = self.forwarded.waiting.remove(&token) else { continue };
            cx.cancel_timer(&Timer::Forwarded(token));
            if self.is_late(deadline, cx) {
                self.refuse(waiter, TaskRejection::TooLate, cx);
            } else {
                self.assign(wanted, deadline, waiter, cx);
            }
        }
    }

    pub(super) fn leader_answered(&mut self, token: u64, decision: Result<Assignment, TaskRejection>, cx: Cx<'_, '_>) {
        if let Some(waiter) = self.forwarded.waiting.remove(&token) {
            cx.cancel_timer(&Timer::Forwarded(token));
            self.reply(waiter, decision.map_or_else(TaskReply::Refused, TaskReply::Assigned), cx);
        }
    }

    pub(super) fn leader_silent(&mut self, token: u64, cx: Cx<'_, '_>) {
        if let Some(waiter) = self.forwarded.waiting.remove(&token) {
            let answer = match self.forwarded.held.remove(&token) {
                Some(_) => TaskReply::Refused(TaskRejection::NoLeader),
                None => TaskReply::Unknown,
            };
            self.reply(waiter, answer, cx);
        }
    }

    /// Ends all forwarded requests after a leader change. The old leader may have assigned the tasks, so the
    /// outcome is unknown and clients retry.
    pub(super) fn give_up_forwarded(&mut self, cx: Cx<'_, '_>) {
        let tokens: Vec<u64> = self.forwarded.waiting.keys().copied().collect();
        for token in tokens {
            cx.cancel_timer(&Timer::Forwarded(token));
            self.leader_silent(token, cx);
        }
    }
}
