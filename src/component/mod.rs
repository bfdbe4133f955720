//! The component contract: inputs and the time go in, effects come out.
//!
//! A component is a pure state machine. It never accesses threads, channels, sockets, files, the clock or a source
//! of randomness directly: a driver provides them. The same component therefore runs on threads
//! ([`Node::start`](crate::Node::start)) and in virtual time ([`crate::sim`]).
//!
//! ```text
//!   above    request v   ^ delivered, progress        user, services, own components
//!            +-----------------------+
//!   events ->|  component            |-> events       the node's bus
//!   timers ->|  handle(input) -> fx  |-> calls, jobs, disk, streams
//!            +-----------------------+
//!   below    send v      ^ message                    the same component of peers
//! ```
//!
//! A driver drains a component's mailbox and passes the inputs one by one. This is a *run* of inputs. The driver then
//! calls [`NetComponent::flush`] once, and only then sends the component's messages. So the messages of one run are
//! batched into *blocks*, the units that a link transmits.

mod adapter;
mod answer;
pub(crate) mod call;
mod claim;
mod context;
mod dependencies;
mod disk_rules;
pub(crate) mod effect;
pub(crate) mod input;
mod lost;
pub(crate) mod manifest;
mod members;
mod proof;
pub(crate) mod resolve;
pub(crate) mod stack;
mod task;
#[cfg(test)]
mod tests;
mod timers;
mod typed;

pub use crate::base::codec::Batch;
pub use crate::base::time::Time;
pub use adapter::Inspection;
pub(crate) use adapter::description;
pub(crate) use answer::{AnswerReceiver, AnswerSender, answer_slot};
pub use call::{Answers, Call, Reply, SLACK};
#[cfg(feature = "replicated_log")]
pub(crate) use call::{AnyAnswer, AnyReply};
pub(crate) use call::{CallResult, RemoteCaller, Waiter};
pub(crate) use claim::RunsTwice;
pub use context::Context;
pub(crate) use context::SENT_BYTES_MAX;
pub use dependencies::Dependencies;
#[cfg(feature = "replicated_log")]
pub(crate) use disk_rules::is_damage;
pub(crate) use disk_rules::{RESERVED, Successes, check_name, file_to_read};
pub use effect::{DiskOp, StreamId, StreamOp, Token};
pub use input::{
    Delivered, DeliveredBatch, DiskDone, FailedRange, FailureReason, Input, Lane, LoadSample, Progress, RequestNumber,
    RequestState, StartInfo, StreamInput, Target, Timestamps, To,
};
pub use lost::{Undecodable, Unsent};
pub use manifest::{Capability, ComponentConflict, ComponentName, Manifest, RestartPolicy, RunMode};
pub(crate) use members::{Crowd, SLOW_HEARTBEAT, SMALL_CLUSTER_MAX, Zones};
pub use members::{EndReason, Members, Peer, PeerChange, PeerRole, Suspicion};
pub(crate) use proof::Finding;
pub use proof::Proof;
pub use resolve::{InclusionReason, Plan, Planned, WiringFault, WiringReport};
pub use stack::ComponentStack;
pub(crate) use task::{BoxedTask, TaskLimit};
pub use typed::panic_text;
pub(crate) use typed::{Typed, with_type};

#[cfg(feature = "lab")]
pub use {
    call::answer_to,
    effect::{ComponentEffect, Effects},
};
internal! {
    use adapter::{Adapter, AnyComponent, ErasedInput, ModelState, NotCompared};
    use call::AnyCall;
    use claim::{ClusterClaim, ClusterMet};
    use effect::{Erased, Outbox, ReplyTo};
    use resolve::{Catalogue, RequestedComponent, WhenMissing, resolve};
    use stack::Factory;
    use timers::TimerId;
}

use crate::base::error::Fault;
use crate::base::id::MessageId;
use serde::{Serialize, de::DeserializeOwned};

/// A pluggable part of a node.
///
/// [`Node::has_component`](crate::Node::has_component) adds a component to a node. [`Call`] explains calls.
///
/// This component has a timer, messages, and a call that a job answers:
///
/// ```
/// use nodewright::component::{Answers, Call, ComponentStack, Context, Input, Lane, NetComponent, Reply, To};
/// use nodewright::error::{CallError, Fault};
/// use nodewright::sim::World;
/// use std::time::Duration;
///
/// /// Sends a number to each peer once a second, and stores the received numbers.
/// #[derive(Default)]
/// struct Collector(Vec<u64>);
///
/// #[derive(Clone, PartialEq)]
/// enum Signal {
///     Tick,
///     Summed(Reply<Sum>, Option<u64>),
/// }
///
/// impl NetComponent for Collector {
///     const NAME: &'static str = "collector";
///     type Message = u64;
///     type Signal = Signal;
///
///     fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
///         match input {
///             Input::Started(_) | Input::Signal(Signal::Tick) => {
///                 for peer in cx.members().iter().filter(|peer| peer.connected) {
///                     cx.send(To::Incarnation(peer.incarnation), Lane::Data, &7);
///                 }
///                 cx.set_timer(Signal::Tick, Duration::from_secs(1)); // a timer fires only once
///             }
///             Input::Message { head: number, .. } => self.0.push(number),
///             Input::Signal(Signal::Summed(reply, sum)) => {
///                 reply.send(sum.ok_or(CallError::Failed("the job panicked".into())), cx);
///             }
///             _ => {}
///         }
///         Ok(())
///     }
/// }
///
/// /// Returns the sum of the numbers since the last call.
/// struct Sum;
///
/// impl Call for Sum {
///     type To = Collector;
///     type Reply = u64;
///     type Error = CallError;
/// }
///
/// impl Answers<Sum> for Collector {
///     fn answer(&mut self, _: Sum, reply: Reply<Sum>, cx: &mut Context<'_, Self>) {
///         let numbers = std::mem::take(&mut self.0);
///         cx.job(move || numbers.iter().sum(), |_, sum| Signal::Summed(reply, sum));
///     }
/// }
///
/// let mut world = World::new(1);
/// let [alpha, _] = ["alpha", "beta"].map(|name| world.add_node(name, ComponentStack::new(Collector::default)));
/// world.run_for(Duration::from_millis(3500));
/// assert_eq!(world.call(alpha, Sum, Duration::from_secs(1)), Ok(21));
/// ```
pub trait NetComponent: Sized + Send + 'static {
    /// The component's name, unique in a node. Calls and messages find the component by this name.
    const NAME: &'static str;
    /// By default, [`Context::send`] decodes each message once as a test, to detect values that the encoding would
    /// change. `true` skips that test. Only for the components of this crate, whose messages are plain types with an
    /// encoding that tests pin.
    #[doc(hidden)]
    const HAS_PINNED_MESSAGES: bool = false;

    /// Messages to the same component of other nodes; `()` if there are none.
    type Message: Serialize + DeserializeOwned;
    /// The component's own inputs: fired timers, outcomes of calls, and results of jobs; `()` if there are none.
    /// Signals arrive as [`Input::Signal`].
    type Signal: Send + 'static;

    /// Describes the component and its requirements. The result must not depend on the component's state.
    fn manifest(&self) -> Manifest {
        Manifest::new(Self::NAME)
    }

    /// Returns whether the component can answer calls. Until then, calls wait; at their
    /// deadline they are answered with [`NotReady`](crate::base::error::CallError::NotReady).
    fn is_ready(&self) -> bool {
        true
    }

    /// Handles one input.
    ///
    /// # Errors
    /// A [`Fault`] stops the component. Its [`RestartPolicy`] selects whether the component or the node restarts.
    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let _ = (input, cx);
        Ok(())
    }

    /// Called once after a run of inputs. Send batched acknowledgements and messages here.
    ///
    /// # Errors
    /// As [`NetComponent::handle`].
    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let _ = cx;
        Ok(())
    }

    /// Describes the component's state in human-readable form.
    fn inspect(&self, into: &mut Inspection) {
        let _ = into;
    }

    /// Describes the state of a message and the reason for any delay. Returns `None` for an unknown message.
    fn explain(&self, message: MessageId, members: &Members) -> Option<String> {
        let _ = (message, members);
        None
    }

    /// Describes a requested broadcast that is still in progress. For delivery components.
    fn explain_request(&self, request: &RequestNumber) -> Option<RequestState> {
        let _ = request;
        None
    }
}
