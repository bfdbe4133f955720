//! The user's callbacks. They survive restarts of the node: the `app` component of each incarnation borrows them.

use super::message::{Message, MessageBatch, MessageType, TypedMessage};
use super::message_body::{BodyType, MessageBody, decode};
use super::online::Online;
use super::send_path::NAME;
use crate::base::envelope::Envelope;
use crate::base::event::{AnyEvent, Event, EventType};
use crate::component::{Manifest, RestartPolicy, RunMode};
use crate::protocol::delivery::Delivery;
use crate::protocol::failure_detector::Suspicion;
use std::sync::Arc;

type OnMessage = Box<dyn FnMut(Message) + Send>;
/// Fails if the body cannot be decoded.
type OnTyped = Box<dyn FnMut(Message) -> Result<(), String> + Send>;
type OnEvent = Box<dyn FnMut(&AnyEvent) + Send>;

/// All callbacks of a node, grouped by kind, in the order of registration.
#[derive(Default)]
pub(super) struct Callbacks {
    messages: Vec<(MessageType, OnMessage)>,
    typed: Vec<(Delivery, Envelope, BodyType, OnTyped)>,
    events: Vec<(EventType, OnEvent)>,
}

/// The result of passing a typed message to the callbacks.
pub(super) enum CallbackOutcome {
    /// Its callbacks ran.
    Called,
    /// No callback is registered for this kind.
    Unknown,
    /// The callbacks for this kind take other versions or encodings than the message's.
    OtherVersion(BodyType),
    /// The body cannot be decoded as a callback's type, for the given reason.
    Undecodable(BodyType, String),
}

impl Callbacks {
    pub(super) fn on_message(&mut self, what: MessageType, call: impl FnMut(Message) + Send + 'static) {
        self.messages.push((what, Box::new(call)));
    }

    pub(super) fn on_typed<T: MessageBody + 'static>(
        &mut self,
        delivery: Delivery,
        mut call: impl FnMut(TypedMessage<T>) + Send + 'static,
    ) {
        let decode_and_call = move |message: Message| {
            let value = decode::<T>(message.body())?;
            call(TypedMessage { value, message });
            Ok(())
        };
        let body_type = BodyType::of::<T>();
        self.typed.push((delivery, body_type.envelope(), body_type, Box::new(decode_and_call)));
    }

    pub(super) fn on_event<E: Event>(&mut self, mut call: impl FnMut(&E) + Send + 'static) {
        let typed_call = move |event: &AnyEvent| {
            if let Some(event) = event.get::<E>() {
                call(event);
            }
        };
        self.events.push((EventType::of::<E>(), Box::new(typed_call)));
    }

    /// Returns the manifest of the `app` component, which requires everything that the callbacks use.
    ///
    /// A typed callback requires its delivery. A callback for a message type requires the default delivery, unless
    /// another one with that guarantee was requested. Callbacks for suspicions or online nodes require the detector.
    pub(super) fn manifest(&self, asked: &[Delivery]) -> Manifest {
        let mut needed: Vec<_> = self.typed.iter().map(|(delivery, ..)| *delivery).collect();
        let types: Vec<_> = self.messages.iter().map(|(what, _)| *what).collect();
        let of_detector = types.iter().any(|what| matches!(what, MessageType::FailedNode | MessageType::RestoredNode))
            || self.events.iter().any(|(event_type, _)| *event_type == EventType::of::<Online>());
        for what in types {
            let present = asked.iter().chain(&needed).any(|delivery| what.is_carried_by(*delivery));
            needed.extend(what.default_delivery().filter(|_| !present));
        }
        let mut requires: Vec<_> = needed.into_iter().map(Delivery::capability).collect();
        requires.extend(of_detector.then_some("failure_detector"));
        requires.sort_unstable();
        requires.dedup();
        let mut subscriptions: Vec<_> =
            self.events.iter().map(|(event_type, _)| *event_type).chain([EventType::of::<Suspicion>()]).collect();
        subscriptions.sort_unstable();
        subscriptions.dedup();
        Manifest {
            requires,
            wants: Delivery::ALL.into_iter().chain([Delivery::Total]).map(Delivery::capability).collect(),
            subscribes: subscriptions,
            run_mode: RunMode::Thread,
            restart_policy: RestartPolicy::RestartComponent,
            guarantee: "callbacks run one at a time, in order per origin and channel; a panic in one is caught and counted",
            ..Manifest::new(NAME)
        }
    }

    /// Calls the callbacks for a message of a batch; each receives a message of its own.
    #[inline]
    pub(super) fn message(&mut self, batch: &Arc<MessageBatch>, index: u32, body: &[u8]) {
        for (_, call) in self.messages.iter_mut().filter(|(what, _)| *what == batch.message_type) {
            call(Message::of_batch(batch, index, body));
        }
    }

    pub(super) fn typed(
        &mut self,
        batch: &Arc<MessageBatch>,
        index: u32,
        envelope: Envelope,
        body: &[u8],
    ) -> CallbackOutcome {
        let (mut heard, mut via) = (None, batch.delivery);
        // The sender of a private message does not choose between the two best-effort deliveries.
        if batch.message_type == MessageType::PrivateMessage {
            let mut choices = via.into_iter().chain([Delivery::BestEffort, Delivery::BestEffortFifo]);
            let of = |via: Delivery| self.typed.iter().filter(move |it| it.0 == via);
            let exact = choices.clone().find(|via| of(*via).any(|it| it.1 == envelope));
            via = exact.or_else(|| choices.find(|via| of(*via).any(|it| it.2.sibling(envelope).is_some()))).or(via);
        }
        for (delivery, known, body_type, call) in &mut self.typed {
            if via == Some(*delivery) && *known == envelope {
                match call(Message::of_batch(batch, index, body)) {
                    Ok(()) => heard = heard.or(Some(CallbackOutcome::Called)),
                    Err(why) => heard = Some(CallbackOutcome::Undecodable(*body_type, why)),
                }
            }
        }
        heard.unwrap_or_else(|| {
            let mut of_delivery = self.typed.iter().filter(|(delivery, ..)| via == Some(*delivery));
            let sibling = of_delivery.find_map(|(_, _, body_type, _)| body_type.sibling(envelope));
            sibling.map_or(CallbackOutcome::Unknown, CallbackOutcome::OtherVersion)
        })
    }

    pub(super) fn event(&mut self, event: &AnyEvent) {
        for (_, call) in self.events.iter_mut().filter(|(event_type, _)| *event_type == event.event_type()) {
            call(event);
        }
    }
}
