//! The calls that need the [cluster's time](super::cluster_time). They wait in their order while it is unknown.

use super::calls::{Propose, ProposeDated, ReadDate};
use super::signal::Host;
use crate::base::error::CallError;
use crate::base::error::texts::NO_LEADER;
use crate::base::time::Time;
use crate::component::{Context, Reply};
use std::collections::VecDeque;

/// What a waiting call costs besides its command.
const CALL_BYTES: u64 = 256;

pub(super) enum DatedCall {
    Read(Reply<ReadDate>),
    Propose(ProposeDated, Reply<Propose>),
}

impl DatedCall {
    fn bytes(&self) -> u64 {
        CALL_BYTES + if let DatedCall::Propose(call, _) = self { call.bytes } else { 0 }
    }

    fn deadline(&self) -> Time {
        match self {
            DatedCall::Read(reply) => reply.deadline(),
            DatedCall::Propose(_, reply) => reply.deadline(),
        }
    }

    pub(super) fn refuse(self, error: CallError, cx: &mut Context<'_, impl Host>) {
        match self {
            DatedCall::Read(reply) => reply.send(Err(error), cx),
            DatedCall::Propose(_, reply) => reply.send(Err(error), cx),
        }
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct DatedCalls {
    waiting: VecDeque<DatedCall>,
    bytes: u64,
    refused: u64,
}

impl DatedCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn add(&mut self, call: DatedCall, bytes_max: u64, cx: &mut Context<'_, impl Host>) {
        if self.bytes > bytes_max {
            self.refused += 1;
            let why = format!("{} calls wait for the cluster's time", self.waiting.len());
            return call.refuse(CallError::Overloaded(why), cx);
        }
        self.bytes += call.bytes();
        self.waiting.push_back(call);
    }

    /// Returns the number of calls that have found the queue full.
    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    pub(super) fn take(&mut self) -> Option<DatedCall> {
        self.waiting.pop_front().inspect(|call| self.bytes -= call.bytes())
    }

    /// Refuses the calls whose deadline has passed. `why` is the likely cause.
    pub(super) fn expire(&mut self, why: &str, cx: &mut Context<'_, impl Host>) {
        self.bytes = 0;
        for call in std::mem::take(&mut self.waiting) {
            match call.deadline() <= cx.now() {
                true => call.refuse(CallError::Refused(format!("{NO_LEADER} in time: {why}")), cx),
                false => self.add(call, u64::MAX, cx),
            }
        }
    }
}
