//! An outgoing channel to a node or to another peer. Sends the `Hello` as soon as the handshake is complete.

use crate::base::time::Time;
use crate::component::{Context, NetComponent, StreamId, StreamInput, StreamOp};
use crate::service::sharing::channel::{Channel, ChannelCodec, ChannelEnd, PROTOCOL};
use crate::service::sharing::identity::{ExchangeKey, Identity};
use crate::service::sharing::secret::Entropy;
use crate::service::sharing::wire::{Hello, Introduction, PeerRequest, PeerResponse};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// The other side answers a handshake at once, so a stopped process is noticed soon.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// A healthy node sends a page at least every 6 seconds.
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
