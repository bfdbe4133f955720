//! Links over TCP: the pure link core ([`crate::protocol::link`]) on sockets,
//! encrypted with Noise.
//!
//! ```text
//!             handshake: identity, admission, keys     one port: links, client protocols
//!   dial  ->  connect --\                        /-- accept <- first bytes
//!                        session (socket, keys)
//!   push -> link core -> writer: combine frames, encrypt once, write once
//!           link core <- reader: large read, decrypt, complete frames -> sink, once per read
//! ```
//!
//! Each peer has one writer thread, and one reader thread per session. The thread that dials a voter becomes the
//! reader. If the writer is idle, a small block is written directly by the thread that pushes it. When a session
//! ends, the link resumes on the next session. A link ends only when the peer restarts, is excluded or leaves.

mod accept;
mod admission;
mod at_once;
mod bound;
pub mod client;
mod client_cipher;
mod clock;
mod config;
mod counters;
mod dial;
mod file_lock;
#[cfg(feature = "lab")]
pub mod fuzzing;
mod handshake;
mod hello;
pub mod keys;
mod last_addresses;
mod links;
mod member_addresses;
mod open_handshakes;
mod peer;
mod peer_list;
mod planted;
pub mod private;
mod reader;
mod record_cipher;
mod refusals;
mod secrets;
mod state;
mod thread_group;
mod wire;
mod writer;

pub(crate) use at_once::send_at_once;
pub use bound::BoundLinks;
pub use client_cipher::{ClientCipher, ClientConnection, ClientSession, PlainBytes};
pub use clock::TransportClock;
#[cfg(feature = "sharing")]
pub(crate) use config::LISTEN_CALL;
pub use config::{
    Config, Credentials, FrameDirection, FrameObserver, LinkStartError, PeerAddr, PeerAddrError, Security,
    TransportLimits,
};
pub use counters::TransportCounters;
pub(crate) use file_lock::FileLock;
pub use hello::HandshakeError;
#[cfg(all(feature = "cli", feature = "ring"))]
pub(crate) use last_addresses::LAST_ADDRESSES;
pub(crate) use last_addresses::last_addresses;
pub use links::{Links, Prepared};
pub use member_addresses::known_members;
#[cfg(feature = "lab")]
pub use {counters::PeerInfo, links::Disconnect};

use crate::base::id::{Incarnation, Kind};
use crate::component::{ClusterMet, Lane, PeerChange};
use bytes::Bytes;

/// Receives data and events from a node's links. Called on reader threads, so the methods must not block for long.
pub trait LinkEvents: Send + Sync + 'static {
    /// Receives the blocks of one socket read, in order. `credits` holds the number of bytes that `from`
    /// acknowledged, per sending component.
    fn received(&self, from: Incarnation, blocks: &mut Vec<ReceivedBlock>, credits: &[(Kind, u64)]);
    /// A peer's incarnation joined or ended. All `received` calls for an incarnation happen between its `Joined`
    /// and its `Ended`.
    fn peer(&self, change: PeerChange);
    /// Takes over a connection whose first bytes belong to a client protocol.
    fn dialect(&self, component: Kind, connection: ClientConnection, first: Vec<u8>);
    /// The peers reject this incarnation, because a majority excluded it or they know a newer incarnation.
    /// The node must restart with an incarnation number of at least `at_least`.
    fn superseded(&self, at_least: u64, why: String);
    /// A handshake has shown a node of another cluster, whether or not a link results.
    fn met(&self, _: ClusterMet) {}
    /// A peer keeps refusing this node, because another process runs with its id.
    fn runs_twice(&self, _refusal: String) {}
}

/// A block from a peer.
#[derive(Debug)]
pub struct ReceivedBlock {
    /// The component it is for.
    pub component: Kind,
    /// The lane it came on.
    #[cfg_attr(not(feature = "lab"), expect(dead_code, reason = "tests check the order within a lane"))]
    pub lane: Lane,
    /// The block.
    pub block: Bytes,
}
