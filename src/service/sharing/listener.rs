//! The incoming channels of a directory or a peer: authentication, and the limits for each caller.

use super::channel::{Channel, ChannelCodec, ChannelEnd};
use super::identity::PersonId;
use super::records::CircleId;
use super::secret::{Entropy, Secret};
use super::wire::{Conditional, PeerRequest, PeerResponse};
use crate::base::connection_limit::{ConnectionId, ConnectionLimit};
use crate::component::{Context, Inspection, NetComponent, StreamId, StreamInput, StreamOp};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Maximum number of unanswered requests on one channel. A peer needs at most seven.
const REQUESTS_MAX: usize = 8;
/// A channel is closed if the caller leaves more than this number of bytes unread.
const UNREAD_BYTES_MAX: usize = 8 << 20;
const CHANNELS_PER_PERSON_MAX: usize = 16;
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The sender of a request, who has signed a `Hello` on this channel.
#[derive(Clone, Copy, Debug)]
pub struct Requester {
    stream: StreamId,
    request: u64,
    pub(super) circle: CircleId,
    pub(super) person: PersonId,
}

struct IncomingChannel {
    channel: Channel,
    connection: ConnectionId,
    /// The signer of the `Hello`. Any stranger can sign with a new key.
    signer: Option<(CircleId, PersonId)>,
    /// Whether the signer has received a `Welcome`.
    is_member: bool,
    unanswered: usize,
}

impl IncomingChannel {
    /// Returns the signer, or `None` if the protocol forbids the request now.
    fn authenticate(&mut self, request: &PeerRequest) -> Option<(CircleId, PersonId)> {
        let PeerRequest::Hello(hello) = request else { return self.signer.filter(|_| self.is_member) };
        let introduction = &hello.value.introduction;
        let is_for_this_channel = self.channel.codec.handshake_hash() == Some(hello.value.handshake);
        if self.signer.is_some() || !is_for_this_channel || !hello.is_from(introduction.person) {
            return None;
        }
        self.signer = Some((introduction.circle, introduction.person));
        self.signer
    }
}

pub(super) struct Listener {
    /// The private key that callers expect. Connections are refused until the key is known.
    pub(super) key: Option<Secret>,
    entropy: Entropy,
    channels: BTreeMap<StreamId, IncomingChannel>,
    /// Channels of members count as busy, so strangers displace only each other.
    limit: ConnectionLimit<StreamId>,
    malformed: u64,
}

impl Listener {
    pub(super) fn new(key: Option<Secret>, channels_max: usize, entropy: Entropy) -> Self {
        let limit = ConnectionLimit::new(channels_max, Duration::MAX);
        Listener { key, entropy, channels: BTreeMap::new(), limit, malformed: 0 }
    }

    /// Handles an input of an incoming stream. Each returned request needs one call of [`Listener::respond`].
    pub(super) fn handle(
        &mut self,
        stream: StreamId,
        input: StreamInput,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> Vec<(Requester, Conditional<PeerRequest>)> {
        if let StreamInput::Opened { name, .. } = &input {
            self.accept(stream, name, cx);
        }
        self.read(stream, input, cx).unwrap_or_else(|end| {
            self.malformed += u64::from(end == ChannelEnd::Malformed);
            self.close(stream, cx);
            Vec::new()
        })
    }

    fn accept(&mut self, stream: StreamId, address: &str, cx: &mut Context<'_, impl NetComponent>) {
        let Some(key) = &self.key else { return cx.stream(stream, StreamOp::Reset("not ready".into())) };
        let channel = Channel::new(stream, ChannelCodec::server(key, &self.entropy), cx.now());
        let ip = address.parse().map_or(Ipv4Addr::UNSPECIFIED.into(), |address: SocketAddr| address.ip());
        let (connection, displaced) = self.limit.connected(ip, stream, cx.now());
        let incoming = IncomingChannel { channel, connection, signer: None, is_member: false, unanswered: 0 };
        self.channels.insert(stream, incoming);
        if let Some(displaced) = displaced {
            self.close(displaced, cx);
        }
    }

    fn read(
        &mut self,
        stream: StreamId,
        input: StreamInput,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> Result<Vec<(Requester, Conditional<PeerRequest>)>, ChannelEnd> {
        let incoming = self.channels.get_mut(&stream).ok_or(ChannelEnd::Closed)?;
        let mut requests = Vec::new();
        let received: Vec<(u64, Conditional<PeerRequest>)> = incoming.channel.handle(input, cx)?;
        for (id, request) in received {
            let (circle, person) = incoming.authenticate(&request.value).ok_or(ChannelEnd::Malformed)?;
            incoming.unanswered += 1;
            if incoming.unanswered > REQUESTS_MAX {
                return Err(ChannelEnd::Malformed);
            }
            self.limit.progress(incoming.connection, cx.now());
            requests.push((Requester { stream, request: id, circle, person }, request));
        }
        Ok(requests)
    }

    /// Sends a response. A `Welcome` allows the caller to send further requests.
    pub(super) fn respond(&mut self, to: Requester, response: &PeerResponse, cx: &mut Context<'_, impl NetComponent>) {
        if let PeerResponse::Welcome(_) = response {
            self.admit(to, cx);
        }
        let Some(incoming) = self.channels.get_mut(&to.stream) else { return };
        incoming.unanswered -= 1;
        incoming.channel.send(to.request, response, cx);
        if incoming.channel.codec.outgoing.len() > UNREAD_BYTES_MAX {
            self.close(to.stream, cx);
        }
    }

    fn admit(&mut self, member: Requester, cx: &mut Context<'_, impl NetComponent>) {
        let Some(incoming) = self.channels.get_mut(&member.stream) else { return };
        incoming.is_member = true;
        incoming.channel.codec.trust();
        let displaced = self.limit.request_begins(incoming.connection, cx.now()).unwrap_or(Some(member.stream));
        let signer = incoming.signer;
        let mut same_person = self.channels.iter().rev().filter(|(_, other)| other.is_member && other.signer == signer);
        let oldest = same_person.nth(CHANNELS_PER_PERSON_MAX).map(|(stream, _)| *stream);
        for stream in displaced.into_iter().chain(oldest) {
            self.close(stream, cx);
        }
    }

    pub(super) fn close_silent(&mut self, cx: &mut Context<'_, impl NetComponent>) {
        let silent = self.channels.values().filter(|incoming| incoming.channel.silence(cx.now()) > SILENCE_MAX);
        for stream in silent.map(|incoming| incoming.channel.stream).collect::<Vec<_>>() {
            self.close(stream, cx);
        }
    }

    fn close(&mut self, stream: StreamId, cx: &mut Context<'_, impl NetComponent>) {
        if let Some(incoming) = self.channels.remove(&stream) {
            self.limit.closed(incoming.connection);
            incoming.channel.close(cx);
        }
    }

    pub(super) fn inspect(&self, into: &mut Inspection) {
        into.row("connected peers", self.channels.values().filter(|incoming| incoming.is_member).count());
        into.row("malformed connections", self.malformed);
    }
}
