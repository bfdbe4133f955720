//! A client for named services. The client connects to one node at a time and is not a cluster member.
//!
//! The client tries the next address only if the request certainly had no effect: the node was unreachable, was
//! busy, or lacks the service. If the outcome is unknown, the caller decides whether to retry.
//!
//! A write with an unknown outcome may still arrive. So the client numbers its writes to the cloud's documents, and the log
//! refuses a number below the last one that it has applied.

use super::request_handlers::STATS;
use crate::base::error::CallError;
use crate::base::error::texts::{self, Cause};
use crate::base::id::Kind;
use crate::base::time::CENTURY;
use crate::protocol::request::{Message, Params, ReplyStatus, service_name};
use crate::runtime::transport::Security;
use crate::runtime::transport::client::{ClientError, ClientLink};
use bytes::Bytes;
use serde_json::Value;
use std::hash::{BuildHasher, RandomState};
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

/// Default timeout of a call: see [`NodeClient::timeout`].
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The named services that write to the documents of a cloud (`service/cloud.rs`). The client numbers its calls to
/// them.
const ORDERED_SERVICES: [&str; 4] = ["CreateCollection", "DeleteCollection", "AddDocument", "DeleteDocument"];
/// The parameter that orders such a write: `<session>:<number>`, in decimal. Nodes of version 0.3 ignore it.
pub(crate) const SESSION: &str = "session";

/// A blocking client for named services. A client makes one call at a time, so create one for each thread.
///
/// A write to the documents of a cloud may take effect after its call has failed, but not after a later write of this client.
///
/// ```no_run
/// use nodewright::{NodeClient, Security};
///
/// # fn main() -> Result<(), nodewright::error::CallError> {
/// let mut client = NodeClient::connect(["127.0.0.1:8888", "127.0.0.1:8889"], Security::LoopbackOnly)?;
/// let answer = client.send_data(b"hello", "echo")?;
/// println!("{} bytes; {}", answer.len(), client.collect_stats()?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct NodeClient {
    pub(crate) addresses: Vec<String>,
    /// The address in use, or to be tried next.
    at: usize,
    security: Security,
    link: Option<ClientLink>,
    /// Set if the current host name resolves to several nodes: the address of the connected node, and the addresses of
    /// all.
    resolved: Option<(SocketAddr, Vec<SocketAddr>)>,
    /// The nodes that could not serve the present call.
    tried: Vec<SocketAddr>,
    timeout: Duration,
    next_id: u64,
    /// The random id of this client's session, and the number of its last write.
    session: (u64, u32),
}

/// The result of one attempt at one node.
enum CallAttempt {
    Answered(Result<Bytes, CallError>),
    /// The request had no effect, so it can be sent to another node.
    NotDone(String),
}

impl NodeClient {
    /// Connects to the first of `addresses` (`host:port`) that answers.
    ///
    /// # Errors
    /// All connection attempts failed. The error gives the reason for each address.
    pub fn connect<A: Into<String>>(
        addresses: impl IntoIterator<Item = A>,
        security: Security,
    ) -> Result<Self, CallError> {
        let addresses = addresses.into_iter().map(Into::into).collect();
        let (link, resolved, tried) = Default::default();
        let mut client = NodeClient {
            addresses,
            at: 0,
            security,
            link,
            resolved,
            tried,
            timeout: TIMEOUT,
            next_id: 1,
            session: new_session(),
        };
        client.try_each_node(Instant::now() + TIMEOUT, |client, deadline| match client.current_link(deadline) {
            Ok(_) => CallAttempt::Answered(Ok(Bytes::new())),
            Err(why) => CallAttempt::NotDone(why),
        })?;
        Ok(client)
    }

    /// Sets the timeout of all later calls. Default: 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the timeout of all later calls, and returns the previous one.
    #[cfg(all(feature = "cli", feature = "ring"))]
    pub(crate) fn replace_timeout(&mut self, timeout: Duration) -> Duration {
        std::mem::replace(&mut self.timeout, timeout)
    }

    /// Returns the name of the connected node.
    pub fn node_name(&self) -> Option<&str> {
        self.link.as_ref().map(ClientLink::node_name)
    }

    /// Sends `data` to `service` and blocks until the answer arrives.
    ///
    /// # Errors
    /// [`CallError::Refused`]: the request had no effect. After any other error, the outcome is unknown.
    pub fn send_data(&mut self, data: &[u8], service: &str) -> Result<Bytes, CallError> {
        self.send_data_with_params(data, service, &[])
    }

    /// Sends `data` and named parameters to `service`, and blocks until the answer arrives.
    ///
    /// # Errors
    /// As [`NodeClient::send_data`].
    pub fn send_data_with_params(
        &mut self,
        data: &[u8],
        service: &str,
        params: &[(&str, &str)],
    ) -> Result<Bytes, CallError> {
        let mut params: Params = params.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        if ORDERED_SERVICES.contains(&service) {
            if self.session.1 == u32::MAX {
                self.session = new_session();
            }
            self.session.1 += 1;
            params.push((SESSION.into(), format!("{}:{}", self.session.0, self.session.1)));
        }
        self.ask(&service_name(service), params, data)
    }

    /// Returns the statistics of all nodes that the connected node can reach, by node name.
    ///
    /// # Errors
    /// As [`NodeClient::send_data`].
    pub fn collect_stats(&mut self) -> Result<Value, CallError> {
        let text = self.ask(STATS, vec![("all".into(), "true".into())], &[])?;
        serde_json::from_slice(&text).map_err(|error| CallError::Failed(format!("invalid JSON answer: {error}")))
    }

    /// Returns the statistics of the connected node alone.
    #[cfg(all(feature = "cli", any(feature = "actors", feature = "ring")))]
    pub(crate) fn own_stats(&mut self) -> Result<Value, CallError> {
        let text = self.ask(STATS, Vec::new(), &[])?;
        serde_json::from_slice(&text).map_err(|error| CallError::Failed(format!("invalid JSON answer: {error}")))
    }

    pub(super) fn ask(&mut self, name: &str, params: Params, body: &[u8]) -> Result<Bytes, CallError> {
        self.try_each_node(Instant::now() + self.timeout.min(CENTURY), |client, deadline| {
            client.attempt(name, params.clone(), body, deadline)
        })
    }

    /// Tries each node once, starting with the current one.
    fn try_each_node(
        &mut self,
        deadline: Instant,
        mut attempt: impl FnMut(&mut Self, Instant) -> CallAttempt,
    ) -> Result<Bytes, CallError> {
        let mut reasons = Vec::new();
        let mut names = self.addresses.len();
        self.tried.clear();
        while names > 0 {
            match attempt(self, deadline) {
                CallAttempt::Answered(answer) => return answer,
                CallAttempt::NotDone(why) => reasons.push(why),
            }
            self.link = None;
            let has_untried = self.resolved.take().is_some_and(|(node, all)| {
                self.tried.push(node);
                all.iter().any(|it| !self.tried.contains(it))
            });
            if !has_untried {
                (names, self.at) = (names - 1, (self.at + 1) % self.addresses.len());
            }
        }
        let reasons = if reasons.is_empty() { "there is no address".to_string() } else { reasons.join("; ") };
        Err(CallError::Refused(reasons))
    }

    /// Returns the connection to the current address, and connects first if necessary.
    fn current_link(&mut self, deadline: Instant) -> Result<&mut ClientLink, String> {
        if self.link.is_none() {
            let left = deadline.saturating_duration_since(Instant::now()).min(CONNECT_TIMEOUT);
            let address = self.addresses[self.at].as_str();
            let mut nodes = Vec::from_iter(address.to_socket_addrs().map_err(|error| format!("{address}: {error}"))?);
            let all = are_several_nodes(&nodes).then(|| nodes.clone());
            nodes.retain(|node| all.is_none() || !self.tried.contains(node));
            let link = ClientLink::connect(&nodes[..], &self.security, left);
            self.resolved = link.as_ref().ok().and_then(ClientLink::peer).zip(all);
            self.link = Some(link.map_err(|error| format!("{address}: {error}"))?);
        }
        self.link.as_mut().ok_or_else(|| "no link".to_string())
    }

    /// Sends the request to the current node and waits for the reply.
    fn attempt(&mut self, name: &str, params: Params, body: &[u8], deadline: Instant) -> CallAttempt {
        let id = self.next_id;
        self.next_id += 1;
        let left = deadline.saturating_duration_since(Instant::now());
        let within_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let head = Message::Request { id, kind: Kind::of(name), version: 1, within_ms, params };
        let mut block = Vec::new();
        head.put(body, &mut block);
        let link = match self.current_link(deadline) {
            Ok(link) => link,
            Err(why) => return CallAttempt::NotDone(why),
        };
        let outcome = exchange(link, id, block.into(), deadline);
        let node = link.node_name().to_string();
        match outcome {
            Ok((ReplyStatus::Done, answer)) => CallAttempt::Answered(Ok(answer)),
            Ok((ReplyStatus::NoHandler, _)) => CallAttempt::NotDone(texts::no_service(&node, name)),
            Ok((ReplyStatus::Busy, _)) => CallAttempt::NotDone(texts::node_busy(&node)),
            // A node that was removed from the cluster still accepts connections, but refuses the request. Try the next
            // node.
            Ok((ReplyStatus::Refused(why), _)) if Cause::ReplicaDisabled.is_in(&why) => {
                CallAttempt::NotDone(texts::refused_by(&node, name, &why))
            }
            Ok((ReplyStatus::Refused(why), _)) => {
                CallAttempt::Answered(Err(CallError::Refused(texts::refused_by(&node, name, &why))))
            }
            Ok((ReplyStatus::Failed(why), _)) => {
                CallAttempt::Answered(Err(CallError::Failed(format!("{name} at {node}: {why}"))))
            }
            Err(ClientError::NotDone(why)) => CallAttempt::NotDone(why),
            Err(ClientError::Unknown(why)) => {
                self.link = None; // a late reply must not be mistaken for the reply to a later request
                CallAttempt::Answered(Err(CallError::Failed(format!("{name} at {node}: {why}"))))
            }
        }
    }
}

fn new_session() -> (u64, u32) {
    // `RandomState` is seeded with the system's randomness, so the hash of any value is a random session id.
    (RandomState::new().hash_one(()), 0)
}

/// Returns whether the addresses of a name lead to several nodes. An IPv4 and an IPv6 address may be one node.
pub(crate) fn are_several_nodes(addresses: &[SocketAddr]) -> bool {
    addresses.len() > 2 || matches!(addresses, [one, other] if one.is_ipv4() == other.is_ipv4())
}

/// Sends a request and waits for its reply. Drops replies to earlier requests.
fn exchange(
    link: &mut ClientLink,
    id: u64,
    block: Bytes,
    deadline: Instant,
) -> Result<(ReplyStatus, Bytes), ClientError> {
    let component = Kind::of("request");
    link.send(component, block)?;
    loop {
        let answers = link.next(component, deadline)?;
        for (message, body) in Message::take(&answers) {
            match message {
                Message::Reply { id: answered, outcome } if answered == id => return Ok((outcome, body)),
                _ => {}
            }
        }
    }
}
