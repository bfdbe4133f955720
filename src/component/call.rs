//! Typed calls between the components of one node, and how a component learns that its caller has stopped waiting.

use super::context::Context;
use super::effect::{Erased, ReplyTo};
use super::{NetComponent, Token};
use crate::base::error::CallError;
use crate::base::id::Kind;
use crate::base::time::Time;
use std::any::{Any, type_name};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// How long after the deadline of a call the drivers wait for the answer: 1 s.
///
/// The extra time lets a component answer at the deadline, with a more precise error than the driver's timeout.
pub const SLACK: Duration = Duration::from_secs(1);

/// A request to one component of the same node.
///
/// The type of a call determines the component that answers, and the type of the
/// answer. A call to the wrong component does not compile.
///
/// ```text
///   caller                     driver                     component that answers
///   cx.call(call, deadline, signal) -> mailbox -> answer(call, reply, cx)
///   Input::Signal(signal(outcome))  <- mailbox <- reply.send(outcome, cx)
/// ```
///
/// **One deadline.** A call has an absolute deadline in the node's time. A component
/// that makes further calls for an answer passes [`Reply::deadline`] on. The drivers
/// wait [`SLACK`] longer, so a component can still report at the deadline what
/// happened to the data. After that the caller gets [`CallError::TimedOut`].
///
/// **Not ready.** While [`NetComponent::is_ready`] returns `false`, calls wait.
/// At their deadline they are answered with
/// [`CallError::NotReady`].
///
/// A component with a call, used in the simulator:
///
/// ```
/// use nodewright::component::{Answers, Call, ComponentStack, Context, NetComponent, Reply};
/// use nodewright::error::CallError;
/// use nodewright::sim::World;
/// use std::time::Duration;
///
/// #[derive(Default)]
/// struct Counter(u64);
///
/// /// Adds a number and returns the total.
/// struct Add(u64);
///
/// impl Call for Add {
///     type To = Counter;
///     type Reply = u64;
///     type Error = CallError;
/// }
///
/// impl Answers<Add> for Counter {
///     fn answer(&mut self, Add(more): Add, reply: Reply<Add>, cx: &mut Context<'_, Self>) {
///         self.0 += more;
///         reply.send(Ok(self.0), cx);
///     }
/// }
///
/// impl NetComponent for Counter {
///     const NAME: &'static str = "counter";
///     type Message = ();
///     type Signal = ();
/// }
///
/// let mut world = World::new(7);
/// let alpha = world.add_node("alpha", ComponentStack::new(Counter::default));
/// assert_eq!(world.call(alpha, Add(2), Duration::from_secs(1)), Ok(2));
/// assert_eq!(world.call(alpha, Add(3), Duration::from_secs(1)), Ok(5));
/// ```
pub trait Call: Sized + Send + 'static {
    /// The component that answers.
    type To: Answers<Self>;
    /// The result of a successful call.
    type Reply: Send + 'static;
    /// The error of a failed call. Most calls use [`CallError`].
    type Error: From<CallError> + Send + 'static;
}

/// A component that answers calls of type `Q`.
pub trait Answers<Q: Call<To = Self>>: NetComponent {
    /// Answers now, or keeps `reply` and answers later.
    fn answer(&mut self, call: Q, reply: Reply<Q>, cx: &mut Context<'_, Self>);
}

/// A handle for answering one call. Also carries the call's deadline.
///
/// The caller gets the first answer; further answers are dropped. `Reply` can be
/// cloned because exhaustive models copy components.
#[must_use = "the caller waits for the answer until the deadline"]
pub struct Reply<Q> {
    to: ReplyTo,
    deadline: Time,
    waiter: Waiter,
    call: PhantomData<fn(Q)>,
}

impl<Q: Call> Reply<Q> {
    #[cfg(test)]
    pub(crate) fn new(to: ReplyTo, deadline: Time) -> Self {
        Reply { to, deadline, waiter: Waiter::default(), call: PhantomData }
    }

    /// Returns whether the user has stopped waiting, because the call's future or handle was dropped. Work that only
    /// serves the answer may then end. Calls that were made with [`Context::call_for`] share this state.
    pub fn is_abandoned(&self) -> bool {
        self.waiter.has_gone()
    }

    pub(crate) fn waiter(&self) -> Waiter {
        self.waiter.clone()
    }

    /// Returns the deadline in the node's time. Pass it on with each further call.
    pub fn deadline(&self) -> Time {
        self.deadline
    }

    /// Shortens the deadline to `limit`, if `limit` is earlier.
    pub(crate) fn limited(self, limit: Option<Time>) -> Self {
        Reply { deadline: limit.map_or(self.deadline, |limit| limit.min(self.deadline)), ..self }
    }

    /// Sends the answer. An answer that is more than [`SLACK`] late is dropped.
    pub fn send<C: NetComponent>(self, answer: Result<Q::Reply, Q::Error>, cx: &mut Context<'_, C>) {
        cx.out.reply(self.to, Box::new(answer));
    }

    /// Converts this handle to another call type with the same answer type. A component can then keep the callers of
    /// both types in one list.
    pub(crate) fn cast<P: Call<Reply = Q::Reply, Error = Q::Error>>(self) -> Reply<P> {
        Reply { to: self.to, deadline: self.deadline, waiter: self.waiter, call: PhantomData }
    }

    /// Erases the call's type, so that code which stores the handle is compiled once, and not for each type of call.
    pub(crate) fn erased(self) -> AnyReply {
        AnyReply { to: self.to, deadline: self.deadline, refuse: Q::ROUTE.refuse }
    }

    /// For tests: attaches the user who waits for the answer, as a driver does.
    #[cfg(all(test, feature = "replicated_log"))]
    pub(crate) fn awaited_by(self, waiter: Waiter) -> Self {
        Reply { waiter, ..self }
    }

    /// Returns the token with which the caller identifies the call.
    #[cfg(test)]
    pub(crate) fn number(&self) -> u64 {
        self.to.token.0
    }
}

impl<Q> Clone for Reply<Q> {
    fn clone(&self) -> Self {
        Reply { to: self.to, deadline: self.deadline, waiter: self.waiter.clone(), call: PhantomData }
    }
}

impl<Q> PartialEq for Reply<Q> {
    fn eq(&self, other: &Self) -> bool {
        (self.to, self.deadline) == (other.to, other.deadline)
    }
}

impl<Q> Eq for Reply<Q> {}

impl<Q> Hash for Reply<Q> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.to, self.deadline).hash(state);
    }
}

impl<Q> fmt::Debug for Reply<Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reply({}, until {:?})", type_name::<Q>(), self.deadline)
    }
}

/// A type-erased [`Reply`].
#[derive(Clone, Copy)]
pub(crate) struct AnyReply {
    to: ReplyTo,
    deadline: Time,
    refuse: fn(CallError) -> Erased,
}

/// The type-erased answer for an [`AnyReply`].
pub(crate) struct AnyAnswer(Erased);

impl AnyAnswer {
    pub(crate) fn new<Q: Call>(reply: Q::Reply) -> Self {
        AnyAnswer(Box::new(Ok::<Q::Reply, Q::Error>(reply)))
    }
}

impl AnyReply {
    pub(crate) fn deadline(&self) -> Time {
        self.deadline
    }

    /// Sends the answer, which must be for the same type of call.
    pub(crate) fn send<C: NetComponent>(self, answer: Result<AnyAnswer, CallError>, cx: &mut Context<'_, C>) {
        cx.out.reply(self.to, answer.map_or_else(self.refuse, |answer| answer.0));
    }
}

/// Answers a call of one type. `C` is the component.
type Opener<C> = fn(&mut C, AnyCall, ReplyTo, Time, &mut Context<'_, C>);

/// The dispatch table of one type of call: the component that answers it, and the functions that know its type.
struct Route {
    to: Kind,
    component: &'static str,
    name: fn() -> &'static str,
    /// An `Opener` of the component that answers.
    open: &'static (dyn Any + Send + Sync),
    /// Makes the answer that reports an error.
    refuse: fn(CallError) -> Erased,
}

/// Provides one [`Route`] for each type of call.
trait Routed: Call {
    const ROUTE: &'static Route = &Route {
        to: Kind::of(<Self::To as NetComponent>::NAME),
        component: <Self::To as NetComponent>::NAME,
        name: type_name::<Self>,
        open: &(open::<Self> as Opener<Self::To>),
        refuse: |error| Box::new(Err::<Self::Reply, Self::Error>(error.into())),
    };
}

impl<Q: Call> Routed for Q {}

fn open<Q: Call>(component: &mut Q::To, call: AnyCall, to: ReplyTo, deadline: Time, cx: &mut Context<'_, Q::To>) {
    let AnyCall { call, waiter, .. } = call;
    // Only `AnyCall::new` pairs a call with its route, so the types always match.
    if let Ok(call) = call.downcast::<Q>() {
        component.answer(*call, Reply { to, deadline, waiter, call: PhantomData }, cx);
    }
}

/// A type-erased call. Only the caller and the answering component know its type.
pub struct AnyCall {
    call: Erased,
    to: Kind,
    route: &'static Route,
    waiter: Waiter,
}

impl AnyCall {
    /// Erases the type of a call.
    pub fn new<Q: Call>(call: Q) -> Self {
        AnyCall { call: Box::new(call), to: Q::ROUTE.to, route: Q::ROUTE, waiter: Waiter::default() }
    }

    /// Ties the call to the user who waits for it. See [`Reply::is_abandoned`].
    pub(crate) fn awaited_by(self, waiter: Waiter) -> Self {
        AnyCall { waiter, ..self }
    }

    /// Sends the call to the component `to`, for components whose name is chosen at run time.
    /// A component of another type refuses the call.
    pub fn addressed_to(self, to: Kind) -> Self {
        AnyCall { to, ..self }
    }

    /// Returns the component that answers.
    pub fn to(&self) -> Kind {
        self.to
    }

    /// Returns the name of the component that the call's type names.
    pub(crate) fn component(&self) -> &'static str {
        self.route.component
    }

    /// Returns the typed call, for models and tests that answer in place of a component.
    ///
    /// # Errors
    /// Returns `self` if the call has another type.
    #[cfg(feature = "lab")]
    pub fn downcast<Q: Call>(self) -> Result<Q, AnyCall> {
        let AnyCall { call, to, route, waiter } = self;
        call.downcast::<Q>().map(|call| *call).map_err(|call| AnyCall { call, to, route, waiter })
    }

    /// Makes the answer that reports `error` to the caller.
    pub(super) fn refusal(&self, error: CallError) -> Erased {
        (self.route.refuse)(error)
    }

    /// Passes the call to `component`. A component of another type refuses the call.
    pub(super) fn open<C: NetComponent>(self, component: &mut C, to: ReplyTo, deadline: Time, cx: &mut Context<'_, C>) {
        match self.route.open.downcast_ref::<Opener<C>>() {
            Some(open) => open(component, self, to, deadline, cx),
            None => {
                let why = format!("{self:?} is a call for another component");
                cx.out.reply(to, self.refusal(CallError::Refused(why)));
            }
        }
    }
}

impl fmt::Debug for AnyCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str((self.route.name)())
    }
}

/// Makes the value that answers a call of type `Q`, for models and tests that answer in the
/// place of a component.
#[cfg(feature = "lab")]
pub fn answer_to<Q: Call>(answer: Result<Q::Reply, Q::Error>) -> Erased {
    Box::new(answer)
}

/// The type-erased result of a call.
pub(crate) type CallResult = Result<Erased, CallError>;

/// Returns the typed outcome of a call whose answer has the type `Result<R, E>`.
pub(crate) fn outcome<R: 'static, E: From<CallError> + 'static>(answer: Result<Erased, CallError>) -> Result<R, E> {
    match answer?.downcast::<Result<R, E>>() {
        Ok(answer) => *answer,
        // Only a caller that names another type in `Context::call_any` can come here.
        Err(_) => Err(CallError::Failed("the answer has another type than the call promises".into()).into()),
    }
}

/// Turns the outcome of one call into the signal that the caller chose.
pub(super) trait Continuation<C: NetComponent>: Send {
    fn signal(self: Box<Self>, answer: Result<Erased, CallError>) -> C::Signal;
    /// Copies the closure, for exhaustive models.
    fn copy(&self) -> Box<dyn Continuation<C>>;
}

/// A closure that expects a `Result<R, E>`.
pub(super) struct Expects<F, R, E>(F, PhantomData<fn() -> (R, E)>);

impl<F, R, E> Expects<F, R, E> {
    pub(super) fn new(signal: F) -> Self {
        Expects(signal, PhantomData)
    }
}

impl<C, F, R, E> Continuation<C> for Expects<F, R, E>
where
    C: NetComponent,
    F: FnOnce(Result<R, E>) -> C::Signal + Clone + Send + 'static,
    R: 'static,
    E: From<CallError> + 'static,
{
    fn signal(self: Box<Self>, answer: Result<Erased, CallError>) -> C::Signal {
        (self.0)(outcome(answer))
    }

    fn copy(&self) -> Box<dyn Continuation<C>> {
        Box::new(Expects::<F, R, E>::new(self.0.clone()))
    }
}

/// The calls of one component that have no answer yet.
///
/// Models share components between threads. The lock makes that possible for closures that are
/// not `Sync`; no thread ever waits for it.
pub(super) struct OpenCalls<C: NetComponent> {
    /// The index in `slots` of each call's closure. A map that held the closures directly would be generic over the
    /// component, and so be compiled again for each type of component.
    places: BTreeMap<Token, usize>,
    slots: Vec<Option<Mutex<Box<dyn Continuation<C>>>>>,
    free: Vec<usize>,
}

impl<C: NetComponent> OpenCalls<C> {
    pub(super) fn add(&mut self, token: Token, then: Box<dyn Continuation<C>>) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[place] = Some(Mutex::new(then));
        self.places.insert(token, place);
    }

    pub(super) fn take(&mut self, token: Token) -> Option<Box<dyn Continuation<C>>> {
        let place = self.places.remove(&token)?;
        self.free.push(place);
        self.slots[place].take().map(|then| then.into_inner().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the signal that each open call would produce if refused now. The signals contain the values that the
    /// closures captured, so models can compare them.
    pub(super) fn refused(&self) -> Vec<(Token, C::Signal)> {
        self.copies().map(|(token, then)| (token, then.signal(Err(CallError::NotReady)))).collect()
    }

    fn copies(&self) -> impl Iterator<Item = (Token, Box<dyn Continuation<C>>)> {
        self.places.iter().filter_map(|(token, place)| {
            Some((*token, self.slots[*place].as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).copy()))
        })
    }
}

impl<C: NetComponent> Default for OpenCalls<C> {
    fn default() -> Self {
        OpenCalls { places: BTreeMap::new(), slots: Vec::new(), free: Vec::new() }
    }
}

impl<C: NetComponent> Clone for OpenCalls<C> {
    fn clone(&self) -> Self {
        let mut clone = OpenCalls::default();
        self.copies().for_each(|(token, then)| clone.add(token, then));
        clone
    }
}

/// State that is shared with a user who waits for an answer. It shows whether that user has given up.
pub(super) trait Awaited: Send + Sync + RefUnwindSafe {
    fn is_abandoned(&self) -> bool;
}

/// Accompanies a call, and tells the answering component whether the caller has stopped waiting. The default is for
/// calls from components: they wait until their deadline, so it never reports that the caller has gone.
#[derive(Clone, Default)]
pub(crate) struct Waiter(Option<Arc<dyn Awaited>>);

impl Waiter {
    pub(super) fn of(place: Arc<dyn Awaited>) -> Self {
        Waiter(Some(place))
    }

    pub(crate) fn has_gone(&self) -> bool {
        self.0.as_ref().is_some_and(|place| place.is_abandoned())
    }
}

/// Represents a caller in another process. Once this value is dropped, its [`Waiter`]s report that the caller has gone.
#[derive(Default)]
pub(crate) struct RemoteCaller(Arc<AtomicBool>);

impl Awaited for AtomicBool {
    fn is_abandoned(&self) -> bool {
        self.load(Ordering::Relaxed)
    }
}

impl RemoteCaller {
    pub(crate) fn waiter(&self) -> Waiter {
        Waiter::of(self.0.clone())
    }
}

impl Drop for RemoteCaller {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
