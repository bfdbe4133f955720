//! Typed requests for the user's components.

use super::message_body::MessageBody;
use super::outgoing_request::{NodeRef, typed_answer, typed_request};
use super::services::{Services, ServicesSignal};
use crate::base::error::CallError;
use crate::component::{Answers, Call, Context, Reply};
use crate::protocol::request::PatientRequest;
use std::fmt;
use std::marker::PhantomData;

/// A typed request as a [`Call`], for components: `R` is the answer. The call's deadline is the request's deadline.
///
/// It behaves as [`Running::request`](crate::Running::request), on any node that a [`Node`](crate::Node) has built.
///
/// ```
/// # use nodewright::component::{Context, Input, NetComponent};
/// # use nodewright::{Ask, CallError, Encoding, MessageBody, error::Fault};
/// # use std::time::Duration;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Number(u64);
/// # impl MessageBody for Number {
/// #     const KIND: &'static str = "number";
/// #     const ENCODING: Encoding = Encoding::SelfDescribing;
/// # }
/// struct Curious(Option<Number>);
///
/// impl NetComponent for Curious {
///     const NAME: &'static str = "curious";
///     type Message = ();
///     type Signal = Result<Number, CallError>;
///
///     fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
///         match input {
///             Input::Started(_) => {
///                 let deadline = cx.now() + Duration::from_secs(5);
///                 cx.call(Ask::<Number>::new("beta", &Number(12)), deadline, |answer| answer);
///             }
///             Input::Signal(answer) => self.0 = answer.ok(),
///             _ => {}
///         }
///         Ok(())
///     }
/// }
/// ```
pub struct Ask<R> {
    request: Result<PatientRequest, CallError>,
    answer: PhantomData<fn() -> R>,
}

impl<R: MessageBody> Ask<R> {
    /// Encodes `request` for the node `to`. If it cannot be encoded, the call is refused.
    pub fn new<'w, Q: MessageBody>(to: impl Into<NodeRef<'w>>, request: &Q) -> Self {
        Ask { request: typed_request::<Q, R>(to.into(), request), answer: PhantomData }
    }
}

// The component `request` runs on the threads of the links, and restarts the node if it fails. So the user's
// `Deserialize` runs in `services`.
impl<R: MessageBody + Send + 'static> Call for Ask<R> {
    type To = Services;
    type Reply = R;
    type Error = CallError;
}

impl<R: MessageBody + Send + 'static> Answers<Ask<R>> for Services {
    fn answer(&mut self, ask: Ask<R>, reply: Reply<Ask<R>>, cx: &mut Context<'_, Self>) {
        match ask.request {
            Ok(request) => cx.call(request, reply.deadline(), move |answer| {
                ServicesSignal::then(move |cx| reply.send(typed_answer(answer), cx))
            }),
            Err(refusal) => reply.send(Err(refusal), cx),
        }
    }
}

impl<R> fmt::Debug for Ask<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.request {
            Ok(request) => write!(f, "Ask({} to {:?})", request.name, request.to),
            Err(refusal) => write!(f, "Ask({refusal})"),
        }
    }
}
