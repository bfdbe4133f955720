//! Configuration of the request component.

use super::{HandlerReply, Request};
use crate::base::id::Kind;
use crate::component::AnyCall;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A handler that runs inline, possibly on the thread that read the request. It must be short and must not block.
/// Its reply may depend only on the request and on state that it does not change. A panic fails the request, and
/// the node keeps running.
pub type InlineHandler = Arc<dyn Fn(&Request) -> HandlerReply + Send + Sync>;

/// A component that answers requests.
#[derive(Copy, Clone, Debug)]
pub struct ComponentRoute {
    /// The component.
    pub component: Kind,
    /// Converts a request into a call. The call's `Reply` is [`HandlerReply`], and its `Error` is
    /// [`CallError`](crate::base::error::CallError).
    pub wrap: fn(Request) -> AnyCall,
}

/// The handler for requests with a given name.
#[derive(Clone)]
pub enum RequestHandler {
    /// A short function that runs inline.
    Inline(InlineHandler),
    /// A component.
    Component(ComponentRoute),
}

impl fmt::Debug for RequestHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequestHandler::Inline(_) => f.write_str("in place"),
            RequestHandler::Component(route) => write!(f, "component {:?}", route.component),
        }
    }
}

/// Configuration of [`Requests`](super::Requests).
#[derive(Clone, Debug)]
pub struct Config {
    /// The handlers, by the hash of the request name.
    pub responders: BTreeMap<Kind, RequestHandler>,
    /// Maximum number of pending requests to one peer. Further requests are refused.
    pub asked_per_peer_max: usize,
    /// Maximum number of pending requests to all peers. Further requests are refused.
    pub asked_max: usize,
    /// Maximum number of requests from one peer that local components handle at once. Further requests are refused.
    pub serving_per_peer_max: usize,
    /// Maximum total number of requests that local components handle at once. Further requests are refused.
    pub serving_max: usize,
    /// Longest body of a request or a reply, at most 15 MiB. A longer one is
    /// refused before it is sent.
    pub body_bytes_max: usize,
    /// Maximum unacknowledged bytes on the link to one peer; at least `body_bytes_max`. Above this limit, requests
    /// to and from the peer are refused. Above twice the limit, the peer's requests are dropped without a reply.
    pub unacknowledged_bytes_max: u64,
    /// Maximum time for a component to handle a request, even if the requester would wait longer.
    pub serve_within_max: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            responders: BTreeMap::new(),
            asked_per_peer_max: 4096,
            asked_max: 16_384,
            serving_per_peer_max: 1024,
            serving_max: 4096,
            body_bytes_max: 8 << 20,
            unacknowledged_bytes_max: 32 << 20,
            serve_within_max: Duration::from_secs(600),
        }
    }
}

impl Config {
    /// Handles requests named `name` with an inline function.
    pub fn handle_inline(
        mut self,
        name: &str,
        respond: impl Fn(&Request) -> HandlerReply + Send + Sync + 'static,
    ) -> Self {
        self.responders.insert(Kind::of(name), RequestHandler::Inline(Arc::new(respond)));
        self
    }

    /// Hands requests named `name` to a component.
    pub fn handle_by_component(mut self, name: &str, route: ComponentRoute) -> Self {
        self.responders.insert(Kind::of(name), RequestHandler::Component(route));
        self
    }

    /// Returns a description of an invalid setting and its valid range; `None` if the configuration is valid.
    #[cfg(feature = "lab")]
    pub fn fault(&self) -> Option<String> {
        const BODY_BYTES_MAX: usize = 15 << 20;
        if self.body_bytes_max > BODY_BYTES_MAX {
            return Some(format!("body_bytes_max is {}: links carry at most {BODY_BYTES_MAX}", self.body_bytes_max));
        }
        (self.unacknowledged_bytes_max < self.body_bytes_max as u64).then(|| {
            format!(
                "unacknowledged_bytes_max is {}, less than one body of {}: raise it",
                self.unacknowledged_bytes_max, self.body_bytes_max
            )
        })
    }
}
