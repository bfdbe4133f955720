//! Requests of clients, other components and servers, and where their answers go.

use super::assignment::Wanted;
use super::component::{Cx, StegoService};
use super::message::Message;
use super::request::{TaskRejection, TaskReply, TaskRequest};
use super::task::CLIENT_BYTES_MAX;
use crate::base::error::CallError;
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::component::{Answers, Call, Lane, Reply, StreamId, To};

/// Where the answer to a request goes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplyRecipient {
    Client(StreamId),
    /// A component or a user of this node.
    Caller(Reply<TaskRequest>),
    Peer(Incarnation, u64),
    /// No answer is wanted.
    Nobody,
}

/// A request from this node. The request has no effect after the deadline of the call.
impl Call for TaskRequest {
    type To = StegoService;
    type Reply = TaskReply;
    type Error = CallError;
}

impl Answers<TaskRequest> for StegoService {
    fn answer(&mut self, request: TaskRequest, reply: Reply<TaskRequest>, cx: Cx<'_, '_>) {
        self.ask(request, reply.deadline(), ReplyRecipient::Caller(reply), cx);
    }
}

impl StegoService {
    /// Handles a request of a client that is admitted. After `deadline` on this node's clock the client no
    /// longer waits, and the request has no effect.
    pub(super) fn ask(&mut self, request: TaskRequest, deadline: Time, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        let named = match &request {
            TaskRequest::Assign { task, .. } | TaskRequest::Submit { task, .. } | TaskRequest::Ack { task, .. } => {
                Some(task)
            }
            _ => None,
        };
        if named.is_some() && self.is_late(deadline, cx) {
            return self.refuse(waiter, TaskRejection::TooLate, cx);
        }
        if named.is_some_and(|task| !task.is_sound()) {
            let why = format!("a client's name must have 1 to {} bytes", CLIENT_BYTES_MAX);
            return self.refuse(waiter, TaskRejection::Bad(why), cx);
        }
        match request {
            TaskRequest::Hello { .. } => self.reply(waiter, TaskReply::Welcome(cx.now()), cx),
            TaskRequest::Leader => {
                let answer = match self.leader_address() {
                    Some((elected, address)) => TaskReply::Leader(elected.leader.node.0, address, elected.epoch.number),
                    None => TaskReply::Refused(TaskRejection::NoLeader),
                };
                self.reply(waiter, answer, cx);
            }
            TaskRequest::Assign { task, image, refused, owner } => {
                self.assign(Wanted { task, image, refused, owner }, deadline, waiter, cx);
            }
            TaskRequest::Submit { task, fence, work } => self.submit(task, fence, work, waiter, cx),
            TaskRequest::Ack { task, key } => self.acknowledge(task, key.map(|key| key.hash()), waiter, cx),
            TaskRequest::Where { task } => match self.history.get(&task).map(|held| held.assignment.clone()) {
                Some(assignment) => self.reply(waiter, TaskReply::Assigned(assignment), cx),
                None => self.refuse(waiter, TaskRejection::NoSuchTask, cx),
            },
            TaskRequest::Stats => {
                let stats = Box::new(self.stats());
                self.reply(waiter, TaskReply::Stats(stats), cx);
            }
            TaskRequest::ServerVerb(verb) => {
                self.stats.forged += 1;
                log::warn!(target: "nodewright::steganography", "rejected '{verb}' from a client: only servers may send it");
                self.refuse(waiter, TaskRejection::ServerVerb(verb.to_string()), cx);
            }
        }
    }

    /// Returns whether a request arrived after its deadline, and counts it.
    pub(super) fn is_late(&mut self, deadline: Time, cx: Cx<'_, '_>) -> bool {
        let late = cx.now() > deadline && !planted!(self.config.mutant, LateRequestsAccepted);
        self.stats.late += u64::from(late);
        late
    }

    pub(super) fn reply(&mut self, waiter: ReplyRecipient, answer: TaskReply, cx: Cx<'_, '_>) {
        match waiter {
            ReplyRecipient::Client(id) => self.answer_client(id, answer, None, cx),
            ReplyRecipient::Caller(reply) => reply.send(Ok(answer), cx),
            ReplyRecipient::Peer(incarnation, token) => {
                let decision = match answer {
                    TaskReply::Assigned(assignment) => Ok(assignment),
                    TaskReply::Refused(why) => Err(why),
                    // The peer reports an unknown outcome at its own deadline.
                    _ => return,
                };
                cx.send(To::Incarnation(incarnation), Lane::Control, &Message::Assigned { token, decision });
            }
            ReplyRecipient::Nobody => {}
        }
    }

    pub(super) fn refuse(&mut self, waiter: ReplyRecipient, why: TaskRejection, cx: Cx<'_, '_>) {
        self.reply(waiter, TaskReply::Refused(why), cx);
    }
}
