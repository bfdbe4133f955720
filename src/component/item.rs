//! Type-erased inputs, which the mailboxes of both drivers carry.

use super::call::AnyCall;
use super::effect::{Erased, ReplyTo, StreamId, Token};
use super::input::{DeliveredBatch, DiskDone, LoadSample, Progress, RequestNumber, StartInfo, StreamInput, Target};
use super::members::PeerChange;
use super::timers::TimerId;
use crate::base::codec::Batch;
use crate::base::error::CallError;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind, MessageId};
use crate::base::time::Time;
use bytes::Bytes;
use std::io;

/// A type-erased input. The [`Adapter`](super::Adapter) restores its types.
#[derive(Debug)]
pub enum ErasedInput {
    /// See [`Input::Started`](super::Input::Started).
    Started(StartInfo),
    /// A block of messages from the same component on another node.
    Messages {
        /// The sender.
        from: Incarnation,
        /// The block: see [`crate::base::codec`].
        block: Bytes,
    },
    /// See [`Input::Request`](super::Input::Request).
    Request {
        /// The requesting component.
        from: Kind,
        /// The receivers.
        target: Target,
        /// The messages.
        batch: Batch,
    },
    /// A batch delivered on this component's channel.
    Delivered(DeliveredBatch),
    /// See [`Input::Progress`](super::Input::Progress).
    Progress(Progress),
    /// See [`Input::Event`](super::Input::Event).
    Event(AnyEvent),
    /// A timer has fired.
    Timer(TimerId),
    /// A [typed call](super::call).
    Call {
        /// The type-erased call.
        call: AnyCall,
        /// The receiver of the answer.
        reply_to: ReplyTo,
        /// The caller's deadline, in the node's time.
        deadline: Time,
    },
    /// The answer to a call of this component, which becomes an
    /// [`Input::Signal`](super::Input::Signal).
    Reply {
        /// The call's token.
        token: Token,
        /// The answer.
        value: Result<Erased, CallError>,
    },
    /// A job is done.
    Done {
        /// The job's token.
        token: Token,
        /// The job's result; `None` if the job panicked.
        done: Option<Erased>,
    },
    /// See [`Input::Disk`](super::Input::Disk).
    Disk {
        /// The operation's token.
        token: Token,
        /// Its result.
        result: io::Result<DiskDone>,
    },
    /// See [`Input::Stream`](super::Input::Stream).
    Stream {
        /// The affected stream.
        id: StreamId,
        /// The stream event.
        input: StreamInput,
    },
    /// See [`Input::Peer`](super::Input::Peer).
    Peer(PeerChange),
    /// See [`Input::Credit`](super::Input::Credit).
    Credit {
        /// The peer that acknowledged.
        incarnation: Incarnation,
        /// Number of bytes acknowledged.
        bytes: u64,
    },
    /// See [`Input::Consumed`](super::Input::Consumed).
    Consumed {
        /// The channel.
        channel: Kind,
        /// Number of bytes handled.
        bytes: u64,
    },
    /// See [`Input::Load`](super::Input::Load).
    Load(LoadSample),
    /// Requests the component's state in human-readable form. The answer is an
    /// [`Inspection`](super::Inspection).
    Inspect(ReplyTo),
    /// Requests a description of a message's state. The answer is an
    /// `Option<String>`.
    Explain(MessageId, ReplyTo),
    /// Requests the state of a broadcast from a delivery component. The answer is an
    /// `Option<RequestState>`.
    ExplainRequest(RequestNumber, ReplyTo),
    /// See [`Input::Stop`](super::Input::Stop).
    Stop,
}

/// Opens the answer to `Inspect`, `Explain` or `ExplainRequest`. `T` is the type that the variant names.
pub(crate) fn description<T: 'static>(answer: Erased) -> Option<T> {
    answer.downcast().ok().map(|answer| *answer)
}
