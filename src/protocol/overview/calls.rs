//! The calls of the local node, and the request of clients.

use super::component::{ClusterMonitor, Cx, NAME};
use super::elapsed_ms;
use super::gauges::NodeGauges;
use super::values::{ClusterHistory, CopiesPage, HistorySpan, Overview};
use crate::base::error::CallError;
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{Answers, AnyCall, Call, Finding, Proof, Reply};
use crate::protocol::request::{ComponentRoute, HandlerReply, Request};

/// Name of the request for an [`Overview`], which the gauges follow. With the parameter `copies_after`, the answer is a
/// [`CopiesPage`].
pub const REQUEST: &str = "nodewright.overview";
/// Maximum number of callers that wait for one collection.
const CALLERS_MAX: usize = 1024;

/// Collects the state of all nodes.
pub struct ReadOverview;

/// Reads the gauges of the last collection.
pub struct ReadGauges;

/// Describes a failure that should keep clients from this node: of its log, or of a service that works elsewhere.
pub struct ReadOwnFailure;

/// Reads the local samples.
pub struct ReadHistory(pub HistorySpan);

/// Lists the copies of the files whose names follow `after`.
pub struct ReadCopies {
    pub after: String,
    pub limit: usize,
}

struct ClientRequest(Request);

/// Returns the route for [`REQUEST`].
pub fn route() -> ComponentRoute {
    ComponentRoute { component: Kind::of(NAME), wrap: |request| AnyCall::new(ClientRequest(request)) }
}

macro_rules! calls {
    ($($call:ty => $reply:ty),*) => {$(
        impl Call for $call {
            type To = ClusterMonitor;
            type Reply = $reply;
            type Error = CallError;
        }
    )*};
}

calls!(ReadOverview => Overview, ReadHistory => ClusterHistory, ReadCopies => CopiesPage, ClientRequest => HandlerReply);
calls!(ReadGauges => Vec<NodeGauges>, ReadOwnFailure => Option<String>);

impl ClusterMonitor {
    fn after_collection<Q: Call<Error = CallError>>(
        &mut self,
        reply: Reply<Q>,
        cx: Cx<'_, '_>,
        answer: impl FnOnce(&Self, &Overview, Cx<'_, '_>) -> Result<Q::Reply, CallError> + Send + 'static,
    ) {
        if self.callers.len() >= CALLERS_MAX {
            return reply.send(Err(CallError::Refused("too many callers wait for the overview: try again".into())), cx);
        }
        self.collect(Box::new(move |monitor, overview, cx| reply.send(answer(monitor, overview, cx), cx)), cx);
    }

    fn copies(&self, after: &str, limit: usize, cx: Cx<'_, '_>) -> Result<CopiesPage, CallError> {
        match &self.census {
            Some(census) => Ok(census.page(after, limit, &self.survey(cx))),
            None if self.config.has.files => {
                Err(CallError::Refused("the copies are not counted yet: try again".into()))
            }
            None => Ok(CopiesPage::default()),
        }
    }
}

impl Answers<ReadOverview> for ClusterMonitor {
    fn answer(&mut self, _: ReadOverview, reply: Reply<ReadOverview>, cx: Cx<'_, '_>) {
        self.after_collection(reply, cx, |_, overview, _| Ok(overview.clone()));
    }
}

impl Answers<ReadOwnFailure> for ClusterMonitor {
    fn answer(&mut self, _: ReadOwnFailure, reply: Reply<ReadOwnFailure>, cx: Cx<'_, '_>) {
        let mut failures = self.proofs.report(cx.now());
        failures.retain(|proof| proof.finding == Finding::Fails);
        if failures.is_empty() {
            return reply.send(Ok(None), cx);
        }
        self.after_collection(reply, cx, move |monitor, _, cx| {
            let survey = monitor.survey(cx);
            let counts = |it: &&Proof| it.service == Proof::LOG || survey.all().any(|node| node.serves(&it.service));
            Ok(failures
                .iter()
                .find(counts)
                .map(|it| format!("its {} fails: {}. {}", it.service, it.cause, it.next_step)))
        });
    }
}

impl Answers<ReadCopies> for ClusterMonitor {
    fn answer(&mut self, ReadCopies { after, limit }: ReadCopies, reply: Reply<ReadCopies>, cx: Cx<'_, '_>) {
        self.after_collection(reply, cx, move |monitor, _, cx| monitor.copies(&after, limit, cx));
    }
}

impl Answers<ReadGauges> for ClusterMonitor {
    fn answer(&mut self, _: ReadGauges, reply: Reply<ReadGauges>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.gauges.clone()), cx);
    }
}

impl Answers<ReadHistory> for ClusterMonitor {
    fn answer(&mut self, ReadHistory(span): ReadHistory, reply: Reply<ReadHistory>, cx: Cx<'_, '_>) {
        let start_ms = self.wall_ms(cx.now()).saturating_sub(elapsed_ms(Time::ZERO, cx.now()));
        // Whole seconds keep the time of a point the same in each answer.
        reply.send(Ok(self.history.read(span, start_ms / 1000 * 1000)), cx);
    }
}

impl Answers<ClientRequest> for ClusterMonitor {
    fn answer(&mut self, ClientRequest(request): ClientRequest, reply: Reply<ClientRequest>, cx: Cx<'_, '_>) {
        let after = request.param("copies_after").map(String::from);
        self.after_collection(reply, cx, move |monitor, overview, cx| {
            let encoded = match after {
                Some(after) => postcard::to_vec(&monitor.copies(&after, usize::MAX, cx)?),
                None => postcard::to_vec(&(overview, &monitor.gauges)),
            };
            encoded.map(|bytes| HandlerReply::Done(bytes.into())).map_err(|error| CallError::Failed(error.to_string()))
        });
    }
}
