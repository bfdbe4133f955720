//! Encrypted messages on a stream, and the listener that authenticates incoming ones.
//!
//! People do not have the cluster's secret, so they cannot use the links between nodes. A channel uses the Noise pattern
//! NK: the caller knows the public key of the other side, and then proves its own identity with a signed `Hello`.
//!
//! ```text
//! caller:  PROTOCOL, record (handshake), records ...      record  = length (u16), encrypted bytes
//! server:            record (handshake), records ...      message = length (u32), request id, value; in any records
//! ```

use super::identity::{ExchangeKey, PersonId};
use super::records::{CircleId, PIECE_BYTES};
use super::secret::{Entropy, Secret, encode};
use super::wire::{Conditional, PeerRequest, PeerResponse};
use crate::base::connection_limit::{ConnectionId, ConnectionLimit};
use crate::base::time::Time;
use crate::component::{Context, Inspection, NetComponent, StreamId, StreamInput, StreamOp};
use bytes::{Buf, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver, RingResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, HandshakeState, TransportState};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The first bytes of a connection. No other protocol on a node's port begins with this first byte.
pub const PROTOCOL: &[u8] = b"\xf7share1\n";
const PATTERN: &str = "Noise_NK_25519_ChaChaPoly_SHA256";
const TAG_BYTES: usize = 16;
const RECORD_BYTES_MAX: usize = 65_535 - TAG_BYTES;
/// Maximum size of a message from a caller who is not authenticated yet.
const UNAUTHENTICATED_BYTES_MAX: usize = 4 << 10;
const MESSAGE_BYTES_MAX: usize = PIECE_BYTES as usize + UNAUTHENTICATED_BYTES_MAX;
const READ_WINDOW_BYTES: u64 = 64 << 10;
/// While a long message arrives, the receiver sends an empty record at this interval, as a keep-alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The reason why a channel cannot be used any longer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChannelEnd {
    Closed,
    /// The other side has another key, or does not follow the protocol.
    Malformed,
}

impl From<snow::Error> for ChannelEnd {
    fn from(_: snow::Error) -> Self {
        ChannelEnd::Malformed
    }
}

/// The protocol of a channel, without the stream: bytes go in, and messages and bytes come out.
pub struct ChannelCodec {
    handshake: Option<Box<HandshakeState>>,
    /// The keys and the hash of the finished handshake.
    transport: Option<(Box<TransportState>, [u8; 32])>,
    /// Number of bytes of `PROTOCOL` that are still to arrive.
    prefix_left: usize,
    message_bytes_max: usize,
    received: BytesMut,
    decrypted: BytesMut,
    /// Bytes for the other side.
    pub outgoing: BytesMut,
}

impl ChannelCodec {
    pub fn caller(server: ExchangeKey, entropy: &Entropy) -> Self {
        let handshake = builder(entropy).remote_public_key(&server.0).and_then(Builder::build_initiator);
        let mut codec = ChannelCodec::new(handshake, 0, MESSAGE_BYTES_MAX);
        codec.outgoing.extend_from_slice(PROTOCOL);
        // If the server's key is unusable, the handshake never completes and the caller's timeout ends the channel.
        let _ = codec.write_handshake();
        codec
    }

    pub fn server(key: &Secret, entropy: &Entropy) -> Self {
        let handshake = builder(entropy).local_private_key(&key.0).and_then(Builder::build_responder);
        ChannelCodec::new(handshake, PROTOCOL.len(), UNAUTHENTICATED_BYTES_MAX)
    }

    fn new(handshake: Result<HandshakeState, snow::Error>, prefix_left: usize, message_bytes_max: usize) -> Self {
        let handshake = Some(Box::new(handshake.expect("the pattern has its key")));
        let [received, decrypted, outgoing] = Default::default();
        ChannelCodec { handshake, transport: None, prefix_left, message_bytes_max, received, decrypted, outgoing }
    }

    /// Returns the hash of the handshake, as soon as messages can be sent.
    pub fn handshake_hash(&self) -> Option<[u8; 32]> {
        self.transport.as_ref().map(|(_, hash)| *hash)
    }

    /// Raises the size limit for incoming messages. Call it when the caller is authenticated as a member.
    pub fn trust(&mut self) {
        self.message_bytes_max = MESSAGE_BYTES_MAX;
    }

    /// Encrypts a message into `outgoing`. Messages before the end of the handshake are dropped.
    pub fn send(&mut self, id: u64, value: &impl Serialize) {
        let mut message = encode(&([0u8; 4], id, value));
        let length = message.len() as u32 - 4;
        message[..4].copy_from_slice(&length.to_le_bytes());
        message.chunks(RECORD_BYTES_MAX).for_each(|plain| self.write_record(plain));
    }

    fn write_record(&mut self, plain: &[u8]) {
        let Some((transport, _)) = &mut self.transport else { return };
        self.outgoing.extend_from_slice(&((plain.len() + TAG_BYTES) as u16).to_le_bytes());
        let start = self.outgoing.len();
        self.outgoing.resize(start + plain.len() + TAG_BYTES, 0);
        transport.write_message(plain, &mut self.outgoing[start..]).expect("the record fits");
    }

    /// Returns the messages that `bytes` complete.
    pub fn receive<T: DeserializeOwned>(&mut self, bytes: &[u8]) -> Result<Vec<(u64, T)>, ChannelEnd> {
        // The driver has chosen this component by the prefix, so the prefix is right.
        let prefix = self.prefix_left.min(bytes.len());
        self.prefix_left -= prefix;
        self.received.extend_from_slice(&bytes[prefix..]);
        while let Some(length) = self.received.first_chunk().map(|length| usize::from(u16::from_le_bytes(*length)))
            && self.received.len() >= 2 + length
        {
            let record = self.received.split_to(2 + length);
            self.read_record(&record[2..])?;
        }
        let mut messages = Vec::new();
        while let Some(length) = self.decrypted.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
            if length > self.message_bytes_max {
                return Err(ChannelEnd::Malformed);
            }
            let Some(message) = self.decrypted.get(4..4 + length) else { break };
            messages.push(postcard::from_bytes(message).map_err(|_| ChannelEnd::Malformed)?);
            self.decrypted.advance(4 + length);
        }
        Ok(messages)
    }

    fn read_record(&mut self, record: &[u8]) -> Result<(), ChannelEnd> {
        if let Some((transport, _)) = &mut self.transport {
            let start = self.decrypted.len();
            self.decrypted.resize(start + record.len(), 0);
            let length = transport.read_message(record, &mut self.decrypted[start..])?;
            self.decrypted.truncate(start + length);
            return Ok(());
        }
        let handshake = self.handshake.as_mut().ok_or(ChannelEnd::Malformed)?;
        handshake.read_message(record, &mut vec![0; record.len()])?;
        if !handshake.is_initiator() {
            self.write_handshake()?;
        }
        let handshake = self.handshake.take().ok_or(ChannelEnd::Malformed)?;
        let hash = *handshake.get_handshake_hash().first_chunk().ok_or(ChannelEnd::Malformed)?;
        self.transport = Some((Box::new(handshake.into_transport_mode()?), hash));
        Ok(())
    }

    fn write_handshake(&mut self) -> Result<(), ChannelEnd> {
        let mut record = [0; 64];
        let length = self.handshake.as_mut().ok_or(ChannelEnd::Malformed)?.write_message(&[], &mut record)?;
        self.outgoing.extend_from_slice(&(length as u16).to_le_bytes());
        self.outgoing.extend_from_slice(&record[..length]);
        Ok(())
    }
}

/// A [`ChannelCodec`] on a stream of a component, with flow control.
pub(super) struct Channel {
    pub(super) stream: StreamId,
    pub(super) codec: ChannelCodec,
    writable: u64,
    last_progress: Time,
    /// When the last message was complete, or the last empty record was sent.
    last_receipt: Time,
}

impl Channel {
    pub(super) fn new(stream: StreamId, codec: ChannelCodec, now: Time) -> Self {
        Channel { stream, codec, writable: 0, last_progress: now, last_receipt: now }
    }

    /// Handles an input of the stream, and returns the received messages.
    pub(super) fn handle<T: DeserializeOwned>(
        &mut self,
        input: StreamInput,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> Result<Vec<(u64, T)>, ChannelEnd> {
        let mut messages = Vec::new();
        match input {
            StreamInput::Opened { .. } => cx.stream(self.stream, StreamOp::Grant(READ_WINDOW_BYTES)),
            StreamInput::Writable(bytes) => {
                self.writable += bytes;
                // A socket buffers a few bytes even if the other side is dead. So new write credit counts as a sign of
                // life only while output is waiting for it.
                if !self.codec.outgoing.is_empty() {
                    self.last_progress = cx.now();
                }
            }
            StreamInput::Chunk(bytes) => {
                self.last_progress = cx.now();
                messages = self.codec.receive(&bytes)?;
                if !messages.is_empty() {
                    self.last_receipt = cx.now();
                } else if bytes.len() > 2 + TAG_BYTES
                    && self.codec.outgoing.is_empty()
                    && cx.now().since(self.last_receipt) >= KEEP_ALIVE_INTERVAL
                {
                    // On a slow link, the sender's other requests wait behind this message. Without a keep-alive, it
                    // would get no answers and give up.
                    self.last_receipt = cx.now();
                    self.codec.write_record(&[]);
                }
                cx.stream(self.stream, StreamOp::Grant(bytes.len() as u64));
            }
            StreamInput::Finished | StreamInput::Reset(_) => return Err(ChannelEnd::Closed),
        }
        self.write(cx);
        Ok(messages)
    }

    pub(super) fn send(&mut self, id: u64, value: &impl Serialize, cx: &mut Context<'_, impl NetComponent>) {
        self.codec.send(id, value);
        self.write(cx);
    }

    fn write(&mut self, cx: &mut Context<'_, impl NetComponent>) {
        let bytes = self.writable.min(self.codec.outgoing.len() as u64);
        if bytes > 0 {
            self.writable -= bytes;
            cx.stream(self.stream, StreamOp::Write(self.codec.outgoing.split_to(bytes as usize).freeze()));
        }
    }

    /// Returns the time since the last sign of life.
    pub(super) fn silence(&self, now: Time) -> Duration {
        now.since(self.last_progress)
    }

    pub(super) fn close(self, cx: &mut Context<'_, impl NetComponent>) {
        cx.stream(self.stream, StreamOp::Reset("closed".into()));
    }
}

fn builder<'a>(entropy: &Entropy) -> Builder<'a> {
    let builder = Builder::with_resolver(PATTERN.parse().expect("a valid pattern"), Box::new(entropy.clone()));
    builder.prologue(PROTOCOL).expect("the first prologue")
}

/// Noise takes its random numbers from the component, so a simulated run can be repeated.
impl CryptoResolver for Entropy {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        Some(Box::new(self.clone()))
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        RingResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        RingResolver.resolve_cipher(choice)
    }
}

impl Random for Entropy {
    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), snow::Error> {
        self.fill(out);
        Ok(())
    }
}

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
    /// The signer of the `Hello`. That alone proves no membership, because anybody can sign with a new key.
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

/// The incoming channels of a directory or a peer: authenticates each caller, and enforces its limits.
pub(super) struct Listener {
    /// The private key that callers expect. Connections are refused until the key is known.
    pub(super) key: Option<Secret>,
    entropy: Entropy,
    channels: BTreeMap<StreamId, IncomingChannel>,
    /// The limit on connections, which evicts idle ones first. Channels of members always count as busy, so
    /// unauthenticated callers can displace only each other.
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

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Secret = Secret([5; 32]);

    /// Moves the waiting bytes in slices of 7 bytes.
    fn carry(from: &mut ChannelCodec, to: &mut ChannelCodec) -> Result<Vec<(u64, String)>, ChannelEnd> {
        let slices: Result<Vec<_>, _> = from.outgoing.split().chunks(7).map(|slice| to.receive(slice)).collect();
        Ok(slices?.concat())
    }

    fn connected(server_key: &Secret) -> Result<(ChannelCodec, ChannelCodec), ChannelEnd> {
        let entropy = Entropy::new([1; 32]);
        let mut caller = ChannelCodec::caller(ExchangeKey::of(&KEY), &entropy);
        let mut server = ChannelCodec::server(server_key, &entropy);
        carry(&mut caller, &mut server)?;
        carry(&mut server, &mut caller)?;
        Ok((caller, server))
    }

    #[test]
    fn only_a_known_caller_may_send_long_messages() {
        let long = "x".repeat(100_000);
        let (mut caller, mut server) = connected(&KEY).unwrap();
        caller.send(1, &long);
        assert_eq!(carry(&mut caller, &mut server), Err(ChannelEnd::Malformed));
        let (mut caller, mut server) = connected(&KEY).unwrap();
        server.trust();
        caller.send(1, &long);
        assert_eq!(carry(&mut caller, &mut server), Ok(vec![(1, long)]));
    }

    #[test]
    fn another_key_and_a_repeated_record_end_the_channel() {
        assert!(connected(&Secret([6; 32])).is_err());
        let (mut caller, mut server) = connected(&KEY).unwrap();
        caller.send(1, &"once");
        assert!(server.receive::<String>(&caller.outgoing).is_ok());
        assert_eq!(server.receive::<String>(&caller.outgoing), Err(ChannelEnd::Malformed));
    }
}
