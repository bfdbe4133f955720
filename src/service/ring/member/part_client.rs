//! Sends requests to the part stores of all nodes, and serves the requests of other members.

use super::component::{Cx, RingMember, Signal};
use super::message::{Message, PartReply, PartRequest, ReplyKind, ReplyWithBytes};
use super::pull_session::PartReadRequest as Reads;
use super::push::PushRequest;
use super::{ClientId, part_store};
use crate::component::{Call, Lane, PeerRole, To};
use crate::id::{Incarnation, NodeId};
use crate::service::ring::part_log::PartId;
use crate::service::ring::part_store::{PartCallError, PartStoreError};
use crate::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Maximum number of open requests to the local part store. Further requests are dropped.
const SERVED_MAX: usize = 4096;
/// Timeout for the local part store to answer another member's request.
const SERVED_TIMEOUT: Duration = Duration::from_secs(60);

/// The operation that waits for a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReplyTarget {
    Push(ClientId, PushRequest),
    Read(ClientId, Reads),
    Refill(Reads),
    Move(Reads),
    Scrub(ClientId),
    Drain(ClientId, PartId),
    Forgetting(PartId),
    Sweep(ClientId),
    Nothing,
}

/// A request that waits for its reply.
struct PendingPartRequest {
    node: NodeId,
    incarnation: Option<Incarnation>,
    form: ReplyKind,
    why: ReplyTarget,
    until: Time,
}

/// The member that sent a request to the local part store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestSource {
    /// This node, with the request number.
    Own(u64),
    /// Another node, with the request number.
    Other(Incarnation, u64),
}

/// Tracks all part requests in flight.
#[derive(Default)]
pub(super) struct PartClient {
    next: u64,
    put: BTreeMap<u64, PendingPartRequest>,
    /// Number of requests that the local part store has not answered yet.
    open: usize,
    /// Replies that wait to be dispatched.
    answered: VecDeque<(ReplyTarget, NodeId, Option<ReplyWithBytes>)>,
}

impl PartClient {
    /// Returns the next finished request. Its reply is `None` if the request ended without a valid reply.
    pub(super) fn next_answer(&mut self) -> Option<(ReplyTarget, NodeId, Option<ReplyWithBytes>)> {
        self.answered.pop_front()
    }

    fn answer(&mut self, number: u64, got: Option<ReplyWithBytes>) {
        if let Some(put) = self.put.remove(&number) {
            let fitting = got.filter(|got| form(&got.answer) == put.form);
            self.answered.push_back((put.why, put.node, fitting));
        }
    }

    /// Marks the client's open requests, so that their replies are ignored.
    pub(super) fn drop_client(&mut self, client: ClientId) {
        for put in self.put.values_mut() {
            match put.why {
                ReplyTarget::Push(of, _)
                | ReplyTarget::Read(of, _)
                | ReplyTarget::Scrub(of)
                | ReplyTarget::Drain(of, _)
                | ReplyTarget::Sweep(of)
                    if of == client =>
                {
                    put.why = ReplyTarget::Nothing;
                }
                _ => {}
            }
        }
    }

    /// Fails all requests to an incarnation that has ended.
    pub(super) fn ended(&mut self, incarnation: Incarnation) {
        let with: Vec<u64> = self
            .put
            .iter()
            .filter(|(_, put)| put.incarnation == Some(incarnation))
            .map(|(number, _)| *number)
            .collect();
        with.into_iter().for_each(|number| self.answer(number, None));
    }

    /// Ends the reservations at a suspected node. Their pushes have sent no data yet, and can choose other nodes.
    pub(super) fn suspected(&mut self, incarnation: Incarnation, now: Time) {
        let reserves = |why: ReplyTarget| matches!(why, ReplyTarget::Push(_, PushRequest::Prepare(_)));
        for put in self.put.values_mut().filter(|put| put.incarnation == Some(incarnation) && reserves(put.why)) {
            put.until = now;
        }
    }

    /// Fails all requests whose deadline has passed.
    pub(super) fn late(&mut self, now: Time) {
        let late: Vec<u64> = self.put.iter().filter(|(_, put)| put.until <= now).map(|(number, _)| *number).collect();
        late.into_iter().for_each(|number| self.answer(number, None));
    }

    pub(super) fn under_way(&self) -> usize {
        self.put.len()
    }
}

fn form(answer: &PartReply) -> ReplyKind {
    match answer {
        PartReply::Done(_) => ReplyKind::Done,
        PartReply::Held(_) => ReplyKind::Held,
        PartReply::Bytes(_) => ReplyKind::Bytes,
        PartReply::Scrubbed(_) => ReplyKind::Scrubbed,
    }
}

impl RingMember {
    /// Sends a request to the part store of `node`. The reply is dispatched to `why`.
    pub(super) fn send_part_request(
        &mut self,
        node: NodeId,
        ask: PartRequest,
        bytes: Bytes,
        why: ReplyTarget,
        timeout: Duration,
        cx: Cx<'_, '_>,
    ) {
        self.asking.next += 1;
        let (number, form, until) = (self.asking.next, ask.form(), cx.now() + timeout);
        let incarnation = cx.members().get(node).map(|peer| peer.incarnation);
        self.asking.put.insert(number, PendingPartRequest { node, incarnation, form, why, until });
        if node == cx.me().node {
            return self.serve_member(RequestSource::Own(number), ask, bytes, until, cx);
        }
        let Some(incarnation) = incarnation else { return self.asking.answer(number, None) };
        let lane = if bytes.is_empty() { Lane::Control } else { Lane::Bulk };
        cx.send_with(To::Incarnation(incarnation), lane, &Message::Ask(number, ask), &bytes);
    }

    /// Handles a message from another member.
    pub(super) fn receive_message(&mut self, from: Incarnation, message: Message, bytes: Bytes, cx: Cx<'_, '_>) {
        if cx.members().current(from).is_none_or(|peer| peer.role == PeerRole::Client) {
            return; // the sender is a client, or an incarnation that has ended
        }
        match message {
            Message::Answer(number, answer) => {
                if self.asking.put.get(&number).is_some_and(|put| put.incarnation == Some(from)) {
                    self.asking.answer(number, Some(ReplyWithBytes { answer, bytes }));
                }
            }
            Message::Ask(number, ask) => {
                if self.asking.open >= SERVED_MAX {
                    return; // members limit their requests; this excess request times out
                }
                let deadline = cx.now() + SERVED_TIMEOUT;
                self.serve_member(RequestSource::Other(from, number), ask, bytes, deadline, cx);
            }
        }
    }

    /// Handles a member's request. Most requests go to the local part store.
    fn serve_member(&mut self, from: RequestSource, ask: PartRequest, bytes: Bytes, deadline: Time, cx: Cx<'_, '_>) {
        let done = |done| PartReply::Done(done).into();
        match ask {
            PartRequest::Prepare { id, name, cuts, role, begun } => {
                // If the push is aborted, the space that it reserves here is freed.
                self.following.prepared.insert(id.push, begun);
                self.call_holder(from, part_store::Prepare { id, name, cuts, role }, done, deadline, cx);
            }
            PartRequest::Write { id, offset } => {
                self.call_holder(from, part_store::WritePart { id, offset, bytes }, done, deadline, cx);
            }
            PartRequest::Seal { id, digest, durability } => {
                self.call_holder(from, part_store::Seal { id, digest, durability }, done, deadline, cx);
            }
            PartRequest::Has(id) => {
                self.call_holder(from, part_store::Has(id), |held| PartReply::Held(held).into(), deadline, cx)
            }
            PartRequest::Read { id, offset, bytes } => {
                let got = |read| match read {
                    Ok(bytes) => ReplyWithBytes { answer: PartReply::Bytes(Ok(())), bytes },
                    Err(refusal) => PartReply::Bytes(Err(refusal)).into(),
                };
                self.call_holder(from, part_store::Read { id, offset, bytes }, got, deadline, cx);
            }
            PartRequest::Scrub(id) => {
                let at_ms = self.wall_ms(cx);
                let got = |found| PartReply::Scrubbed(found).into();
                self.call_holder(from, part_store::Scrub { id, at_ms }, got, deadline, cx);
            }
            PartRequest::Abort(push) if planted!(self.config.mutant, AbortWithoutMap) => {
                self.call_holder(from, part_store::Abort(push), done, deadline, cx);
            }
            PartRequest::Abort(_) => {} // only the map decides that a push is aborted
            PartRequest::Sweep => {
                self.check_inventory(cx);
                self.answer_member(from, Some(PartReply::Done(Ok(())).into()), cx);
            }
        }
    }

    fn call_holder<Q: Call<Error = PartCallError>>(
        &mut self,
        from: RequestSource,
        call: Q,
        got: fn(Result<Q::Reply, PartStoreError>) -> ReplyWithBytes,
        deadline: Time,
        cx: Cx<'_, '_>,
    ) {
        self.asking.open += 1;
        cx.call(call, deadline, move |answer| {
            let answer = match answer {
                Ok(reply) => Some(Ok(reply)),
                Err(PartCallError::Refused(refusal)) => Some(Err(refusal)),
                Err(PartCallError::NoAnswer(_)) => None,
            };
            Signal::Served(from, answer.map(got))
        });
    }

    /// Forwards the local part store's reply to the requesting member. `got` is `None` if the call failed.
    pub(super) fn served(&mut self, from: RequestSource, got: Option<ReplyWithBytes>, cx: Cx<'_, '_>) {
        self.asking.open -= 1;
        if let Some(ReplyWithBytes { answer: PartReply::Scrubbed(found), .. }) = &got {
            self.scrubbed_here(found, cx);
        }
        self.answer_member(from, got, cx);
    }

    fn answer_member(&mut self, from: RequestSource, got: Option<ReplyWithBytes>, cx: Cx<'_, '_>) {
        match (from, got) {
            (RequestSource::Own(number), got) => self.asking.answer(number, got),
            (RequestSource::Other(asker, number), Some(ReplyWithBytes { answer, bytes }))
                if cx.members().current(asker).is_some_and(|peer| peer.role != PeerRole::Client) =>
            {
                let lane = if bytes.is_empty() { Lane::Control } else { Lane::Bulk };
                cx.send_with(To::Incarnation(asker), lane, &Message::Answer(number, answer), &bytes);
            }
            (RequestSource::Other(..), _) => {}
        }
    }
}
