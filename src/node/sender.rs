//! Messages that callbacks send.
//!
//! Callbacks exist before the node runs, and in the simulator a node has no handle at all. So a callback's message
//! goes through a queue until there is a handle:
//!
//! ```text
//! on threads        callback -> queue -> start() takes the queue; from then on straight to the delivery
//! in the simulator  callback -> queue -> the component `app` takes the queue after each step
//! ```

use super::body::Body;
use super::error::SendError;
use super::message_body::{MessageBody, encode};
use super::outgoing_request::NodeRef;
use super::send_path::SendPath;
use super::send_route::{MESSAGE_BYTES_MAX, SendRoute, alone};
use super::send_window::WaitPolicy;
use crate::base::envelope::Content;
use crate::base::id::NodeId;
use crate::protocol::delivery::Delivery;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of messages queued before the node starts.
const WAITING_MAX: usize = 1024;

/// Sends messages of a node from its callbacks. Clones belong to the same node.
///
/// Get one from [`Node::sender`](super::Node::sender) before the node starts, and move it into a callback. To answer a
/// message, [`Message::reply`](super::Message::reply) is shorter. Sending never blocks in a callback: a message is
/// refused if the send window is full.
///
/// ```no_run
/// use nodewright::Node;
/// use nodewright::Delivery;
/// use nodewright::{LeaderElected, LeaderElection, RankBy};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut node = Node::new("alpha", 0, 5);
/// let sender = node.sender();
/// node.has_election(LeaderElection::from(RankBy::Id).elect_in_minority(true));
/// node.has_uniform_reliable_delivery().on_event(move |elected: &LeaderElected| {
///     if let Err(error) = sender.broadcast(Delivery::Uniform, format!("I follow {}", elected.name)) {
///         eprintln!("{error}");
///     }
/// });
/// node.start()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct NodeSender {
    /// A lock, because callbacks and other threads of the program may send at the same time. It is held to look at the
    /// state, never while a message is sent.
    state: Arc<Mutex<State>>,
}

enum State {
    /// The node has no handle: it has not started yet, or it is simulated.
    Waiting(Vec<Outgoing>),
    Started(Arc<SendPath>),
    Stopped,
}

impl Default for State {
    fn default() -> Self {
        State::Waiting(Vec::new())
    }
}

/// A message that waits for the node's start.
pub(super) struct Outgoing {
    pub(super) to: Recipient,
    /// The message in wire format.
    pub(super) message: Vec<u8>,
}

/// The receivers of a message.
#[derive(Clone, Debug)]
pub(super) enum Recipient {
    All(Delivery),
    Id(NodeId),
    Name(String),
}

impl Recipient {
    /// Sends a message for a callback, which has no use for a receipt.
    fn submit(&self, path: &SendPath, content: Content<'_>) -> Result<(), SendError> {
        let route = match self {
            Recipient::All(via) => SendRoute::to_all(*via),
            Recipient::Id(node) => path.route_to((*node).into())?,
            Recipient::Name(name) => path.route_to(name.as_str().into())?,
        };
        path.submit(route, alone(content, route.is_private())?, WaitPolicy::Forever).map(drop)
    }
}

impl From<NodeRef<'_>> for Recipient {
    fn from(whom: NodeRef<'_>) -> Self {
        match whom {
            NodeRef::Id(id) => Recipient::Id(id),
            NodeRef::Name(name) => Recipient::Name(name.into()),
        }
    }
}

impl NodeSender {
    /// Broadcasts to all members, as [`Running::broadcast`](super::Running::broadcast).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn broadcast<'b>(&self, delivery: Delivery, body: impl Into<Body<'b>>) -> Result<(), SendError> {
        self.send_content(Recipient::All(delivery), Content::Bytes(&body.into().0))
    }

    /// Broadcasts a typed message, as [`Running::broadcast_typed`](super::Running::broadcast_typed).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn broadcast_typed<T: MessageBody>(&self, delivery: Delivery, value: &T) -> Result<(), SendError> {
        let (envelope, body) = encode(value)?;
        self.send_content(Recipient::All(delivery), Content::Typed(envelope, &body))
    }

    /// Sends a private message to one node, as [`Running::send`](super::Running::send).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send<'w, 'b>(&self, to: impl Into<NodeRef<'w>>, body: impl Into<Body<'b>>) -> Result<(), SendError> {
        self.send_content(to.into().into(), Content::Bytes(&body.into().0))
    }

    /// Sends a typed private message to one node, as [`Running::send_typed`](super::Running::send_typed).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send_typed<'w, T: MessageBody>(&self, to: impl Into<NodeRef<'w>>, value: &T) -> Result<(), SendError> {
        let (envelope, body) = encode(value)?;
        self.send_content(to.into().into(), Content::Typed(envelope, &body))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send_content(&self, to: Recipient, content: Content<'_>) -> Result<(), SendError> {
        let (Content::Bytes(body) | Content::Typed(_, body)) = content;
        if body.len() > MESSAGE_BYTES_MAX {
            return Err(SendError::TooLarge { bytes: body.len(), most: MESSAGE_BYTES_MAX });
        }
        let path = match &mut *self.state() {
            State::Waiting(waiting) if waiting.len() < WAITING_MAX => {
                let mut message = Vec::new();
                match to {
                    Recipient::All(_) => content.put(&mut message),
                    _ => content.put_private(&mut message),
                }
                waiting.push(Outgoing { to, message });
                return Ok(());
            }
            State::Waiting(_) => return Err(SendError::BetweenIncarnations),
            State::Started(path) => path.clone(),
            State::Stopped => return Err(SendError::Stopping),
        };
        to.submit(&path, content)
    }

    /// Takes the waiting messages, to send them in the simulator.
    pub(super) fn take_waiting(&self) -> Vec<Outgoing> {
        match &mut *self.state() {
            State::Waiting(waiting) => std::mem::take(waiting),
            _ => Vec::new(),
        }
    }

    /// Sends the waiting messages through `path`, and all later ones.
    pub(super) fn started(&self, path: Arc<SendPath>) {
        let before = std::mem::replace(&mut *self.state(), State::Started(path.clone()));
        let State::Waiting(waiting) = before else { return };
        for Outgoing { to, message } in waiting {
            let sent = Content::take(&message).map(|content| to.submit(&path, content));
            if let Some(Err(error)) = sent {
                log::warn!(target: "nodewright::node", "a callback's message to {to:?}: {error}");
            }
        }
    }

    /// Refuses all later messages. Drops the path, whose runtime holds this sender, to break the reference cycle.
    pub(super) fn stopped(&self) {
        let before = std::mem::replace(&mut *self.state(), State::Stopped);
        drop(before); // after the lock: the path may be the last one
    }
}

impl fmt::Debug for NodeSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self.state() {
            State::Waiting(_) => "NodeSender(before the start)",
            State::Started(_) => "NodeSender(running)",
            State::Stopped => "NodeSender(stopped)",
        })
    }
}
