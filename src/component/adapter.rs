//! Converts type-erased inputs into typed inputs. Message headers are decoded only here.

use super::call::OpenCalls;
use super::context::{Context, ContextState, shown};
use super::effect::Outbox;
use super::input::{Delivered, Input, StartInfo};
use super::item::ErasedInput;
use super::lost::Undecodable;
use super::members::{Members, Suspicion};
use super::parked::{self, ParkedCalls};
use super::timers::NamedTimers;
use super::{Manifest, NetComponent};
use crate::base::codec::{Items, take_head};
use crate::base::encoding::from_compact;
use crate::base::error::{CallError, Fault};
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::time::Time;
use std::collections::BTreeMap;

/// A component's state in human-readable form, as names and values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    /// Names and values, in the component's order.
    pub rows: Vec<(String, String)>,
    members: Members,
}

impl Inspection {
    /// Returns the members as the component sees them, so that rows can show names.
    pub(crate) fn members(&self) -> Members {
        self.members.clone()
    }

    /// Adds a row.
    pub fn row(&mut self, name: impl Into<String>, value: impl ToString) {
        self.rows.push((name.into(), value.to_string()));
    }
}

/// A type-erased component. Drivers run components through this trait.
pub trait AnyComponent: Send {
    /// The component's manifest.
    fn manifest(&self) -> &Manifest;
    /// Passes one input to the component.
    ///
    /// # Errors
    /// The component's fault.
    fn step(&mut self, item: ErasedInput, now: Time, out: &mut dyn Outbox) -> Result<(), Fault>;
    /// Ends a run of inputs.
    ///
    /// # Errors
    /// The component's fault.
    fn flush(&mut self, now: Time, out: &mut dyn Outbox) -> Result<(), Fault>;
    /// Refuses the calls that are waiting for the component to become ready. The driver calls this method
    /// before it drops a component that failed.
    fn abandon(&mut self, out: &mut dyn Outbox);
    /// How many messages were dropped because they did not decode.
    #[cfg(feature = "lab")]
    fn malformed(&self) -> u64;
    /// Returns how many messages of the last block or delivered batch were handled. After a failed step, this is the
    /// index of the message that caused the failure.
    fn handled(&self) -> u32;
}

/// Erases a component's types.
pub struct Adapter<C: NetComponent> {
    pub(super) component: C,
    pub(super) manifest: Manifest,
    pub(super) state: ContextState<C>,
    pub(super) members: Members,
    pub(super) me: Incarnation,
    pub(super) malformed: u64,
    pub(super) handled: u32,
    pub(super) consumed: BTreeMap<Kind, u64>,
    pub(super) parked: ParkedCalls,
}

impl<C: NetComponent> Adapter<C> {
    /// Wraps `component`; its randomness comes from `seed`.
    pub fn new(component: C, seed: u64) -> Self {
        let manifest = component.manifest();
        Adapter {
            component,
            manifest,
            state: ContextState {
                timers: NamedTimers::new(),
                ended: None,
                next_token: 0,
                next_stream: 1,
                requested: BTreeMap::new(),
                waiting: OpenCalls::default(),
                rng: fastrand::Rng::with_seed(seed),
                scratch: Vec::new(),
            },
            members: Members::default(),
            me: Incarnation::new(NodeId(0), 0),
            malformed: 0,
            handled: 0,
            consumed: BTreeMap::new(),
            parked: ParkedCalls::default(),
        }
    }

    /// The component itself, for tests and checkers.
    #[cfg(feature = "lab")]
    pub fn component(&self) -> &C {
        &self.component
    }

    /// Returns the component's description of its state.
    pub fn inspect(&self) -> Inspection {
        let mut inspection = Inspection { rows: Vec::new(), members: self.members.clone() };
        self.component.inspect(&mut inspection);
        inspection
    }

    /// Returns the component's description of a message.
    pub fn explain(&self, message: MessageId) -> Option<String> {
        self.component.explain(message, &self.members)
    }

    fn split(
        &mut self,
        now: Time,
        out: &mut dyn Outbox,
        run: impl FnOnce(&mut C, &mut Context<'_, C>, &mut u32) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut cx = Context { out, state: &mut self.state, me: self.me, now, members: &self.members };
        self.handled = 0;
        run(&mut self.component, &mut cx, &mut self.handled)
    }

    fn messages(
        &mut self,
        from: Incarnation,
        block: bytes::Bytes,
        now: Time,
        out: &mut dyn Outbox,
    ) -> Result<(), Fault> {
        let (name, mut malformed) = (self.manifest.name, 0);
        let result = self.split(now, out, |component, cx, handled| {
            let (mut items, mut first_malformed) = (Items::new(&block), None);
            for (at, item) in items.by_ref() {
                match take_head::<C::Message>(item) {
                    Some((head, body)) => {
                        let body = block.slice(at + body..at + item.len());
                        cx.out.show_received(from, &|| shown(&head));
                        component.handle(Input::Message { from, head, body }, cx)?;
                    }
                    None => {
                        malformed += 1;
                        first_malformed.get_or_insert(item);
                    }
                }
                *handled += 1;
            }
            malformed += u64::from(items.malformed());
            if malformed > 0 {
                let why = first_malformed.and_then(|item| from_compact::<C::Message>(item).err());
                let why = why.unwrap_or_else(|| "the block ends inside a message".into());
                let kind = std::any::type_name::<C::Message>();
                cx.publish(Undecodable { component: name, origin: from, kind, version: None, count: malformed, why });
            }
            Ok(())
        });
        self.malformed += malformed;
        result
    }
}

impl<C: NetComponent> Adapter<C> {
    /// Passes the parked calls to the component if it is ready now. Returns whether any call was passed.
    fn unpark(&mut self, now: Time, out: &mut dyn Outbox) -> bool {
        let mut any = false;
        while !self.parked.is_empty() && self.component.is_ready() {
            let Some((call, reply_to, deadline)) = self.parked.next(out) else { break };
            // The previous input was handled completely: if a call fails now, only the call is lost.
            self.handled = u32::MAX;
            any = true;
            let mut cx = Context { out: &mut *out, state: &mut self.state, me: self.me, now, members: &self.members };
            call.open(&mut self.component, reply_to, deadline, &mut cx);
        }
        any
    }

    fn take(&mut self, item: ErasedInput, now: Time, out: &mut dyn Outbox) -> Result<(), Fault> {
        let input = match item {
            ErasedInput::Messages { from, block } => return self.messages(from, block, now, out),
            ErasedInput::Delivered(delivered) => {
                *self.consumed.entry(delivered.via).or_insert(0) += delivered.batch.run().len() as u64;
                return self.split(now, out, |component, cx, handled| {
                    for (index, body) in delivered.batch.iter().enumerate() {
                        let id = MessageId { index: delivered.id.index + index as u32, ..delivered.id };
                        let delivered = Delivered {
                            id,
                            via: delivered.via,
                            stamp: &delivered.stamp,
                            body,
                            batch: &delivered.batch,
                        };
                        component.handle(Input::Delivered(delivered), cx)?;
                        *handled += 1;
                    }
                    Ok(())
                });
            }
            ErasedInput::Started(start_info) => {
                self.me = start_info.me;
                return self.split(now, out, |component, cx, _| component.handle(Input::Started(&start_info), cx));
            }
            ErasedInput::Event(event) => {
                if let Some(suspicion) = event.get::<Suspicion>() {
                    self.members.suspect(suspicion);
                    if !self.manifest.subscribes.contains(&event.event_type()) {
                        return Ok(());
                    }
                }
                return self.split(now, out, |component, cx, _| component.handle(Input::Event(&event), cx));
            }
            ErasedInput::Peer(change) => {
                self.state.ended = self.members.apply(&change);
                let result = self.split(now, out, |component, cx, _| component.handle(Input::Peer(&change), cx));
                self.state.ended = None;
                return result;
            }
            ErasedInput::Call { call, reply_to, deadline } => {
                self.handled = 0;
                if !self.component.is_ready() {
                    self.parked.add(call, reply_to, deadline, out);
                    return Ok(());
                }
                let mut cx = Context { out, state: &mut self.state, me: self.me, now, members: &self.members };
                call.open(&mut self.component, reply_to, deadline, &mut cx);
                return Ok(());
            }
            ErasedInput::Timer(parked::DEADLINE) => {
                self.parked.expire(now, out);
                return Ok(());
            }
            ErasedInput::Timer(id) => match self.state.timers.remove(id) {
                Some(signal) => Input::Signal(signal),
                None => return Ok(()), // cancelled or replaced after it fired
            },
            ErasedInput::Done { token, done } => {
                let value = done.ok_or_else(|| CallError::Failed("the job panicked".into()));
                return self.take(ErasedInput::Reply { token, value }, now, out);
            }
            ErasedInput::Inspect(reply_to) => {
                let mut inspection = self.inspect();
                if self.malformed > 0 {
                    inspection.row("malformed messages dropped", self.malformed);
                }
                if !self.parked.is_empty() {
                    inspection.row("calls waiting until it is ready", self.parked.len());
                }
                out.reply(reply_to, Box::new(inspection));
                return Ok(());
            }
            ErasedInput::Explain(message, reply_to) => {
                out.reply(reply_to, Box::new(self.explain(message)));
                return Ok(());
            }
            ErasedInput::ExplainRequest(request, reply_to) => {
                out.reply(reply_to, Box::new(self.component.explain_request(&request)));
                return Ok(());
            }
            ErasedInput::Request { from, target, batch } => Input::Request { from, target, batch },
            ErasedInput::Progress(progress) => Input::Progress(progress),
            ErasedInput::Reply { token, value } => match self.state.waiting.take(token) {
                Some(then) => Input::Signal(then.signal(value)),
                None => return Ok(()), // see `Context::call_and_forget`
            },
            ErasedInput::Disk { token, result } => Input::Disk { token, result },
            ErasedInput::Stream { id, input } => Input::Stream { id, input },
            ErasedInput::Credit { incarnation, bytes } => Input::Credit { incarnation, bytes },
            ErasedInput::Consumed { channel, bytes } => Input::Consumed { channel, bytes },
            ErasedInput::Load(sample) => Input::Load(sample),
            ErasedInput::Stop => {
                self.parked.refuse_all(&CallError::Stopping, out);
                Input::Stop
            }
        };
        self.split(now, out, |component, cx, _| component.handle(input, cx))
    }
}

impl<C: NetComponent> AnyComponent for Adapter<C> {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    #[cfg(feature = "lab")]
    fn malformed(&self) -> u64 {
        self.malformed
    }

    fn handled(&self) -> u32 {
        self.handled
    }

    fn step(&mut self, item: ErasedInput, now: Time, out: &mut dyn Outbox) -> Result<(), Fault> {
        self.take(item, now, out)?;
        self.unpark(now, out);
        Ok(())
    }

    fn flush(&mut self, now: Time, out: &mut dyn Outbox) -> Result<(), Fault> {
        let channel = self.manifest.kind();
        for (via, bytes) in std::mem::take(&mut self.consumed) {
            out.consumed(via, channel, bytes);
        }
        self.split(now, out, |component, cx, _| component.flush(cx))?;
        if self.unpark(now, out) {
            // The flush made the component ready, so flush the effects of the parked calls too.
            self.split(now, out, |component, cx, _| component.flush(cx))?;
        }
        Ok(())
    }

    fn abandon(&mut self, out: &mut dyn Outbox) {
        self.parked.refuse_all(&CallError::NotReady, out);
    }
}

/// Shows the component's name and the node's incarnation.
impl<C: NetComponent> std::fmt::Debug for Adapter<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Adapter({} of {})", self.manifest.name, self.me)
    }
}

/// The first input of an incarnation.
impl From<StartInfo> for ErasedInput {
    fn from(start_info: StartInfo) -> Self {
        ErasedInput::Started(start_info)
    }
}
