//! Outgoing channels. [`PeerConnection`] is one channel to a node or to another peer, and sends the `Hello` as soon as
//! the handshake is complete. [`ClusterConnection`] keeps one to the cluster.

use crate::base::time::Time;
use crate::component::{Context, NetComponent, StreamId, StreamInput, StreamOp};
use crate::service::sharing::channel::{Channel, ChannelCodec, ChannelEnd, PROTOCOL};
use crate::service::sharing::error::Refusal;
use crate::service::sharing::identity::{ExchangeKey, Identity, PictureId};
use crate::service::sharing::secret::Entropy;
use crate::service::sharing::wire::{Hello, Introduction, PeerRequest, PeerResponse};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time limit of the handshake. A running process answers at once, so the limit is short, and a paused one is noticed
/// soon.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection that is silent for this time counts as dead. A healthy node sends a page of changes at least every 6
/// seconds.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// Opens connections in the name of this peer.
#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) identity: Arc<Identity>,
    pub(super) introduction: Introduction,
    pub(super) entropy: Entropy,
}

impl Dialer {
    pub(super) fn dial(
        &self,
        address: &str,
        key: ExchangeKey,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> PeerConnection {
        let stream = cx.open_stream(StreamOp::Connect { address: address.into(), protocol: PROTOCOL });
        let channel = Channel::new(stream, ChannelCodec::caller(key, &self.entropy), cx.now());
        PeerConnection { channel, unsent_hello: Some(Box::new(self.clone())), last_request: 0 }
    }
}

pub(super) struct PeerConnection {
    channel: Channel,
    unsent_hello: Option<Box<Dialer>>,
    last_request: u64,
}

impl PeerConnection {
    pub(super) fn stream(&self) -> StreamId {
        self.channel.stream
    }

    /// Returns the received responses with the ids of their requests. The first response answers the `Hello`.
    pub(super) fn handle(
        &mut self,
        input: StreamInput,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> Result<Vec<(u64, PeerResponse)>, ChannelEnd> {
        let responses = self.channel.handle(input, cx)?;
        if let Some(handshake) = self.channel.codec.handshake_hash()
            && let Some(me) = self.unsent_hello.take()
        {
            let hello = me.identity.sign(Hello { handshake, introduction: me.introduction });
            self.send(&PeerRequest::Hello(Box::new(hello)), cx);
        }
        Ok(responses)
    }

    /// Sends a [`PeerRequest`], which a precondition may follow, and returns its id.
    pub(super) fn send(&mut self, request: &impl Serialize, cx: &mut Context<'_, impl NetComponent>) -> u64 {
        self.last_request += 1;
        self.channel.send(self.last_request, request, cx);
        self.last_request
    }

    pub(super) fn is_dead(&self, now: Time) -> bool {
        self.channel.silence(now) > if self.unsent_hello.is_some() { HANDSHAKE_TIMEOUT } else { SILENCE_MAX }
    }

    pub(super) fn close(self, cx: &mut Context<'_, impl NetComponent>) {
        self.channel.close(cx);
    }
}

/// The pause after all nodes have failed. The pause grows with each round, up to ten times this value.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
const PAUSE_AFTER_REJECTION: Duration = Duration::from_secs(60);

/// The purpose of a request. Each topic has at most one request in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Topic {
    Hello,
    Changes,
    Command,
    Piece(PictureId),
}

/// The connection to the cluster. Uses one node at a time, and moves to the next node after a failure.
pub(super) struct ClusterConnection {
    servers: Vec<String>,
    key: ExchangeKey,
    current: usize,
    connection: Option<PeerConnection>,
    /// The session, while the connection is usable.
    pub(super) session: Option<u64>,
    pub(super) rejected: Option<Refusal>,
    unanswered: BTreeMap<u64, Topic>,
    failures: usize,
    retry_at: Time,
    /// The cluster's time in seconds, and the local time at which that value arrived.
    pub(super) clock: (u64, Time),
}

impl ClusterConnection {
    /// `first` selects the first node. Random values spread the peers over the nodes.
    pub(super) fn new(servers: Vec<String>, key: ExchangeKey, first: usize) -> Self {
        ClusterConnection {
            current: first % servers.len().max(1),
            servers,
            key,
            connection: None,
            session: None,
            rejected: None,
            unanswered: BTreeMap::new(),
            failures: 0,
            retry_at: Time::ZERO,
            clock: (0, Time::ZERO),
        }
    }

    pub(super) fn connected_to(&self) -> Option<String> {
        self.session.and(self.servers.get(self.current)).cloned()
    }

    /// Estimates the cluster's time.
    pub(super) fn time(&self, now: Time) -> u64 {
        self.clock.0.saturating_add(now.since(self.clock.1).as_secs())
    }

    pub(super) fn owns(&self, stream: StreamId) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.stream() == stream)
    }

    pub(super) fn can_send(&self, topic: Topic) -> bool {
        self.session.is_some() && self.unanswered.values().all(|waiting| *waiting != topic)
    }

    /// Sends a request if possible. A sent request gets one response, at worst `Unavailable`.
    pub(super) fn send(
        &mut self,
        topic: Topic,
        request: &impl Serialize,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> bool {
        let can_send = self.can_send(topic);
        if let Some(connection) = self.connection.as_mut().filter(|_| can_send) {
            self.unanswered.insert(connection.send(request, cx), topic);
        }
        can_send
    }

    /// Replaces a dead or missing connection. Returns the responses for requests that were lost.
    pub(super) fn maintain(
        &mut self,
        dialer: &Dialer,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> Vec<(Topic, PeerResponse)> {
        let is_dead = self.connection.as_ref().is_some_and(|connection| connection.is_dead(cx.now()));
        let lost = if is_dead { self.disconnect(cx) } else { Vec::new() };
        if self.connection.is_none() && self.retry_at <= cx.now() {
            self.connection = self.servers.get(self.current).map(|address| dialer.dial(address, self.key, cx));
        }
        lost
    }

    pub(super) fn handle(
        &mut self,
        input: StreamInput,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> Vec<(Topic, PeerResponse)> {
        let Some(Ok(received)) = self.connection.as_mut().map(|connection| connection.handle(input, cx)) else {
            return self.disconnect(cx);
        };
        let (mut responses, mut has_failed) = (Vec::new(), false);
        for (request, response) in received {
            let topic = self.unanswered.remove(&request).unwrap_or(Topic::Hello);
            match (topic, &response) {
                (Topic::Hello, PeerResponse::Welcome(session)) => {
                    (self.session, self.rejected, self.failures) = (Some(*session), None, 0);
                }
                (Topic::Changes, PeerResponse::Changes(_, now)) => self.clock = (*now, cx.now()),
                (Topic::Command, PeerResponse::Outcome { .. }) | (Topic::Piece(_), _) => {}
                (_, PeerResponse::Refused(refusal)) => (self.rejected, has_failed) = (Some(*refusal), true),
                _ => has_failed = true,
            }
            responses.push((topic, response));
        }
        if has_failed {
            responses.extend(self.disconnect(cx));
        }
        responses
    }

    fn disconnect(&mut self, cx: &mut Context<'_, impl NetComponent>) -> Vec<(Topic, PeerResponse)> {
        let Some(connection) = self.connection.take() else { return Vec::new() };
        connection.close(cx);
        self.session = None;
        self.current = (self.current + 1) % self.servers.len();
        self.failures += 1;
        if self.rejected.is_some() {
            self.retry_at = cx.now() + PAUSE_AFTER_REJECTION;
        } else if self.failures.is_multiple_of(self.servers.len()) {
            self.retry_at = cx.now() + ROUND_PAUSE * (self.failures / self.servers.len()).min(10) as u32;
        }
        std::mem::take(&mut self.unanswered).into_values().map(|topic| (topic, PeerResponse::Unavailable)).collect()
    }
}
