//! The serving side: dispatches requests to their handlers and sends the replies.

use super::{Requests, Served, Signal};
use crate::base::error::CallError;
use crate::base::id::{Incarnation, Kind};
use crate::component::{Context, To};
use crate::protocol::request::{ComponentRoute, HandlerReply, Message, ReplyStatus, Request, RequestHandler, lane_for};
use bytes::Bytes;
use std::panic::{AssertUnwindSafe, catch_unwind};

impl Requests {
    pub(super) fn serve(&mut self, id: u64, request: Request, cx: &mut Context<'_, Self>) {
        let from = request.from;
        match self.config.responders.get(&request.kind) {
            None => self.answer(from, id, ReplyStatus::NoHandler, &[], cx),
            Some(RequestHandler::Inline(respond)) => {
                // A panic in the handler must not affect other requests. Catching it is safe, because
                // the handler has no access to this component's state.
                let reply = catch_unwind(AssertUnwindSafe(|| respond(&request)));
                let reply = reply.unwrap_or_else(|_| {
                    self.counts.panicked += 1;
                    log::error!(target: "nodewright::request", "the handler of {:?}, asked by {from}, panicked", request.kind);
                    HandlerReply::Failed("the handler panicked".to_owned())
                });
                self.reply(from, id, reply, cx);
            }
            Some(RequestHandler::Component(route)) => {
                let route = *route;
                let per_peer = self.usage.get(&from).map_or(0, |linked| linked.serving);
                if self.serving >= self.config.serving_max || per_peer >= self.config.serving_per_peer_max {
                    self.answer(from, id, ReplyStatus::Busy, &[], cx);
                    return;
                }
                let timeout = request.timeout.min(self.config.serve_within_max);
                // The component must not keep the request longer than its call lasts.
                let request = Request { timeout, ..request };
                let waiter = self.usage.get(&from).map(|linked| linked.caller.waiter()).unwrap_or_default();
                let call = (route.wrap)(request).addressed_to(route.component).awaited_by(waiter);
                cx.call_any(call, cx.now() + timeout, move |reply| Signal::Answer(Served { asker: from, id, reply }));
                self.serving += 1;
                if let Some(linked) = self.linked(from) {
                    linked.serving += 1;
                }
            }
        }
    }

    /// Sends a component's reply to the requester.
    pub(super) fn served(&mut self, Served { asker, id, reply }: Served, cx: &mut Context<'_, Self>) {
        self.serving -= 1;
        if let Some(linked) = self.linked(asker) {
            linked.serving -= 1;
        }
        let reply = match reply {
            Ok(reply) => reply,
            Err(CallError::Refused(why)) => HandlerReply::Refused(why),
            Err(error @ (CallError::Stopping | CallError::NotReady | CallError::Overloaded(_))) => {
                HandlerReply::Refused(error.to_string())
            }
            Err(unknown) => HandlerReply::Failed(unknown.to_string()),
        };
        self.reply(asker, id, reply, cx);
    }

    fn reply(&mut self, to: Incarnation, id: u64, reply: HandlerReply, cx: &mut Context<'_, Self>) {
        match reply {
            HandlerReply::Done(body) if body.len() > self.config.body_bytes_max => {
                let why = format!("done, but its answer of {} bytes is too long to be carried", body.len());
                self.answer(to, id, ReplyStatus::Failed(why), &[], cx);
            }
            HandlerReply::Done(body) => self.answer(to, id, ReplyStatus::Done, &body, cx),
            HandlerReply::Refused(why) => self.answer(to, id, ReplyStatus::Refused(why), &[], cx),
            HandlerReply::Failed(why) => self.answer(to, id, ReplyStatus::Failed(why), &[], cx),
        }
    }

    pub(super) fn answer(
        &mut self,
        to: Incarnation,
        id: u64,
        outcome: ReplyStatus,
        body: &[u8],
        cx: &mut Context<'_, Self>,
    ) {
        match outcome {
            ReplyStatus::Done | ReplyStatus::Failed(_) => self.counts.served += 1,
            _ => self.counts.refused += 1,
        }
        if to == cx.me() {
            self.complete(id, to, outcome, Bytes::copy_from_slice(body), cx);
        } else if let Some(linked) = self.linked(to) {
            let head = Message::Reply { id, outcome };
            linked.unacknowledged += cx.send_with(To::Incarnation(to), lane_for(body.len()), &head, body);
        } else {
            self.counts.dropped += 1; // The requester's incarnation has ended.
        }
    }

    pub(super) fn register(&mut self, name: &str, route: ComponentRoute) -> Result<(), CallError> {
        match self.config.responders.get(&Kind::of(name)) {
            Some(RequestHandler::Component(other)) if other.component == route.component => {}
            None => {}
            Some(_) => return Err(CallError::Refused(format!("requests named '{name}' are answered already"))),
        }
        self.config.responders.insert(Kind::of(name), RequestHandler::Component(route));
        Ok(())
    }
}
