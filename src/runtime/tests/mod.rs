//! Tests of the runtime with small components.

mod core;
mod directory;
mod disk;
mod falls;
mod leaks;
mod links;
mod streams;
mod tasks;

use super::*;
use crate::base::error::{CallError, Fault};
use crate::base::id::Kind;
use crate::component::{
    Answers, AnyCall, Call, Context, ErasedInput, Factory, Input, Manifest, NetComponent, Reply, RestartPolicy, RunMode,
};
use std::time::{Duration, Instant};

/// Timeout for events that a test expects.
const DEADLINE: Duration = Duration::from_secs(30);

/// Runs an ignored test of this module in a process of its own, where no other test changes what it measures.
fn run_alone(test: &str) {
    let name = format!("runtime::tests::{test}");
    let alone = std::process::Command::new(std::env::current_exe().expect("this test"))
        .args([&name, "--exact", "--ignored", "--test-threads=1", "--nocapture"])
        .output()
        .expect("a process");
    assert!(alone.status.success(), "{}", String::from_utf8_lossy(&alone.stderr));
    assert!(String::from_utf8_lossy(&alone.stdout).contains("1 passed"), "the inner test did not run");
}

type Step = Box<dyn FnMut(Input<'_, Little>, &mut Context<'_, Little>) -> Result<(), Fault> + Send>;

/// A component made of one closure. The closure receives calls as [`Signal::Asked`].
pub(super) struct Little {
    manifest: Manifest,
    step: Step,
    /// A fault in a call. `answer` cannot return it, so the next flush does.
    fault: Option<Fault>,
}

/// A number for a little component, which answers with a number.
pub(super) struct Ask(u64);

impl Call for Ask {
    type To = Little;
    type Reply = u64;
    type Error = CallError;
}

pub(super) enum Signal {
    Timer(u64),
    Done(Option<u64>),
    /// A call for this component.
    Asked(u64, Reply<Ask>),
    /// The answer to a call of this component: the number in the call, the caller to answer, the answer.
    Answered(u64, Option<Reply<Ask>>, Result<u64, CallError>),
}

impl From<u64> for Signal {
    fn from(timer: u64) -> Self {
        Signal::Timer(timer)
    }
}

impl Answers<Ask> for Little {
    fn answer(&mut self, Ask(call): Ask, reply: Reply<Ask>, cx: &mut Context<'_, Self>) {
        if let Err(fault) = (self.step)(Input::Signal(Signal::Asked(call, reply)), cx) {
            self.fault = Some(fault);
        }
    }
}

impl NetComponent for Little {
    const NAME: &'static str = "little";
    type Message = u64;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        self.manifest.clone()
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        (self.step)(input, cx)
    }

    fn flush(&mut self, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.fault.take().map_or(Ok(()), Err)
    }
}

/// Returns a factory of little components. `make` creates a new closure for each instance.
fn little<S>(manifest: Manifest, make: impl Fn() -> S + Send + Sync + 'static) -> Factory
where
    S: FnMut(Input<'_, Little>, &mut Context<'_, Little>) -> Result<(), Fault> + Send + 'static,
{
    Factory::new(move || Little { manifest: manifest.clone(), step: Box::new(make()), fault: None })
}

pub(super) fn named(name: &'static str) -> Manifest {
    Manifest::new(name)
}

pub(super) fn started(factories: Vec<Factory>) -> Handle {
    start(ComponentStack { factories }, RuntimeOptions::new("test")).expect("starts")
}

/// Returns the question `call` to the little component `to`.
pub(super) fn question(to: &str, call: u64) -> AnyCall {
    AnyCall::new(Ask(call)).addressed_to(Kind::of(to))
}

/// Calls another little component of the same node.
fn ask_another(cx: &mut Context<'_, Little>, to: &str, call: u64, timeout: Duration) {
    let deadline = cx.now() + timeout;
    cx.call_any(question(to, call), deadline, move |answer| Signal::Answered(call, None, answer));
}

/// Calls a component and waits for the answer.
pub(super) fn ask(handle: &Handle, to: &str, call: u64) -> Result<u64, CallError> {
    ask_within(handle, to, call, DEADLINE)
}

fn ask_within(handle: &Handle, to: &str, call: u64, timeout: Duration) -> Result<u64, CallError> {
    Pending::<Ask>::new(handle.send(question(to, call), timeout)).wait()
}

/// Calls a component and drops the answer.
fn post(handle: &Handle, to: &str, call: u64) {
    drop(handle.send(question(to, call), DEADLINE));
}

/// Waits until `met`.
pub(super) fn until(what: &str, mut met: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !met() {
        assert!(begun.elapsed() < DEADLINE, "waited in vain: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}
