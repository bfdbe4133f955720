//! Encrypted messages on a stream.
//!
//! People do not have the cluster's secret, so they cannot use the links between nodes. A channel uses the Noise pattern
//! NK: the caller knows the public key of the other side, and then proves its own identity with a signed `Hello`.
//!
//! ```text
//! caller:  PROTOCOL, record (handshake), records ...      record  = length (u16), encrypted bytes
//! server:            record (handshake), records ...      message = length (u32), request id, value; in any records
//! ```

use super::identity::ExchangeKey;
use super::records::PIECE_BYTES;
use super::secret::{Entropy, Secret, encode};
use crate::base::time::Time;
use crate::component::{Context, NetComponent, StreamId, StreamInput, StreamOp};
use bytes::{Buf, BytesMut};
use serde::{Serialize, de::DeserializeOwned};
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver, RingResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, HandshakeState, TransportState};
use std::time::Duration;

/// The first bytes of a connection. No other protocol on a node's port begins with this first byte.
pub const PROTOCOL: &[u8] = b"\xf7share1\n";
const PATTERN: &str = "Noise_NK_25519_ChaChaPoly_SHA256";
const TAG_BYTES: usize = 16;
const RECORD_BYTES_MAX: usize = 65_535 - TAG_BYTES;
/// Maximum size of a message from a caller who is not known yet.
const STRANGER_BYTES_MAX: usize = 4 << 10;
const MESSAGE_BYTES_MAX: usize = PIECE_BYTES as usize + STRANGER_BYTES_MAX;
const READ_WINDOW_BYTES: u64 = 64 << 10;
/// While a long message arrives, its sender gets an empty record after each such time.
const RECEIPT_PAUSE: Duration = Duration::from_secs(2);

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
        ChannelCodec::new(handshake, PROTOCOL.len(), STRANGER_BYTES_MAX)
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

    /// Accepts large messages from now on.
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
                // A socket accepts a few bytes even if the other side is dead. Only a long write shows progress.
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
                    && cx.now().since(self.last_receipt) >= RECEIPT_PAUSE
                {
                    // On a thin link, the sender's other requests wait behind this message, so it would hear nothing.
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
