//! The contract of typed calls, on threads and in the simulator: the same components, the same answers.

use nodewright::component::{Answers, Call, ComponentStack, Context, Input, NetComponent, Reply};
use nodewright::error::{CallError, Fault};
use nodewright::runtime::{self, Handle, RuntimeOptions};
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_millis(50);

/// Adds numbers.
#[derive(Default)]
struct Shelf {
    total: u64,
    /// Calls that are answered at their deadline.
    slow: Vec<Reply<Stall>>,
    /// Calls that are answered much later than their deadline.
    late: Vec<Reply<Late>>,
}

struct Add(u64);
/// Is answered at its deadline, with an error of the component.
struct Stall;
/// Is answered three seconds after its deadline.
struct Late;
/// Is never answered.
struct Ignore;

impl Call for Add {
    type To = Shelf;
    type Reply = u64;
    type Error = CallError;
}

impl Call for Stall {
    type To = Shelf;
    type Reply = u64;
    type Error = CallError;
}

impl Call for Late {
    type To = Shelf;
    type Reply = u64;
    type Error = CallError;
}

impl Call for Ignore {
    type To = Shelf;
    type Reply = u64;
    type Error = CallError;
}

impl Answers<Add> for Shelf {
    fn answer(&mut self, Add(more): Add, reply: Reply<Add>, cx: &mut Context<'_, Self>) {
        self.total += more;
        reply.send(Ok(self.total), cx);
    }
}

impl Answers<Stall> for Shelf {
    fn answer(&mut self, Stall: Stall, reply: Reply<Stall>, cx: &mut Context<'_, Self>) {
        cx.set_timer("slow", reply.deadline().since(cx.now()));
        self.slow.push(reply);
    }
}

impl Answers<Late> for Shelf {
    fn answer(&mut self, Late: Late, reply: Reply<Late>, cx: &mut Context<'_, Self>) {
        cx.set_timer("late", reply.deadline().since(cx.now()) + Duration::from_secs(3));
        self.late.push(reply);
    }
}

impl Answers<Ignore> for Shelf {
    fn answer(&mut self, Ignore: Ignore, _: Reply<Ignore>, _: &mut Context<'_, Self>) {}
}

impl NetComponent for Shelf {
    const NAME: &'static str = "shelf";
    type Message = ();
    type Signal = &'static str;

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Signal("slow") => {
                for reply in self.slow.drain(..) {
                    reply.send(Err(CallError::Refused("the shelf is full".into())), cx);
                }
            }
            Input::Signal(_) => self.late.drain(..).for_each(|reply| reply.send(Ok(0), cx)),
            _ => {}
        }
        Ok(())
    }
}

/// Answers calls with further calls to the [`Shelf`]. It becomes ready 100 ms after its start.
#[derive(Default)]
struct Desk {
    open: bool,
    outcomes: u64,
}

#[derive(Clone, PartialEq, Debug)]
enum DeskError {
    Zero,
    Call(CallError),
}

impl From<CallError> for DeskError {
    fn from(error: CallError) -> Self {
        DeskError::Call(error)
    }
}

/// Adds a number on the shelf; `0` is refused, `13` stalls and `14` is late.
struct Order(u64);
/// Returns how many outcomes of own calls the desk has received.
struct Outcomes;

impl Call for Order {
    type To = Desk;
    type Reply = u64;
    type Error = DeskError;
}

impl Call for Outcomes {
    type To = Desk;
    type Reply = u64;
    type Error = CallError;
}

struct Shelved(Reply<Order>, Result<u64, CallError>);

impl Answers<Order> for Desk {
    fn answer(&mut self, Order(more): Order, reply: Reply<Order>, cx: &mut Context<'_, Self>) {
        let deadline = reply.deadline();
        match more {
            0 => reply.send(Err(DeskError::Zero), cx),
            13 => cx.call(Stall, deadline, |outcome| Signal::Answer(Shelved(reply, outcome))),
            14 => cx.call(Late, deadline, |outcome| Signal::Answer(Shelved(reply, outcome))),
            _ => cx.call(Add(more), deadline, |outcome| Signal::Answer(Shelved(reply, outcome))),
        }
    }
}

impl Answers<Outcomes> for Desk {
    fn answer(&mut self, Outcomes: Outcomes, reply: Reply<Outcomes>, cx: &mut Context<'_, Self>) {
        reply.send(Ok(self.outcomes), cx);
    }
}

/// The component's own inputs.
enum Signal {
    /// A timer has fired.
    Timer(()),
    Answer(Shelved),
}

impl From<()> for Signal {
    fn from(timer: ()) -> Self {
        Signal::Timer(timer)
    }
}

impl NetComponent for Desk {
    const NAME: &'static str = "desk";
    type Message = ();
    type Signal = Signal;

    fn is_ready(&self) -> bool {
        self.open
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => cx.set_timer((), Duration::from_millis(100)),
            Input::Signal(Signal::Timer(())) => self.open = true,
            Input::Signal(Signal::Answer(Shelved(reply, outcome))) => {
                self.outcomes += 1;
                reply.send(outcome.map_err(DeskError::Call), cx);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Is never ready.
struct Closed;
struct Knock;

impl Call for Knock {
    type To = Closed;
    type Reply = ();
    type Error = CallError;
}

impl Answers<Knock> for Closed {
    fn answer(&mut self, Knock: Knock, reply: Reply<Knock>, cx: &mut Context<'_, Self>) {
        reply.send(Ok(()), cx);
    }
}

impl NetComponent for Closed {
    const NAME: &'static str = "closed";
    type Message = ();
    type Signal = ();

    fn is_ready(&self) -> bool {
        false
    }
}

/// A node that a test can call.
trait Node {
    fn ask<Q: Call>(&mut self, call: Q, within: Duration) -> Result<Q::Reply, Q::Error>;
}

impl Node for Handle {
    fn ask<Q: Call>(&mut self, call: Q, within: Duration) -> Result<Q::Reply, Q::Error> {
        self.call(call, within)
    }
}

struct Simulated(World, NodeIndex);

impl Node for Simulated {
    fn ask<Q: Call>(&mut self, call: Q, within: Duration) -> Result<Q::Reply, Q::Error> {
        self.0.call(self.1, call, within)
    }
}

/// Returns the answer that a component gives at the deadline. On a busy machine, the caller's own timeout may come
/// first, which is right, too. So only virtual time demands the answer in the first attempt.
fn at_deadline<R: std::fmt::Debug>(is_virtual: bool, ask: impl FnMut() -> R) -> R {
    crate::wait::state("an answer at the deadline", ask, |answer| {
        is_virtual || !format!("{answer:?}").contains("TimedOut")
    })
}

fn check(node: &mut impl Node, is_virtual: bool) {
    assert_eq!(node.ask(Order(2), PATIENCE), Ok(2), "the call waits until the desk is ready");
    assert_eq!(node.ask(Add(3), PATIENCE), Ok(5));
    assert_eq!(node.ask(Order(0), PATIENCE), Err(DeskError::Zero), "a component has errors of its own");
    let full = CallError::Refused("the shelf is full".into());
    assert_eq!(
        at_deadline(is_virtual, || node.ask(Order(13), SHORT)),
        Err(DeskError::Call(full)),
        "the deadline is passed on, and an answer at the deadline arrives through both components"
    );
    assert_eq!(node.ask(Ignore, SHORT), Err(CallError::TimedOut(SHORT)));
    assert_eq!(at_deadline(is_virtual, || node.ask(Knock, SHORT)), Err(CallError::NotReady));
    assert_eq!(
        node.ask(Order(14), SHORT).map_err(|error| matches!(error, DeskError::Call(CallError::TimedOut(_)))),
        Err(true)
    );
}

#[test]
fn on_threads() {
    let stack = ComponentStack::new(Shelf::default).with(Desk::default).with(|| Closed);
    let mut node = runtime::start(stack, RuntimeOptions::new("alpha")).expect("starts");
    check(&mut node, false);
    let later = node.call_later(Add(1), PATIENCE);
    assert_eq!(later.wait(), Ok(6));
    node.stop();
    assert_eq!(node.call(Add(1), PATIENCE), Err(CallError::Stopping));
}

fn simulated(seed: u64) -> Simulated {
    let mut world = World::new(seed);
    let alpha = world.add_node("alpha", ComponentStack::new(Shelf::default).with(Desk::default).with(|| Closed));
    Simulated(world, alpha)
}

#[test]
fn in_the_simulator() {
    let mut node = simulated(7);
    check(&mut node, true);
    node.0.run_for(Duration::from_secs(1)); // the desk learns that its own call has ended
    let outcomes = node.ask(Outcomes, PATIENCE);
    node.0.run_for(Duration::from_secs(10));
    assert_eq!(node.ask(Outcomes, PATIENCE), outcomes, "the late answer is dropped");
    let Simulated(mut world, alpha) = node;
    let open = world.call_later(alpha, Ignore, PATIENCE);
    assert!(world.outcome(&open).is_none());
    world.crash(alpha);
    assert_eq!(world.outcome(&open), Some(Err(CallError::Stopping)));
    assert_eq!(world.call(alpha, Add(1), PATIENCE), Err(CallError::Stopping));
}

#[test]
fn a_component_that_the_node_does_not_have_is_refused() {
    let mut world = World::new(7);
    let alpha = world.add_node("alpha", ComponentStack::new(Desk::default));
    assert!(matches!(world.call(alpha, Add(1), PATIENCE), Err(CallError::Refused(_))));
    let refused = world.call(alpha, Order(1), PATIENCE);
    assert!(matches!(refused, Err(DeskError::Call(CallError::Refused(_)))), "{refused:?}");
    let node = runtime::start(ComponentStack::new(Desk::default), RuntimeOptions::new("alpha")).expect("starts");
    assert!(matches!(node.call(Add(1), PATIENCE), Err(CallError::Refused(_))));
    let refused = node.call(Order(1), PATIENCE);
    assert!(matches!(refused, Err(DeskError::Call(CallError::Refused(_)))), "{refused:?}");
    node.stop();
}
