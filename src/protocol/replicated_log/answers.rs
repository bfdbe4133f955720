//! Answers the typed calls of this node.
//!
//! Proposals and reads that arrive before the log is loaded wait for it. [`ReadStatus`] is
//! always answered at once.

use super::calls::{
    Consistency, Propose, Query, ReadOutcome, ReadStatus, RemoveMember, TakeWriteTimes, TransferLeadership,
};
use super::component::{ReplicaPhase, ReplicatedLog, disabled};
use super::message::{ProposalReply, QueryReply, ReplicaStatus};
use super::proposals::{Proposal, Proposer};
use super::reads::ReadRequest;
use super::reconfiguration::{PendingReconfig, ReconfigRequest};
use crate::component::{Answers, Call, Context, Reply};
use crate::error::CallError;
use std::time::Duration;

/// Longest command, in bytes.
const COMMAND_BYTES_MAX: usize = 1 << 20;

impl Call for Propose {
    type To = ReplicatedLog;
    type Reply = ProposalReply;
    type Error = CallError;
}

impl Call for ReadOutcome {
    type To = ReplicatedLog;
    type Reply = QueryReply;
    type Error = CallError;
}

impl Call for Query {
    type To = ReplicatedLog;
    type Reply = QueryReply;
    type Error = CallError;
}

impl Call for RemoveMember {
    type To = ReplicatedLog;
    type Reply = ();
    type Error = CallError;
}

impl Call for TransferLeadership {
    type To = ReplicatedLog;
    type Reply = ();
    type Error = CallError;
}

impl Call for ReadStatus {
    type To = ReplicatedLog;
    type Reply = ReplicaStatus;
    type Error = CallError;
}

impl Call for TakeWriteTimes {
    type To = ReplicatedLog;
    type Reply = std::collections::BTreeMap<u64, u64>;
    type Error = CallError;
}

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedLog>;

/// Returns how long the caller waits from now on.
fn left<Q: Call>(reply: &Reply<Q>, cx: Cx<'_, '_>) -> Duration {
    reply.deadline().since(cx.now())
}

impl ReplicatedLog {
    /// Returns the error for all calls of a disabled replica.
    fn disabled(&self) -> Option<CallError> {
        match &self.phase {
            ReplicaPhase::Unusable(why) => Some(disabled(why)),
            _ => None,
        }
    }

    /// Answers when the replica has applied the entries that `level` asks for. A read that arrives before
    /// the log is loaded waits as well.
    fn read(&mut self, what: ReadRequest, level: Consistency, reply: Reply<Query>, cx: Cx<'_, '_>) {
        if let Some(error) = self.disabled() {
            return reply.send(Err(error), cx);
        }
        let timeout = left(&reply, cx);
        if let Err(reply) = self.reads().add(what, level, reply, timeout) {
            reply.send(Err(CallError::NotReady), cx); // too many reads wait
        }
    }

    fn request_reconfiguration(&mut self, wish: ReconfigRequest, reply: Reply<RemoveMember>, cx: Cx<'_, '_>) {
        let timeout = left(&reply, cx);
        self.wishes.push(PendingReconfig { wish, reply, timeout });
        self.resend_requests(cx);
    }
}

impl Answers<Propose> for ReplicatedLog {
    fn answer(&mut self, Propose { channel, command, key }: Propose, reply: Reply<Propose>, cx: Cx<'_, '_>) {
        if let Some(error) = self.disabled() {
            return reply.send(Err(error), cx);
        }
        let refused = if !self.config.machines.contains_key(&channel) {
            "no state machine of this log has that channel".to_string()
        } else if command.len() > COMMAND_BYTES_MAX {
            format!("the command has {} bytes, the limit is {COMMAND_BYTES_MAX}", command.len())
        } else {
            let asker = Proposer::Call(reply.clone(), left(&reply, cx));
            let proposal = Proposal { asker, key, channel, messages: 0, body: command };
            if self.proposals.add(proposal, self.config.proposed_bytes_max).is_ok() {
                return;
            }
            format!("busy: {} proposals wait", self.proposals.len())
        };
        reply.send(Err(CallError::Refused(refused)), cx);
    }
}

impl Answers<ReadOutcome> for ReplicatedLog {
    fn answer(&mut self, ReadOutcome { key }: ReadOutcome, reply: Reply<ReadOutcome>, cx: Cx<'_, '_>) {
        self.read(ReadRequest::Outcome(key), Consistency::Linearizable, reply.cast(), cx);
    }
}

impl Answers<Query> for ReplicatedLog {
    fn answer(&mut self, Query { channel, query, level }: Query, reply: Reply<Query>, cx: Cx<'_, '_>) {
        self.read(ReadRequest::Query(channel, query), level, reply, cx);
    }
}

impl Answers<RemoveMember> for ReplicatedLog {
    fn answer(&mut self, RemoveMember { node }: RemoveMember, reply: Reply<RemoveMember>, cx: Cx<'_, '_>) {
        if let Some(error) = self.disabled() {
            return reply.send(Err(error), cx);
        }
        match self.replica_of(node) {
            Some(Some(replica)) => self.request_reconfiguration(ReconfigRequest::Remove(replica), reply, cx),
            Some(None) => reply.send(Ok(()), cx),
            None => reply.send(Err(CallError::NotReady), cx),
        }
    }
}

impl Answers<TransferLeadership> for ReplicatedLog {
    fn answer(
        &mut self,
        TransferLeadership { to }: TransferLeadership,
        reply: Reply<TransferLeadership>,
        cx: Cx<'_, '_>,
    ) {
        if let Some(error) = self.disabled() {
            return reply.send(Err(error), cx);
        }
        self.request_reconfiguration(ReconfigRequest::Lead(to), reply.cast(), cx);
    }
}

impl Answers<ReadStatus> for ReplicatedLog {
    fn answer(&mut self, ReadStatus: ReadStatus, reply: Reply<ReadStatus>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.status()), cx);
    }
}

impl Answers<TakeWriteTimes> for ReplicatedLog {
    fn answer(&mut self, _: TakeWriteTimes, reply: Reply<TakeWriteTimes>, cx: Cx<'_, '_>) {
        reply.send(Ok(std::mem::take(&mut self.proposals.write_times)), cx);
    }
}
