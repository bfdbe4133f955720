//! The contract of typed calls, at the adapter. `tests/it/typed_calls.rs` repeats what depends on
//! a driver.

use super::adapter::PARKED_DEADLINE;
use super::call::outcome;
use super::*;
use crate::base::error::{CallError, Fault};
use crate::base::id::Kind;
use crate::base::time::Time;
use std::time::Duration;

/// Becomes ready when it gets a sample of the load.
#[derive(Default)]
struct Store {
    ready: bool,
    /// Becomes ready at the next flush.
    late: bool,
    values: Vec<u64>,
}

struct Put(u64);

impl Call for Put {
    type To = Store;
    type Reply = usize;
    type Error = CallError;
}

impl Answers<Put> for Store {
    fn answer(&mut self, Put(value): Put, reply: Reply<Put>, cx: &mut Context<'_, Self>) {
        assert!(self.ready, "calls wait until the component is ready");
        self.values.push(value);
        reply.send(Ok(self.values.len()), cx);
    }
}

impl NetComponent for Store {
    const NAME: &'static str = "store";
    type Message = ();
    type Signal = ();

    fn is_ready(&self) -> bool {
        self.ready
    }

    fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Load(_) => self.ready = true,
            Input::Consumed { .. } => self.late = true,
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.ready |= self.late;
        Ok(())
    }
}

/// Puts the byte count of each `Consumed` input into the store.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct Writer {
    heard: Vec<Signal>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Signal(u64, Result<usize, CallError>);

impl NetComponent for Writer {
    const NAME: &'static str = "writer";
    type Message = ();
    type Signal = Signal;

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Consumed { bytes, .. } => {
                cx.call(Put(bytes), cx.now() + Duration::from_secs(3), move |answer| Signal(bytes, answer));
            }
            Input::Signal(signal) => self.heard.push(signal),
            _ => {}
        }
        Ok(())
    }
}

impl ModelState for Writer {
    type Timer = ();
}

const READY: ErasedInput = ErasedInput::Load(LoadSample { cpu_percent: 0.0, memory_percent: 0.0 });

fn consumed(bytes: u64) -> ErasedInput {
    ErasedInput::Consumed { channel: Kind(1), bytes }
}

fn put(value: u64, deadline: u64) -> ErasedInput {
    let reply_to = ReplyTo { component: ReplyTo::USER, token: Token(value) };
    ErasedInput::Call { call: AnyCall::new(Put(value)), reply_to, deadline: Time(deadline) }
}

/// The answers in `out`, by the tokens of the calls.
fn answers(out: &mut Effects) -> Vec<(u64, Result<usize, CallError>)> {
    let answers = out.list.drain(..).filter_map(|effect| match effect {
        ComponentEffect::Reply(to, value) => Some((to.token.0, outcome::<usize, CallError>(Ok(value)))),
        _ => None,
    });
    answers.collect()
}

#[test]
fn calls_wait_until_the_component_is_ready_and_keep_their_order() {
    let (mut store, mut out) = (Adapter::new(Store::default(), 1), Effects::default());
    for value in [7, 8] {
        store.step(put(value, 100), Time(0), &mut out).expect("no fault");
    }
    assert_eq!(answers(&mut out), []);
    store.step(READY, Time(50), &mut out).expect("no fault");
    assert_eq!(answers(&mut out), [(7, Ok(1)), (8, Ok(2))]);
    store.step(put(9, 100), Time(60), &mut out).expect("no fault");
    assert_eq!(answers(&mut out), [(9, Ok(3))]);
}

#[test]
fn a_component_that_becomes_ready_in_a_flush_answers_at_once() {
    let (mut store, mut out) = (Adapter::new(Store::default(), 1), Effects::default());
    store.step(put(7, 100), Time(0), &mut out).expect("no fault");
    store.step(consumed(1), Time(1), &mut out).expect("no fault");
    assert_eq!(answers(&mut out), []);
    store.flush(Time(1), &mut out).expect("no fault");
    assert_eq!(answers(&mut out), [(7, Ok(1))]);
}

#[test]
fn at_its_deadline_a_waiting_call_is_answered_not_ready() {
    let (mut store, mut out) = (Adapter::new(Store::default(), 1), Effects::default());
    store.step(put(7, 200), Time(0), &mut out).expect("no fault");
    store.step(put(8, 100), Time(0), &mut out).expect("no fault");
    let timers = |out: &mut Effects| -> Vec<Option<Time>> {
        let timers = out.list.drain(..).filter_map(|effect| match effect {
            ComponentEffect::Timer(PARKED_DEADLINE, at) => Some(at),
            _ => None,
        });
        timers.collect()
    };
    assert_eq!(timers(&mut out), [Some(Time(200)), Some(Time(100))], "the earliest deadline counts");
    store.step(ErasedInput::Timer(PARKED_DEADLINE), Time(100), &mut out).expect("no fault");
    assert!(matches!(out.list.last(), Some(ComponentEffect::Timer(PARKED_DEADLINE, Some(Time(200))))));
    assert_eq!(answers(&mut out), [(8, Err(CallError::NotReady))]);
    store.step(READY, Time(150), &mut out).expect("no fault");
    assert_eq!(answers(&mut out), [(7, Ok(1))]);
}

#[test]
fn waiting_calls_are_answered_when_the_node_stops_or_the_component_fails() {
    let (mut store, mut out) = (Adapter::new(Store::default(), 1), Effects::default());
    store.step(put(7, 100), Time(0), &mut out).expect("no fault");
    store.abandon(&mut out);
    assert_eq!(answers(&mut out), [(7, Err(CallError::NotReady))]);
    store.step(put(8, 100), Time(0), &mut out).expect("no fault");
    store.step(ErasedInput::Stop, Time(1), &mut out).expect("no fault");
    assert_eq!(answers(&mut out), [(8, Err(CallError::Stopping))]);
}

#[test]
fn each_outcome_arrives_with_what_the_closure_captured_and_only_once() {
    let (mut writer, mut out) = (Adapter::new(Writer::default(), 1), Effects::default());
    let mut tokens = Vec::new();
    for bytes in [7, 8] {
        writer.step(consumed(bytes), Time(5), &mut out).expect("no fault");
        let Some(ComponentEffect::Call { token, call, deadline }) = out.list.pop() else { panic!("no call") };
        assert_eq!((call.to(), deadline), (Kind::of("store"), Time(5) + Duration::from_secs(3)));
        assert_eq!(call.downcast::<Put>().expect("a put").0, bytes);
        tokens.push(token);
    }
    let second = ErasedInput::Reply { token: tokens[1], value: Ok(answer_to::<Put>(Ok(3))) };
    writer.step(second, Time(6), &mut out).expect("no fault");
    for _ in 0..2 {
        // The second answer to the same call is dropped.
        let first = ErasedInput::Reply { token: tokens[0], value: Err(CallError::Stopping) };
        writer.step(first, Time(6), &mut out).expect("no fault");
    }
    assert_eq!(writer.component().heard, [Signal(8, Ok(3)), Signal(7, Err(CallError::Stopping))]);
}

#[test]
fn an_answer_of_another_type_is_an_error_and_no_fault() {
    let (mut writer, mut out) = (Adapter::new(Writer::default(), 1), Effects::default());
    writer.step(consumed(7), Time(5), &mut out).expect("no fault");
    let Some(ComponentEffect::Call { token, .. }) = out.list.pop() else { panic!("no call") };
    writer.step(ErasedInput::Reply { token, value: Ok(Box::new("text")) }, Time(6), &mut out).expect("no fault");
    assert!(matches!(writer.component().heard[..], [Signal(7, Err(CallError::Failed(_)))]));
}

#[test]
fn a_model_copies_open_calls_and_compares_what_they_captured() {
    let (mut writer, mut out) = (Adapter::new(Writer::default(), 1), Effects::default());
    let mut other = writer.clone();
    writer.step(consumed(7), Time(5), &mut out).expect("no fault");
    other.step(consumed(8), Time(5), &mut out).expect("no fault");
    assert!(writer != other, "the open calls differ in what their closures captured");
    let mut copy = writer.clone();
    assert!(writer == copy);
    let Some(ComponentEffect::Call { token, .. }) = out.list.pop() else { panic!("no call") };
    copy.step(ErasedInput::Reply { token, value: Ok(answer_to::<Put>(Ok(1))) }, Time(6), &mut out).expect("no fault");
    assert_eq!(copy.component().heard, [Signal(7, Ok(1))]);
    assert_eq!(writer.component().heard, [], "the copy shares nothing with the original");
}

#[test]
fn a_call_for_another_component_is_refused_and_stops_nobody() {
    let (mut writer, mut out) = (Adapter::new(Writer::default(), 1), Effects::default());
    writer.step(put(7, 100), Time(0), &mut out).expect("no fault");
    assert!(matches!(answers(&mut out)[..], [(7, Err(CallError::Refused(_)))]));
}
