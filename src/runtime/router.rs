//! The interfaces through which a running component reaches the rest of its node, and the node reaches its links.

use super::counters::AtomicCounters;
use super::recorder::TraceRecorder;
use super::transport::Links;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::effect::ErasedJob;
use crate::component::{
    CallResult, ComponentName, DiskOp, ErasedInput, Lane, Manifest, ReplyTo, StreamId, StreamOp, To, Token,
};
use bytes::Bytes;
use std::sync::Arc;

/// Carries a component's effects to the rest of its node. A component is named by its index in the stack.
///
/// The methods that pass on an input may run the receiver on the calling thread, whose effects then come back here.
pub(super) trait Router {
    fn me(&self) -> Incarnation;

    fn now(&self) -> Time;

    fn counts(&self) -> &AtomicCounters;

    fn recorder(&self) -> Option<&TraceRecorder>;

    fn network(&self) -> &dyn LinkAccess;

    /// Returns the index of the component with this kind.
    fn index(&self, kind: Kind) -> Option<usize>;

    fn manifest(&self, index: usize) -> &Manifest;

    /// Puts inputs into a mailbox, and runs its component inline if that is possible.
    fn send_and_run(&self, to: usize, items: &mut dyn Iterator<Item = ErasedInput>);

    /// Counts an input for a component that this node does not have.
    fn unaddressed(&self, to: Kind);

    /// Ends a call of a component or of the user.
    fn answer(&self, to: ReplyTo, answer: CallResult);

    /// Tells the delivery `via` that `channel` has handled `bytes` of its batches.
    fn consumed(&self, via: Kind, channel: Kind, bytes: u64);

    /// Records that a component delivers batches, so that [`Router::report_consuming`] reaches it.
    fn mark_as_delivery(&self, component: usize);

    /// Tells every delivery component that `channel` is consuming batches, even if they come from another one.
    fn report_consuming(&self, channel: Kind);

    fn publish(&self, event: AnyEvent);

    /// Records an input that is skipped because its component has failed on it twice.
    fn dead_letter(&self, component: ComponentName, item: &ErasedInput, why: &str);

    /// Runs a job on a worker thread. The result becomes an input of the component `me`.
    fn job(&self, me: usize, token: Token, job: ErasedJob);

    /// Performs consecutive disk operations as one task, and delivers their results together.
    fn disk(&self, me: usize, ops: Vec<(Token, DiskOp)>);

    fn stream(&self, me: usize, id: StreamId, op: StreamOp);

    /// Resets the streams of the failed component `me`. `restarts` is its new restart count.
    fn abandon_streams(&self, me: usize, restarts: u64);

    /// Asks the supervisor for a new incarnation, with a number of at least `at_least`.
    fn restart_node(&self, at_least: u64, why: String);
}

/// The runtime's interface to the links. Only `stop` blocks.
pub(super) trait LinkAccess: Send + Sync {
    /// Hands a sealed block to the links; order is kept per lane and peer.
    fn push(&self, to: To, lane: Lane, component: Kind, block: Bytes);
    /// Excludes a peer's incarnation on this node.
    fn exclude(&self, incarnation: Incarnation);
    /// Returns when data was last received from the incarnation.
    fn last_heard(&self, incarnation: Incarnation) -> Option<Time>;
    /// The links themselves.
    fn links(&self) -> Option<Arc<Links>>;
    /// Closes all links. If `leaving` is set, notifies the peers first.
    fn stop(&self, leaving: bool);
}

/// The network of a node without links. Drops all messages.
pub(super) struct NoNetwork;

impl LinkAccess for NoNetwork {
    fn push(&self, _: To, _: Lane, _: Kind, _: Bytes) {}
    fn exclude(&self, _: Incarnation) {}
    fn last_heard(&self, _: Incarnation) -> Option<Time> {
        None
    }
    fn links(&self) -> Option<Arc<Links>> {
        None
    }
    fn stop(&self, _: bool) {}
}

impl LinkAccess for Arc<Links> {
    fn push(&self, to: To, lane: Lane, component: Kind, block: Bytes) {
        Links::push(self, to, lane, component, block);
    }
    fn exclude(&self, incarnation: Incarnation) {
        Links::exclude(self, incarnation);
    }
    fn last_heard(&self, incarnation: Incarnation) -> Option<Time> {
        Links::last_heard(self, incarnation)
    }
    fn links(&self) -> Option<Arc<Links>> {
        Some(self.clone())
    }
    fn stop(&self, leaving: bool) {
        if leaving {
            Links::leave(self);
        } else {
            Links::stop(self);
        }
    }
}
